//! Which tokens are accepted, as keys change and providers fail.

use std::fs;

use aws_lc_rs::hmac;
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use lineate_types::{Hash, Name};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{
    after, assert_invalid,
    mock::{DISCOVERY, Key, Mock, claims, key_set, message},
    now, options, refresh,
};
use crate::{ConsoleOptions, ProviderOptions, Providers, fetch::DOCUMENT_BYTES, is_signed};

/// It is only named: with a file of keys, nothing is fetched.
const JOBS: &str = "https://jobs.example.com";
const UNKNOWN_KEY: &str = "no known key";

fn with_file(keys: &str) -> (Providers, NamedTempFile) {
    let file = NamedTempFile::new().expect("a file");
    fs::write(&file, keys).expect("writes");
    let provider = ProviderOptions { keys_file: Some(file.path().to_owned()), ..options(JOBS) };
    (Providers::new(vec![provider]).expect("is valid"), file)
}

#[tokio::test]
async fn a_token_names_its_user_and_groups_until_it_expires() {
    let key = Key::new("one");
    let (providers, _file) = with_file(&key_set(&[&key]));
    let token = key.sign(&claims(JOBS, &json!({"groups": ["b", "a", 7, "b"], "email": "bob@example.com"})));
    let hash = Hash::of(token.as_bytes());
    assert!(is_signed(&token) && !is_signed(&format!("lineate_{}", hash.to_hex())));
    assert_eq!(providers.cached(hash, now()), None);
    let identity = providers.verify(&token, now()).await.expect("is valid");
    assert_eq!(identity.user, "user:corp:ann");
    assert_eq!(identity.groups, ["group:corp:a", "group:corp:b"]);
    assert_eq!(providers.cached(hash, after(identity.expires, -1)), Some(identity.clone()));
    assert_eq!(providers.cached(hash, identity.expires), None);
    assert_invalid(providers.verify(&token, identity.expires).await, "has expired");
    let without_key_id = key.sign_with(&json!({"alg": "ES256"}), &claims(JOBS, &json!({"groups": "a"})));
    assert_eq!(providers.verify(&without_key_id, now()).await.expect("is valid").groups, ["group:corp:a"]);
}

#[tokio::test]
async fn dots_lead_to_nested_groups_unless_a_claim_has_the_whole_name() {
    let key = Key::new("one");
    let (_, file) = with_file(&key_set(&[&key]));
    let provider = ProviderOptions {
        keys_file: Some(file.path().to_owned()),
        groups_claim: Some("access.app.roles".to_owned()),
        ..options(JOBS)
    };
    let providers = Providers::new(vec![provider]).expect("is valid");
    for (changes, expected) in [
        (json!({"access": {"app": {"roles": ["a"]}}}), "group:corp:a"),
        (json!({"access": {"app": {"roles": ["a"]}}, "access.app.roles": ["b"]}), "group:corp:b"),
        (json!({"access": {"app": ["a"]}, "roles": ["b"]}), ""),
    ] {
        let token = key.sign(&claims(JOBS, &changes));
        assert_eq!(providers.verify(&token, now()).await.expect("is valid").groups.join(" "), expected);
    }
}

#[tokio::test]
async fn rs256_is_verified_beside_a_key_of_another_kind() {
    let fixture = include_str!("rs256.json");
    let (providers, _file) = with_file(fixture);
    let fixture: Value = serde_json::from_str(fixture).expect("is JSON");
    let token = fixture["token"].as_str().expect("a token");
    let identity = providers.verify(token, now()).await.expect("is valid");
    assert_eq!(identity.user, "user:corp:system:serviceaccount:credit:scorer");
    let (_, signature) = token.rsplit_once('.').expect("has a signature");
    let changed = message(&json!({"alg": "RS256", "kid": "rsa"}), &claims(JOBS, &json!({})));
    assert_invalid(providers.verify(&format!("{changed}.{signature}"), now()).await, UNKNOWN_KEY);
}

