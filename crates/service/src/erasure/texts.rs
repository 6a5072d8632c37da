//! Erasing the texts of a node, and what was erased.

use lineate_ledger::{Record, record::Kind};
use lineate_node::Erased;
use lineate_proto::v1::{EraseRequest, Erasure, erasure::ErasedText, verify_report};
use lineate_types::limits;

use crate::{
    App, Result, blocking, lineage,
    messages::{self, parse},
};

/// Erases texts, or returns which ones would be erased. An auditor may ask for that, too.
///
/// # Errors
/// The node does not exist, has no such text, or it is the name of a caller that still has access.
pub async fn erase(app: &App, request: EraseRequest) -> Result<Erasure> {
    let EraseRequest { node, what, plan, position, order } = request;
    let finder = app.open_to_auditors(plan);
    let wanted = blocking(move || lineage::checked_node(&finder, &node)).await?;
    let done = match plan {
        true => None,
        false => {
            let requester = parse::requester(app.principal(), position)?;
            let order = Some(order.as_str()).filter(|order| !order.is_empty());
            Some(app.node().erasures().erase(requester, &wanted, &what, order).await?)
        }
    };
    let app = app.clone();
    let planned = move || {
        let erased = match done {
            Some(erased) => erased,
            None => app.node().erasures().erasable(&wanted, &what)?,
        };
        Ok(message(&app, erased))
    };
    blocking(planned).await
}

/// Reads erasable texts from disk, so it must run on a blocking thread.
fn message(app: &App, erased: Erased) -> Erasure {
    let note = lineage::note(app, erased.node);
    let meta = app.node().meta().read();
    let graph = meta.ledger().graph();
    let texts = erased.texts.into_iter().map(|erased| ErasedText {
        title: graph.node(erased.text.record).map(|node| node.title()).unwrap_or_default(),
        what: erased.text.what,
        of: erased.text.of.unwrap_or_default(),
        commitment: erased.text.commitment.to_string(),
        before: erased.before,
    });
    Erasure {
        texts: texts.collect(),
        node: graph.node(erased.node).map(|node| lineage::message(&node, note)),
        records: erased.records.iter().map(ToString::to_string).collect(),
        checkpoint: Some(messages::newest_checkpoint(meta.ledger())),
    }
}

/// The newest erasures of the ledger, oldest first, and the number of earlier ones. Reads erasable texts from disk, so it must run on a
/// blocking thread.
pub(crate) fn recorded(app: &App) -> (Vec<verify_report::Erasure>, u64) {
    let mut records: Vec<_> = {
        let meta = app.node().meta().read();
        let ledger = meta.ledger();
        let erasures = ledger.entries_of(Kind::Erasure).filter_map(|entry| {
            let Some(Record::Erasure(erasure)) = ledger.record_of(&entry).ok() else { return None };
            let about = ledger.graph().node(erasure.about);
            let message = verify_report::Erasure {
                title: about.map(|node| node.title()).unwrap_or_default(),
                about: erasure.about.to_string(),
                texts: erasure.texts.len() as u64,
                rows: erasure.rows,
                commit_time_us: ledger.clock_corrections().time_of(entry.commit_time).0,
                record: entry.record.to_string(),
                ..verify_report::Erasure::default()
            };
            Some((message, erasure.order, erasure.principal))
        });
        erasures.collect()
    };
    let left_out = records.len().saturating_sub(limits::SHOWN_RECORDS);
    let shown = records.split_off(left_out).into_iter().map(|(message, order, principal)| {
        let text = |commitment| app.node().texts().shown_text(commitment);
        verify_report::Erasure {
            order: order.map(text).unwrap_or_default(),
            principal: text(principal),
            ..message
        }
    });
    (shown.collect(), left_out as u64)
}
