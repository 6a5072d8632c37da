//! Sends requests to a schema registry or to a provider of tokens, with bounds on their time and their answers.

use std::{error::Error, iter, time::Duration};

use lineate_storage::catch_panic;
use lineate_tls::system_authorities;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode, Url, redirect::Policy};
use tokio::runtime::Handle;

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES: usize = 2 * 1024 * 1024;

/// A URL in the settings of a connection.
pub(super) struct Endpoint {
    /// The name of its setting.
    setting: &'static str,
    pub(super) url: Url,
    pub(super) client: Client,
    runtime: Handle,
}

impl Endpoint {
    /// `authorities` is the name of an option and the path in it. Without them, those of the system are trusted.
    pub(super) fn new(
        setting: &'static str,
        url: &str,
        authorities: Option<(&str, &str)>,
        runtime: Handle,
    ) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url =
            url.ok_or_else(|| format!("`{setting}` of the connection must begin with https:// or http://"))?;
        let authorities = match authorities {
            Some(file) => read_authorities(file)?,
            None if url.scheme() == "https" => {
                system_authorities().iter().flat_map(|der| Certificate::from_der(der)).collect()
            }
            None => Vec::new(),
        };
        // A redirect could lead anywhere that the server can reach.
        let client = Client::builder().redirect(Policy::none()).timeout(TIMEOUT).user_agent("lineate");
        let client = client.tls_certs_only(authorities);
        let client =
            client.build().map_err(|cause| format!("no client for `{setting}`: {}", root_cause(&cause)))?;
        Ok(Self { setting, url, client, runtime })
    }

    /// Returns the status and the body of the answer. An error says what the server does instead. Blocks.
    pub(super) fn send(&self, request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
        // A reader can outlive the runtime, whose timers then panic.
        let answered = catch_panic(|| self.runtime.block_on(answer(request, self.setting)));
        answered.unwrap_or_else(|why| Err(format!("cannot be asked: {why}")))
    }
}

async fn answer(request: RequestBuilder, setting: &str) -> Result<(StatusCode, Vec<u8>), String> {
    let mut response = request.send().await.map_err(unanswered)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unanswered)? {
        if body.len() + chunk.len() > ANSWER_BYTES {
            return Err(format!(
                "answers with more than {ANSWER_BYTES} bytes; check `{setting}` of the connection"
            ));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}

fn unanswered(error: reqwest::Error) -> String {
    if error.is_timeout() {
        format!("does not answer within {} s", TIMEOUT.as_secs())
    } else {
        format!("cannot be reached: {}", root_cause(&error.without_url()))
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
}

fn read_authorities((option, path): (&str, &str)) -> Result<Vec<Certificate>, String> {
    let pem =
        std::fs::read(path).map_err(|cause| format!("the file for `{option}` cannot be read: {cause}"))?;
    let authorities = Certificate::from_pem_bundle(&pem).ok().filter(|authorities| !authorities.is_empty());
    authorities.ok_or_else(|| format!("the file for `{option}` has no certificate in PEM"))
}
