//! What stops a source, and how it goes on once that is accepted.
//!
//! Accepting a gap does not move the position. It notes up to which version obstacles are passed, so whatever can still be read is read.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use delta_kernel::{FileMeta, Snapshot, SnapshotRef};
use lineate_sources::reader::{Failure, Gap, Identity, Request};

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
    if let Some(what) = replacement(&position, &table, &latest)? {
        let twice = if has_no_identity { ", and those that it has too count twice" } else { "" };
        let description = format!(
            "{source} {what}, and is read from its start; changes of the old table after version {last} are lost; the rows that were read \
             stay, even if the table lacks them{twice}"
        );
        let start = TablePosition {
            pass: position.pass.saturating_add(1),
            time: position.time,
            ..TablePosition::default()
        };
        return Ok(Some(Gap { position: start.to_position(), description }));
    }

    let pending = Pending::list(request, &table, &latest, last + 1)?;
    let Obstacles { lost, changed } = pending.obstacles(last + 1, &position, SEARCH_LIMIT, &mut ())?;
    let of_lost = lost.last().map(|_| match has_no_identity {
        true => format!("the rows in the expired or vacuumed files of {lost} are lost"),
        false => format!(
            "the deletions and intermediate values in the expired or vacuumed files of {lost} are lost, so deleted rows may stay; all \
             current rows of the table are read again"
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
    position.reread |= lost.last().is_some() && !has_no_identity;
    (position.lost, position.changed) =
        (position.lost.max(lost.last()), position.changed.max(changed.last()));
    let mut description =
        [of_lost, of_changed].into_iter().flatten().reduce(|one, other| format!("{one}; {other}"));
    // Finding a lowered created time can take a read of the whole table, so it is assumed if nothing else is in the way.
    let newest = latest.version();
    let is_unaccepted = last < newest && position.lowered < Some(newest);
    if description.is_none() && is_unaccepted && !has_no_identity && states_created_times(request, &latest) {
        position.lowered = Some(newest);
        description = Some(format!(
            "a row whose created time is lowered up to version {newest} can be missing, or miss later changes, until it has its former \
             created time or a later one"
        ));
    }
    Ok(description
        .map(|what| Gap { position: position.to_position(), description: format!("{source}: {what}") }))
}

/// Whether the view takes its created time from a column of the table.
fn states_created_times(request: &Request, latest: &Snapshot) -> bool {
    let schema = latest.schema();
    let in_table: Vec<&str> = schema.fields().map(|field| field.name.as_str()).collect();
    !tables::selected(&request.columns.created_time, &in_table).is_empty()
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
            changes.removed.clear();
            changes.added.clear();
        }
        Ok(Some(changes))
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
        if self.request.columns.identity != Identity::Row {
            // With a feed, writers name no files of changes if they replace whole files.
            return Ok(
                changes.rewrites && self.latest.table_properties().enable_change_data_feed != Some(true)
            );
        }
        let mut has_old_rows = changes.rewrites;
        if !changes.feed.is_empty() {
            let latest: &Snapshot = self.latest;
            let version = Version { table: self.table, changes, before: latest, after: latest, latest };
            version.read_side(Side::Old, &[], &mut |batch| {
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
            Ok(Obstacles { lost, .. }) if lost.last().is_some() => Failure::Stop(format!(
                "{lost} of the table cannot be read any more, because log entries have expired or files were vacuumed; {} goes on with \
                 what is left",
                tables::accept_gap(self.request)
            )),
            Ok(_) => Failure::Outage(format!("a file of version {version} was missing for a moment")),
            Err(failure) => failure,
        }
    }

    /// The stop at a version that needs consent.
    pub(super) fn stop_at_changed(&self, version: u64) -> Failure {
        let (view, accept_gap) = (&self.request.source.view, tables::accept_gap(self.request));
        Failure::Stop(match self.request.columns.identity {
            Identity::Row => format!(
                "version {version} updates or deletes rows, but with `identity: row` nothing says which events these are; name the \
                 features that identify an event, as in `identity: [payment_id]`, and resume the source; or run {accept_gap} to leave out \
                 these changes"
            ),
            Identity::KeysAndTime | Identity::Event => format!(
                "version {version} updates or deletes rows, and the table has no change feed; turn it on with `ALTER TABLE ... SET \
                 TBLPROPERTIES (delta.enableChangeDataFeed = true)`, and run `lineate source resume {view}`; or run {accept_gap} to read \
                 the rewritten files this once"
            ),
        })
    }

    /// The stop at a version after which a row has an earlier created time than before.
    pub(super) fn stop_at_lowered(&self, version: u64) -> Failure {
        let view = &self.request.source.view;
        let column =
            self.request.columns.created_time.iter().flatten().next_back().map_or("", String::as_str);
        let accept_gap = tables::accept_gap(self.request);
        Failure::Stop(format!(
            "version {version} lowers the created time of a row, as a RESTORE or the deletion of a later copy does, but in the view the \
             latest created time wins; add `from: {{{column}: __timestamp}}` to the view, and run \
             `lineate source resume {view}`; or run {accept_gap} if such rows may be missing or outdated"
        ))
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
