//! Below level 7, a refresh that comes before another one has the tombstones for that one in its own load. Once that one is withdrawn, they
//! would hide keys.
//!
//! A load is only withdrawn as a whole. So such a refresh is replaced by a copy with the same values, times and inputs. While the other
//! refresh still counts, this changes no answer, so a crash after it does no harm.

use std::{collections::BTreeSet, sync::Arc};

use lineate_replica::Cancellation;
use lineate_state::{
    LoadId,
    command::{RefreshChange, RefreshPosition},
    level::Level,
    meta::Meta,
};
use lineate_types::{HistoryId, Principal, TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;

use super::{
    change::HistoryChange,
    timeline::{StoredRefresh, Timeline},
};
use crate::{Node, Result};

/// The reason in the record of a refresh that is withdrawn for its copy.
const COPIED: &str = "replaced by a copy without the deletions of a withdrawn refresh";

/// A refresh that is withdrawn, or about to be.
struct WithdrawnRefresh {
    /// Its time. Refreshes of level 2 do not say it.
    at: Option<TimestampUs>,
    withdrawn_at: TimestampUs,
}

/// Removes the tombstones that were written for `withdrawing`, and for withdrawn refreshes with times from `since` on. Returns how many
/// refreshes were copied.
///
/// # Errors
/// This node does not lead, a segment cannot be read or written, or a command is refused.
pub(super) async fn remove(
    node: &Node,
    principal: &Principal,
    view: &ViewDefinition,
    withdrawing: Option<LoadId>,
    since: TimestampUs,
) -> Result<usize> {
    let withdrawn = withdrawn_refreshes(&node.meta().read(), view.history, withdrawing, since);
    if withdrawn.is_empty() {
        return Ok(0);
    }
    let reading = HistoryChange::begin(node, principal, view, None, Arc::new(|_| {})).await?;
    let read = |cancellation: Cancellation| async move {
        spawn_blocking(move || reading.timeline(&cancellation)).await?
    };
    let timeline: Timeline = node.tasks().work(read).await?;
    let mut holders = timeline.refreshes.clone();
    holders.retain(|holder| {
        let is_withdrawn = |at: TimestampUs| {
            withdrawn.iter().any(|one| one.at.is_none_or(|own| own == at) && one.withdrawn_at > holder.up_to)
        };
        Some(holder.load) != withdrawing
            && timeline
                .foreign_tombstones(holder.load)
                .any(|times| times.at >= since && is_withdrawn(times.at))
    });
    let count = holders.len();
    for holder in holders {
        let withdrawal = Some((holder.load, COPIED.to_owned()));
        let change = HistoryChange::begin(node, principal, view, withdrawal, Arc::new(|_| {})).await?;
        let copying = move |cancellation: Cancellation| async move {
            spawn_blocking(move || copy(change, holder, &cancellation)).await?
        };
        node.tasks().work(copying).await?;
    }
    Ok(count)
}

/// Empty if no refresh can have tombstones for them, or none can be copied yet.
fn withdrawn_refreshes(
    meta: &Meta,
    history: HistoryId,
    withdrawing: Option<LoadId>,
    since: TimestampUs,
) -> Vec<WithdrawnRefresh> {
    let loads = || meta.loads().filter(move |(_, load)| load.history == history);
    let has_holders =
        loads().any(|(id, load)| meta.refresh_change(id).is_none() && meta.withdrawn_at(load).is_none());
    if !has_holders || meta.level() < Level::REVISIONS {
        return Vec::new();
    }
    let copied: BTreeSet<LoadId> = loads().filter_map(|(id, _)| meta.copied_refresh(id)).collect();
    loads()
        .filter(|(id, _)| !copied.contains(id) && meta.completed_refresh(*id).is_none())
        .filter(|(_, load)| load.refreshed_for.is_none_or(|at| at >= since))
        .filter_map(|(id, load)| {
            let planned = (Some(id) == withdrawing).then_some(TimestampUs::MAX);
            Some(WithdrawnRefresh {
                at: load.refreshed_for,
                withdrawn_at: meta.withdrawn_at(load).or(planned)?,
            })
        })
        .collect()
}

/// Blocks until the copy of a refresh is committed in its place.
fn copy(mut change: HistoryChange, original: StoredRefresh, cancellation: &Cancellation) -> Result<()> {
    let StoredRefresh { load, times, up_to, .. } = original;
    let timeline = change.timeline(cancellation)?;
    let (written, _) = change.write_result(&timeline, times, Some(times.known), cancellation, |take| {
        change.read_result(original, cancellation, take)
    })?;
    change.complete_successors(&timeline, times, &written.segments, cancellation)?;
    let next = RefreshPosition { up_to, ..change.next_position(times.at) };
    change.commit(next, RefreshChange::Copy { of: load, created: times.known }, Some(written))?;
    Ok(())
}
