//! The `OTEL_*` variables that the library does not read, and those whose unsupported values it ignores without a word.
//!
//! As OpenTelemetry says, an unsupported value is ignored with a warning, and an empty one counts as unset.

use std::env;

/// Variables with a list of words: those that are supported, and what is done instead of another one.
const WORDS: &[(&str, &[&str], &str)] = &[
    ("OTEL_SDK_DISABLED", &["true", "false"], "telemetry stays on"),
    ("OTEL_TRACES_EXPORTER", &["otlp", "none"], "traces are sent with OTLP"),
    ("OTEL_METRICS_EXPORTER", &["otlp", "none"], "metrics are sent with OTLP"),
    ("OTEL_LOGS_EXPORTER", &["none", "console"], "logs go to standard error"),
    ("OTEL_PROPAGATORS", &["tracecontext", "baggage"], "only `traceparent` is read"),
    ("OTEL_TRACES_SAMPLER", SAMPLERS, "the default is used"),
    (
        "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE",
        &["cumulative", "delta", "lowmemory"],
        "metrics are cumulative",
    ),
];
/// The same for the [options](Signal::option) of an exporter.
const OPTION_WORDS: &[(&str, &[&str], &str)] = &[
    ("PROTOCOL", &["grpc"], "gRPC is used, so the endpoint needs the port for that, usually 4317"),
    ("COMPRESSION", &["gzip", "none"], "it is ignored"),
    ("INSECURE", &["true", "false"], "an endpoint without a scheme uses TLS"),
];
const SAMPLERS: &[&str] = &[
    "always_on",
    "always_off",
    "traceidratio",
    "parentbased_always_on",
    "parentbased_always_off",
    "parentbased_traceidratio",
];
/// Variables with a whole number.
const NUMBERS: &[&str] = &[
    "OTEL_BSP_MAX_EXPORT_BATCH_SIZE",
    "OTEL_BSP_MAX_QUEUE_SIZE",
    "OTEL_BSP_SCHEDULE_DELAY",
    "OTEL_METRIC_EXPORT_INTERVAL",
];

/// What is exported.
#[derive(Debug, Clone, Copy)]
pub(super) enum Signal {
    Traces,
    Metrics,
}

/// A variable that is set.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: String,
}

impl Signal {
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
        }
    }

    /// Whether no variable turns it off.
    pub(super) fn is_on(self) -> bool {
        let exporter = variable(&format!("OTEL_{}_EXPORTER", self.word().to_uppercase()));
        !is_disabled() && !exporter.is_some_and(|exporter| exporter.has("none"))
    }

    /// An option of its exporter, such as `ENDPOINT`: its own, or else that of all signals.
    pub(super) fn option(self, name: &str) -> Option<Variable> {
        let own = variable(&format!("OTEL_EXPORTER_OTLP_{}_{name}", self.word().to_uppercase()));
        own.or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
    }
}

impl Variable {
    /// Whether its list has a word.
    pub(super) fn has(&self, wanted: &str) -> bool {
        self.words().any(|word| word.eq_ignore_ascii_case(wanted))
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        self.value.split(',').map(str::trim)
    }

    fn check_words(&self, supported: &[&str], instead: &str) -> Option<String> {
        let is_supported = |word: &&str| supported.iter().any(|one| one.eq_ignore_ascii_case(word));
        let other = self.words().find(|word| !is_supported(word))?;
        let (name, supported) = (&self.name, supported.join(", "));
        Some(format!("`{other}` in {name} is not supported, only {supported}; {instead}"))
    }

    fn check_number(&self) -> Option<String> {
        let Self { name, value } = self;
        value
            .parse::<u64>()
            .is_err()
            .then(|| format!("`{value}` in {name} is not a whole number; it is ignored"))
    }
}

/// Warnings about the values that are not supported.
pub(super) fn unsupported() -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, supported, instead) in WORDS {
        warnings.extend(variable(name).and_then(|set| set.check_words(supported, instead)));
    }
    warnings.extend(NUMBERS.iter().filter_map(|name| variable(name)?.check_number()));
    for signal in [Signal::Traces, Signal::Metrics] {
        for (name, supported, instead) in OPTION_WORDS {
            warnings.extend(signal.option(name).and_then(|set| set.check_words(supported, instead)));
        }
        warnings.extend(signal.option("TIMEOUT").and_then(|set| set.check_number()));
    }
    warnings.sort();
    warnings.dedup();
    warnings
}

fn is_disabled() -> bool {
    variable("OTEL_SDK_DISABLED").is_some_and(|set| set.has("true"))
}

fn variable(name: &str) -> Option<Variable> {
    let value = env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then(|| Variable { name: name.to_owned(), value })
}
