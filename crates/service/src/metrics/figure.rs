//! Metrics about the state of the store without labels: one table for both Prometheus and OTLP.

use std::sync::atomic::{AtomicU64, Ordering};

use opentelemetry::metrics::Meter;
use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::{Registry, Unit},
};

use super::snapshot::MetricsSnapshot;

/// The type and unit of a metric.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Measure {
    /// A gauge.
    Number,
    /// A gauge in bytes.
    Bytes,
    /// A counter.
    Count,
    /// A gauge in whole seconds.
    Seconds,
    /// A counter that is read in milliseconds, and exported in seconds.
    Time,
}

/// A metric. Its name is `lineate_NAME` (with `_bytes`, `_seconds` or `_total`) in Prometheus, and `lineate.NAME` in OTLP.
pub(super) struct Figure {
    name: &'static str,
    help: &'static str,
    measure: Measure,
    of: fn(&MetricsSnapshot) -> u64,
}

/// A metric as registered with Prometheus.
pub(super) enum Shown {
    Gauge(Gauge<u64, AtomicU64>),
    Counter(Counter<u64, AtomicU64>),
    Time(Counter<f64, AtomicU64>),
}

macro_rules! figures {
    ($($measure:ident $name:literal $help:literal $of:expr;)*) => {
        &[$(Figure { name: $name, help: $help, measure: Measure::$measure, of: $of }),*]
    };
}

/// All metrics about the state of the store.
pub(super) const FIGURES: &[Figure] = figures![
    Number "open_rows" "Rows not yet sealed" |reading| reading.status.open_rows;
    Number "sealed_rows" "Rows in segments" |reading| reading.status.sealed_rows;
    Number "segments" "Segments" |reading| reading.status.segments;
    Bytes "segment" "Size of all segments" |reading| reading.status.segment_bytes;
    Count "new_segment_bytes" "Bytes written as segments with new rows" |reading| reading.status.new_segment_bytes;
    Count "rewritten_segment_bytes" "Bytes written as segments that replaced others" |reading| reading.status.rewritten_segment_bytes;
    Number "ledger_entries" "Entries of the ledger" |reading| reading.status.ledger_entries;
    Number "long_requests" "Loads, training sets and other long requests in progress" |reading| reading.long_requests;
    Number "leads" "Whether this node leads the log of the store" |reading| reading.status.log.leads.into();
    Number "term" "The Raft term, which each election increments" |reading| reading.status.log.term;
    Count "elections_won" "How often this node became the leader" |reading| reading.status.log.elections_won;
    Number "unapplied_entries" "Committed log entries that this node has not applied" unapplied_entries;
    Number "missing_files" "Files that this node still has to copy from others" |reading| reading.files.missing;
    Number "damaged_files" "Damaged or lost files of which no other node has a copy" |reading| reading.files.damaged;
    Count "repaired_files" "Damaged files that were replaced by the copies of other nodes" |reading| reading.files.repaired;
    Count "scrubbed_bytes" "Bytes that were read again to find damage" |reading| reading.files.read_bytes;
    Number "moved_files" "Files that are only in the object store" |reading| reading.objects.files;
    Bytes "moved" "Size of the files in the object store" |reading| reading.objects.bytes;
    Number "object_store_fault" "Whether files cannot be moved to the object store or deleted there" |reading| reading.objects.problem.is_some().into();
    Number "differing_nodes" "Nodes whose state differed when this one compared them" |reading| reading.differing_nodes;
    Number "checks_failing" "Checks and monitors whose last result is failed or unknown, on the leader" |reading| reading.failing_checks;
    Number "erasures_overdue" "Requests to erase rows that have missed their deadlines" |reading| reading.overdue_erasures;
    Number "clock_fault" "Whether writes are rejected because the system clock may be wrong" |reading| reading.status.clock.fault.is_some().into();
    Bytes "disk_available" "Free space on the disk of the store" |reading| disk(reading).available_bytes;
    Bytes "disk_log" "Size of the Raft log" |reading| disk(reading).log_bytes;
    Bytes "disk_kv" "Size of the key-value store" |reading| disk(reading).kv_bytes;
    Bytes "disk_blobs" "Size of all blobs" |reading| disk(reading).blob_bytes;
    Bytes "disk_tmp" "Size of temporary files" |reading| disk(reading).tmp_bytes;
    Bytes "disk_quarantine" "Size of quarantined data" |reading| disk(reading).quarantine_bytes;
    Count "cache_hits" "Keys of lookups answered from memory" |reading| reading.cache.hits;
    Count "cache_remote_hits" "Keys of lookups answered by other nodes" |reading| reading.cache.remote_hits;
    Count "cache_misses" "Keys of lookups read from segments" |reading| reading.cache.misses;
    Count "cache_evictions" "Keys evicted from memory" |reading| reading.cache.evictions;
    Number "cache_entries" "Keys in memory" |reading| reading.cache.entries;
    Bytes "cache" "Memory from which lookups are answered" |reading| reading.cache.bytes;
    Bytes "cache_capacity" "Maximum of that memory" |reading| reading.cache.capacity_bytes;
    Count "expression_failures" "Values of on-demand features and inputs of windows that were null because their expression failed" |_| lineate_node::expressions::failures();
    Count "remote_joins" "Ranges of buckets that other nodes joined for training sets of this one" |reading| reading.remote_joins;
    Count "failed_joins" "Ranges of buckets that were joined again, because another node failed to join them for this one" |reading| reading.failed_joins;
    Count "reused_joins" "Ranges of buckets that this node did not join again for another one, because it had kept the output" |reading| reading.kept_outputs.reused;
    Bytes "kept_joins" "Size of the outputs that this node keeps of its joins for other nodes" |reading| reading.kept_outputs.bytes;
    Count "follower_reads" "Reads answered while another node of the cluster led" |reading| reading.log.follower_reads;
    Count "read_confirmations" "Times that this node asked others to confirm reads" |reading| reading.read_confirmations;
    Count "refused_messages" "Messages of other nodes rejected" |reading| reading.log.refused_messages + reading.refused_by_network;
    Seconds "last_backup_timestamp" "Unix time of the last complete backup that this node knows of, or 0" |reading| reading.last_backup_seconds;
    Bytes "process_memory" "Resident memory of the server, without cached files" |reading| reading.resident_bytes;
    Bytes "process_memory_limit" "Memory that the server may use" |_| lineate_node::MemoryLimit::get().bytes() as u64;
    Time "process_cpu" "Processor time of the server" |reading| reading.processor_ms;
];

