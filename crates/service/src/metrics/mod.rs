//! Metrics: for Prometheus at `/metrics`, and over OTLP if it is configured. Both have the same metrics and names,
//! except for the way they write units.

mod commit_times;
mod figure;
mod labelled;
mod lookups;
mod snapshot;

use std::{
    borrow::Cow,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use opentelemetry::{KeyValue, global, metrics as otlp};
use prometheus_client::{
    encoding::{EncodeLabelSet, text::encode},
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Registry, Unit},
};

use crate::methods;
use figure::{FIGURES, Shown};
use labelled::{LABELLED_FIGURES, ShownFamily};

pub(crate) use commit_times::CommitTimes;
pub use lookups::{LookupCounts, StatusCounts, ValueCounts};
pub(crate) use snapshot::MetricsSnapshot;

/// The code of requests without an error.
const ANSWERED: &str = "Ok";
/// How long a reading is reused, so that all metrics of one export come from the same one.
const READING_AGE: Duration = Duration::from_secs(1);

/// The labels of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    /// The path of the method, or of the page.
    method: &'static str,
    /// The gRPC code, or the HTTP status.
    code: Cow<'static, str>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabels {
    method: &'static str,
}

/// The metrics of one server.
pub struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter>,
    seconds: Family<MethodLabels, Histogram>,
    lookups_answered: [LookupMetrics; 2],
    in_flight: Gauge,
    otlp_requests: otlp::Counter<u64>,
    otlp_seconds: otlp::Histogram<f64>,
    otlp_in_flight: otlp::UpDownCounter<i64>,
    rows_in: Count,
    rows_out: Count,
    lookups: Count,
    lookup_counts: LookupCounts,
    store: Vec<Shown>,
    labelled: Vec<ShownFamily>,
    last: Last,
}

/// The metrics of lookups in one protocol that were answered. There are so many that searching for them by their labels would take long.
struct LookupMetrics {
    method: &'static str,
    answered: Counter,
    seconds: Histogram,
}

/// The newest reading of the store, and when it was taken.
type Last = Arc<Mutex<Option<(Instant, MetricsSnapshot)>>>;

/// A counter in both systems.
struct Count {
    prometheus: Counter,
    otlp: otlp::Counter<u64>,
}

/// Times a request in flight, and counts it when dropped.
pub struct Timer<'a> {
    metrics: &'a Metrics,
    method: &'static str,
    started: Instant,
    code: Cow<'static, str>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Metrics that start at zero.
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("lineate");
        let meter = global::meter("lineate");
        let requests = Family::<RequestLabels, Counter>::default();
        registry.register("requests", "Requests answered", requests.clone());
        let seconds = Family::<MethodLabels, Histogram>::new_with_constructor(|| {
            Histogram::new(exponential_buckets(0.000_1, 2.0, 18))
        });
        let until_response = "Time until the response begins";
        registry.register_with_unit("request_duration", until_response, Unit::Seconds, seconds.clone());
        let lookups_answered = [methods::LOOKUP, methods::RESP].map(|method| LookupMetrics {
            method,
            answered: requests.get_or_create_owned(&RequestLabels { method, code: ANSWERED.into() }),
            seconds: seconds.get_or_create_owned(&MethodLabels { method }),
        });
        let in_flight = Gauge::default();
        registry.register("requests_in_flight", "Requests in flight", in_flight.clone());
        let mut count = |name, help| Count::register(&mut registry, &meter, name, help);
        let rows_in = count("rows_written", "Rows acknowledged, streamed and loaded");
        let rows_out = count("rows_read", "Rows of training sets sent");
        let lookups = count("entities_looked_up", "Entities of online lookups");
        let store = FIGURES.iter().map(|figure| figure.register(&mut registry)).collect();
        let labelled = LABELLED_FIGURES.iter().map(|figure| figure.register(&mut registry)).collect();
        Self {
            registry,
            requests,
            seconds,
            lookups_answered,
            in_flight,
            otlp_requests: meter.u64_counter("lineate.requests").build(),
            otlp_seconds: meter.f64_histogram("lineate.request_duration").with_unit("s").build(),
            otlp_in_flight: meter.i64_up_down_counter("lineate.requests_in_flight").build(),
            rows_in,
            rows_out,
            lookups,
            lookup_counts: LookupCounts::default(),
            store,
            labelled,
            last: Last::default(),
        }
    }

    /// Also exports the state of the store over OTLP. `read` is called before each export, on a blocking thread. Once
    /// it returns `None`, the last reading stays.
    pub(crate) fn export(&self, read: impl Fn() -> Option<MetricsSnapshot> + Send + Sync + 'static) {
        let meter = global::meter("lineate");
        let last = self.last.clone();
        let read = Arc::new(move || {
            let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
            if last.as_ref().is_none_or(|(at, _)| at.elapsed() > READING_AGE) {
                *last = read().map(|reading| (Instant::now(), reading)).or(last.take());
            }
            last.as_ref().map(|(_, reading)| reading.clone())
        });
        for figure in FIGURES {
            let read = read.clone();
            figure.observe(&meter, move || read());
        }
        for figure in LABELLED_FIGURES {
            let read = read.clone();
            figure.observe(&meter, move || read());
        }
    }

    /// Stores the last reading, for the export after the store is closed.
    pub(crate) fn finish(&self, reading: MetricsSnapshot) {
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), reading));
    }

    /// Times a request that arrived at `started`.
    pub fn time(&self, method: &'static str, started: Instant) -> Timer<'_> {
        self.in_flight.inc();
        self.otlp_in_flight.add(1, &[]);
        Timer { metrics: self, method, started, code: Cow::Borrowed("cancelled") }
    }

    /// Counts rows that were written.
    pub(crate) fn rows_written(&self, rows: u64) {
        self.rows_in.add(rows);
    }

    /// Counts rows that were sent.
    pub(crate) fn rows_read(&self, rows: u64) {
        self.rows_out.add(rows);
    }

    /// Counts the entities of a lookup.
    pub fn looked_up(&self, entities: u64) {
        self.lookups.add(entities);
    }

    /// The values that lookups returned.
    pub fn lookup_counts(&self) -> &LookupCounts {
        &self.lookup_counts
    }

    /// The metrics in the text format of Prometheus, including a reading of the store.
    pub(crate) fn text(&self, reading: &MetricsSnapshot) -> String {
        for (figure, shown) in FIGURES.iter().zip(&self.store) {
            figure.show(shown, reading);
        }
        for (figure, shown) in LABELLED_FIGURES.iter().zip(&self.labelled) {
            figure.show(shown, reading);
        }
        let mut text = String::new();
        // Writing to a `String` cannot fail.
        let _ = encode(&mut text, &self.registry);
        text
    }
}

