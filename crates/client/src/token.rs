//! Tokens, which authenticate callers.

use std::{fmt, time::Duration};

use lineate_proto::{KEEP_ALIVE, MAX_STALENESS, UPLOAD_HOLD};
use lineate_types::Hash;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
};

use crate::{Error, Result};

/// The prefix of a token, so that people and scanners recognise one.
const PREFIX: &str = "lineate_";

/// A bearer token. A client that sends it acts as its owner.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(String);

impl Token {
    /// A token from its text.
    ///
    /// # Errors
    /// The text has spaces or other characters that no token has.
    pub fn new(text: &str) -> Result<Self> {
        let text = text.trim();
        match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            true => Ok(Self(text.to_owned())),
            false => Err(Error::Token),
        }
    }

    /// A new token, with 32 random bytes.
    ///
    /// # Errors
    /// The operating system returns no random bytes.
    pub(crate) fn random() -> Result<Self> {
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(|cause| Error::Random(cause.to_string()))?;
        Ok(Self(format!("{PREFIX}{}", Hash::from_bytes(secret).to_hex())))
    }

    /// The text, which is a secret.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// All that a server keeps of it. A new token has 32 random bytes, so a plain hash cannot be reversed.
    pub(crate) fn hash(&self) -> Hash {
        Hash::of(self.0.as_bytes())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// Adds metadata to each request: the token if there is one, the maximum staleness, the hold of uploads, and the timeout.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    token: Option<MetadataValue<Ascii>>,
    max_staleness: Duration,
    /// None for a stream of answers, in which the client skips empty messages.
    timeout: Option<Duration>,
    /// The id of the hold that uploads belong to.
    pub(crate) upload_hold: Option<MetadataValue<Ascii>>,
}

impl Credentials {
    /// # Errors
    /// The token cannot be sent.
    pub(crate) fn new(token: Option<&Token>) -> Result<Self> {
        let Some(token) = token else { return Ok(Self::default()) };
        let mut header: MetadataValue<Ascii> =
            format!("Bearer {}", token.reveal()).parse().map_err(|_| Error::Token)?;
        header.set_sensitive(true);
        Ok(Self { token: Some(header), ..Self::default() })
    }

    /// Answers may lack what was acknowledged less than this long before.
    pub(crate) fn reading_within(&mut self, max_staleness: Duration) {
        self.max_staleness = max_staleness;
    }

    /// The same for a request with one answer.
    pub(crate) fn within(&self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self.clone() }
    }
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> std::result::Result<Request<()>, Status> {
        if let Some(header) = &self.token {
            request.metadata_mut().insert("authorization", header.clone());
        }
        if !self.max_staleness.is_zero() {
            let micros = u64::try_from(self.max_staleness.as_micros()).unwrap_or(u64::MAX);
            request.metadata_mut().insert(MAX_STALENESS, micros.into());
        }
        if let Some(hold) = &self.upload_hold {
            request.metadata_mut().insert(UPLOAD_HOLD, hold.clone());
        }
        match self.timeout {
            Some(timeout) => request.set_timeout(timeout),
            None => {
                request.metadata_mut().insert(KEEP_ALIVE, MetadataValue::from_static("1"));
            }
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_random_and_stay_out_of_logs() {
        let token = Token::random().expect("random bytes");
        assert_ne!(token, Token::random().expect("random bytes"));
        assert_eq!(token.reveal().len(), PREFIX.len() + 64);
        let debug = format!("{token:?} {:?}", Credentials::new(Some(&token)).expect("a header").token);
        assert!(!debug.contains(PREFIX), "{debug}");
    }

    #[test]
    fn a_token_from_a_file_ends_with_its_line() {
        assert_eq!(Token::new("secret\n").map(|token| token.0).ok().as_deref(), Some("secret"));
        assert!(Token::new(" ").is_err() && Token::new("two words").is_err());
    }
}
