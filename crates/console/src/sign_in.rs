//! The pages around signing in. They load nothing else, because their visitor may have no role, and then gets no assets.

use askama::Template;
use axum::{
    http::{HeaderName, StatusCode, header},
    response::{Html, IntoResponse, Response},
};
use lineate_types::TimestampUs;

use crate::{failure::Failure, html::words};

const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; base-uri 'none'; form-action 'self'; \
                      frame-ancestors 'none'";
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// A page for a browser that signs in or out.
#[derive(Template, Default)]
#[template(path = "sign_in.html")]
pub struct SignInPage {
    status: StatusCode,
    title: &'static str,
    paragraphs: Vec<String>,
    token: Option<String>,
    /// The text and the address of each.
    links: Vec<(String, String)>,
}

impl SignInPage {
    /// Lets a person choose among providers, each given by its name and the address at which it begins.
    pub fn choice(providers: Vec<(String, String)>) -> Self {
        let links = providers.into_iter().map(|(name, address)| (format!("Sign in with {name}"), address));
        Self { title: "Sign in", links: links.collect(), ..Self::default() }
    }

    /// Says why a person is not signed in. `again` is the address for another attempt.
    pub fn refusal(status: StatusCode, why: &str, again: Option<&str>) -> Self {
        let links =
            again.map(|address| ("Sign in again".to_owned(), address.to_owned())).into_iter().collect();
        Self {
            status,
            title: "Not signed in",
            paragraphs: vec![words::visible(why)],
            links,
            ..Self::default()
        }
    }

    /// Adds a link to the address at which a browser asks for a token of `access grant`.
    #[must_use]
    pub fn or_token(mut self, address: String) -> Self {
        self.links.push(("Use a token instead".to_owned(), address));
        self
    }

    /// The page at `/signout`.
    pub fn signed_out() -> Self {
        Self {
            title: "Signed out",
            paragraphs: vec![
                "You have signed out of Lineate. You may still be signed in at your provider.".to_owned(),
            ],
            links: vec![("Sign in again".to_owned(), "signin".to_owned())],
            ..Self::default()
        }
    }

    /// The page at `/signin/token`. `groups` are those that have a grant.
    pub fn token(token: &str, user: &str, groups: &[String], expires: TimestampUs) -> Self {
        let groups = if groups.is_empty() { "none".to_owned() } else { groups.join(", ") };
        let paragraphs = [
            format!("You are {user}. Your groups with grants: {groups}."),
            format!(
                "Save this token in a private file, and pass it with --token @FILE, or in Python with token=\"@FILE\". \
                 It has all your roles, and works until {expires} at the latest. If you sign out, it is no longer renewed."
            ),
        ];
        Self {
            title: "Your token",
            paragraphs: paragraphs.iter().map(|text| words::visible(text)).collect(),
            token: Some(token.to_owned()),
            links: vec![("Go to the console".to_owned(), "../".to_owned())],
            ..Self::default()
        }
    }
}

impl IntoResponse for SignInPage {
    fn into_response(self) -> Response {
        match self.render() {
            Ok(html) => (self.status, HEADERS, Html(html)).into_response(),
            Err(cause) => Failure::internal(cause).into_response(),
        }
    }
}
