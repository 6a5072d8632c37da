//! What stops a source, and how it goes on once that is accepted.
//!
//! Accepting a gap does not move the position. It notes up to which version obstacles are passed, so whatever can still be read is read.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use delta_kernel::{FileMeta, Snapshot, SnapshotRef};
use lineate_sources::reader::{Changes as ChangeMode, Failure, Gap, Identity, Request};
use lineate_types::{Action, phrase};

use super::{
    log::Changes,
    position::TablePosition,
    table::{Table, id_of},
    version::{Side, Version},
};
use crate::tables::{self, Heartbeat};

/// The most ranges of versions that a message lists.
const LISTED_RANGES: usize = 20;
/// How long accepting a gap looks for obstacles, while its caller waits. Those that it does not reach stop the source again.
const SEARCH_LIMIT: Duration = Duration::from_secs(60);

/// The versions after a position.
pub(super) struct Pending<'a> {
    request: &'a Request,
    table: &'a Table,
    latest: &'a SnapshotRef,
    entries: BTreeMap<u64, FileMeta>,
}

/// The versions that stop a source, and are not accepted yet.
#[derive(Debug, Default)]
struct Obstacles {
    lost: Versions,
    changed: Versions,
}

/// Ascending ranges of versions, with both ends.
#[derive(Debug, Default)]
struct Versions(Vec<(u64, u64)>);

/// Accepts all that is in the way up to the latest version.
pub(crate) fn skip_gap(request: &Request) -> Result<Option<Gap>, Failure> {
    let Some(mut position) = tables::stored::<TablePosition>(request)? else { return Ok(None) };
    let Some(last) = position.version else { return Ok(None) };
    let table = Table::of(request)?;
    let latest = table.latest()?;
    let (source, has_no_identity) = (&request.source, request.columns.identity == Identity::Row);
    let of_absent = if has_no_identity {
        "the rows that were read stay, even if the table lacks them, and those that it has too count twice"
    } else if deletes_absent_rows(request) {
        "rows that the table lacks are deleted, and withdrawn rows that it has return"
    } else {
        "the rows that were read stay, even if the table lacks them, unless you set `changes: mirror`; withdrawn rows that it has return"
    };
    if let Some(what) = replacement(&position, &table, &latest)? {
        let description = format!(
            "{source} {what}, and is read from its start; changes of the old table after version {last} are lost; {of_absent}"
        );
        position.has_dropped_rows |= !deletes_absent_rows(request);
        let start = TablePosition { reread: !has_no_identity, ..position.next_pass() };
        return Ok(Some(Gap { position: start.to_position(), description }));
    }

    let pending = Pending::list(request, &table, &latest, last + 1)?;
    let Obstacles { lost, changed } = pending.obstacles(last + 1, &position, SEARCH_LIMIT, &mut ())?;
    let of_lost = lost.last().map(|_| match has_no_identity {
        true => format!("the rows in the expired or vacuumed files of {lost} are lost"),
        false => format!(
            "the deletions and intermediate values in the expired or vacuumed files of {lost} are lost; all current rows of the table are \
             read again; {of_absent}"
        ),
    });
    let of_changed = changed.last().map(|_| match has_no_identity {
        true => format!(
            "the updates and deletions of {changed} are left out, so the old rows stay; so are their insertions, unless a change feed \
             tells them apart"
        ),
        false => format!(
            "without a change feed, the files that were rewritten in {changed} are read again as a whole, and rows that are gone from \
             them are deleted; this loses nothing"
        ),
    });
    let of_hidden =
        position.hiding.take().map(|_| "keys whose latest rows were deleted stay absent".to_owned());
    let of_moved = position.moved.take().map(|_| "the old rows of moved events stay".to_owned());
    position.reread |= lost.last().is_some() && !has_no_identity;
    let misses_deletions = lost.last().is_some() || (changed.last().is_some() && has_no_identity);
    position.has_dropped_rows |= misses_deletions && !deletes_absent_rows(request);
    (position.lost, position.changed) =
        (position.lost.max(lost.last()), position.changed.max(changed.last()));
    let description = [of_lost, of_changed, of_hidden, of_moved]
        .into_iter()
        .flatten()
        .reduce(|one, other| format!("{one}; {other}"));
    Ok(description
        .map(|what| Gap { position: position.to_position(), description: format!("{source}: {what}") }))
}

