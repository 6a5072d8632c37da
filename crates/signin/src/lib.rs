//! Sign-in with OpenID Connect: who sent a signed token, and the way of a browser through a provider.
//!
//! A provider only says who calls. Roles stay in the store, and `lineate-service` looks them up.
//!
//! Invariants:
//! - a token never chooses an address to fetch: only the settings and the discovery document of an issuer do;
//! - every fetch is bounded in time and size, and follows no redirect;
//! - a cached token ends with the set of keys that verified it;
//! - a node keeps nothing about a browser that is signing in, so any node with the same settings can take its next step;
//! - a sign-in never outlasts its newest ID token, and a refresh token is sealed for all but its provider.
//!
//! The program builds [`Providers`] from the setting `oidc`, and passes them to the server, which hands them to its `App`.

mod browser;
mod cache;
mod fetch;
mod jwt;
mod key_set;
mod keys;
mod options;
mod provider;
mod providers;
mod renewal;
mod seal;
mod session;
#[cfg(test)]
mod tests;

use lineate_types::TimestampUs;

pub use browser::{Callback, Console, Departure, FLOW_COOKIE, Login, Renewal};
pub use options::{ConsoleOptions, ProviderOptions};
pub use providers::Providers;
pub use renewal::{Cluster, SharedSignIn};

/// The name of the cookie of a browser that has signed in. [`Providers::verify`] accepts its value like a token.
pub const COOKIE: &str = "__Host-lineate";

/// How the value of the cookie begins.
const SESSION_PREFIX: &str = "lineate-session.";

/// Who sent a signed token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// `user:PROVIDER:SUB`.
    pub user: String,
    /// Each is `group:PROVIDER:GROUP`. They are sorted and distinct.
    pub groups: Vec<String>,
    /// The first instant at which the token is no longer valid.
    pub expires: TimestampUs,
}

/// Why a token or a browser is not signed in.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The caller needs another token, or must sign in again.
    #[error("{0}")]
    Invalid(String),
    /// The provider is needed, and does not answer. The caller can retry.
    #[error("{0}")]
    Unavailable(String),
}

impl Refusal {
    /// Whether the same request can succeed later, because the provider has not answered yet.
    pub fn is_unavailable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

/// Whether a token has the shape of a JWT, or of the value of the cookie. The tokens of `access grant` have no dot.
pub fn is_signed(token: &str) -> bool {
    // In base64, a JSON object begins with `e`.
    token.starts_with(SESSION_PREFIX) || (token.starts_with('e') && token.split('.').count() == 3)
}

/// The value of a cookie in the value of a header `cookie`.
pub fn cookie_in<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    header.split(';').find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Text from a token or a provider, short and without control characters, for a message.
fn shown(text: &str) -> String {
    text.chars().take(200).flat_map(char::escape_debug).collect()
}
