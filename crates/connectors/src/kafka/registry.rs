//! Asks a schema registry with Confluent's API for schemas.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::{RequestBuilder, StatusCode, header::ACCEPT};
use serde::Deserialize;
use serde_json::Value;
use tokio::runtime::Handle;

use super::{framing::SchemaId, http::Endpoint};

/// The most schemas that one schema refers to, also through others.
const MOST_REFERENCES: usize = 100;
/// The codes for an unknown subject, version and schema. Without one of them, 404 means that the URL is wrong.
const UNKNOWN: [u64; 3] = [40401, 40402, 40403];
const USERNAME: &str = "registry.username";
const PASSWORD: &str = "registry.password";
const AUTHORITIES: &str = "registry.ca.location";

pub(super) struct Registry {
    endpoint: Endpoint,
    username: Option<String>,
    password: Option<String>,
}

/// A schema with all that it refers to.
pub(super) struct SchemaFiles {
    /// It is left out for Avro.
    pub(super) schema_type: Option<String>,
    pub(super) text: String,
    /// The name and the text of each, after those that it refers to itself.
    pub(super) references: Vec<(String, String)>,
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
    name: Option<String>,
    subject: String,
    version: i64,
}

impl Registry {
    pub(super) fn new(
        url: &str,
        mut options: BTreeMap<String, String>,
        runtime: Handle,
    ) -> Result<Self, String> {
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
        let authorities = authorities.as_deref().map(|path| (AUTHORITIES, path));
        Ok(Self { endpoint: Endpoint::new("registry", url, authorities, runtime)?, username, password })
    }

    /// Blocks.
    pub(super) fn schema(&self, id: SchemaId) -> Result<SchemaFiles, Missing> {
        let is_guid = matches!(id, SchemaId::Guid(_));
        let request = self.request(&["schemas", if is_guid { "guids" } else { "ids" }, &id.to_string()]);
        let (status, body) = self.endpoint.send(request).map_err(Missing::Outage)?;
        // Many registries lack the path for GUIDs. A stray message that begins with a one must not block its source there.
        let registered =
            if is_guid && status == StatusCode::NOT_FOUND { None } else { Self::schema_in(status, &body)? };
        let registered =
            registered.ok_or_else(|| Missing::Unusable("the registry does not know it".into()))?;
        let mut references = Vec::new();
        self.add(registered.references, &mut BTreeSet::new(), &mut references)?;
        Ok(SchemaFiles { schema_type: registered.schema_type, text: registered.schema, references })
    }

    fn add(
        &self,
        references: Option<Vec<Reference>>,
        seen: &mut BTreeSet<Reference>,
        texts: &mut Vec<(String, String)>,
    ) -> Result<(), Missing> {
        for reference in references.unwrap_or_default() {
            if !seen.insert(reference.clone()) {
                continue;
            }
            if seen.len() > MOST_REFERENCES {
                return Err(Missing::Unusable(format!("it refers to more than {MOST_REFERENCES} schemas")));
            }
            let Reference { name, subject, version } = reference;
            let request = self.request(&["subjects", &subject, "versions", &version.to_string()]);
            let (status, body) =
                self.endpoint.send(request.query(&[("deleted", "true")])).map_err(Missing::Outage)?;
            let Some(referred) = Self::schema_in(status, &body)? else {
                let why = format!(
                    "it refers to version {version} of `{subject:.200}`, which the registry does not know"
                );
                return Err(Missing::Unusable(why));
            };
            self.add(referred.references, seen, texts)?;
            texts.push((name.unwrap_or(subject), referred.schema));
        }
        Ok(())
    }

    fn request(&self, path: &[&str]) -> RequestBuilder {
        let mut url = self.endpoint.url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.pop_if_empty().extend(path);
        }
        let request = self
            .endpoint
            .client
            .get(url)
            .header(ACCEPT, "application/vnd.schemaregistry.v1+json, application/json");
        match &self.username {
            Some(username) => request.basic_auth(username, self.password.as_ref()),
            None => request,
        }
    }

    /// Returns `None` if the registry says that it has no such schema.
    fn schema_in(status: StatusCode, body: &[u8]) -> Result<Option<Registered>, Missing> {
        let code = || serde_json::from_slice::<Value>(body).ok()?["error_code"].as_u64();
        let advice = match status {
            StatusCode::OK => match serde_json::from_slice(body) {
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