/// Whether the whole table can be compared with the view. Without an id or a time of their own, events cannot be recognised.
fn can_compare(request: &Request) -> bool {
    request.columns.identity != Identity::Row || !request.columns.is_timed_by_source
}

/// Whether the source compares the table with the view, instead of stopping at what it cannot follow.
pub(super) fn is_mirror(request: &Request) -> bool {
    request.source.changes == Some(ChangeMode::Mirror) && can_compare(request)
}

/// Whether a comparison deletes what the table lacks. After a gap of another source, that would surprise those who also ingest rows.
pub(super) fn deletes_absent_rows(request: &Request) -> bool {
    is_mirror(request) || (request.source.filter.is_some() && !ignores_deletions(request))
}

pub(super) fn ignores_deletions(request: &Request) -> bool {
    request.source.changes == Some(ChangeMode::Append)
}

/// What happened to the table, if it is not the one that a position is in.
pub(super) fn replacement(
    position: &TablePosition,
    table: &Table,
    latest: &Snapshot,
) -> Result<Option<String>, Failure> {
    let Some(last) = position.version else { return Ok(None) };
    if position.table != id_of(latest) {
        // `CREATE OR REPLACE TABLE` changes the id, but continues the log, and names the files that it removes.
        let is_same_log = latest.version() > last
            && position.checksum.is_some()
            && table.checksum(last)? == position.checksum;
        return Ok((!is_same_log).then(|| "was recreated".to_owned()));
    }
    if latest.version() < last {
        return Ok(Some(format!("went back from version {last} to {}", latest.version())));
    }
    let Some(read) = position.checksum else { return Ok(None) };
    let is_other = table.checksum(last)?.is_some_and(|now| now != read);
    Ok(is_other.then(|| format!("went back, so its version {last} is not the one that was read")))
}

impl<'a> Pending<'a> {
    pub(super) fn list(
        request: &'a Request,
        table: &'a Table,
        latest: &'a SnapshotRef,
        first: u64,
    ) -> Result<Self, Failure> {
        Ok(Self { request, table, latest, entries: table.entries(first)? })
    }

    /// `None` if the entry of the version has expired.
    pub(super) fn changes(&self, version: u64) -> Result<Option<Changes>, Failure> {
        let Some(entry) = self.entries.get(&version) else { return Ok(None) };
        let mut changes = self.table.changes(entry)?;
        // The added files may repeat rows, which would count twice.
        if changes.rewrites && self.request.columns.identity == Identity::Row {
            changes.rewrites = !changes.added.is_empty() || !ignores_deletions(self.request);
            changes.removed.clear();
            changes.added.clear();
        }
        Ok(Some(changes))
    }

    /// Whether a version is read by comparing the whole table with the view.
    pub(super) fn is_compared(&self, changes: &Changes) -> bool {
        let request = self.request;
        // Only the store applies `where`, so nothing here can tell whether a new row takes the place of an old one.
        if request.source.filter.is_some()
            && request.columns.identity != Identity::Row
            && (changes.rewrites || !changes.feed.is_empty())
        {
            return true;
        }
        let keeps_events =
            ignores_deletions(request) && request.columns.identity == Identity::Row && can_compare(request);
        (changes.rewrites || changes.restores) && (is_mirror(request) || keeps_events)
    }

