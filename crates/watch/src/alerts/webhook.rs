//! An address that gets requests, signed as Standard Webhooks says if it has a secret.

use std::{fmt, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use jiff::fmt::rfc2822::DateTimeParser;
use lineate_tls::system_authorities;
use lineate_types::{Hash, Name, TimestampUs};
use reqwest::{Certificate, Client, StatusCode, Url, header::RETRY_AFTER, redirect::Policy};
use sha2::Sha256;
use tokio::time::Instant;

use super::{PREFIX, format::Format};

const TIMEOUT: Duration = Duration::from_secs(15);
/// The standard asks for secrets of at least this length.
const SECRET_BYTES: usize = 24;
/// A longer `Retry-After` counts as this, so that a wrong one cannot silence alerts for days.
const LONGEST_ASKED_PAUSE: Duration = Duration::from_secs(3_600);
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

/// Where alerts go.
#[derive(Clone)]
pub struct Webhook {
    url: Url,
    format: Format,
    key: Option<Vec<u8>>,
    /// Empty means all.
    projects: Vec<Name>,
    client: Client,
}

/// Why a request was not accepted.
pub(super) struct Refusal {
    pub(super) why: String,
    pub(super) retry: Retry,
}

/// When an address allows the next request.
#[derive(Clone, Copy)]
pub(super) enum Retry {
    Anytime,
    At(Instant),
    Never,
}

impl Webhook {
    /// An address for the alerts of some projects, or of all if none is named. The secret is `whsec_` and then base64.
    ///
    /// # Errors
    /// The address or the secret is invalid. The error says why.
    pub fn new(url: &str, secret: &str, projects: Vec<Name>) -> Result<Self, String> {
        Self::from_settings(url, None, Some(secret), projects)
    }

    /// Like [`Self::new`], with the name of a format. Only the default one needs a secret.
    ///
    /// # Errors
    /// A setting is invalid or missing. The error says which.
    pub fn from_settings(
        url: &str,
        format: Option<&str>,
        secret: Option<&str>,
        projects: Vec<Name>,
    ) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url.ok_or("`url` must be an address that begins with https:// or http://")?;
        let format = format.map_or(Ok(Format::CloudEvents), str::parse)?;
        let key = secret.map(key_of).transpose()?;
        if format == Format::CloudEvents && key.is_none() {
            return Err(
                "CloudEvents are signed, so set `secret_file`, or set `format` to slack or alertmanager"
                    .into(),
            );
        }
        if format == Format::Alertmanager && url.path() == "/" {
            url.set_path(ALERTMANAGER_PATH);
        }
        // A redirect could lead anywhere that the server can reach.
        let client = Client::builder().redirect(Policy::none()).timeout(TIMEOUT).user_agent("lineate");
        let authorities = if url.scheme() == "https" { system_authorities() } else { Vec::new() };
        let client =
            client.tls_certs_only(authorities.iter().flat_map(|der| Certificate::from_der(der))).build();
        Ok(Self { url, format, key, projects, client: client.map_err(|cause| cause.to_string())? })
    }

    /// What its row of the results is called. The path of an address can be a secret, so only a hash of it is shown.
    pub(super) fn name(&self) -> String {
        let hash: String = Hash::of(self.url.as_str().as_bytes()).to_hex().chars().take(8).collect();
        format!("{PREFIX}{}/{hash}", self.url.host_str().unwrap_or_default())
    }

    pub(super) fn is_for(&self, project: &Name) -> bool {
        self.projects.is_empty() || self.projects.contains(project)
    }

    pub(super) const fn format(&self) -> Format {
        self.format
    }

    /// Sends one request.
    pub(super) async fn send(&self, id: &str, now: TimestampUs, body: String) -> Result<(), Refusal> {
        let seconds = now.0.div_euclid(1_000_000);
        let mut request = self
            .client
            .post(self.url.clone())
            .header("content-type", self.format.media_type())
            .header("webhook-id", id)
            .header("webhook-timestamp", seconds);
        if let Some(key) = &self.key {
            request = request.header("webhook-signature", signature(key, id, seconds, &body));
        }
        let answer = request.body(body).send().await;
        let answer = answer.map_err(|error| Refusal { why: unanswered(error), retry: Retry::Anytime })?;
        let status = answer.status();
        if status.is_success() {
            return Ok(());
        }
        let asked =
            answer.headers().get(RETRY_AFTER).and_then(|value| asked_pause(value.to_str().ok()?, seconds));
        let retry = match asked {
            _ if status == StatusCode::GONE => Retry::Never,
            Some(pause) => Retry::At(Instant::now() + pause),
            None => Retry::Anytime,
        };
        Err(Refusal { why: self.explain(status), retry })
    }

    fn explain(&self, status: StatusCode) -> String {
        if status.is_redirection() {
            return "the address redirects; name the final one in the settings".into();
        }
        let advice = match (status, self.format) {
            (StatusCode::GONE, _) => {
                ", so it gets no more alerts; correct the settings, and restart the server".to_owned()
            }
            (StatusCode::BAD_REQUEST | StatusCode::UNSUPPORTED_MEDIA_TYPE, Format::CloudEvents) => {
                "; for Slack or Alertmanager, set `format` in the settings".to_owned()
            }
            (StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED, Format::Alertmanager) => {
                format!("; its path must end with {ALERTMANAGER_PATH}")
            }
            _ => String::new(),
        };
        format!("the address answers {status}{advice}")
    }
}

