//! Logs on standard error, and traces and metrics over OTLP where a collector is configured.
//!
//! Invariants: a collector that is unreachable or slow never holds up a request, since what waits for it is bounded and
//! the rest is dropped, nor the end of the process for longer than [`FLUSH_TIMEOUT`]. Only spans of Lineate are
//! exported, so that an export does not cause another one.
//!
//! No `OTEL_*` variable keeps a server from starting: what is not supported gets a warning.

mod collector;
mod variables;

use std::{env, io::IsTerminal, time::Duration};

use opentelemetry::{global, trace::TracerProvider};
use opentelemetry_otlp::{ExporterBuildError, MetricExporter, SpanExporter, WithTonicConfig};
use opentelemetry_sdk::{
    Resource,
    metrics::SdkMeterProvider,
    propagation::TraceContextPropagator,
    resource::{EnvResourceDetector, ResourceDetector},
    trace::SdkTracerProvider,
};
use tonic::transport::Channel;
use tracing::{level_filters::LevelFilter, subscriber::set_global_default};
use tracing_subscriber::{EnvFilter, Layer, filter::filter_fn, layer::SubscriberExt, registry};

use crate::error::Error;
use variables::{Signal, Variable};

/// The default log filter of a server.
pub(crate) const DEFAULT_FILTER: &str = "info";
/// Targets that a log filter can name, and the targets in lower crates that each one includes.
const INCLUDED_TARGETS: &[(&str, &str)] = &[
    ("lineate_node", "lineate_replica"),
    ("lineate_node", "lineate_online"),
    ("lineate_node", "lineate_sources::commit"),
    ("lineate_node::online", "lineate_online"),
    ("lineate_node::sources", "lineate_sources::commit"),
    ("lineate_server", "lineate_service"),
    ("lineate_server", "lineate_compat"),
    ("lineate_server", "lineate_console"),
    ("lineate_server::doors", "lineate_compat"),
    ("lineate_server::gate", "lineate_server::middleware::gate"),
    ("lineate_server::peer", "lineate_server::cluster"),
];
/// How the names of the crates that log begin.
const CRATES: &[&str] = &[
    "lineate",
    "axum",
    "datafusion",
    "delta_kernel",
    "h2",
    "hyper",
    "object_store",
    "opentelemetry",
    "raft",
    "reqwest",
    "rustls",
    "sled",
    "sqlparser",
    "tokio",
    "tonic",
    "tower",
];
/// How long a server waits for the collector during shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a server sends logs, traces and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Where traces and metrics go, if anywhere.
    pub(crate) endpoint: Option<String>,
    /// The log filter: `info`, `lineate_node=debug`.
    pub(crate) log: String,
    /// Whether logs are JSON.
    pub(crate) json: bool,
}

/// The exporters, which must be flushed during shutdown.
pub(crate) struct Telemetry {
    tracers: Option<SdkTracerProvider>,
    meters: Option<SdkMeterProvider>,
}

/// Logging of a short command: errors only by default.
pub(crate) fn quiet() {
    let wanted = env::var("LINEATE_LOG").ok().filter(|wanted| !wanted.is_empty());
    let filter = wanted.and_then(|wanted| EnvFilter::try_new(with_lower_crates(&wanted)).ok());
    let filter = filter.unwrap_or_else(|| EnvFilter::new("error"));
    let logs = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(ansi());
    // A second subscriber in one process is of no use.
    let _ = set_global_default(registry().with(logs.with_filter(without_delta(filter))));
}

/// Checks the words that stand alone in a log filter. The library takes each that is no level for a module, and then logs nothing else.
///
/// # Errors
/// One is neither a level nor a module.
pub(crate) fn check_levels(filter: &str) -> Result<(), Error> {
    let is_module = |word: &str| {
        let is_path = word.chars().all(|next| next.is_ascii_alphanumeric() || "_:-".contains(next));
        is_path && (word.contains("::") || CRATES.iter().any(|name| word.starts_with(name)))
    };
    let mut words = filter.split(',').map(str::trim).filter(|word| !word.contains(['=', '[', ']']));
    match words.find(|word| word.parse::<LevelFilter>().is_err() && !is_module(word)) {
        None => Ok(()),
        Some(word) => Err(Error::Usage(format!(
            "unknown log level `{word}` in telemetry.log (LINEATE_LOG); write off, error, warn, info, debug or trace, \
             and for a module MODULE=LEVEL, as in `info,lineate_node=debug`"
        ))),
    }
}

