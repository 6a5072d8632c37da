//! What a matrix did and found, as a page that can be kept.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    fs,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use super::{
    Options,
    failures::Cause,
    fault::Fault,
    operations::Failure,
    trial::{Plan, Summary},
};
use crate::{Error, Result};

/// The report of a matrix.
#[derive(Debug)]
pub struct Report {
    since: Instant,
    /// The commit that was checked out when it began. Later, the report itself may be an uncommitted change.
    commit: Option<String>,
    has_hosts: bool,
    skipped: Vec<(Fault, String)>,
    trials: Vec<Trial>,
}

#[derive(Debug)]
struct Trial {
    title: String,
    /// What was found instead of a summary.
    ended: Result<Summary, String>,
    /// The command that repeats it.
    again: String,
}

/// What a trial is about.
pub(super) fn title(plan: &Plan) -> String {
    let faults: Vec<String> = plan.faults.iter().map(ToString::to_string).collect();
    format!("{} nodes, {}, seed {}", plan.nodes, faults.join(", "), plan.seed)
}

impl Report {
    pub(super) fn new(has_hosts: bool) -> Self {
        Self { since: Instant::now(), commit: commit(), has_hosts, skipped: Vec::new(), trials: Vec::new() }
    }

    /// Notes that this machine cannot have a fault.
    pub(super) fn skip(&mut self, fault: Fault, why: String) {
        self.skipped.push((fault, why));
    }

    /// Adds a trial.
    pub(super) fn add(&mut self, plan: &Plan, options: &Options, ended: Result<Summary>) {
        let ended = ended.map_err(|error| error.chain());
        self.trials.push(Trial { title: title(plan), ended, again: again(plan, options) });
    }

    /// Writes the report to a file, if there is one.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(super) fn write(&self, file: Option<&Path>) -> Result<()> {
        let Some(file) = file else { return Ok(()) };
        fs::write(file, self.to_string()).map_err(|cause| Error::io("write", file, cause))
    }

    /// Whether there were trials, and none of them found anything.
    pub fn is_clean(&self) -> bool {
        !self.trials.is_empty() && self.trials.iter().all(|trial| trial.ended.is_ok())
    }

    /// Lists the failed requests of the trials that found nothing, by cause.
    fn list_failures(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups: BTreeMap<(Cause, &str), Vec<(&str, &Failure)>> = BTreeMap::new();
        for Trial { title, ended, .. } in &self.trials {
            let Ok(summary) = ended else { continue };
            for (cause, failure) in &summary.failures {
                groups.entry((*cause, failure.request)).or_default().push((title.as_str(), failure));
            }
        }
        if groups.is_empty() {
            return Ok(());
        }
        writeln!(f, "\n## Failed requests\n")?;
        writeln!(f, "| cause | request | failed | shortest try | its trial | its error |")?;
        writeln!(f, "|---|---|---:|---:|---|---|")?;
        for ((cause, request), failed) in &groups {
            let shortest = failed.iter().min_by_key(|(_, failure)| failure.took());
            let Some((title, failure)) = shortest else { continue };
            let (count, took, message) = (failed.len(), failure.took(), &failure.message);
            writeln!(f, "| {cause} | {request} | {count} | {took:.1?} | {title} | {message} |")?;
        }
        Ok(())
    }
}

/// The command that repeats a trial.
fn again(plan: &Plan, options: &Options) -> String {
    let mut command = format!(
        "cargo run --release -p lineate-jepsen -- matrix --nodes {} --seed {}",
        plan.nodes, plan.seed
    );
    match options.is_short {
        true => command.push_str(" --short"),
        false => {
            let _ = write!(command, " --minutes 0 --seconds {}", options.trial.as_secs());
        }
    }
    if !options.is_short || !options.faults.is_empty() {
        for fault in &plan.faults {
            let _ = write!(command, " --fault {fault}");
        }
    }
    command
}

