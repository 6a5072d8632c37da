//! The routes with which a browser signs in and out. They need no role, and any node answers them.
//!
//! No address to which they redirect comes from a request: `Console` builds it from the settings.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Query, State},
    http::{HeaderMap, StatusCode, Uri, header},
    response::{IntoResponse, Redirect, Response},
    routing::{get, post},
};
use lineate_console::SignInPage;
use lineate_service::{App, http::http_status};
use lineate_signin::{COOKIE, Callback, Console, FLOW_COOKIE, Identity, Providers, Refusal, cookie_in};
use lineate_types::HasKind;
use serde::Deserialize;

use crate::middleware::WITH_TOKEN;

/// The address of `/signin`, from the pages below it.
const AGAIN: &str = "../signin";

/// The query of `/signin`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Wanted {
    provider: Option<String>,
    /// The page to return to.
    next: String,
}

pub(super) fn routes() -> Router<App> {
    Router::new()
        .route("/signin", get(begin))
        .route("/signin/done", get(finish))
        .route("/signin/token", get(show_token))
        .route("/signout", post(sign_out))
}

/// Sends a browser to a provider.
async fn begin(
    State(app): State<App>,
    Query(wanted): Query<Wanted>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let Some(providers) = providers_of(&app) else { return not_set_up() };
    let host = uri.authority().map(|host| host.as_str()).or_else(|| headers.get(header::HOST)?.to_str().ok());
    let named =
        providers.consoles().iter().find(|console| wanted.provider.as_deref() == Some(console.provider()));
    let console = match (named, providers.consoles()) {
        (Some(console), _) => console,
        (None, [only]) if host.is_some_and(|host| only.is_at(host)) => only,
        // The cookie must come from the host to which the provider sends the browser back.
        (None, [only]) => return Redirect::to(&only.entrance(&wanted.next)).into_response(),
        (None, several) => {
            let choices =
                several.iter().map(|console| (console.provider().to_owned(), console.entrance(&wanted.next)));
            return SignInPage::choice(choices.collect()).or_token(with_token("./")).into_response();
        }
    };
    match console.begin(&wanted.next, cookie(&headers, FLOW_COOKIE), app.now()).await {
        Ok(departure) => redirect_with(departure.set_cookie, &departure.location),
        Err(refusal) => {
            refusal_page(&refusal, &console.entrance(&wanted.next)).or_token(with_token("./")).into_response()
        }
    }
}

/// Takes a browser back from its provider, and gives it the cookie.
async fn finish(State(app): State<App>, Query(callback): Query<Callback>, headers: HeaderMap) -> Response {
    let Some(providers) = providers_of(&app) else { return not_set_up() };
    let Some(console) = providers.consoles().iter().find(|console| console.provider() == callback.provider())
    else {
        return refuse(&Refusal::Invalid("this store has not begun this sign-in; sign in again".to_owned()));
    };
    if let Some(page) = console.page_without_consent(&callback, cookie(&headers, FLOW_COOKIE)) {
        return Redirect::to(&page).into_response();
    }
    let (login, renewal) =
        match console.finish_renewable(&callback, cookie(&headers, FLOW_COOKIE), app.now()).await {
            Ok(finished) => finished,
            Err(refusal) => return refuse(&refusal),
        };
    let groups = match app.granted_groups(&login.identity.groups).await {
        Ok(groups) => groups,
        Err(error) => {
            return SignInPage::refusal(http_status(error.kind()), &error.to_string(), Some(AGAIN))
                .into_response();
        }
    };
    match console.begin_renewable_session(&Identity { groups, ..login.identity }, renewal, app.now()) {
        Ok(set_cookie) => redirect_with(set_cookie, &login.location),
        Err(refusal) => refuse(&refusal),
    }
}

/// Shows the value of the cookie. It works without any grant, so that a person can learn the name that an operator needs.
async fn show_token(State(app): State<App>, headers: HeaderMap) -> Response {
    let Some(providers) = providers_of(&app) else { return not_set_up() };
    if let Some(token) = cookie(&headers, COOKIE)
        && let Ok(identity) = providers.verify(token, app.now()).await
    {
        let ends = providers.renewed_until(token).unwrap_or(identity.expires);
        let page = match app.granted_groups(&identity.groups).await {
            Ok(groups) => SignInPage::token(token, &identity.user, &groups, ends),
            Err(error) => SignInPage::refusal(http_status(error.kind()), &error.to_string(), Some(AGAIN)),
        };
        return page.into_response();
    }
    Redirect::to("../signin?next=/signin/token").into_response()
}

/// Leads to no other page: that would ask the provider, which would sign the browser in again at once.
async fn sign_out(State(app): State<App>, headers: HeaderMap) -> Response {
    if let Some((providers, token)) = providers_of(&app).zip(cookie(&headers, COOKIE)) {
        providers.sign_out(token, app.now()).await;
    }
    let page = SignInPage::signed_out().or_token(with_token("./"));
    ([(header::SET_COOKIE, Console::end_session())], page).into_response()
}

fn providers_of(app: &App) -> Option<&Arc<Providers>> {
    app.providers().filter(|providers| providers.has_console())
}

/// In HTTP/2, each cookie can have a header of its own.
fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let texts =
        headers.get_all(header::COOKIE).into_iter().map(|value| std::str::from_utf8(value.as_bytes()));
    texts.flatten().find_map(|text| cookie_in(text, name))
}

fn redirect_with(set_cookie: String, location: &str) -> Response {
    let headers = [(header::SET_COOKIE, set_cookie), (header::CACHE_CONTROL, "no-store".to_owned())];
    (headers, Redirect::to(location)).into_response()
}

/// The address at which a browser is asked for a token. `home` is that of the home page.
fn with_token(home: &str) -> String {
    format!("{home}?{WITH_TOKEN}")
}

/// The answer of `/signin/done` to a person who is not signed in.
fn refuse(refusal: &Refusal) -> Response {
    refusal_page(refusal, AGAIN).or_token(with_token("../")).into_response()
}

fn refusal_page(refusal: &Refusal, again: &str) -> SignInPage {
    tracing::debug!(%refusal, "a browser was not signed in");
    let status =
        if refusal.is_unavailable() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::BAD_REQUEST };
    SignInPage::refusal(status, &refusal.to_string(), Some(again))
}

fn not_set_up() -> Response {
    let why = "Browsers cannot sign in to this store. An operator can add `console` to a provider in the setting `oidc`.";
    SignInPage::refusal(StatusCode::NOT_FOUND, why, None).into_response()
}