/// Logging and telemetry of a server. Must be called in the runtime that the exporters run on.
///
/// # Errors
/// The filter is invalid, or the endpoint in the file of settings.
pub(crate) fn start(settings: &Settings) -> Result<Telemetry, Error> {
    let filter = EnvFilter::try_new(with_lower_crates(&settings.log)).map_err(|cause| {
        Error::Usage(format!(
            "`{}` is not a log filter: {cause}; write it like info or lineate_node=debug",
            settings.log
        ))
    })?;
    let mut warnings = Vec::new();
    let telemetry = exporters(settings.endpoint.as_deref(), &mut warnings)?;
    let spans = telemetry.tracers.as_ref().map(|tracers| {
        let ours = filter_fn(|what| what.is_span() && what.target().starts_with("lineate"));
        tracing_opentelemetry::layer()
            .with_tracer(tracers.tracer("lineate"))
            .with_location(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_filter(ours.with_max_level_hint(LevelFilter::DEBUG))
    });
    let logs = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(ansi());
    let logs = if settings.json { logs.json().boxed() } else { logs.boxed() };
    let _ = set_global_default(registry().with(spans).with(logs.with_filter(without_delta(filter))));
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(telemetry)
}

impl Telemetry {
    /// Flushes buffered telemetry, with a timeout.
    pub(crate) async fn stop(self) {
        let traces = self.tracers.map(|tracers| {
            ("traces", tokio::task::spawn_blocking(move || tracers.shutdown_with_timeout(FLUSH_TIMEOUT)))
        });
        let metrics = self.meters.map(|meters| {
            ("metrics", tokio::task::spawn_blocking(move || meters.shutdown_with_timeout(FLUSH_TIMEOUT)))
        });
        let deadline = tokio::time::Instant::now() + FLUSH_TIMEOUT;
        for (what, end) in traces.into_iter().chain(metrics) {
            match tokio::time::timeout_at(deadline, end).await {
                Ok(Ok(Ok(()))) => {}
                Ok(Ok(Err(cause))) => tracing::warn!(what, %cause, "failed to flush telemetry"),
                Ok(Err(cause)) => tracing::warn!(what, %cause, "failed to flush telemetry"),
                Err(_) => tracing::warn!(what, "timed out flushing telemetry"),
            }
        }
    }
}

/// Starts to export the signals that have an endpoint and are not turned off. There is no log yet, so warnings are collected.
fn exporters(endpoint: Option<&str>, warnings: &mut Vec<String>) -> Result<Telemetry, Error> {
    let resource = Resource::builder()
        .with_service_name(service_name())
        .with_attribute(opentelemetry::KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .build();
    let spans = exporter(Signal::Traces, endpoint, warnings, |channel| {
        SpanExporter::builder().with_tonic().with_channel(channel).build()
    })?;
    let metrics = exporter(Signal::Metrics, endpoint, warnings, |channel| {
        MetricExporter::builder().with_tonic().with_channel(channel).build()
    })?;
    let tracers = spans.map(|spans| {
        SdkTracerProvider::builder().with_batch_exporter(spans).with_resource(resource.clone()).build()
    });
    let meters = metrics.map(|metrics| {
        SdkMeterProvider::builder().with_periodic_exporter(metrics).with_resource(resource).build()
    });
    if let Some(tracers) = &tracers {
        global::set_text_map_propagator(TraceContextPropagator::new());
        global::set_tracer_provider(tracers.clone());
    }
    if let Some(meters) = &meters {
        global::set_meter_provider(meters.clone());
    }
    if tracers.is_some() || meters.is_some() {
        warnings.extend(variables::unsupported());
    }
    Ok(Telemetry { tracers, meters })
}

/// The name from its own variable, or else from the attributes in the environment. An empty one counts as unset.
fn service_name() -> String {
    let attribute = EnvResourceDetector::new().detect().get(&opentelemetry::Key::new("service.name"));
    let names = [env::var("OTEL_SERVICE_NAME").ok(), attribute.map(|name| name.to_string())];
    names.into_iter().flatten().find(|name| !name.is_empty()).unwrap_or_else(|| "lineate".to_owned())
}

/// The exporter of a signal, if it has one. `configured` is the endpoint, unless a variable names one.
fn exporter<T>(
    signal: Signal,
    configured: Option<&str>,
    warnings: &mut Vec<String>,
    build: impl FnOnce(Channel) -> Result<T, ExporterBuildError>,
) -> Result<Option<T>, Error> {
    let variable = signal.option("ENDPOINT");
    let address = variable.as_ref().map(|set| set.value.as_str()).or(configured);
    let Some(address) = address.filter(|_| signal.is_on()) else { return Ok(None) };
    let built = collector::channel(signal, address)
        .and_then(|channel| build(channel).map_err(|cause| cause.to_string()));
    match (built, variable) {
        (Ok(exporter), _) => Ok(Some(exporter)),
        (Err(cause), Some(Variable { name, .. })) => {
            warnings.push(format!("no {} are exported to {name}: {cause}", signal.word()));
            Ok(None)
        }
        (Err(cause), None) => Err(Error::Usage(format!("cannot export to telemetry.endpoint: {cause}"))),
    }
}

fn ansi() -> bool {
    std::io::stderr().is_terminal() && env::var_os("NO_COLOR").is_none()
}

/// Silences the library for Delta tables, unless the filter names it. It logs each poll, and errors that its callers handle or report.
fn without_delta(filter: EnvFilter) -> EnvFilter {
    match "delta_kernel=off".parse() {
        Ok(off) if !filter.to_string().contains("delta_kernel") => filter.add_directive(off),
        _ => filter,
    }
}

/// Repeats each directive of a log filter for the targets that it includes ([`INCLUDED_TARGETS`]). The given directives come last, so
/// that one that names a lower crate itself wins.
fn with_lower_crates(filter: &str) -> String {
    let added = filter.split(',').flat_map(|directive| {
        INCLUDED_TARGETS.iter().filter_map(move |(named, included)| {
            let rest = directive.strip_prefix(named)?;
            (rest.is_empty() || rest.starts_with(['=', '[', ':'])).then(|| format!("{included}{rest},"))
        })
    });
    added.collect::<String>() + filter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_in_a_filter_is_a_level_or_a_module() {
        for filter in
            ["", "INFO", "3", "warn,", "lineate_node", "info,h2", "a::b", "any=debug,off", "[request]"]
        {
            assert!(check_levels(filter).is_ok(), "{filter}");
        }
        for filter in
            ["info.", "warning", "verbose", "lineate_node=debug,inof", "info debug", "lineate_node."]
        {
            assert!(check_levels(filter).is_err(), "{filter}");
        }
    }

    #[test]
    fn a_filter_for_the_node_includes_its_lower_crates() {
        assert_eq!(
            with_lower_crates("info,lineate_node=debug"),
            "lineate_replica=debug,lineate_online=debug,lineate_sources::commit=debug,info,lineate_node=debug"
        );
        for (filter, included) in [
            ("lineate_node::online", "lineate_online"),
            ("lineate_node::sources::spool=debug", "lineate_sources::commit::spool=debug"),
            ("lineate_node::blobs::objects=debug", "lineate_replica::blobs::objects=debug"),
            ("lineate_server::upkeep=off", "lineate_service::upkeep=off"),
        ] {
            assert!(with_lower_crates(filter).split(',').any(|directive| directive == included), "{filter}");
        }
        for unchanged in ["", "warn", "info,lineate_nodes=debug"] {
            assert_eq!(with_lower_crates(unchanged), unchanged);
        }
    }
}