impl Retry {
    pub(super) fn is_allowed(self) -> bool {
        match self {
            Self::Anytime => true,
            Self::At(time) => Instant::now() >= time,
            Self::Never => false,
        }
    }
}

/// Without its secrets.
impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

fn key_of(secret: &str) -> Result<Vec<u8>, String> {
    let secret = secret.trim();
    let key = STANDARD.decode(secret.strip_prefix("whsec_").unwrap_or(secret)).ok();
    key.filter(|key| key.len() >= SECRET_BYTES).ok_or_else(|| {
        format!("the secret must be at least {SECRET_BYTES} bytes in base64; `echo whsec_$(openssl rand -base64 32)` makes one")
    })
}

fn unanswered(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return format!("the address does not answer within {} s", TIMEOUT.as_secs());
    }
    let error = error.without_url();
    let first = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source()).last();
    format!("the address cannot be reached: {}", first.unwrap_or(&error))
}

/// Reads `Retry-After`, which is a number of seconds or a date. Returns `None` if it is invalid or in the past.
fn asked_pause(value: &str, now_s: i64) -> Option<Duration> {
    let until_date = || {
        let date = DateTimeParser::new().parse_timestamp(value).ok()?;
        u64::try_from(date.as_second().saturating_sub(now_s)).ok()
    };
    let seconds = value.parse::<u64>().ok().or_else(until_date)?;
    Some(Duration::from_secs(seconds).min(LONGEST_ASKED_PAUSE))
}

fn signature(key: &[u8], id: &str, seconds: i64, body: &str) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("invariant: HMAC takes keys of any length");
    mac.update(format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_is_that_of_the_standard() {
        let hook = Webhook::new(
            "http://127.0.0.1/hook/token",
            "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n",
            Vec::new(),
        )
        .expect("is valid");
        let signed = signature(
            hook.key.as_deref().expect("has a secret"),
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1_614_265_330,
            r#"{"test": 2432232314}"#,
        );
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        assert!(!format!("{hook:?}").contains("token"));
    }

    #[test]
    fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
        for (value, seconds) in [
            ("7", Some(7)),
            ("18446744073709551615", Some(3_600)),
            ("Thu, 01 Jan 1970 00:02:00 GMT", Some(20)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", None),
            ("-1", None),
        ] {
            assert_eq!(asked_pause(value, 100), seconds.map(Duration::from_secs), "{value}");
        }
    }

    #[test]
    fn other_schemes_and_short_secrets_are_refused() {
        let secret = STANDARD.encode([7; 32]);
        assert!(Webhook::new("file:///alerts", &secret, Vec::new()).is_err());
        assert!(Webhook::new("http://127.0.0.1/", "whsec_c2hvcnQ=", Vec::new()).is_err());
    }
}
