//! What every request passes: limits on the number and duration of requests, metrics and traces.

use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderMap, Method, StatusCode},
    response::{IntoResponse, Response},
};
use lineate_service::{App, Error, Result, http::refuse, methods, metrics::Metrics, trace};
use lineate_types::{Problem, limits};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span};

use super::{activity::Activity, request_body::RequestBody, response_body::ResponseBody};

/// The maximum time until a response begins, unless the caller sets a deadline.
const USUAL_REQUEST: Duration = Duration::from_secs(300);
/// The maximum deadline of a caller, and the maximum duration of an upload.
const LONGEST_REQUEST: Duration = Duration::from_secs(24 * 3600);
/// The label of the files of MLflow's clients.
const ARTIFACTS: &str = "/api/2.0/mlflow-artifacts/";

/// Limits, times and counts requests. Clones share the limits.
#[derive(Clone)]
pub(crate) struct Gate(Arc<Shared>);

struct Shared {
    metrics: Arc<Metrics>,
    requests: Arc<Semaphore>,
    answers: Arc<Semaphore>,
    stop: Arc<CancellationToken>,
}

/// What the gate needs to know about a request.
pub(crate) struct Head {
    /// Its label in the metrics.
    path: &'static str,
    is_grpc: bool,
    arrived: Instant,
    /// When its caller gives up.
    deadline: Result<Instant>,
    span: Span,
}

impl Head {
    /// `path` is the label of the request in the metrics.
    pub(crate) fn new(path: &'static str, is_grpc: bool, headers: &HeaderMap, arrived: Instant) -> Self {
        let deadline = match deadline(headers) {
            Ok(asked) => Ok(arrived + asked.unwrap_or_else(|| usual(path)).min(LONGEST_REQUEST)),
            Err(()) => {
                Err(Error::Invalid("grpc-timeout must be at most 8 digits and a unit (H M S m u n)".into()))
            }
        };
        Self { path, is_grpc, arrived, deadline, span: trace::request(path, headers) }
    }

    /// The same request, with the time of an upload if it sends a file over HTTP. Its route limits the pauses.
    pub(crate) fn with_method(self, method: &Method) -> Self {
        match self.path == ARTIFACTS && method == Method::PUT {
            true => Self { deadline: Ok(self.arrived + LONGEST_REQUEST), ..self },
            false => self,
        }
    }

    /// When the caller gives up. None if its deadline cannot be read.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline.as_ref().ok().copied()
    }
}

impl Gate {
    /// Limits for the requests that one router gets.
    pub(crate) fn new(app: &App) -> Self {
        Self(Arc::new(Shared {
            metrics: app.metrics().clone(),
            requests: Arc::new(Semaphore::new(limits::REQUESTS_IN_FLIGHT)),
            answers: Arc::new(Semaphore::new(limits::RESPONSES_IN_FLIGHT)),
            stop: Arc::new(app.stop().clone()),
        }))
    }

    /// The same request, whose body is aborted if it stalls during shutdown.
    pub(crate) fn receive(&self, request: Request) -> Request {
        request.map(|body| Body::new(RequestBody::new(body, self.0.stop.clone())))
    }

    /// Like [`Self::receive`], and drains what a gRPC method leaves unread.
    pub(crate) fn receive_call(&self, request: Request) -> Request {
        request.map(|body| Body::new(RequestBody::new(body, self.0.stop.clone()).drained_on_drop()))
    }

    /// Limits, times and counts a request. `answering` is not started if it is refused, or if its caller has given up.
    pub(crate) async fn pass(
        &self,
        head: Head,
        activity: Option<&Activity>,
        answering: impl Future<Output = Response>,
    ) -> Response {
        let Head { path, is_grpc, arrived, deadline, span } = head;
        let timer = self.0.metrics.time(path, arrived);
        let admitted = deadline.and_then(|deadline| Ok((deadline, self.permits(path)?)));
        let (deadline, permits) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => {
                let response = refuse(is_grpc, &refusal);
                timer.answered(code(is_grpc, &response));
                return response;
            }
        };
        let (request_permit, response_permit) = permits.unzip();
        let busy = activity.map(Activity::begin);
        let answered = match deadline.checked_duration_since(Instant::now()) {
            Some(left) => timeout(left, answering.instrument(span.clone())).await.ok(),
            None => None,
        };
        let response = answered.unwrap_or_else(|| too_late(is_grpc, deadline - arrived));
        drop(request_permit);
        let code = code(is_grpc, &response);
        timer.answered(code.clone());
        trace::answered(&span, &code);
        tracing::debug!(
            method = %path, code = %code, took_us = arrived.elapsed().as_micros(), "request answered"
        );
        response.map(|body| Body::new(ResponseBody::new(body, span, response_permit, busy)))
    }

    /// Acquires two permits: one until the response begins, and one until it is sent. Health checks need none, so that a busy or
    /// stopping server is not killed by its orchestrator.
    ///
    /// # Errors
    /// The server is shutting down, or there is no free permit.
    fn permits(&self, path: &str) -> Result<Option<(OwnedSemaphorePermit, OwnedSemaphorePermit)>> {
        if path.starts_with("/health") {
            return Ok(None);
        }
        if self.0.stop.is_cancelled() {
            return Err(Error::Stopping);
        }
        let of = |permits: &Arc<Semaphore>| permits.clone().try_acquire_owned();
        match (of(&self.0.requests), of(&self.0.answers)) {
            (Ok(request), Ok(answer)) => Ok(Some((request, answer))),
            _ => Err(Error::from(Problem::busy(format!(
                "too many requests in flight (limit {}, or {} responses); retry later",
                limits::REQUESTS_IN_FLIGHT,
                limits::RESPONSES_IN_FLIGHT
            )))),
        }
    }
}

