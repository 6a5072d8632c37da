//! Metrics that have a value for each node, view or service: one table for both Prometheus and OTLP.

use std::sync::atomic::{AtomicU64, Ordering};

use lineate_node::api::{SourceState, SourceStatus};
use lineate_types::program_version;
use opentelemetry::{KeyValue, metrics::Meter};
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::snapshot::MetricsSnapshot;

/// The names and values of labels.
type Labels = Vec<(&'static str, String)>;

/// A metric with labels. It is named like a [`Figure`](super::figure::Figure).
pub(super) struct LabelledFigure {
    name: &'static str,
    help: &'static str,
    of: Values,
}

/// The type of a metric, and its values.
#[derive(Clone, Copy)]
enum Values {
    /// A gauge.
    Number(fn(&MetricsSnapshot) -> Vec<(Labels, f64)>),
    /// A gauge in seconds.
    Seconds(fn(&MetricsSnapshot) -> Vec<(Labels, f64)>),
    /// A counter.
    Count(fn(&MetricsSnapshot) -> Vec<(Labels, u64)>),
}

/// A metric as registered with Prometheus.
pub(super) enum ShownFamily {
    Gauge(Family<Labels, Gauge<f64, AtomicU64>>),
    Counter(Family<Labels, Counter<u64, AtomicU64>>),
}

/// All metrics with labels.
pub(super) const LABELLED_FIGURES: &[LabelledFigure] = &[
    LabelledFigure {
        name: "build_info",
        help: "1, with the version of the server as a label",
        of: Values::Number(|_| vec![(vec![("version", program_version::get().to_owned())], 1.0)]),
    },
    LabelledFigure {
        name: "follower_reached",
        help: "Whether this leader hears another node",
        of: Values::Number(|reading| {
            let followers = reading.followers.iter();
            followers.map(|lag| (node(lag.node), f64::from(u8::from(lag.is_reached)))).collect()
        }),
    },
    LabelledFigure {
        name: "replication_lag_entries",
        help: "Committed log entries that another node lacks, as this leader knows it",
        of: Values::Number(|reading| {
            let behind = reading.followers.iter().filter_map(|lag| Some((lag.node, lag.behind?)));
            behind.map(|(number, (entries, _))| (node(number), entries as f64)).collect()
        }),
    },
    LabelledFigure {
        name: "replication_lag",
        help: "How long another node has lacked committed log entries, as this leader knows it",
        of: Values::Seconds(|reading| {
            let behind = reading.followers.iter().filter_map(|lag| Some((lag.node, lag.behind?)));
            behind.map(|(number, (_, seconds))| (node(number), seconds)).collect()
        }),
    },
    LabelledFigure {
        name: "newest_row_age",
        help: "Time since the last rows of a view were committed",
        of: Values::Seconds(|reading| {
            reading.ages.iter().map(|(view, age)| (vec![("view", view.clone())], *age)).collect()
        }),
    },
    LabelledFigure {
        name: "source_lag",
        help: "Age of the newest moment up to which all rows of a source are committed, on the leader",
        of: Values::Seconds(|reading| {
            // What is stored is outdated if the source was quiet.
            let known =
                reading.sources.iter().filter(|one| one.is_observed || one.state != SourceState::Following);
            known.filter_map(|one| Some((source(one), one.lag?.0 as f64 / 1e6))).collect()
        }),
    },
    LabelledFigure {
        name: "source_state",
        help: "1 for the state that a source is in, on the leader",
        of: Values::Number(|reading| {
            let labels =
                |one: &SourceStatus| [source(one), vec![("state", one.state.as_str().to_owned())]].concat();
            reading.sources.iter().map(|one| (labels(one), 1.0)).collect()
        }),
    },
    LabelledFigure {
        name: "certificate_expiry",
        help: "Time until the certificate of the server, or that of its authority, expires",
        of: Values::Seconds(|reading| {
            reading.certificates.iter().map(|(of, left)| (vec![("of", (*of).to_owned())], *left)).collect()
        }),
    },
    LabelledFigure {
        name: "values_looked_up",
        help: "Feature values that lookups returned",
        of: Values::Count(|reading| {
            let counts = reading.lookups.iter().map(|(project, service, status, count)| {
                (
                    vec![
                        ("project", project.clone()),
                        ("service", service.clone()),
                        ("status", status.as_str().to_owned()),
                    ],
                    *count,
                )
            });
            counts.collect()
        }),
    },
];

fn source(status: &SourceStatus) -> Labels {
    vec![("project", status.project.to_string()), ("view", status.view.to_string())]
}

fn node(number: u16) -> Labels {
    vec![("node", number.to_string())]
}

impl LabelledFigure {
    /// Registers the metric with Prometheus.
    pub(super) fn register(&self, registry: &mut Registry) -> ShownFamily {
        match self.of {
            Values::Number(_) => {
                let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
                registry.register(self.name, self.help, family.clone());
                ShownFamily::Gauge(family)
            }
            Values::Seconds(_) => {
                let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
                registry.register_with_unit(self.name, self.help, Unit::Seconds, family.clone());
                ShownFamily::Gauge(family)
            }
            Values::Count(_) => {
                let family = Family::<Labels, Counter<u64, AtomicU64>>::default();
                registry.register(self.name, self.help, family.clone());
                ShownFamily::Counter(family)
            }
        }
    }

    /// Registers the metric with OTLP, which reads it at each export.
    pub(super) fn observe(
        &self,
        meter: &Meter,
        reading: impl Fn() -> Option<MetricsSnapshot> + Send + Sync + 'static,
    ) {
        let name = format!("lineate.{}", self.name);
        match self.of {
            Values::Number(of) | Values::Seconds(of) => {
                let unit = if matches!(self.of, Values::Seconds(_)) { "s" } else { "" };
                let gauge = meter.f64_observable_gauge(name).with_description(self.help).with_unit(unit);
                gauge
                    .with_callback(move |seen| {
                        for (labels, value) in reading().map(|reading| of(&reading)).unwrap_or_default() {
                            seen.observe(value, &attributes(labels));
                        }
                    })
                    .build();
            }
            Values::Count(of) => {
                let counter = meter.u64_observable_counter(name).with_description(self.help);
                counter
                    .with_callback(move |seen| {
                        for (labels, value) in reading().map(|reading| of(&reading)).unwrap_or_default() {
                            seen.observe(value, &attributes(labels));
                        }
                    })
                    .build();
            }
        }
    }

    /// Updates the metric in Prometheus. Labels that are gone are forgotten.
    pub(super) fn show(&self, shown: &ShownFamily, reading: &MetricsSnapshot) {
        match (self.of, shown) {
            (Values::Number(of) | Values::Seconds(of), ShownFamily::Gauge(family)) => {
                family.clear();
                for (labels, value) in of(reading) {
                    family.get_or_create(&labels).set(value);
                }
            }
            (Values::Count(of), ShownFamily::Counter(family)) => {
                for (labels, value) in of(reading) {
                    family.get_or_create(&labels).inner().store(value, Ordering::Relaxed);
                }
            }
            // A metric is registered with its own type.
            _ => {}
        }
    }
}

fn attributes(labels: Labels) -> Vec<KeyValue> {
    labels.into_iter().map(|(name, value)| KeyValue::new(name, value)).collect()
}