#[tokio::test]
async fn a_token_with_a_wrong_or_missing_claim_is_refused() {
    let key = Key::new("one");
    let (providers, _file) = with_file(&key_set(&[&key]));
    let now_s = now().0 / 1_000_000;
    for (changes, expected) in [
        (json!({"exp": now_s - 1}), "has expired"),
        (json!({"exp": now_s - 3_600}), "has expired"),
        (json!({"nbf": now_s + 3_600}), "not valid yet"),
        (json!({"iss": "https://other.example.com"}), "not in the setting `oidc`"),
        (json!({"iss": format!("{JOBS}/")}), "not in the setting `oidc`"),
        (json!({"aud": "other"}), "another audience"),
        (json!({"aud": []}), "another audience"),
        (json!({"iss": null}), "claim `iss`"),
        (json!({"aud": null}), "claim `aud`"),
        (json!({"exp": null}), "claim `exp`"),
        (json!({"sub": null}), "claim `sub`"),
        (json!({"sub": ""}), "claim `sub`"),
        (json!({"sub": "ann\nbob"}), "claim `sub`"),
        (json!({"padding": "x".repeat(40_000)}), "more than 32768 bytes"),
    ] {
        assert_invalid(providers.verify(&key.sign(&claims(JOBS, &changes)), now()).await, expected);
    }
}

#[tokio::test]
async fn a_token_without_a_signature_of_the_provider_is_refused() {
    let key = Key::new("one");
    let keys = key_set(&[&key]);
    let (providers, _file) = with_file(&keys);
    let claims = claims(JOBS, &json!({}));
    let with = |algorithm: &str| message(&json!({"alg": algorithm, "kid": "one"}), &claims);
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, keys.as_bytes()), with("HS256").as_bytes());
    for (token, expected) in [
        (format!("{}.", with("none")), "RS256 or ES256"),
        (format!("{}.{}", with("HS256"), URL_SAFE_NO_PAD.encode(mac)), "RS256 or ES256"),
        ("e..".to_owned(), "RS256 or ES256"),
        (format!("{}.", with("ES256")), UNKNOWN_KEY),
        (key.sign_with(&json!({"alg": "RS256", "kid": "one"}), &claims), UNKNOWN_KEY),
        (Key::new("one").sign(&claims), UNKNOWN_KEY),
        (key.sign_with(&json!({"alg": "ES256", "crit": ["other"]}), &claims), "not a valid JWT"),
        ("lineate-session.AAAA".to_owned(), "not from this store"),
    ] {
        assert_invalid(providers.verify(&token, now()).await, expected);
    }
}

#[tokio::test]
async fn a_file_of_keys_is_read_again_and_a_broken_one_changes_nothing() {
    let (old, new) = (Key::new("old"), Key::new("new"));
    let (providers, file) = with_file(&key_set(&[&old]));
    let [old_token, new_token] = [&old, &new].map(|key| key.sign(&claims(JOBS, &json!({}))));
    providers.verify(&old_token, now()).await.expect("is valid");
    fs::write(&file, "{\"keys\": [").expect("writes");
    refresh(&providers, now()).await;
    providers.verify(&old_token, now()).await.expect("is still valid");
    fs::write(&file, key_set(&[&new])).expect("writes");
    providers.verify(&new_token, now()).await.expect("is valid at once");
    assert_invalid(providers.verify(&old_token, now()).await, UNKNOWN_KEY);
    fs::write(&file, key_set(&[])).expect("writes");
    refresh(&providers, now()).await;
    assert_eq!(providers.cached(Hash::of(new_token.as_bytes()), now()), None);
}

#[tokio::test]
async fn keys_are_fetched_once_a_minute_at_most_and_a_removed_one_ends() {
    let (old, new, start) = (Key::new("old"), Key::new("new"), now());
    let mock = Mock::start(&old).await;
    let providers = Providers::new(vec![options(&mock.issuer)]).expect("is valid");
    let [old_token, new_token] = [&old, &new].map(|key| key.sign(&claims(&mock.issuer, &json!({}))));
    providers.verify(&old_token, start).await.expect("is valid");
    mock.answer("/keys", 200, key_set(&[&old, &new]));
    for seconds in [0, 30, 59] {
        assert_invalid(providers.verify(&new_token, after(start, seconds)).await, UNKNOWN_KEY);
    }
    assert_eq!(mock.requests("/keys").len(), 1);
    for token in [&new_token, &old_token] {
        providers.verify(token, after(start, 60)).await.expect("is valid");
    }
    // No token asks for this fetch.
    mock.answer("/keys", 200, key_set(&[&new]));
    for (seconds, is_cached) in [(359, true), (360, false)] {
        refresh(&providers, after(start, seconds)).await;
        assert_eq!(
            providers.cached(Hash::of(old_token.as_bytes()), after(start, seconds)).is_some(),
            is_cached
        );
    }
    assert_invalid(providers.verify(&old_token, after(start, 360)).await, UNKNOWN_KEY);
    assert_eq!(mock.requests("/keys").len(), 3);
}

