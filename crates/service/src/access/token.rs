//! The token of a request or a connection.

use std::borrow::Cow;

use axum::http::{
    HeaderMap,
    header::{AUTHORIZATION, COOKIE},
};
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use lineate_types::Hash;

use crate::{Error, Result};

/// What a caller has sent to prove who it is. It has no `Debug`, so that it cannot get into a log.
pub(crate) struct Token<'a> {
    /// Finds a granted token, and a signed one that was verified before.
    pub(crate) hash: Hash,
    pub(crate) is_cookie: bool,
    text: Option<Cow<'a, str>>,
}

impl<'a> Token<'a> {
    /// The token in the header `authorization`. Browsers send it as the password of any user.
    ///
    /// # Errors
    /// The header has another form.
    pub(crate) fn of_header(headers: &'a HeaderMap) -> Result<Option<Self>> {
        let Some(header) = headers.get(AUTHORIZATION) else { return Ok(None) };
        let wrong = || Error::Unauthenticated("send the token as `authorization: Bearer TOKEN`".into());
        header.to_str().ok().and_then(token_in).map(|text| Some(Self::new(text))).ok_or_else(wrong)
    }

    /// The cookie of a person who has signed in. The cookies of other programs on the same host need not be text.
    pub(crate) fn of_cookie(headers: &'a HeaderMap) -> Option<Self> {
        let values = headers.get_all(COOKIE).into_iter();
        let cookies = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        let mut pairs = cookies.filter_map(|cookie| std::str::from_utf8(cookie).ok()?.trim().split_once('='));
        let (_, value) = pairs.find(|(name, _)| *name == lineate_signin::COOKIE)?;
        lineate_signin::is_signed(value).then(|| Self { is_cookie: true, ..Self::new(value.into()) })
    }

    /// The token of a connection, which outlives the command that sent it.
    pub(crate) fn of_password(password: &[u8]) -> Self {
        let signed = std::str::from_utf8(password).ok().filter(|text| lineate_signin::is_signed(text));
        Self { hash: Hash::of(password), is_cookie: false, text: signed.map(|text| text.to_owned().into()) }
    }

    /// Its text, if it has the shape of a signed token.
    pub(crate) fn signed(&self) -> Option<&str> {
        self.text.as_deref().filter(|text| lineate_signin::is_signed(text))
    }

    fn new(text: Cow<'a, str>) -> Self {
        Self { hash: Hash::of(text.as_bytes()), is_cookie: false, text: Some(text) }
    }
}

/// The token in the value of a header `authorization`: that of a bearer, or the password of any user.
pub fn token_in(header: &str) -> Option<Cow<'_, str>> {
    let (scheme, sent) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(sent.trim().into());
    }
    // The driver for ADBC leaves out the padding.
    let unpadded = sent.trim().trim_end_matches('=');
    let decoded = scheme.eq_ignore_ascii_case("basic").then(|| STANDARD_NO_PAD.decode(unpadded).ok())??;
    let (_, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(password.to_owned().into())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn a_token_comes_from_a_program_or_a_browser() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(AUTHORIZATION, text.parse().expect("a header"));
            Token::of_header(&headers).ok().flatten().map(|token| token.hash)
        };
        for text in ["Bearer secret", "bearer secret", "Basic YW5uOnNlY3JldA==", "Basic YW5uOnNlY3JldA"] {
            assert_eq!(read(text), Some(Hash::of(b"secret")), "{text}");
        }
        for text in ["secret", "Digest secret", "Basic !", "Basic YW5u"] {
            assert_eq!(read(text), None, "{text}");
        }
        assert!(matches!(Token::of_header(&HeaderMap::new()), Ok(None)));
    }

    #[test]
    fn the_cookie_is_found_among_others_and_only_if_it_is_signed() {
        const SIGNED: &str = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2lnbmF0dXJl";
        let read = |name: &str, value: &str| {
            let mut headers = HeaderMap::new();
            headers.append(COOKIE, HeaderValue::from_static("theme=dark"));
            let cookies = format!("city=Zürich; {name}={value}; last=1");
            headers.append(COOKIE, HeaderValue::from_bytes(cookies.as_bytes()).expect("a header"));
            Token::of_cookie(&headers).map(|token| token.hash)
        };
        assert_eq!(read(lineate_signin::COOKIE, SIGNED), Some(Hash::of(SIGNED.as_bytes())));
        assert_eq!((read(lineate_signin::COOKIE, "secret"), read("other", SIGNED)), (None, None));
    }
}