fn disk(reading: &MetricsSnapshot) -> lineate_node::api::DiskUsage {
    reading.status.disk.unwrap_or_default()
}

fn unapplied_entries(reading: &MetricsSnapshot) -> u64 {
    let log = reading.status.log;
    log.commit.saturating_sub(log.applied)
}

impl Figure {
    /// Registers the metric with Prometheus.
    pub(super) fn register(&self, registry: &mut Registry) -> Shown {
        match self.measure {
            Measure::Number | Measure::Bytes | Measure::Seconds => {
                let gauge = Gauge::<u64, AtomicU64>::default();
                match self.measure {
                    Measure::Bytes => {
                        registry.register_with_unit(self.name, self.help, Unit::Bytes, gauge.clone());
                    }
                    Measure::Seconds => {
                        registry.register_with_unit(self.name, self.help, Unit::Seconds, gauge.clone());
                    }
                    _ => registry.register(self.name, self.help, gauge.clone()),
                }
                Shown::Gauge(gauge)
            }
            Measure::Count => {
                let counter = Counter::<u64, AtomicU64>::default();
                registry.register(self.name, self.help, counter.clone());
                Shown::Counter(counter)
            }
            Measure::Time => {
                let counter = Counter::<f64, AtomicU64>::default();
                registry.register_with_unit(self.name, self.help, Unit::Seconds, counter.clone());
                Shown::Time(counter)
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
        let of = self.of;
        let value = move || reading().map(|reading| of(&reading));
        match self.measure {
            Measure::Time => {
                let counter = meter.f64_observable_counter(name).with_description(self.help).with_unit("s");
                counter
                    .with_callback(move |seen| {
                        value().into_iter().for_each(|ms| seen.observe(ms as f64 / 1e3, &[]))
                    })
                    .build();
            }
            Measure::Count => {
                let counter = meter.u64_observable_counter(name).with_description(self.help);
                counter
                    .with_callback(move |seen| value().into_iter().for_each(|value| seen.observe(value, &[])))
                    .build();
            }
            Measure::Number | Measure::Bytes | Measure::Seconds => {
                let gauge = meter.u64_observable_gauge(name).with_description(self.help);
                let unit = match self.measure {
                    Measure::Bytes => "By",
                    Measure::Seconds => "s",
                    _ => "",
                };
                gauge
                    .with_unit(unit)
                    .with_callback(move |seen| value().into_iter().for_each(|value| seen.observe(value, &[])))
                    .build();
            }
        }
    }

    /// Updates the metric in Prometheus.
    pub(super) fn show(&self, shown: &Shown, reading: &MetricsSnapshot) {
        let value = (self.of)(reading);
        match shown {
            Shown::Gauge(gauge) => {
                gauge.set(value);
            }
            Shown::Counter(counter) => counter.inner().store(value, Ordering::Relaxed),
            Shown::Time(counter) => counter.inner().store((value as f64 / 1e3).to_bits(), Ordering::Relaxed),
        }
    }
}
