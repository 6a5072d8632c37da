//! Requests to a provider, each bounded in time and size.

use std::time::Duration;

use lineate_tls::system_authorities;
use reqwest::{
    Certificate, Client, RequestBuilder, StatusCode,
    header::{ACCEPT, CONTENT_TYPE},
    redirect::Policy,
};
use serde::Deserialize;
use url::{
    Url,
    form_urlencoded::{Serializer, byte_serialize},
};

use crate::{
    jwt::Claims,
    options::{is_loopback, is_protected},
    shown,
};

/// How long a request may take, with its whole response.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The largest response, and the largest file of keys.
pub(crate) const DOCUMENT_BYTES: usize = 1024 * 1024;

/// The client for one issuer.
pub(crate) struct Fetcher {
    /// As in the settings.
    issuer: String,
    has_tls: bool,
    client: Client,
}

/// What discovery says. A provider for workloads can have nothing but keys.
pub(crate) struct Endpoints {
    pub(crate) keys: Url,
    pub(crate) authorization: Option<Url>,
    pub(crate) token: Option<Url>,
    pub(crate) revocation: Option<Url>,
    pub(crate) user_info: Option<Url>,
    /// Whether the provider takes the secret of a client only in the form, and not in a header.
    pub(crate) wants_secret_in_form: bool,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    revocation_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The id and the secret of a client.
#[derive(Clone)]
pub(crate) struct ClientCredentials {
    pub(crate) id: String,
    pub(crate) secret: String,
}

impl Fetcher {
    pub(crate) fn new(issuer: &str, url: &Url) -> Result<Self, String> {
        let has_tls = url.scheme() == "https";
        let authorities = if has_tls { system_authorities() } else { Vec::new() };
        // Requests are rare, and come from several runtimes, so no connection is kept.
        let builder = Client::builder()
            .redirect(Policy::none())
            .timeout(TIMEOUT)
            .user_agent("lineate")
            .pool_max_idle_per_host(0)
            .tls_certs_only(authorities.iter().flat_map(|der| Certificate::from_der(der)));
        // A proxy would take plain text off this machine.
        let builder = if is_loopback(url) { builder.no_proxy() } else { builder };
        let client = builder.build().map_err(|cause| cause.to_string())?;
        Ok(Self { issuer: issuer.to_owned(), has_tls, client })
    }

    /// Reads the discovery document (OpenID Connect Discovery 1.0, section 4).
    pub(crate) async fn discover(&self) -> Result<Endpoints, String> {
        let address = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let document: Discovery = serde_json::from_slice(&self.get(&address).await?).map_err(|cause| {
            format!("{address} is not a discovery document: {}", shown(&cause.to_string()))
        })?;
        if document.issuer != self.issuer {
            return Err(format!(
                "the provider calls itself `{}`; `issuer` must be exactly that",
                shown(&document.issuer)
            ));
        }
        let methods = document.token_endpoint_auth_methods_supported.unwrap_or_default();
        let supports = |method: &str| methods.iter().any(|known| known == method);
        Ok(Endpoints {
            keys: self.endpoint(&document.jwks_uri).ok_or_else(|| {
                format!(
                    "the provider has its keys at `{}`, which is not an https:// address",
                    shown(&document.jwks_uri)
                )
            })?,
            authorization: document.authorization_endpoint.and_then(|text| self.endpoint(&text)),
            token: document.token_endpoint.and_then(|text| self.endpoint(&text)),
            revocation: document.revocation_endpoint.and_then(|text| self.endpoint(&text)),
            user_info: document.userinfo_endpoint.and_then(|text| self.endpoint(&text)),
            wants_secret_in_form: supports("client_secret_post") && !supports("client_secret_basic"),
        })
    }

    pub(crate) async fn get(&self, address: &str) -> Result<Vec<u8>, String> {
        // Kubernetes serves its keys only with the second type.
        let request = self.client.get(address).header(ACCEPT, "application/json, application/jwk-set+json");
        document(request).await.map_err(|why| format!("{address} {why}"))
    }

    /// Reads the claims about the owner of an access token (OpenID Connect Core 1.0, section 5.3).
    pub(crate) async fn user_info(&self, address: &Url, access_token: &str) -> Result<Claims, String> {
        let request = self.client.get(address.clone()).header(ACCEPT, "application/json");
        let body =
            document(request.bearer_auth(access_token)).await.map_err(|why| format!("{address} {why}"))?;
        serde_json::from_slice(&body).map_err(|_| format!("{address} does not answer with plain JSON"))
    }

    /// Posts a form as a client (RFC 6749, section 2.3.1).
    pub(crate) async fn post(
        &self,
        address: &Url,
        endpoints: &Endpoints,
        client: &ClientCredentials,
        form: &[(&str, &str)],
    ) -> Result<(StatusCode, Vec<u8>), String> {
        let request = self.client.post(address.clone()).header(ACCEPT, "application/json");
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let request = if endpoints.wants_secret_in_form {
            let own = [("client_id", client.id.as_str()), ("client_secret", client.secret.as_str())];
            request.body(form_body(&[own.as_slice(), form].concat()))
        } else {
            let encoded = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
            let request = request.basic_auth(encoded(&client.id), Some(encoded(&client.secret)));
            request.body(form_body(form))
        };
        send(request).await.map_err(|why| format!("{address} {why}"))
    }

    /// An address from discovery, if it is as safe as that of the issuer.
    fn endpoint(&self, text: &str) -> Option<Url> {
        Url::parse(text).ok().filter(|url| is_protected(url) && (url.scheme() == "https") == self.has_tls)
    }
}

fn form_body(fields: &[(&str, &str)]) -> String {
    Serializer::new(String::new()).extend_pairs(fields).finish()
}

async fn document(request: RequestBuilder) -> Result<Vec<u8>, String> {
    match send(request).await? {
        (StatusCode::OK, body) => Ok(body),
        (status, _) if status.is_redirection() => Err("redirects, which is not followed".to_owned()),
        (status, _) => Err(format!("answers {status}")),
    }
}

async fn send(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
    let mut response = request.send().await.map_err(unanswered)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unanswered)? {
        if body.len() + chunk.len() > DOCUMENT_BYTES {
            return Err(format!("answers with more than {DOCUMENT_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}

fn unanswered(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return format!("does not answer within {} s", TIMEOUT.as_secs());
    }
    let error = error.without_url();
    let first = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source()).last();
    format!("cannot be reached: {}", first.unwrap_or(&error))
}
