//! The request for a page, and the response with it.

use std::{str::FromStr, time::Duration};

use askama::Template;
use axum::{
    Extension,
    extract::Request,
    http::{HeaderName, HeaderValue, Method, StatusCode, header},
    response::{Html, IntoResponse, Redirect, Response},
};
use futures::{FutureExt, future::BoxFuture};
use lineate_service::{App, Error, audit::downloads::Zip};
use lineate_types::{TimestampUs, limits};
use tokio::time::timeout;

use crate::{
    download::{Csv, attachment},
    failure::{Failure, Result, read_body},
    html::{Block, Notice, Page},
};

/// How long a page waits until its node has everything that the cluster has acknowledged.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// A form can have the longest statement, with every byte escaped.
const FORM_BYTES: usize = 3 * limits::SQL_BYTES + 1_024;
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "private, no-cache"),
];

/// A request for a page.
#[derive(Clone)]
pub(crate) struct Visit {
    pub(crate) app: App,
    /// Those of the form, or of the address if there is no form.
    fields: Vec<(String, String)>,
}

/// What a request for a page is answered with.
pub(crate) enum Reply {
    Page(Page),
    /// A part of a page, which its script has asked for.
    Part(Vec<Block>),
    Csv(Csv),
    Zip(Zip),
    /// The address of the page that shows a change.
    Changed(String),
}

impl Visit {
    /// The value of a field; empty if there is none.
    pub(crate) fn field(&self, name: &str) -> &str {
        self.fields.iter().find(|(field, _)| field == name).map_or("", |(_, value)| value)
    }

    /// The fields whose names begin with a prefix, without it.
    pub(crate) fn fields_after<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.fields.iter().filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// The value of a field that may be empty. `expected` says what it must be otherwise.
    pub(crate) fn parsed<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>> {
        let text = self.field(name).trim();
        let wrong = |_| Failure::invalid(format!("`{name}` must be {expected}, and `{text}` is not"));
        (!text.is_empty()).then(|| text.parse().map_err(wrong)).transpose()
    }

    /// The number of the wanted page of a list, from 1.
    pub(crate) fn page_number(&self) -> Result<usize> {
        Ok(self.parsed::<u16>("page", "the number of a page")?.unwrap_or(1).max(1).into())
    }

    /// The time in a field. As on the pages, it is in UTC unless it has an offset.
    pub(crate) fn time(&self, name: &str) -> Result<Option<TimestampUs>> {
        let text = self.field(name).trim();
        let spelled = text.trim_end_matches(" UTC").replacen(' ', "T", 1);
        let time =
            ["", "Z", ":00Z", "T00:00:00Z"].iter().find_map(|end| format!("{spelled}{end}").parse().ok());
        match time {
            // An empty field shows the word `now`.
            None if !text.is_empty() && text != "now" => Err(Failure::invalid(format!(
                "`{text}` is not a time; write 2026-01-31 12:00 for UTC, or 2026-01-31T12:00:00+01:00"
            ))),
            time => Ok(time),
        }
    }

    /// Whether the script of a page asks for a part of it.
    pub(crate) fn wants_part(&self) -> bool {
        !self.field("part").is_empty()
    }

    async fn read(app: App, request: Request) -> Result<Self> {
        let fields = match *request.method() {
            Method::POST => serde_urlencoded::from_bytes(&read_body(request.into_body(), FORM_BYTES).await?),
            _ => serde_urlencoded::from_str(request.uri().query().unwrap_or_default()),
        };
        Ok(Self {
            app,
            fields: fields.map_err(|cause| Failure::invalid(format!("the form is invalid: {cause}")))?,
        })
    }
}

/// Makes a handler of a function that answers a visit. If it fails, the page says why.
pub(crate) fn handler<Answering>(
    answer: fn(Visit) -> Answering,
) -> impl Fn(Extension<App>, Request) -> BoxFuture<'static, Response> + Clone + Send + Sync + 'static
where
    Answering: Future<Output = Result<Reply>> + Send + 'static,
{
    move |Extension(app), request| {
        let answering = async move {
            let caller = app.caller().is_granted().then(|| app.principal().to_string());
            // A browser sends a password or a certificate again and again, so only a cookie can be given up.
            let has_session = app.providers().is_some()
                && caller.as_ref().is_some_and(|name| name.starts_with("user:"))
                && !request.headers().contains_key(header::AUTHORIZATION);
            let reply = async {
                let is_current = catch_up(&app).await?;
                Ok(match answer(Visit::read(app.clone(), request).await?).await? {
                    Reply::Page(page) if !is_current => Reply::Page(page.notice(Notice::warning(
                        "This node cannot confirm that it has everything that the cluster has, so the page may be out of date.",
                    ))),
                    // A file cannot warn.
                    Reply::Csv(_) | Reply::Zip(_) if !is_current => {
                        let why = "this node cannot confirm that it has everything that the cluster has; try again";
                        return Err(Error::Busy(why.to_owned()).into());
                    }
                    reply => reply,
                })
            };
            let reply = reply.await.unwrap_or_else(|failure| Reply::Page(Page::of_failure(&failure)));
            let reply = match reply {
                Reply::Page(page) if has_session => Reply::Page(page.with_session()),
                reply => reply,
            };
            let mut response = respond(reply, caller, app.has_sql());
            response
                .headers_mut()
                .extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
            response
        };
        answering.boxed()
    }
}

/// Returns whether this node has everything that was acknowledged. If not, a page is still shown: it is needed most when the cluster fails.
async fn catch_up(app: &App) -> Result<bool> {
    match timeout(CATCH_UP_TIMEOUT, app.include_acknowledged()).await {
        Ok(Err(refusal @ (Error::Unauthenticated(_) | Error::OutdatedCallers(_)))) => Err(refusal.into()),
        caught_up => Ok(matches!(caught_up, Ok(Ok(())))),
    }
}

fn respond(reply: Reply, caller: Option<String>, has_sql: bool) -> Response {
    let (status, html) = match reply {
        Reply::Csv(csv) => return csv.into_response(),
        Reply::Zip(Zip { name, content }) => return attachment(name, "application/zip", content),
        Reply::Changed(address) => return Redirect::to(&address).into_response(),
        Reply::Part(blocks) => (StatusCode::OK, Ok(blocks.iter().map(ToString::to_string).collect())),
        Reply::Page(page) => (page.status, page.seen_by(caller).with_sql(has_sql).render()),
    };
    match html {
        Ok(html) => (status, Html::<String>(html)).into_response(),
        Err(cause) => Failure::internal(cause).into_response(),
    }
}
