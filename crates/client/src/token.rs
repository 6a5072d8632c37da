//! Tokens, which authenticate callers.

mod file;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use lineate_proto::{KEEP_ALIVE, MAX_STALENESS, UPLOAD_HOLD};
use lineate_types::Hash;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::Interceptor,
};

use crate::{Error, Result};
use file::TokenFile;

/// The prefix of a token, so that people and scanners recognise one.
const PREFIX: &str = "lineate_";

/// A bearer token. A client that sends it acts as its owner.
#[derive(Clone, PartialEq, Eq)]
pub struct Token {
    text: String,
    /// Where clients look for a newer one.
    file: Option<PathBuf>,
}

impl Token {
    /// A token from its text.
    ///
    /// # Errors
    /// The text has spaces or other characters that no token has.
    pub fn new(text: &str) -> Result<Self> {
        let text = text.trim();
        match !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            true => Ok(Self { text: text.to_owned(), file: None }),
            false => Err(Error::Token),
        }
    }

    /// The token in a file. A client reads the file again when it changes, so another program can renew a token that expires. While the
    /// file is missing or has no token, the client sends the last one.
    ///
    /// # Errors
    /// The file cannot be read, or its text is not a token.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let unread = |source| Error::File { path: path.to_owned(), source };
        let token = Self::new(&file::read(path).map_err(unread)?)?;
        Ok(Self { file: Some(std::path::absolute(path).map_err(unread)?), ..token })
    }

    /// A new token, with 32 random bytes.
    ///
    /// # Errors
    /// The operating system returns no random bytes.
    pub(crate) fn random() -> Result<Self> {
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(|cause| Error::Random(cause.to_string()))?;
        Ok(Self { text: format!("{PREFIX}{}", Hash::from_bytes(secret).to_hex()), file: None })
    }

    /// The text, which is a secret. For a file, it is what [`Self::from_file`] has read.
    pub fn reveal(&self) -> &str {
        &self.text
    }

    /// All that a server keeps of it. A new token has 32 random bytes, so a plain hash cannot be reversed.
    pub(crate) fn hash(&self) -> Hash {
        Hash::of(self.text.as_bytes())
    }

    /// The value of the header `authorization`.
    fn header(&self) -> Result<MetadataValue<Ascii>> {
        let mut header: MetadataValue<Ascii> =
            format!("Bearer {}", self.text).parse().map_err(|_| Error::Token)?;
        header.set_sensitive(true);
        Ok(header)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

/// Where the header `authorization` comes from.
#[derive(Debug, Clone)]
enum Authorization {
    Fixed(MetadataValue<Ascii>),
    File(Arc<TokenFile>),
}

/// Adds metadata to each request: the token if there is one, the maximum staleness, the hold of uploads, and the timeout.
#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    token: Option<Authorization>,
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
        let authorization = match &token.file {
            Some(path) => Authorization::File(Arc::new(TokenFile::new(path.clone(), token.header()?))),
            None => Authorization::Fixed(token.header()?),
        };
        Ok(Self { token: Some(authorization), ..Self::default() })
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
        if let Some(token) = &self.token {
            let header = match token {
                Authorization::Fixed(header) => header.clone(),
                Authorization::File(file) => file.header(),
            };
            request.metadata_mut().insert("authorization", header);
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
        // So it is taken neither for `@FILE` nor for a signed token.
        assert!(token.reveal().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'));
        let debug = format!("{token:?} {:?}", Credentials::new(Some(&token)).expect("a header").token);
        assert!(!debug.contains(PREFIX), "{debug}");
    }

    #[test]
    fn a_token_from_a_file_ends_with_its_line() {
        assert_eq!(Token::new("secret\n").map(|token| token.text).ok().as_deref(), Some("secret"));
        assert!(Token::new(" ").is_err() && Token::new("two words").is_err());
    }

    #[test]
    fn each_request_has_the_newest_token_of_a_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("token");
        assert!(matches!(Token::from_file(&path), Err(Error::File { .. })));
        let write = |text: &str| std::fs::write(&path, text).expect("writes");
        write("first\n");
        let mut credentials =
            Credentials::new(Some(&Token::from_file(&path).expect("a token"))).expect("a header");
        let mut sent = || {
            let request = credentials.call(Request::new(())).expect("passes");
            request.metadata().get("authorization").expect("is set").to_str().expect("is text").to_owned()
        };
        assert_eq!(sent(), "Bearer first");
        write("second\n");
        assert_eq!(sent(), "Bearer second");
        write("");
        assert_eq!(sent(), "Bearer second");
        std::fs::remove_file(&path).expect("removes");
        assert_eq!(sent(), "Bearer second");
        write("the-third");
        assert_eq!(sent(), "Bearer the-third");
    }
}
