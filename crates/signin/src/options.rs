//! The settings of a provider, and the rule for its addresses.

use std::path::PathBuf;

use lineate_types::Name;
use url::{Host, Url};

/// An item of the setting `oidc`.
#[derive(Debug, Clone)]
pub struct ProviderOptions {
    /// The part of the names of its users and groups that tells providers apart.
    pub name: Name,
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// A value that the claim `aud` must have. It is also the id of the console as a client.
    pub audience: String,
    /// The claim that lists groups, if it is not `groups`.
    pub groups_claim: Option<String>,
    /// A JWK set that is used instead of discovery.
    pub keys_file: Option<PathBuf>,
    /// Set if browsers sign in with this provider.
    pub console: Option<ConsoleOptions>,
}

/// How browsers sign in with a provider.
#[derive(Debug, Clone)]
pub struct ConsoleOptions {
    /// The address at which browsers reach the console.
    pub url: String,
    /// A file with the secret of the client.
    pub client_secret_file: PathBuf,
    /// The scopes to ask for besides `openid`.
    pub scopes: Vec<String>,
}

/// Parses the address in a setting.
pub(crate) fn base_url(setting: &str, text: &str) -> Result<Url, String> {
    // The parser would drop spaces and control characters, and tokens are compared with the text.
    let url = Url::parse(text).ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_graphic()));
    let Some(url) = url.filter(is_protected) else {
        return Err(format!(
            "`{setting}` must begin with https://; http:// is only for localhost, 127.0.0.1 and [::1]"
        ));
    };
    if url.query().is_some()
        || url.fragment().is_some()
        || !url.username().is_empty()
        || url.password().is_some()
    {
        return Err(format!("`{setting}` must not have a query, a fragment, a user or a password"));
    }
    Ok(url)
}

/// Whether other machines can neither read nor change what is sent to an address.
pub(crate) fn is_protected(url: &Url) -> bool {
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback(url))
}

pub(crate) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}
