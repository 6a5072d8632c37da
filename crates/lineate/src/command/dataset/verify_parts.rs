//! `lineate dataset verify` for a training set in parts.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use lineate_client::{
    Client,
    v1::{Part, PartListing, Progress, VerifyReport, progress::Unit, verify_report::Finding},
};
use lineate_types::ErrorKind;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{super::verify::Verdict, part_files::PartFiles};
use crate::{
    error::Error,
    output::{Page, Report, number, progress::Bar},
};

/// The most findings that are kept. The parts with further ones are only named.
const FINDINGS: usize = 100;

/// What was found in some or all parts.
pub(super) struct PartsVerdict {
    pub(super) verdict: Verdict,
    location: String,
    /// The number of all parts.
    all: u64,
    /// The names of the parts that were checked, and of those among them that have a problem.
    checked: Vec<String>,
    failed: Vec<String>,
    findings_left_out: u64,
    has_missing_files: bool,
}

/// Verifies the parts of `project/name@vN` one after the other: all, or a random sample.
///
/// # Errors
/// A file cannot be read, or the server cannot repeat the join. Missing and changed files are findings.
pub(super) async fn verify(
    client: &Client,
    dataset: &str,
    sample: Option<u32>,
    location: Option<&Path>,
) -> Result<PartsVerdict, Error> {
    let started = Instant::now();
    let PartListing { location: recorded, parts, .. } = client.list_parts(dataset).await?;
    let files = match location {
        Some(path) => PartFiles::at(path)?,
        None => PartFiles::recorded(dataset, &recorded)?,
    };
    let all = parts.len() as u64;
    let chosen = choose(parts, sample);
    let total = chosen.len() as u64;
    let mut found = PartsVerdict::new(dataset, files.shown(), total, all);
    let mut bar = Bar::new();
    for (position, part) in chosen {
        bar.show(&Progress {
            phase: "verifying parts".to_owned(),
            done: found.checked.len() as u64,
            total: Some(total),
            unit: Unit::Files.into(),
            ..Progress::default()
        });
        let (name, files) = (part.name.clone(), files.clone());
        let read = tokio::task::spawn_blocking(move || files.read(&part)).await;
        let read = read.map_err(|cause| Error::File {
            action: "read",
            path: name.clone().into(),
            source: io::Error::other(cause),
        })?;
        let report = match read? {
            Ok(content) => client.verify_part(dataset, position, content).await?,
            Err(finding) => {
                found.has_missing_files |= finding.kind == ErrorKind::NotFound.as_str();
                VerifyReport { findings: vec![finding], ..VerifyReport::default() }
            }
        };
        found.add(name, report);
    }
    found.verdict.elapsed = started.elapsed();
    Ok(found)
}

/// The parts to check, in order, with their positions.
fn choose(parts: Vec<Part>, sample: Option<u32>) -> Vec<(u32, Part)> {
    let mut chosen: Vec<(u32, Part)> = (0..).zip(parts).collect();
    if let Some(sample) = sample {
        chosen.sort_by_cached_key(|_| Uuid::new_v4());
        chosen.truncate(sample as usize);
        chosen.sort_by_key(|(position, _)| *position);
    }
    chosen
}

impl PartsVerdict {
    fn new(dataset: &str, location: String, chosen: u64, all: u64) -> Self {
        let subject = match chosen < all {
            true => format!(
                "a sample of {} of the {} parts of dataset {dataset}",
                number::count(chosen),
                number::count(all)
            ),
            false => format!("dataset {dataset}"),
        };
        let report = VerifyReport { verified: chosen > 0, ..VerifyReport::default() };
        Self {
            verdict: Verdict { subject, report, elapsed: Duration::ZERO },
            location,
            all,
            checked: Vec::new(),
            failed: Vec::new(),
            findings_left_out: 0,
            has_missing_files: false,
        }
    }

