//! `lineate verify`, and the report of every verification.

use std::time::{Duration, Instant};

use clap::Args;
use lineate_client::{
    Client,
    v1::{
        Checkpoint, VerifyReport,
        verify_report::{Erasure, Finding},
    },
};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{
        Output, Page, Report, checkpoint, number,
        progress::Bar,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate verify                       the whole store
  lineate verify dataset:delays@v1     a training set and everything it was made from
  lineate verify model:late            a model and everything it was made from
  lineate verify --head 17:3fb0...     also that the ledger extends an earlier head

Exit code 0: everything that was checked matches its record. 1: there are problems, which are listed.

In a cluster, the whole store is checked on one server: the first in --addr that answers. To check the files of the \
others, run it with the address of each. A server replaces its damaged blobs by the copies of the others.

Keep the printed head outside the store. With it you can prove later that no earlier record was changed or removed, \
and that the store is not an older copy.";

/// Checks every hash and proof of a node and everything it was made from, or of the whole store
///
/// For the whole store, it reads all files from the disk: log, state, segments, texts and other blobs. A server
/// continues to work meanwhile.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// KIND:[PROJECT/]NAME[@vN] or b3:HEX [default: the whole store]
    #[arg(value_name = "NODE")]
    node: Option<String>,
    /// A head that was printed earlier; the ledger must extend it
    #[arg(long, value_name = "SIZE:ROOT", value_parser = checkpoint::parse_head)]
    head: Option<Checkpoint>,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let started = Instant::now();
    let mut bar = Bar::new();
    let report =
        client.verify(arguments.node.as_deref(), arguments.head, |progress| bar.show(&progress)).await?;
    drop(bar);
    let subject = arguments.node.unwrap_or_else(|| "the store".to_owned());
    let verdict = Verdict { subject, report, elapsed: started.elapsed() };
    output.report(&verdict)?;
    Ok(verdict.outcome())
}

/// The report of a verification.
pub(crate) struct Verdict {
    pub(crate) subject: String,
    pub(crate) report: VerifyReport,
    pub(crate) elapsed: Duration,
}

impl Verdict {
    /// Whether the command succeeded.
    pub(crate) fn outcome(&self) -> Outcome {
        if self.report.verified { Outcome::Done } else { Outcome::NotVerified }
    }
}

impl Report for Verdict {
    fn text(&self, page: &mut Page) {
        let report = &self.report;
        let verdict = if !report.verified {
            "is not verified"
        } else if report.not_compared > 0 {
            "is partly verified"
        } else {
            "is verified"
        };
        let title = format!("{} {verdict}", self.subject);
        page.verdict(report.verified, &title, &number::elapsed(self.elapsed));
        let mut table = Table::new([("CHECKED", Side::Left), ("COUNT", Side::Right), ("READ", Side::Right)]);
        for check in &report.checks {
            let bytes = if check.bytes == 0 { String::new() } else { number::bytes(check.bytes) };
            table.row([check.name.clone(), number::count(check.count), bytes]);
        }
        page.table(&table);
        if !report.erasures.is_empty() {
            page.gap();
            page.table(&erasures(&report.erasures));
        }
        if report.erasures_left_out > 0 {
            page.note(&format!("{} not shown", number::counted(report.erasures_left_out, "earlier erasure")));
        }
        if let Some(place) = &report.checkpoint {
            page.note(&format!("head {}", checkpoint::head(place)));
        }
        for finding in &report.findings {
            page.gap();
            page.verdict(false, &finding.subject, &finding.kind);
            page.line(&format!("  {}", finding.problem));
            page.facts([
                ("expected", finding.expected.as_deref().unwrap_or_default()),
                ("found", finding.found.as_deref().unwrap_or_default()),
                ("needed by", needed_by(finding).as_str()),
            ]);
        }
    }

