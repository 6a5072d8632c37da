//! Finds the caller of a request.

use axum::{
    extract::Request,
    http::{
        Method,
        header::{ACCEPT, AUTHORIZATION},
    },
    response::{IntoResponse, Redirect, Response},
};
use lineate_service::{App, Error, Result, access::log_refused_token, http::HttpError, routes};

use super::activity::Activity;
use crate::transport::origin::{address_of, sender_of};

/// With this query, a browser is asked for a token instead of being sent to a provider, which may be down. It belongs on the home page,
/// because a browser sends a password unasked only to the pages below the one that asked for it.
pub(crate) const WITH_TOKEN: &str = "with=token";

/// Checks that a request may be sent, and adds an app with its caller to it.
///
/// # Errors
/// The caller is unknown or lacks the role, or the path is not in the table of routes.
pub(crate) async fn admit(app: &App, request: &mut Request, is_grpc: bool) -> Result<()> {
    let (route, sender) = (routes::of(request.uri().path(), is_grpc), sender_of(request));
    let headers = request.headers();
    let address = address_of(request);
    let outcome = app.admit_route(route, headers, sender).await;
    if let Some(admitted) = outcome.inspect_err(|refusal| log_refused_token(address, headers, refusal))? {
        let stale_lookups = request.extensions().get::<Activity>().map(Activity::stale_lookups);
        request.extensions_mut().insert(admitted.with_stale_lookups(stale_lookups));
    }
    Ok(())
}

/// The response to a request for a page that was not admitted. A browser that has not signed in is sent to do that, if it can.
pub(crate) fn refuse_page(app: &App, request: &Request, refusal: Error) -> Response {
    let is_stranger =
        matches!(refusal, Error::Unauthenticated(_)) && !request.headers().contains_key(AUTHORIZATION);
    let accepted = request.headers().get(ACCEPT).and_then(|types| types.to_str().ok());
    let is_browser = accepted.is_some_and(|types| types.contains("text/html"));
    match is_stranger && is_browser && request.uri().query() != Some(WITH_TOKEN) && app.offers_sign_in() {
        true => Redirect::to(&sign_in_address(request)).into_response(),
        false => HttpError(refusal).into_response(),
    }
}

/// The address of `/signin`, with the page to return to unless a form was sent. It is relative, since a proxy can add a prefix.
fn sign_in_address(request: &Request) -> String {
    let uri = request.uri();
    let up = "../".repeat(uri.path().matches('/').count().saturating_sub(1));
    let Some(page) = uri.path_and_query().filter(|_| request.method() == Method::GET) else {
        return format!("{up}signin");
    };
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"/-._".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    format!("{up}signin?next={}", page.as_str().bytes().map(encoded).collect::<String>())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn a_browser_returns_to_its_page_but_sends_no_form_again() {
        let address = |method: Method, page: &str| {
            sign_in_address(&Request::builder().method(method).uri(page).body(Body::empty()).expect("valid"))
        };
        assert_eq!(address(Method::GET, "/node?a=b%3A&c"), "signin?next=/node%3Fa%3Db%253A%26c");
        assert_eq!(address(Method::GET, "/ledger/checkpoint"), "../signin?next=/ledger/checkpoint");
        assert_eq!(address(Method::POST, "/approve"), "signin");
    }
}
