//! A key that signs tokens, and a provider whose answers the test sets.

use std::{collections::BTreeMap, sync::Arc};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use axum::{
    Router,
    http::{
        HeaderMap, StatusCode, Uri,
        header::{ACCEPT, LOCATION},
    },
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

pub(super) const DISCOVERY: &str = "/.well-known/openid-configuration";

pub(super) struct Key {
    id: &'static str,
    pair: EcdsaKeyPair,
}

pub(super) struct Mock {
    pub(super) issuer: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    answers: BTreeMap<String, (StatusCode, String)>,
    /// The path and the body of each.
    requests: Vec<(String, String)>,
}

/// The claims of a valid token, with some changes. Null removes a claim.
pub(super) fn claims(issuer: &str, changes: &Value) -> Value {
    let expires_s = super::now().0 / 1_000_000 + 7_200;
    let mut claims = json!({"iss": issuer, "aud": "lineate", "sub": "ann", "exp": expires_s});
    let all = claims.as_object_mut().expect("an object");
    all.extend(changes.as_object().expect("an object").clone());
    all.retain(|_, value| !value.is_null());
    claims
}

/// The part of a token that is signed.
pub(super) fn message(header: &Value, claims: &Value) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
}

pub(super) fn key_set(keys: &[&Key]) -> String {
    json!({"keys": keys.iter().map(|key| key.public()).collect::<Vec<_>>()}).to_string()
}

impl Key {
    pub(super) fn new(id: &'static str) -> Self {
        Self { id, pair: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key") }
    }

    pub(super) fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({"alg": "ES256", "kid": self.id}), claims)
    }

    pub(super) fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let message = message(header, claims);
        let signature = self.pair.sign(&SystemRandom::new(), message.as_bytes()).expect("signs");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn public(&self) -> Value {
        let point: &[u8] = self.pair.public_key().as_ref();
        let (x, y) = (URL_SAFE_NO_PAD.encode(&point[1..33]), URL_SAFE_NO_PAD.encode(&point[33..]));
        json!({"kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y})
    }
}

impl Mock {
    /// It ends with the runtime of the test.
    pub(super) async fn start(key: &Key) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("binds");
        let issuer = format!("http://{}", listener.local_addr().expect("an address"));
        let mock = Self { issuer, state: Arc::default() };
        mock.discover(&json!({}));
        mock.answer("/keys", 200, key_set(&[key]));
        let state = mock.state.clone();
        let router: Router = Router::new().fallback(move |uri: Uri, headers: HeaderMap, body: String| {
            let mut state = state.lock();
            state.requests.push((uri.path().to_owned(), body));
            let (status, text) =
                state.answers.get(uri.path()).cloned().unwrap_or((StatusCode::NOT_FOUND, String::new()));
            // Like Kubernetes, it has each document with only one type.
            let media_type =
                if uri.path() == "/keys" { "application/jwk-set+json" } else { "application/json" };
            let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
            let status = if accepted.contains(media_type) { status } else { StatusCode::NOT_ACCEPTABLE };
            std::future::ready((status, [(LOCATION, "/moved")], text))
        });
        tokio::spawn(async move { axum::serve(listener, router).await });
        mock
    }

    /// Publishes a discovery document, with some changes.
    pub(super) fn discover(&self, changes: &Value) {
        let issuer = &self.issuer;
        let mut document = json!({
            "issuer": issuer,
            "jwks_uri": format!("{issuer}/keys"),
            "authorization_endpoint": format!("{issuer}/authorize?tenant=1"),
            "token_endpoint": format!("{issuer}/token"),
            "revocation_endpoint": format!("{issuer}/revoke"),
            "userinfo_endpoint": format!("{issuer}/me"),
        });
        document.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
        self.answer(DISCOVERY, 200, document.to_string());
    }

    pub(super) fn answer(&self, path: &str, status: u16, text: String) {
        let status = StatusCode::from_u16(status).expect("a status");
        self.state.lock().answers.insert(path.to_owned(), (status, text));
    }

    /// The bodies of the requests for a path.
    pub(super) fn requests(&self, path: &str) -> Vec<String> {
        let state = self.state.lock();
        state.requests.iter().filter(|(asked, _)| asked == path).map(|(_, body)| body.clone()).collect()
    }
}
