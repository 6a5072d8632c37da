//! Decides which rows a refresh sees, and whether it counts from its commit (`docs/design/derived-views.md`).
//!
//! A backfill sees what was known at its time, and counts from that time. A live refresh sees all rows that have arrived, up to its time, and
//! counts from its commit. So one for midnight that runs at 06:00 has the rows of yesterday that came at 05:00, and a label of 03:00 does not
//! get it.
//!
//! Nothing is stored for this. It follows from the refreshes of the history, and from the revisions of the versions that made them.

use lineate_replica::Replica;
use lineate_segment::matcher::ReadTime;
use lineate_state::{command::RefreshChange, meta::Meta};
use lineate_types::{CountsFrom, HistoryId, TimestampUs, ViewDefinition};

use super::steps::{KnownFrom, Step};

/// How one refresh is computed.
#[derive(Debug, Clone, Copy)]
pub(super) struct RefreshTiming {
    /// The rows of its inputs that it sees.
    pub(super) read: ReadTime,
    /// Whether it is no backfill.
    pub(super) is_live: bool,
}

/// What the state says about a refresh, also about a withdrawn one.
struct MadeRefresh {
    at: TimestampUs,
    /// `None` if it counts from its commit.
    created: Option<TimestampUs>,
    /// The time of day of its commit.
    committed: TimestampUs,
    /// The time of day up to which it has read.
    read_until: TimestampUs,
    /// Whether its revision lets a refresh see rows that were not known at its time.
    follows_arrivals: bool,
}

impl RefreshTiming {
    /// Takes a step whose query reads its inputs up to a commit time.
    pub(super) fn of(replica: &Replica, step: &Step, up_to: TimestampUs) -> Self {
        let Step { view, at, known, .. } = step;
        let is_for_present = *known == KnownFrom::Commit && view.revision.refreshes_from_arrival();
        let is_live = is_for_present || live_from(replica, view).is_some_and(|from| from <= *at);

        let meta = replica.meta();
        let known_by = match *known {
            KnownFrom::Time { known, .. } => {
                // Labels get a replacement from the same time as its original, so it must not see what arrived after that. The first refresh
                // with these times is the original, even if it was replaced several times.
                let original = made_refreshes(&meta, view.history)
                    .find(|made| made.at == *at && made.created.unwrap_or(made.committed) == known);
                let live_original =
                    original.filter(|made| made.follows_arrivals && (is_live || made.created.is_none()));
                live_original.map_or(*at, |made| made.read_until.min(known))
            }
            _ if is_live => meta.clock_corrections().time_of(up_to),
            _ => *at,
        };
        Self { read: ReadTime { at: *at, known_by: known_by.max(*at) }, is_live }
    }
}

/// The earliest time whose refresh is no backfill. `None` if the view has only had backfills.
///
/// That is the time of its first refresh for the present. A nightly job that always names midnight never makes one. So a time is also live if it
/// is after the commit of the first refresh, and an input was live by then.
pub(super) fn live_from(replica: &Replica, view: &ViewDefinition) -> Option<TimestampUs> {
    if !view.revision.refreshes_from_arrival() {
        return None;
    }
    let declared = replica.meta().catalog().counts_from_of(view);
    match declared {
        Some(CountsFrom::OwnTime) => return None,
        Some(CountsFrom::Arrival) => return Some(TimestampUs::MIN),
        None => {}
    }
    let first_live_write = first_live_write(replica, view);

    let meta = replica.meta();
    let first_commit = made_refreshes(&meta, view.history).next()?.committed;
    let with_live_input =
        first_live_write.map(|commit| meta.clock_corrections().time_of(commit).max(first_commit));
    let for_present =
        made_refreshes(&meta, view.history).find(|made| made.created.is_none()).map(|made| made.at);
    for_present.into_iter().chain(with_live_input).min()
}

/// The commit with which the first of the written views below a derived one became live.
fn first_live_write(replica: &Replica, view: &ViewDefinition) -> Option<TimestampUs> {
    let written: Vec<ViewDefinition> = {
        let meta = replica.meta();
        let catalog = meta.catalog();
        let can_be_live = |input: &&ViewDefinition| {
            input.derived().is_none() && catalog.counts_from_of(input) != Some(CountsFrom::OwnTime)
        };
        catalog.with_inputs(view).into_iter().filter(can_be_live).cloned().collect()
    };
    let rows = replica.rows();
    written.iter().filter_map(|input| rows.liveness(input)?.live_since).min()
}

/// The refreshes of a history since level 7, in the order of their commits.
fn made_refreshes(meta: &Meta, history: HistoryId) -> impl Iterator<Item = MadeRefresh> {
    meta.loads_of(history).filter_map(move |(id, load)| {
        let (position, RefreshChange::Result { created }) = meta.refresh_change(id)? else { return None };
        let made_by = meta.catalog().view_by_id(load.view);
        Some(MadeRefresh {
            at: position.at,
            created,
            committed: meta.clock_corrections().time_of(load.commit_time),
            read_until: meta.clock_corrections().time_of(position.up_to),
            follows_arrivals: made_by.is_some_and(|view| view.revision.refreshes_from_arrival()),
        })
    })
}