    fn json(&self) -> Value {
        let report = &self.report;
        let checks: Vec<Value> = report
            .checks
            .iter()
            .map(|check| json!({"name": check.name, "count": check.count, "bytes": check.bytes}))
            .collect();
        let findings: Vec<Value> = report
            .findings
            .iter()
            .map(|finding| {
                json!({
                    "kind": finding.kind,
                    "subject": finding.subject,
                    "problem": finding.problem,
                    "expected": finding.expected,
                    "found": finding.found,
                    "needed_by": finding.needed_by,
                    "needed_by_count": finding.needed_by_count,
                })
            })
            .collect();
        let mut document = json!({
            "subject": self.subject,
            "verified": report.verified,
            "checks": checks,
            "findings": findings,
            "erasures": report.erasures.iter().map(erasure).collect::<Vec<_>>(),
            "erasures_left_out": report.erasures_left_out,
            "head": report.checkpoint.as_ref().map(checkpoint::head),
        });
        checkpoint::put(&mut document, report.checkpoint.as_ref());
        document
    }
}

/// What was erased, with the orders for it.
fn erasures(erasures: &[Erasure]) -> Table {
    let mut table = Table::new([
        ("ERASED", Side::Left),
        ("OF", Side::Left),
        ("WHEN", Side::Left),
        ("BY", Side::Left),
        ("ORDER", Side::Left),
    ]);
    for erasure in erasures {
        let what = match erasure.rows {
            Some(0) => "values".to_owned(),
            Some(rows) => number::counted(rows, "row"),
            None => number::counted(erasure.texts, "text"),
        };
        let Erasure { title, commit_time_us, principal, order, .. } = erasure;
        table.row([&what, title, &number::time(*commit_time_us), principal, order]);
    }
    table
}

fn erasure(erasure: &Erasure) -> Value {
    json!({
        "title": erasure.title,
        "about": erasure.about,
        "texts": erasure.texts,
        "rows": erasure.rows,
        "commit_time": number::time_or_null(erasure.commit_time_us),
        "principal": erasure.principal,
        "order": number::text_or_null(&erasure.order),
        "record": erasure.record,
    })
}

/// The nodes that need the damaged data, on one line.
fn needed_by(finding: &Finding) -> String {
    let told = finding.needed_by.join(", ");
    match finding.needed_by_count.saturating_sub(finding.needed_by.len() as u64) {
        0 => told,
        others => format!("{told} and {} others", number::count(others)),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use lineate_client::v1::{
        Checkpoint,
        verify_report::{Check, Finding},
    };

    use super::*;

    #[test]
    fn what_is_wrong_is_named_with_what_was_expected() {
        let report = VerifyReport {
            verified: false,
            checks: vec![Check { name: "segments re-hashed".into(), count: 16, bytes: 2048 }],
            findings: vec![Finding {
                kind: "corrupt".into(),
                subject: "segment b3:01".into(),
                problem: "its bytes are not those that were written".into(),
                expected: Some("b3:01".into()),
                found: Some("b3:02".into()),
                needed_by: vec!["dataset:p/delays@v1".into(), "model:p/late@v1".into()],
                needed_by_count: 1_002,
            }],
            checkpoint: Some(Checkpoint { size: 17, root: vec![0xab; 32].into() }),
            erasures: vec![Erasure {
                title: "model:p/late@v1".into(),
                texts: 2,
                principal: "ada".into(),
                order: "case 7".into(),
                ..Erasure::default()
            }],
            ..VerifyReport::default()
        };
        let verdict =
            Verdict { subject: "dataset:delays@v1".into(), report, elapsed: Duration::from_millis(12) };
        let mut page = Page::default();
        verdict.text(&mut page);
        expect![[r#"
            ✗ dataset:delays@v1 is not verified  12.0 ms
              CHECKED              COUNT      READ
              segments re-hashed      16   2.0 KiB

              ERASED    OF                WHEN                          BY    ORDER
              2 texts   model:p/late@v1   1970-01-01T00:00:00.000000Z   ada   case 7
              head 17:abababababababababababababababababababababababababababababababab

            ✗ segment b3:01  corrupt
              its bytes are not those that were written
              expected   b3:01
              found      b3:02
              needed by  dataset:p/delays@v1, model:p/late@v1 and 1,000 others
        "#]]
        .assert_eq(page.as_str());
        assert_eq!(verdict.outcome(), Outcome::NotVerified);
        assert_eq!((&verdict.json()["size"], &verdict.json()["root"]), (&json!(17), &json!("ab".repeat(32))));
        assert_eq!(verdict.json()["head"], format!("17:{}", "ab".repeat(32)));
        assert_eq!(verdict.json()["findings"][0]["found"], "b3:02");
    }
}
