//! Asks a schema registry with Confluent's API for schemas.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    iter,
    time::Duration,
};

use lineate_storage::catch_panic;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode, Url, header::ACCEPT, redirect::Policy};
use serde::Deserialize;
use serde_json::Value;
use tokio::runtime::Handle;

const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES: usize = 2 * 1024 * 1024;
/// The most schemas that one schema refers to, also through others.
const MOST_REFERENCES: usize = 100;
/// The codes for an unknown subject, version and schema. Without one of them, 404 means that the URL is wrong.
const UNKNOWN: [u64; 3] = [40401, 40402, 40403];
const USERNAME: &str = "registry.username";
const PASSWORD: &str = "registry.password";
const AUTHORITIES: &str = "registry.ca.location";

pub(super) struct Registry {
    url: Url,
    username: Option<String>,
    password: Option<String>,
    client: Client,
    runtime: Handle,
}

/// Why there is no schema.
pub(super) enum Missing {
    /// Its messages cannot be decoded.
    Unusable(String),
    /// What the registry does instead of answering.
    Outage(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Reference {
    subject: String,
    version: i64,
}

impl Registry {
    pub(super) fn new(
        url: &str,
        mut options: BTreeMap<String, String>,
        runtime: Handle,
    ) -> Result<Self, String> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("`registry` of the connection must begin with https:// or http://")?;
        let [username, password, authorities] =
            [USERNAME, PASSWORD, AUTHORITIES].map(|name| options.remove(name));
        if let Some(other) = options.keys().next() {
            return Err(format!(
                "there is no option `{other}`, only `{USERNAME}`, `{PASSWORD}` and `{AUTHORITIES}`"
            ));
        }
        if password.is_some() && username.is_none() {
            return Err(format!("`{PASSWORD}` needs the option `{USERNAME}`"));
        }
        // A redirect could lead anywhere that the server can reach.
        let client = Client::builder().redirect(Policy::none()).timeout(TIMEOUT).user_agent("lineate");
        let client = client.tls_built_in_root_certs(url.scheme() == "https" && authorities.is_none());
        let authorities = authorities.as_deref().map(read_authorities).transpose()?.unwrap_or_default();
        let client =
            authorities.into_iter().fold(client, |client, authority| client.add_root_certificate(authority));
        let client = client
            .build()
            .map_err(|cause| format!("no client for the schema registry: {}", root_cause(&cause)))?;
        Ok(Self { url, username, password, client, runtime })
    }

    /// Returns the text of a schema, after those of the schemas that it refers to. Blocks.
    pub(super) fn schema(&self, id: u32) -> Result<Vec<String>, Missing> {
        let registered = self.get(self.request(&["schemas", "ids", &id.to_string()]))?;
        let registered =
            registered.ok_or_else(|| Missing::Unusable("the registry does not know it".into()))?;
        let mut texts = Vec::new();
        self.add(registered, &mut BTreeSet::new(), &mut texts)?;
        Ok(texts)
    }

    fn add(
        &self,
        registered: Registered,
        seen: &mut BTreeSet<Reference>,
        texts: &mut Vec<String>,
    ) -> Result<(), Missing> {
        if let Some(other) = registered.schema_type.filter(|kind| kind != "AVRO") {
            return Err(Missing::Unusable(format!("it has the type {other:.50}, not AVRO")));
        }
        for reference in registered.references.unwrap_or_default() {
            if !seen.insert(reference.clone()) {
                continue;
            }
            if seen.len() > MOST_REFERENCES {
                return Err(Missing::Unusable(format!("it refers to more than {MOST_REFERENCES} schemas")));
            }
            let Reference { subject, version } = reference;
            let request = self.request(&["subjects", &subject, "versions", &version.to_string()]);
            let Some(referred) = self.get(request.query(&[("deleted", "true")]))? else {
                let why = format!(
                    "it refers to version {version} of `{subject:.200}`, which the registry does not know"
                );
                return Err(Missing::Unusable(why));
            };
            self.add(referred, seen, texts)?;
        }
        texts.push(registered.schema);
        Ok(())
    }

    fn request(&self, path: &[&str]) -> RequestBuilder {
        let mut url = self.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        let request =
            self.client.get(url).header(ACCEPT, "application/vnd.schemaregistry.v1+json, application/json");
        match &self.username {
            Some(username) => request.basic_auth(username, self.password.as_ref()),
            None => request,
        }
    }

    /// Returns `None` if the registry says that it has no such schema.
    fn get(&self, request: RequestBuilder) -> Result<Option<Registered>, Missing> {
        // A reader can outlive the runtime, whose timers then panic.
        let answered = catch_panic(|| self.runtime.block_on(answer(request)));
        let answered = answered.unwrap_or_else(|why| Err(format!("cannot be asked: {why}")));
        let (status, body) = answered.map_err(Missing::Outage)?;
        let code = || serde_json::from_slice::<Value>(&body).ok()?["error_code"].as_u64();
        let advice = match status {
            StatusCode::OK => match serde_json::from_slice(&body) {
                Ok(registered) => return Ok(Some(registered)),
                Err(_) => " without a schema; check `registry` of the connection".to_owned(),
            },
            StatusCode::NOT_FOUND if code().is_some_and(|code| UNKNOWN.contains(&code)) => return Ok(None),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                format!("; check `{USERNAME}` and `{PASSWORD}`")
            }
            _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => String::new(),
            _ => "; check `registry` of the connection".to_owned(),
        };
        Err(Missing::Outage(format!("answers {status}{advice}")))
    }
}

async fn answer(request: RequestBuilder) -> Result<(StatusCode, Vec<u8>), String> {
    let mut response = request.send().await.map_err(unanswered)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(unanswered)? {
        if body.len() + chunk.len() > ANSWER_BYTES {
            return Err(format!(
                "answers with more than {ANSWER_BYTES} bytes; check `registry` of the connection"
            ));
        }
        body.extend_from_slice(&chunk);
    }
    Ok((response.status(), body))
}

fn unanswered(error: reqwest::Error) -> String {
    match error.is_timeout() {
        true => format!("does not answer within {} s", TIMEOUT.as_secs()),
        false => format!("cannot be reached: {}", root_cause(&error.without_url())),
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
}

fn read_authorities(path: &str) -> Result<Vec<Certificate>, String> {
    let pem = std::fs::read(path)
        .map_err(|cause| format!("the file for `{AUTHORITIES}` cannot be read: {cause}"))?;
    let authorities = Certificate::from_pem_bundle(&pem).ok().filter(|authorities| !authorities.is_empty());
    authorities.ok_or_else(|| format!("the file for `{AUTHORITIES}` has no certificate in PEM"))
}
