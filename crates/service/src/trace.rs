//! The span of a request. It joins the caller's trace if there is a W3C `traceparent`.

use axum::http::{HeaderMap, HeaderName};
use opentelemetry::{global, propagation::Extractor};
use tracing::{Level, Span, field::Empty};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::methods;

/// Longer names are not recorded.
const SUBJECT_BYTES: usize = 256;

/// The span of a request, at a level that is known when this is compiled.
macro_rules! span {
    ($level:ident, $method:expr) => {
        tracing::span!(
            Level::$level,
            "request",
            otel.name = $method,
            otel.kind = "server",
            method = $method,
            code = Empty,
            otel.status_code = Empty,
            subject = Empty,
        )
    };
}

/// Creates the span of a request. [`about`] adds its subject once the request is parsed.
pub fn request(method: &str, headers: &HeaderMap) -> Span {
    let span = match method {
        // Logs would format it for each of a hundred thousand lookups a second. Exporters get it nevertheless.
        methods::LOOKUP => span!(DEBUG, method),
        _ => span!(INFO, method),
    };
    if headers.contains_key("traceparent") && !span.is_disabled() {
        let caller = global::get_text_map_propagator(|propagator| propagator.extract(&Headers(headers)));
        // This only fails if there is no exporter, and then it does not matter.
        let _ = span.set_parent(caller);
    }
    span
}

/// Records the status of a response. The span fails for server errors, not for client errors.
pub fn answered(span: &Span, code: &str) {
    const TO_BLAME: [&str; 6] =
        ["Unknown", "DeadlineExceeded", "Unimplemented", "Internal", "Unavailable", "DataLoss"];
    span.record("code", code);
    if TO_BLAME.contains(&code) || code.starts_with('5') {
        span.record("otel.status_code", "ERROR");
    }
}

/// Records the view, service, training set or node of this request, as the caller named it.
pub fn about(kind: &str, name: &str) {
    if name.len() <= SUBJECT_BYTES {
        Span::current().record("subject", tracing::field::display(format_args!("{kind}:{name}")));
    }
}

struct Headers<'a>(&'a HeaderMap);

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).and_then(|value| value.to_str().ok())
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(HeaderName::as_str).collect()
    }
}