    /// Adds the report of one part.
    fn add(&mut self, name: String, of_part: VerifyReport) {
        let report = &mut self.verdict.report;
        report.not_compared += of_part.not_compared;
        for check in of_part.checks {
            match report.checks.iter_mut().find(|known| known.name == check.name) {
                Some(known) => {
                    known.count += check.count;
                    known.bytes += check.bytes;
                }
                None => report.checks.push(check),
            }
        }
        for finding in of_part.findings {
            if report.findings.len() == FINDINGS {
                self.findings_left_out += 1;
            } else if finding.subject.contains(name.as_str()) {
                report.findings.push(finding);
            } else {
                report.findings.push(Finding { subject: format!("{name}, {}", finding.subject), ..finding });
            }
        }
        if of_part.checkpoint.is_some() {
            report.checkpoint = of_part.checkpoint;
        }
        if !of_part.verified {
            report.verified = false;
            self.failed.push(name.clone());
        }
        self.checked.push(name);
    }

    fn unchecked(&self) -> u64 {
        self.all.saturating_sub(self.checked.len() as u64)
    }
}

impl Report for PartsVerdict {
    fn text(&self, page: &mut Page) {
        self.verdict.text(page);
        page.gap();
        let unless_none = |count: u64, text: &str| match count {
            0 => String::new(),
            count => format!("{}{text}", number::count(count)),
        };
        let (checked, all) = (number::count(self.checked.len() as u64), number::counted(self.all, "part"));
        page.facts([
            ("location", self.location.clone()),
            ("checked", format!("{checked} of {all}")),
            ("with problems", unless_none(self.failed.len() as u64, "")),
            ("not checked", unless_none(self.unchecked(), "; without --parts, all are checked")),
        ]);
        if self.findings_left_out > 0 {
            page.note(&format!("{} not shown", number::counted(self.findings_left_out, "further problem")));
        }
        if self.has_missing_files {
            page.note("if the files were moved, name their directory with --location");
        }
    }

    fn json(&self) -> Value {
        let mut document = self.verdict.json();
        document["parts"] = json!({
            "location": self.location,
            "all": self.all,
            "checked": self.checked.len(),
            "not_checked": self.unchecked(),
            "sample": (self.unchecked() > 0).then_some(&self.checked),
            "failed": self.failed,
        });
        document["findings_left_out"] = json!(self.findings_left_out);
        document
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_sample_has_different_parts_at_their_positions() {
        let parts: Vec<Part> = (0..1_000).map(|rows| Part { rows, ..Part::default() }).collect();
        let samples = [(); 2].map(|()| choose(parts.clone(), Some(20)));
        assert_ne!(samples[0], samples[1]);
        for sample in samples {
            assert!(sample.iter().all(|(position, part)| u64::from(*position) == part.rows));
            assert_eq!(sample.iter().map(|(position, _)| position).collect::<BTreeSet<_>>().len(), 20);
        }
        assert_eq!(choose(parts.clone(), Some(1_001)), choose(parts, None));
    }

    #[test]
    fn a_good_part_clears_no_earlier_one_and_findings_are_bounded() {
        let mut found = PartsVerdict::new("p/fraud@v3", "/sets".to_owned(), 2, 3);
        let findings = vec![Finding { subject: "column a".to_owned(), ..Finding::default() }; FINDINGS + 2];
        found.add("one".to_owned(), VerifyReport { findings, ..VerifyReport::default() });
        found.add("two".to_owned(), VerifyReport { verified: true, ..VerifyReport::default() });
        let document = found.json();
        assert_eq!(document["subject"], "a sample of 2 of the 3 parts of dataset p/fraud@v3");
        assert_eq!(document["verified"], false);
        assert_eq!(document["findings"][0]["subject"], "one, column a");
        assert_eq!(document["findings_left_out"], 2);
        assert_eq!(document["parts"]["failed"], json!(["one"]));
        assert_eq!(document["parts"]["not_checked"], 1);
    }
}