impl Count {
    fn register(
        registry: &mut Registry,
        meter: &otlp::Meter,
        name: &'static str,
        help: &'static str,
    ) -> Self {
        let prometheus = Counter::default();
        registry.register(name, help, prometheus.clone());
        let otlp = meter.u64_counter(format!("lineate.{name}")).with_description(help).build();
        Self { prometheus, otlp }
    }

    fn add(&self, more: u64) {
        self.prometheus.inc_by(more);
        self.otlp.add(more, &[]);
    }
}

impl Timer<'_> {
    /// Records the status of the response.
    pub fn answered(mut self, code: Cow<'static, str>) {
        self.code = code;
    }
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        let seconds = self.started.elapsed().as_secs_f64();
        let (method, code) = (self.method, std::mem::take(&mut self.code));
        let of_method = KeyValue::new("method", method);
        let of_code = KeyValue::new("code", code.clone());
        self.metrics.in_flight.dec();
        self.metrics.otlp_in_flight.add(-1, &[]);
        self.metrics.otlp_seconds.record(seconds, std::slice::from_ref(&of_method));
        self.metrics.otlp_requests.add(1, &[of_method, of_code]);
        let mut lookups = self.metrics.lookups_answered.iter();
        if let Some(lookups) = lookups.find(|lookups| lookups.method == method && code == ANSWERED) {
            lookups.seconds.observe(seconds);
            lookups.answered.inc();
            return;
        }
        self.metrics.seconds.get_or_create(&MethodLabels { method }).observe(seconds);
        self.metrics.requests.get_or_create(&RequestLabels { method, code }).inc();
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    fn read(path: &str) -> String {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
        fs::read_to_string(&path).unwrap_or_else(|cause| panic!("{}: {cause}", path.display()))
    }

    /// The words of a text that could be metrics.
    fn named(text: &str) -> impl Iterator<Item = &str> {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        words.filter(|word| word.starts_with("lineate_"))
    }

    #[test]
    fn metrics_are_documented_and_alerts_use_no_others() {
        let mut text = String::new();
        encode(&mut text, &Metrics::new().registry).expect("a string takes it");
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
        let (page, mut known) = (read("docs/reference/metrics.md"), Vec::new());
        for (name, kind) in types {
            let suffixes: &[&str] = match kind {
                "counter" => &["_total"],
                "histogram" => &["_bucket", "_count", "_sum"],
                _ => &[""],
            };
            known.extend(suffixes.iter().map(|suffix| format!("{name}{suffix}")));
            let written = if kind == "counter" { format!("{name}_total") } else { name.to_owned() };
            assert!(named(&page).any(|word| word == written), "metrics.md lacks {written}");
        }
        for word in named(&read("cluster/alerts.yaml")) {
            // Metrics with labels are only in the text once they have a value.
            let suffixes = ["_bucket", "_count", "_sum"];
            let plain = suffixes.iter().find_map(|suffix| word.strip_suffix(suffix)).unwrap_or(word);
            let is_known = known.iter().any(|name| name == word) || named(&page).any(|name| name == plain);
            assert!(is_known, "an alert uses {word}, which does not exist");
        }
    }

    #[test]
    fn every_alert_has_a_section_in_the_runbook() {
        let (alerts, runbook) = (read("cluster/alerts.yaml"), read("docs/operate/runbook.md"));
        let alerts: Vec<&str> =
            alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
        assert!(alerts.len() > 10, "{alerts:?}");
        for alert in alerts {
            assert!(runbook.contains(&format!("\n## {alert}\n")), "{alert}");
            let link = format!("docs/operate/runbook.md#{}\n", alert.to_lowercase());
            assert!(read("cluster/alerts.yaml").contains(&link), "{alert} has no link to its section");
        }
    }
}