/// An upload is only answered once it is complete, which depends on its size. It has a limit on pauses instead.
fn usual(path: &str) -> Duration {
    if path == "/lineate.v1.Store/Upload" { LONGEST_REQUEST } else { USUAL_REQUEST }
}

/// The response to a request that was not answered within the time that it had.
pub(crate) fn too_late(is_grpc: bool, waited: Duration) -> Response {
    match is_grpc {
        true => refuse(true, &Error::TimedOut { waited }),
        false => StatusCode::REQUEST_TIMEOUT.into_response(),
    }
}

/// The gRPC code if it is in the response header, else the HTTP status.
fn code(is_grpc: bool, response: &Response) -> Cow<'static, str> {
    if !is_grpc {
        return methods::http_code(response.status());
    }
    let status = response.headers().get("grpc-status").and_then(|value| value.to_str().ok());
    let number = status.and_then(|number| number.parse::<i32>().ok());
    Cow::Borrowed(number.map_or("Ok", |number| methods::grpc_code(tonic::Code::from_i32(number))))
}

/// The deadline of a gRPC caller, if there is one.
fn deadline(headers: &HeaderMap) -> Result<Option<Duration>, ()> {
    let Some(value) = headers.get("grpc-timeout") else { return Ok(None) };
    let text = value.to_str().map_err(|_| ())?;
    let (digits, unit) = text.split_at_checked(text.len().saturating_sub(1)).ok_or(())?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return Err(());
    }
    let number: u64 = digits.parse().map_err(|_| ())?;
    match unit {
        "H" => Ok(Some(Duration::from_secs(number * 3600))),
        "M" => Ok(Some(Duration::from_secs(number * 60))),
        "S" => Ok(Some(Duration::from_secs(number))),
        "m" => Ok(Some(Duration::from_millis(number))),
        "u" => Ok(Some(Duration::from_micros(number))),
        "n" => Ok(Some(Duration::from_nanos(number))),
        _ => Err(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_read_as_grpc_writes_them() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", text.parse().expect("a header"));
            deadline(&headers)
        };
        assert_eq!(read("5S"), Ok(Some(Duration::from_secs(5))));
        assert_eq!(read("1n"), Ok(Some(Duration::from_nanos(1))));
        assert_eq!(read("99999999H"), Ok(Some(Duration::from_secs(99_999_999 * 3600))));
        for text in ["", "S", "5", "-5S", "5 S", "123456789S", "5x"] {
            assert_eq!(read(text), Err(()), "{text}");
        }
        assert_eq!(deadline(&HeaderMap::new()), Ok(None));
    }

    #[test]
    fn a_caller_decides_how_long_its_request_may_take() {
        let arrived = Instant::now();
        for (asked, expected) in [
            (None, USUAL_REQUEST),
            (Some("2S"), Duration::from_secs(2)),
            (Some("1H"), Duration::from_secs(3_600)),
            (Some("99999999H"), LONGEST_REQUEST),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(asked) = asked {
                headers.insert("grpc-timeout", asked.parse().expect("a header"));
            }
            let head = Head::new("/lineate.v1.Lineage/Diff", true, &headers, arrived);
            assert_eq!(head.deadline(), Some(arrived + expected), "{asked:?}");
        }
    }

    #[test]
    fn an_artifact_may_take_as_long_as_any_upload() {
        let arrived = Instant::now();
        for (method, path, expected) in [
            (Method::PUT, "/api/2.0/mlflow-artifacts/artifacts/0/r/artifacts/a", LONGEST_REQUEST),
            (Method::GET, "/api/2.0/mlflow-artifacts/artifacts/0/r/artifacts/a", USUAL_REQUEST),
            (Method::PUT, "/api/2.0/mlflow/runs/create", USUAL_REQUEST),
        ] {
            let head = Head::new(methods::known(path, false), false, &HeaderMap::new(), arrived);
            assert_eq!(head.with_method(&method).deadline(), Some(arrived + expected), "{method} {path}");
        }
    }

    #[tokio::test]
    async fn work_whose_caller_has_given_up_is_not_begun() {
        let one = || Arc::new(Semaphore::new(1));
        let (metrics, stop) = (Arc::new(Metrics::default()), Arc::new(CancellationToken::new()));
        let gate = Gate(Arc::new(Shared { metrics, requests: one(), answers: one(), stop }));
        let mut headers = HeaderMap::new();
        headers.insert("grpc-timeout", "5S".parse().expect("a header"));
        let now = Instant::now();
        let earlier = now.checked_sub(Duration::from_secs(10)).expect("the machine runs for longer");
        for (arrived, expected) in [(now, true), (earlier, false)] {
            let mut was_begun = false;
            let answering = async {
                was_begun = true;
                StatusCode::OK.into_response()
            };
            let head = Head::new(methods::LOOKUP, true, &headers, arrived);
            let response = gate.pass(head, None, answering).await;
            let refusal = response.headers().get("grpc-status").map(|code| code.as_bytes());
            assert_eq!((was_begun, refusal), (expected, (!expected).then_some(&b"4"[..])));
        }
    }
}
