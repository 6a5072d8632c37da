//! Keeps the pages of other sites from using a browser's access to the store.
//!
//! A browser sends a form to any address, with the password or the certificate that it has for it. But it says where the form is from, and
//! no page can change that. A request that says nothing is not from a page.

use axum::{
    extract::Request,
    http::header::{HOST, ORIGIN},
    middleware::Next,
    response::{IntoResponse, Response},
};
use lineate_service::{Error, Result, http::HttpError};

use crate::transport::origin::Forwarded;

const FETCH_SITE: &str = "sec-fetch-site";

/// Checks a request to a route for programs. No page may send one that can change something.
///
/// # Errors
/// A page sent it.
pub(super) fn check_program(request: &Request) -> Result<()> {
    match !request.method().is_safe() && request.headers().contains_key(ORIGIN) {
        true => Err(Error::Forbidden("pages in a browser cannot change a store".into())),
        false => Ok(()),
    }
}

/// Lets a form pass if it is from the console of this server.
pub(super) async fn guard_forms(request: Request, next: Next) -> Response {
    // The node that the browser asked has checked it, and had the address that the browser used.
    if request.method().is_safe() || request.extensions().get::<Forwarded>().is_some() || is_own(&request) {
        return next.run(request).await;
    }
    HttpError(Error::Forbidden("the pages of other sites cannot send forms to a store".into()))
        .into_response()
}

fn is_own(request: &Request) -> bool {
    let headers = request.headers();
    if let Some(site) = headers.get(FETCH_SITE) {
        return site == "same-origin";
    }
    // Without TLS, browsers only send that header to their own machine.
    let Some(origin) = headers.get(ORIGIN) else { return true };
    let host =
        request.uri().authority().map(|host| host.as_str()).or_else(|| headers.get(HOST)?.to_str().ok());
    let origin = origin.to_str().ok().and_then(|origin| origin.split_once("://"));
    origin.zip(host).is_some_and(|((_, origin), host)| origin.eq_ignore_ascii_case(host))
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[test]
    fn only_forms_of_the_same_origin_or_of_no_page_are_own() {
        let sent = |headers: &[(&str, &str)]| {
            let request = Request::post("/approve").header(HOST, "db.test:7401");
            is_own(
                &headers
                    .iter()
                    .fold(request, |request, (name, value)| request.header(*name, *value))
                    .body(Body::empty())
                    .expect("valid"),
            )
        };
        assert!(sent(&[]) && sent(&[("origin", "http://db.test:7401")]));
        assert!(sent(&[(FETCH_SITE, "same-origin"), ("origin", "https://proxy.test")]));
        for site in ["cross-site", "same-site", "none"] {
            assert!(!sent(&[(FETCH_SITE, site), ("origin", "http://db.test:7401")]), "{site}");
        }
        for origin in
            ["null", "http://db.test", "http://db.test:7402", "http://db.test:7401.site.test", "db.test:7401"]
        {
            assert!(!sent(&[("origin", origin)]), "{origin}");
        }
    }
}
