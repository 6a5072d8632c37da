//! Gets tokens for SASL's `OAUTHBEARER` with OAuth's client credentials. librdkafka could only do that itself with libcurl.
//!
//! An answer of the provider can repeat a secret, so no error has any of its text except a standard code.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rdkafka::client::OAuthToken;
use reqwest::{
    StatusCode,
    header::{ACCEPT, CONTENT_TYPE},
};
use serde_json::Value;
use tokio::runtime::Handle;
use url::form_urlencoded::Serializer;

use super::http::Endpoint;

const PREFIX: &str = "sasl.oauthbearer.";
pub(super) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
const AUTHORITIES: &str = "https.ca.location";
/// Options that can only have one value.
const FIXED: [(&str, &str); 2] =
    [("sasl.oauthbearer.method", "oidc"), ("sasl.oauthbearer.grant.type", "client_credentials")];
/// The errors of RFC 6749, section 5.2.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];
/// For how long a token is used if the provider does not say.
const DEFAULT_SECONDS: u64 = 60;
const MOST_SECONDS: u64 = 24 * 60 * 60;

pub(super) struct OAuth {
    endpoint: Endpoint,
    client_id: String,
    client_secret: String,
    scope: Option<String>,
}

impl OAuth {
    /// Takes its options out of those for librdkafka. `None` if they ask for no tokens. Connects to nothing.
    pub(super) fn take_from(
        options: &mut BTreeMap<String, String>,
        runtime: &Handle,
    ) -> Result<Option<Self>, String> {
        if [URL, CLIENT_ID, CLIENT_SECRET].iter().all(|name| !options.contains_key(*name)) {
            return Ok(None);
        }
        let mut required = |name: &str| {
            let alias = name.replace(".client.", ".client.credentials.client.");
            options
                .remove(name)
                .or_else(|| options.remove(&alias))
                .ok_or_else(|| format!("OAuth needs the option `{name}`"))
        };
        let url = required(URL)?;
        let client_id = required(CLIENT_ID)?;
        let client_secret = required(CLIENT_SECRET)?;
        let scope = options.remove(SCOPE);
        for (name, only) in FIXED {
            if options.remove(name).is_some_and(|value| !value.eq_ignore_ascii_case(only)) {
                return Err(format!("`{name}` can only be `{only}`"));
            }
        }
        // Among them is `extensions`, which `rdkafka` has no safe call to pass on.
        if let Some(other) = options.keys().find(|name| name.starts_with(PREFIX)) {
            return Err(format!(
                "the option `{other}` is not supported; if the brokers need it, use PLAIN or SCRAM"
            ));
        }
        let authorities = options.remove(AUTHORITIES).filter(|path| path != "probe");
        let authorities = authorities.as_deref().map(|path| (AUTHORITIES, path));
        let endpoint = Endpoint::new(URL, &url, authorities, runtime.clone())?;
        Ok(Some(Self { endpoint, client_id, client_secret, scope }))
    }

    /// Asks for a new token. librdkafka wants the next one after four fifths of its lifetime. Blocks.
    pub(super) fn token(&self) -> Result<OAuthToken, String> {
        let mut form = vec![("grant_type", "client_credentials")];
        form.extend(self.scope.as_deref().map(|scope| ("scope", scope)));
        let request = self.endpoint.client.post(self.endpoint.url.clone()).header(ACCEPT, "application/json");
        let request = request.basic_auth(&self.client_id, Some(&self.client_secret));
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let request = request.body(Serializer::new(String::new()).extend_pairs(form).finish());
        // librdkafka compares the expiry with the clock of the system, not with that of the store.
        let asked_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let answer = self.endpoint.send(request).and_then(|(status, body)| token_in(status, &body));
        let (token, lifetime) = answer.map_err(|why| format!("the token endpoint {why}"))?;
        let lifetime_ms = i64::try_from((asked_at + lifetime).as_millis()).unwrap_or(0);
        Ok(OAuthToken { token, principal_name: self.client_id.clone(), lifetime_ms })
    }
}

/// The token in an answer, and its lifetime.
fn token_in(status: StatusCode, body: &[u8]) -> Result<(String, Duration), String> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    if !status.is_success() {
        let code = answer["error"].as_str().filter(|code| ERROR_CODES.contains(code));
        return Err(format!("answers {status}{}", code.map(|code| format!(" ({code})")).unwrap_or_default()));
    }
    // librdkafka would refuse other characters, with the token in its error.
    let is_valid = |token: &&str| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let token =
        answer["access_token"].as_str().filter(is_valid).ok_or("answers without a valid `access_token`")?;
    let expires_in = &answer["expires_in"];
    let seconds = expires_in.as_u64().or_else(|| expires_in.as_str()?.parse().ok());
    let seconds = seconds.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_SECONDS);
    Ok((token.to_owned(), Duration::from_secs(seconds.min(MOST_SECONDS))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_as_long_as_its_provider_says() {
        for (expires_in, seconds) in [("300", 300), ("\"3599\"", 3599), ("null", 60), ("99999999999", 86_400)]
        {
            let body = format!(r#"{{"access_token": "a.b.c", "expires_in": {expires_in}}}"#);
            assert_eq!(
                token_in(StatusCode::OK, body.as_bytes()),
                Ok(("a.b.c".to_owned(), Duration::from_secs(seconds)))
            );
        }
    }

    #[test]
    fn an_error_repeats_nothing_but_a_standard_code() {
        let refusal = |status: StatusCode, body: &str| token_in(status, body.as_bytes()).unwrap_err();
        let described = r#"{"error": "invalid_client", "error_description": "hunter2"}"#;
        assert_eq!(refusal(StatusCode::UNAUTHORIZED, described), "answers 401 Unauthorized (invalid_client)");
        assert_eq!(refusal(StatusCode::BAD_REQUEST, r#"{"error": "hunter2"}"#), "answers 400 Bad Request");
        assert_eq!(
            refusal(StatusCode::OK, r#"{"access_token": "a b"}"#),
            "answers without a valid `access_token`"
        );
    }
}
