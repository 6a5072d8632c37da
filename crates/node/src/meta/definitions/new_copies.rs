//! Waits for the copies of events that the services of a plan read.

use std::{collections::BTreeSet, time::Duration};

use lineate_replica::{Cancellation, Replica};
use lineate_state::catalog::{Catalog, Resolved};
use lineate_types::{ErrorKind, HasKind, HistoryId, ViewDefinition, ViewId};

use crate::{
    Error, Result,
    api::{Freshness, OnProgress, Progress},
    work::copy_fills::CopyFills,
};

/// The time between two looks at the copies, and so between two progress reports.
const PAUSE: Duration = Duration::from_millis(50);

/// The copies that new services read, and that are new or incomplete. A new one counts even if its original has no rows, since these can
/// arrive before it is defined.
pub(super) fn awaited(catalog: &Catalog, resolved: &Resolved) -> BTreeSet<HistoryId> {
    let known: BTreeSet<HistoryId> = catalog.every_copy().map(|copy| copy.history).collect();
    let new = resolved.views.iter().filter(|view| view.copy().is_some() && !known.contains(&view.history));
    let copies: BTreeSet<HistoryId> =
        new.chain(catalog.incomplete_copies().map(|(copy, _)| copy)).map(|copy| copy.history).collect();
    let features = resolved.services.iter().flat_map(|service| &service.features);
    let read: BTreeSet<ViewId> = features.map(|feature| feature.view).collect();
    let views = catalog.views().chain(&resolved.views).filter(|view| read.contains(&view.id));
    views.map(ViewDefinition::read_history).filter(|history| copies.contains(history)).collect()
}

/// Waits until some copies are complete or removed.
///
/// # Errors
/// The disk is full, a segment is damaged, the leader cannot be reached, the caller disconnected, or the node stops. The store goes on
/// filling the copies.
pub(super) async fn wait(
    replica: &Replica,
    fills: &CopyFills,
    copies: &BTreeSet<HistoryId>,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<()> {
    fills.request();
    while replica.meta().catalog().incomplete_copies().any(|(copy, _)| copies.contains(&copy.history)) {
        cancellation.check()?;
        if let Some(error) = copies.iter().find_map(|copy| fills.take_failure(*copy)) {
            return Err(not_copied(&error));
        }
        if !replica.leads() {
            // A node that is cut off would wait for ever.
            replica.commands.read_within(Freshness::default()).await?;
        }
        progress(fills.progress().unwrap_or(Progress { phase: "copying events", ..Progress::default() }));
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

fn not_copied(cause: &Error) -> Error {
    let message = format!(
        "the views were applied, but not the services, because earlier events could not be copied for them: {cause}; \
         when that is resolved, apply the definitions again"
    );
    match cause.kind() {
        ErrorKind::ResourceExhausted => Error::ResourceExhausted(message),
        ErrorKind::Corrupt | ErrorKind::NotFound => Error::Corrupt(message),
        _ => Error::Internal(message),
    }
}