#[tokio::test]
async fn keys_are_kept_during_an_outage_and_awaited_before_the_first_answer() {
    let (key, start) = (Key::new("one"), now());
    let mock = Mock::start(&key).await;
    let providers = Providers::new(vec![options(&mock.issuer)]).expect("is valid");
    let token_of = |subject: &str| key.sign(&claims(&mock.issuer, &json!({"sub": subject})));
    mock.answer(DISCOVERY, 503, String::new());
    for seconds in [0, 4] {
        let refusal =
            providers.verify(&token_of("ann"), after(start, seconds)).await.expect_err("has no keys");
        assert!(refusal.is_unavailable(), "{refusal}");
    }
    assert_eq!(mock.requests(DISCOVERY).len(), 1);
    mock.discover(&json!({}));
    providers.verify(&token_of("ann"), after(start, 5)).await.expect("is valid");
    for (seconds, status, text) in [(400, 503, ""), (800, 200, "<html>")] {
        mock.answer("/keys", status, text.to_owned());
        refresh(&providers, after(start, seconds)).await;
        providers
            .verify(&token_of(&format!("user{seconds}")), after(start, seconds))
            .await
            .expect("is valid");
    }
    assert_eq!(mock.requests("/keys").len(), 3);
}

#[tokio::test]
async fn keys_come_only_from_where_the_issuer_says_and_within_bounds() {
    let key = Key::new("one");
    let (mock, keys) = (Mock::start(&key).await, key_set(&[&key]));
    let issuer = &mock.issuer;
    mock.answer("/moved", 200, keys.clone());
    mock.answer("/redirects", 302, String::new());
    mock.answer("/large", 200, format!("{keys}{}", " ".repeat(DOCUMENT_BYTES)));
    let header = json!({"alg": "ES256", "jku": format!("{issuer}/moved")});
    let token = key.sign_with(&header, &claims(issuer, &json!({})));
    for changes in [
        json!({"issuer": format!("{issuer}/other")}),
        json!({"jwks_uri": format!("{issuer}/redirects")}),
        json!({"jwks_uri": format!("{issuer}/large")}),
        json!({"jwks_uri": "keys"}),
    ] {
        mock.discover(&changes);
        let providers = Providers::new(vec![options(issuer)]).expect("is valid");
        assert!(
            providers.verify(&token, now()).await.is_err_and(|refusal| refusal.is_unavailable()),
            "{changes}"
        );
    }
    assert!(mock.requests("/moved").is_empty() && mock.requests("/keys").is_empty());
}

#[test]
fn a_wrong_setting_is_named() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).expect("writes");
        path
    };
    let valid = options("http://localhost:1");
    let with_keys = |path| ProviderOptions { keys_file: Some(path), ..valid.clone() };
    let with_console = |url: &str, secret: &str| {
        let client_secret_file = file(&format!("secret-{}", secret.len()), secret);
        let console = ConsoleOptions { url: url.to_owned(), client_secret_file, scopes: Vec::new() };
        ProviderOptions { console: Some(console), ..valid.clone() }
    };
    let renamed = ProviderOptions { name: Name::new("other").expect("a name"), ..valid.clone() };
    for (providers, expected) in [
        (
            vec![options("http://login.example.com")],
            "provider `corp` of `oidc`: `issuer` must begin with https://",
        ),
        (vec![options("http://localhost.example.com")], "`issuer` must begin with https://"),
        (vec![options("https://login.example.com?tenant=1")], "must not have a query"),
        (vec![ProviderOptions { audience: String::new(), ..valid.clone() }], "`audience`"),
        (vec![valid.clone(), options("http://localhost:2")], "another provider has this name"),
        (vec![valid.clone(), renamed], "the same `issuer` and `audience`"),
        (vec![with_keys(directory.path().join("missing"))], "cannot read"),
        (vec![with_keys(file("text", "keys"))], "is not a JWK set"),
        (vec![with_keys(file("shared", r#"{"keys": [{"kty": "oct", "k": "AAAA"}]}"#))], "has no public key"),
        (vec![with_console("http://db.example.com", "secret")], "`console.url` must begin with https://"),
        (vec![with_console("https://db.example.com", "two\nlines")], "must have one line"),
        (
            vec![ProviderOptions {
                keys_file: Some("keys".into()),
                ..with_console("https://db.example.com", "secret")
            }],
            "`console` needs discovery",
        ),
    ] {
        let error = Providers::new(providers).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
