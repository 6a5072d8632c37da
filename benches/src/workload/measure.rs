//! Runs of loops, and what is kept of them.

use std::{ops::AsyncFn, sync::Arc};

use crate::{
    Error, Result,
    load::{CpuTime, Latency, Outcome, Spread, Target},
    report::whole,
};

/// Operations below which the slowest thousandth is less than one.
const ENOUGH_FOR_P999: u64 = 1_000;

/// One operation in so many may fail without making the figures useless.
const MAY_FAIL: u64 = 1_000;

/// What is called, with the name of who answers and the processes behind it.
pub(super) struct Way<T> {
    pub(super) name: &'static str,
    pub(super) process_ids: Vec<u32>,
    pub(super) target: Arc<T>,
}

/// The runs of one way.
pub(super) struct Measured {
    pub(super) name: &'static str,
    pub(super) per_second: Spread,
    pub(super) p50_ms: Spread,
    pub(super) p99_ms: Spread,
    /// None if there were too few operations.
    pub(super) p999_ms: Option<Spread>,
    /// How late operations were sent, in the middle.
    pub(super) late_ms: Spread,
    /// Processor time of the processes behind it, per operation.
    pub(super) cpu_us: Spread,
    /// That of this process, which is the client.
    pub(super) client_cpu_us: Spread,
    pub(super) answered: u64,
    pub(super) failed: u64,
    pub(super) error: Option<String>,
}

/// Runs a loop several times on every way, the ways taking turns. The last one comes first, so peers are measured before Lineate.
pub(super) async fn measure<T: Target>(
    ways: &[Way<T>],
    runs: usize,
    run: impl AsyncFn(&Arc<T>) -> Outcome,
) -> Result<Vec<Measured>> {
    let mut outcomes: Vec<Vec<(Outcome, [f64; 2])>> = ways.iter().map(|_| Vec::new()).collect();
    for _ in 0..runs {
        for (way, outcomes) in ways.iter().zip(&mut outcomes).rev() {
            let processes = way.process_ids.iter().map(|id| CpuTime::watch(*id));
            let processes = processes.collect::<Result<Vec<_>>>()?;
            let client = CpuTime::watch(std::process::id())?;
            let outcome = run(&way.target).await;
            let used_s = processes.iter().map(CpuTime::used_s).sum::<Result<f64>>()?;
            let cpu_us = [used_s, client.used_s()?].map(|seconds| seconds * 1e6 / outcome.answered as f64);
            outcomes.push((outcome, cpu_us));
        }
    }
    Ok(ways.iter().zip(outcomes).map(|(way, outcomes)| measured(way.name, &outcomes)).collect())
}

/// Refuses figures if more than very few operations failed.
pub(super) fn with_few_failures(measured: Vec<Measured>) -> Result<Vec<Measured>> {
    if let Some(way) = measured.iter().find(|way| way.failed > way.answered / MAY_FAIL) {
        let why = way.error.as_deref().unwrap_or("no reason was given");
        return Err(Error::Wrong(format!("{} failed {} operations: {why}", way.name, way.failed)));
    }
    Ok(measured)
}

impl Measured {
    /// Its name in a table, with the operations that failed.
    pub(super) fn title(&self) -> String {
        let Self { name, failed, .. } = self;
        if *failed == 0 { (*name).to_owned() } else { format!("{name}, {} failed", whole(*failed)) }
    }
}

fn measured(name: &'static str, outcomes: &[(Outcome, [f64; 2])]) -> Measured {
    let spread =
        |figure: &dyn Fn(&Outcome) -> f64| Spread::of(outcomes.iter().map(|(outcome, _)| figure(outcome)));
    let latency = |share| spread(&|outcome: &Outcome| outcome.latency.quantile_ms(share));
    let counts = |latency: &Latency| latency.count() >= ENOUGH_FOR_P999;
    Measured {
        name,
        per_second: spread(&|outcome| outcome.per_second),
        p50_ms: latency(0.5),
        p99_ms: latency(0.99),
        p999_ms: outcomes.iter().all(|(outcome, _)| counts(&outcome.latency)).then(|| latency(0.999)),
        late_ms: spread(&|outcome| outcome.lateness.quantile_ms(0.5)),
        cpu_us: Spread::of(outcomes.iter().map(|(_, [server, _])| *server)),
        client_cpu_us: Spread::of(outcomes.iter().map(|(_, [_, client])| *client)),
        answered: outcomes.iter().map(|(outcome, _)| outcome.answered).sum(),
        failed: outcomes.iter().map(|(outcome, _)| outcome.failed).sum(),
        error: outcomes.iter().find_map(|(outcome, _)| outcome.error.as_ref()).map(ToString::to_string),
    }
}
