//! Verifies the whole store, or one node and everything that it was made from.

mod ancestry;
mod head;

use lineate_node::api::{OnProgress, StoreCheck};
use lineate_proto::v1::{
    VerifyEvent, VerifyReport, VerifyRequest,
    verify_event::Event,
    verify_report::{Check, Finding},
};

use crate::{
    App, Result, blocking,
    erasure::texts,
    messages::{self, parse},
    streams::{Events, work},
};
use head::Head;

/// Verifies a node or the whole store. Streams progress, then the report.
pub fn run(app: &App, request: VerifyRequest) -> Result<Events<VerifyEvent>> {
    let VerifyRequest { node, head } = request;
    let head = head.map(|head| Head::read(&head)).transpose()?;
    let wanted = match node.as_str() {
        "" => {
            app.check_everywhere()?;
            None
        }
        node => Some(app.own_node(&parse::node(node)?)?),
    };
    let worker = app.clone();
    work::run(
        app,
        |progress| async move {
            let mut report = match wanted {
                None => store_report(&worker, progress).await?,
                Some(node) => ancestry::node(&worker, &node, progress).await?,
            };
            if let Some(head) = head {
                head.prove(&worker, &mut report);
            }
            Ok(report)
        },
        |progress| VerifyEvent { event: Some(Event::Progress(progress)) },
        |report| VerifyEvent { event: Some(Event::Report(report)) },
    )
}

/// Checks the whole store, and lists what was erased.
async fn store_report(app: &App, progress: OnProgress) -> Result<VerifyReport> {
    let report = report(app.node().maintenance().verify_store(progress).await?);
    let app = app.clone();
    let (erasures, erasures_left_out) = blocking(move || Ok(texts::recorded(&app))).await?;
    Ok(VerifyReport { erasures, erasures_left_out, ..report })
}

/// Converts the check of the whole store to a report.
fn report(check: StoreCheck) -> VerifyReport {
    let findings = check.faults.into_iter().map(|fault| Finding {
        kind: fault.kind.as_str().to_owned(),
        subject: fault.subject,
        problem: fault.problem,
        needed_by: fault.needed_by,
        needed_by_count: fault.needed_by_count,
        ..Finding::default()
    });
    let findings: Vec<Finding> = findings.collect();
    let checks = [
        ("ledger entries hashed", check.entries, 0),
        ("raft log files read", check.log_files, check.log_bytes),
        ("stored state read", u64::from(check.state_pairs.is_some()), 0),
        ("blobs hashed", check.blobs, check.bytes),
        ("sealed texts opened", check.texts, 0),
        ("erased sealed texts", check.texts_gone, 0),
        ("removed, records checked", check.removed, 0),
        ("unreferenced blobs, kept", check.unnamed_blobs, check.unnamed_bytes),
    ];
    let checks = checks.into_iter().map(|(name, count, bytes)| Check { name: name.to_owned(), count, bytes });
    let node = check.node.map(|node| Check {
        name: format!("only node {node} was checked; ask each other node at its own address"),
        count: 1,
        bytes: 0,
    });
    VerifyReport {
        verified: findings.is_empty(),
        checkpoint: Some(messages::checkpoint(check.entries, check.root)),
        checks: checks.chain(node).collect(),
        findings,
        ..VerifyReport::default()
    }
}
