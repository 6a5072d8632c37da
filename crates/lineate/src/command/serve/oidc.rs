//! The setting `oidc`. The comments of the fields are the text of `docs/reference/settings.md`.

use std::path::PathBuf;

use lineate_signin::{ConsoleOptions, ProviderOptions, Providers};
use lineate_types::Name;
use serde::Deserialize;

use crate::error::Error;

pub(super) const SETTINGS: [&str; 6] = ["name", "issuer", "audience", "groups_claim", "keys_file", "console"];
pub(super) const CONSOLE: [&str; 3] = ["url", "client_secret_file", "scopes"];

/// An item of `oidc`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Provider {
    /// The name in grants, which go to `user:NAME:SUBJECT` and `group:NAME:GROUP`.
    name: String,
    /// The claim `iss` of its tokens, exactly. It begins with `https://`, or on loopback with `http://`.
    issuer: String,
    /// What the claim `aud` of a token must name. It is also the client id of the console.
    audience: String,
    /// The claim that lists the groups of a caller. Default: `groups`.
    groups_claim: Option<String>,
    /// A file with its public keys as a JWK set, which is read again when it changes. Without it, the keys are fetched from the issuer.
    keys_file: Option<PathBuf>,
    /// Lets browsers sign in to the console.
    console: Option<Console>,
}

/// The section `console` of a provider.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Console {
    /// The address of the console in a browser. Register it with the provider, followed by `/signin/done`.
    url: String,
    /// A file with the client secret. It also protects the cookies, so it must be long and random.
    client_secret_file: PathBuf,
    /// The scopes to ask for besides `openid`, such as `[groups]`.
    #[serde(default)]
    scopes: Vec<String>,
}

impl Provider {
    /// The settings that name files.
    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.keys_file.iter().chain(self.console.as_ref().map(|console| &console.client_secret_file))
    }

    fn into_options(self) -> Result<ProviderOptions, Error> {
        let Self { name, issuer, audience, groups_claim, keys_file, console } = self;
        let name =
            Name::new(name).map_err(|cause| Error::Usage(format!("in `oidc`, the provider {cause}")))?;
        let console = console.map(|Console { url, client_secret_file, scopes }| ConsoleOptions {
            url,
            client_secret_file,
            scopes,
        });
        Ok(ProviderOptions { name, issuer, audience, groups_claim, keys_file, console })
    }
}

/// The providers, if there are any.
///
/// # Errors
/// A setting is invalid, or a file that it names cannot be used.
pub(super) fn resolve(items: Vec<Provider>) -> Result<Option<Providers>, Error> {
    if items.is_empty() {
        return Ok(None);
    }
    let options: Vec<ProviderOptions> =
        items.into_iter().map(Provider::into_options).collect::<Result<_, _>>()?;
    Providers::new(options).map(Some).map_err(Error::Usage)
}