    /// Removes the parts that cannot be read any more. Returns whether there were any.
    pub(super) fn drop_missing(
        &self,
        changes: &mut Changes,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<bool, Failure> {
        let is_partitioned = !self.latest.table_configuration().logical_partition_columns().is_empty();
        let mut has_missing = false;
        for parts in [&mut changes.feed, &mut changes.removed, &mut changes.added] {
            for part in std::mem::take(parts) {
                heartbeat.beat()?;
                if (part.partition_values.is_some() || !is_partitioned) && self.table.has(&part)? {
                    parts.push(part);
                } else {
                    has_missing = true;
                }
            }
        }
        Ok(has_missing)
    }

    /// Whether a version updates or deletes rows, and the source does not follow that by itself.
    pub(super) fn needs_consent(
        &self,
        changes: &Changes,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<bool, Failure> {
        if self.is_compared(changes) {
            return Ok(false);
        }
        if self.request.columns.identity != Identity::Row {
            // With a feed, writers name no files of changes if they replace whole files.
            return Ok(changes.rewrites
                && !ignores_deletions(self.request)
                && self.latest.table_properties().enable_change_data_feed != Some(true));
        }
        let mut has_old_rows = changes.rewrites;
        if !changes.feed.is_empty() {
            let latest: &Snapshot = self.latest;
            let version = Version { table: self.table, changes, before: latest, after: latest, latest };
            let side = if ignores_deletions(self.request) { Side::BeforeUpdate } else { Side::Old };
            version.read_side(side, &[], &mut |batch| {
                has_old_rows |= batch.num_rows() > 0;
                heartbeat.beat()
            })?;
        }
        Ok(has_old_rows)
    }

    /// The stop at a version that is lost. It also names the later ones that are.
    pub(super) fn stop_at_lost(
        &self,
        version: u64,
        position: &TablePosition,
        heartbeat: &mut impl Heartbeat,
    ) -> Failure {
        match self.obstacles(version, position, Duration::MAX, heartbeat) {
            Ok(Obstacles { lost, .. }) if lost.last().is_some() => Failure::Stop(phrase!(
                "{lost} of the table cannot be read any more, because log entries have expired or files were vacuumed; {accept} \
                 goes on with what is left";
                accept = tables::accept_gap(self.request)
            )),
            Ok(_) => Failure::outage(format!("a file of version {version} was missing for a moment")),
            Err(failure) => failure,
        }
    }

    /// The stop at a version that needs consent.
    pub(super) fn stop_at_changed(&self, version: u64) -> Failure {
        let (view, accept_gap) = (&self.request.source.view, tables::accept_gap(self.request));
        Failure::Stop(match self.request.columns.identity {
            Identity::Row => phrase!(
                "version {version} updates or deletes rows, but with `identity: row` nothing says which events these are; name the \
                 features that identify an event, as in `identity: [payment_id]`, and resume the source; or run {accept_gap} to leave out \
                 these changes";
                accept_gap = accept_gap
            ),
            Identity::KeysAndTime | Identity::Event => phrase!(
                "version {version} updates or deletes rows, and the table has no change feed; turn it on with `ALTER TABLE ... SET \
                 TBLPROPERTIES (delta.enableChangeDataFeed = true)`, and run {resume}; or run {accept_gap} to read \
                 the rewritten files this once; or add `changes: mirror` to the source, and then resume it";
                resume = Action::resume_source(view),
                accept_gap = accept_gap
            ),
        })
    }

    fn obstacles(
        &self,
        first: u64,
        position: &TablePosition,
        limit: Duration,
        heartbeat: &mut impl Heartbeat,
    ) -> Result<Obstacles, Failure> {
        let (mut obstacles, since) = (Obstacles::default(), Instant::now());
        for version in (first..=self.latest.version()).take_while(|_| since.elapsed() < limit) {
            let (is_lost, is_changed) = match self.changes(version)? {
                Some(mut changes) => {
                    heartbeat.beat()?;
                    (self.drop_missing(&mut changes, heartbeat)?, self.needs_consent(&changes, heartbeat)?)
                }
                None => (true, false),
            };
            if is_lost && position.lost < Some(version) {
                obstacles.lost.push(version);
            }
            if is_changed && position.changed < Some(version) {
                obstacles.changed.push(version);
            }
        }
        Ok(obstacles)
    }
}

impl Versions {
    fn push(&mut self, version: u64) {
        match self.0.last_mut() {
            Some((_, last)) if *last + 1 == version => *last = version,
            _ => self.0.push((version, version)),
        }
    }

    fn last(&self) -> Option<u64> {
        self.0.last().map(|(_, last)| *last)
    }
}

/// `version 3`, or `versions 3 to 5, 8`.
impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count: u64 = self.0.iter().map(|(first, last)| last - first + 1).sum();
        if let [(first, _), .., (_, last)] = self.0[..]
            && self.0.len() > LISTED_RANGES
        {
            return write!(f, "{count} of the versions {first} to {last}");
        }
        let shown = |(first, last): &(u64, u64)| {
            if first == last { first.to_string() } else { format!("{first} to {last}") }
        };
        let ranges: Vec<String> = self.0.iter().map(shown).collect();
        write!(f, "{} {}", if count == 1 { "version" } else { "versions" }, ranges.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_version_are_always_named() {
        for (numbers, expected) in [
            (vec![3], "version 3"),
            (vec![3, 4, 5, 8], "versions 3 to 5, 8"),
            ((1..100).step_by(2).collect(), "50 of the versions 1 to 99"),
        ] {
            let mut versions = Versions::default();
            numbers.into_iter().for_each(|version| versions.push(version));
            assert_eq!(versions.to_string(), expected);
        }
    }
}