/// The commit that is checked out, if this runs in a checkout.
fn commit() -> Option<String> {
    let output =
        Command::new("git").args(["describe", "--always", "--dirty", "--abbrev=12"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let minutes = self.since.elapsed().as_secs().div_ceil(60);
        let found = self.trials.iter().filter(|trial| trial.ended.is_err()).count();
        let commit = self.commit.as_deref().unwrap_or("an unknown commit");
        let place = if self.has_hosts { "in network namespaces of their own" } else { "on loopback" };
        writeln!(
            f,
            "# {} trials in {minutes} minutes, {found} of them found something\n",
            self.trials.len()
        )?;
        writeln!(f, "The program was built from {commit}. The nodes were {place}.")?;
        for (fault, why) in &self.skipped {
            writeln!(f, "There was no fault `{fault}`: {why}.")?;
        }
        writeln!(
            f,
            "\n| trial | faults | writes | lookups | training sets | failed requests | longest outage | result |"
        )?;
        writeln!(f, "|---|---:|---:|---:|---:|---:|---:|---|")?;
        for Trial { title, ended, .. } in &self.trials {
            match ended {
                Ok(Summary { faults, writes, lookups, trainings, failures, longest_outage }) => {
                    let outage = Duration::from_millis(longest_outage.as_millis() as u64);
                    let failures = failures.len();
                    writeln!(
                        f,
                        "| {title} | {faults} | {writes} | {lookups} | {trainings} | {failures} | {outage:?} | nothing found |"
                    )?;
                }
                Err(_) => writeln!(f, "| {title} | | | | | | | **see below** |")?,
            }
        }
        self.list_failures(f)?;
        for Trial { title, ended, again } in &self.trials {
            if let Err(what) = ended {
                writeln!(f, "\n## {title}\n\n{what}\n\n```console\n$ {again}\n```")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(faults: &[Fault]) -> Plan {
        let (length, lasts_ms) = (Duration::ZERO, (1, 2));
        Plan {
            nodes: 5,
            faults: faults.to_vec(),
            seed: 7,
            length,
            lasts_ms,
            hosts: None,
            checks_failures: true,
        }
    }

    fn options() -> Options {
        Options {
            length: Duration::from_secs(7_200),
            seed: 1,
            report: None,
            nodes: Vec::new(),
            faults: Vec::new(),
            trial: Duration::from_secs(40),
            is_short: false,
        }
    }

    #[test]
    fn failed_requests_are_listed_by_cause() {
        let failure = |cause, ended| {
            let message = "gone".to_owned();
            (cause, Failure { request: "push", begun: 0, ended, names_missing_nodes: false, message })
        };
        let failures = vec![
            failure(Cause::NoMajority, 3_000_000),
            failure(Cause::Stalled, 6_000_000),
            failure(Cause::NoMajority, 1_200_000),
        ];
        let mut report = Report::new(true);
        report.add(&plan(&[Fault::Kill]), &options(), Ok(Summary { failures, ..Summary::default() }));
        let text = report.to_string();
        for line in [
            "| 3 | 0ns | nothing found |",
            "| the fault left no majority | push | 2 | 1.2s | 5 nodes, kill, seed 7 | gone |",
            "| a majority was left, but writes stalled | push | 1 | 6.0s |",
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn a_finding_comes_with_the_command_that_repeats_it() {
        let mut options = options();
        let mut report = Report::new(true);
        report.add(&plan(&[Fault::OneWay]), &options, Ok(Summary::default()));
        assert!(report.is_clean());
        report.add(&plan(&[Fault::OneWay]), &options, Err(Error::violation("a row is lost")));
        assert!(!report.is_clean());
        let text = report.to_string();
        let command = "matrix --nodes 5 --seed 7 --minutes 0 --seconds 40 --fault one-way\n";
        assert!(text.contains("a row is lost") && text.contains(command), "{text}");

        options.is_short = true;
        let all = again(&plan(Fault::all()), &options);
        assert!(all.ends_with("matrix --nodes 5 --seed 7 --short"), "{all}");
    }
}
