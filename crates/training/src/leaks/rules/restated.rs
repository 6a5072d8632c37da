//! Rule 3: labels have got a value that a later write has put under earlier times.

use std::collections::{BTreeMap, BTreeSet};

use lineate_state::{catalog::watches::LeakKind, meta::Meta};
use lineate_types::{Action, Feature, MatchMode, Past, TimestampUs, phrase};

use crate::{
    Result,
    leaks::{
        Certainty, LeakSearch, Purpose,
        accepted::{HitSubject, LeakCause, RuleHit},
        read_view::{ReadView, stored_field},
        report::listed,
        row_sample::{RowSample, SampledRow},
        strength::value_hashes,
    },
    missing_refreshes::defined_at,
};

/// The most values of one view that are compared for a warning.
const WARNING_VALUES: usize = 500_000;
/// The percentage of the reloaded keys of a table without times from which a column counts as changing.
const CHANGED_PERCENT: usize = 5;

/// The positions of the versions of an event that state the same times, one for each write, oldest first. Labels have read the last one.
type Versions = Vec<usize>;

pub(in crate::leaks) fn applies(view: &ReadView<'_>, purpose: Purpose) -> bool {
    // A caller that names mode `event` asks for all later corrections.
    let is_asked_for =
        purpose == Purpose::Warning && view.is_mode_named && view.visibility.mode == MatchMode::Event;
    let commits = view.segments.iter().filter_map(|info| info.commit_times());
    let mut commits = commits.flat_map(|commits| [commits.min, commits.max]);
    let first_commit = commits.next();
    !is_asked_for && view.stored.derived().is_none() && commits.any(|commit| Some(commit) != first_commit)
}

pub(in crate::leaks) fn check(
    search: &mut LeakSearch<'_>,
    view: &ReadView<'_>,
    rows: &RowSample<'_>,
) -> Result<()> {
    if search.purpose == Purpose::Report {
        check_created_times(search, view, rows);
        // A replaced row without another version was dropped, or has no id by which its successor is known.
        if rows.events().any(|versions| rows.rows[versions].iter().all(|row| row.is_replaced)) {
            search.skip(format!(
                "the replaced rows of {} that have no later version with their time and id",
                view.title()
            ));
        }
    }
    let has_later_writes = applies(view, search.purpose);
    if has_later_writes {
        check_versions(search, view, rows)?;
    }
    if view.stored.is_timeless() && (has_later_writes || search.purpose == Purpose::Report) {
        check_first_load(search, view, rows)?;
    }
    Ok(())
}

/// The created time of a row. A row of a live view has none, and counts from its commit.
fn created_or_arrived(view: &ReadView<'_>, row: &SampledRow) -> Option<TimestampUs> {
    row.rank.created_time.or(view.stored.can_be_live().then_some(row.rank.commit_time))
}

/// Finds the rows that mode `event` has admitted although they were created after their labels.
fn check_created_times(search: &mut LeakSearch<'_>, view: &ReadView<'_>, rows: &RowSample<'_>) {
    let Some(created_time) = &view.stored.created_time else { return };
    let early = rows.live_rows().filter_map(|(_, row)| Some((row, created_or_arrived(view, row)?)));
    let last_write = early.clone().map(|(row, _)| row.rank.commit_time).max();
    let column = (!view.is_foreign).then_some(created_time.as_str());
    let counts = view.for_each_window(|window| rows.count_labels([window], early.clone()));
    let hits = counts.into_iter().filter(|(_, labels)| *labels > 0).map(|(feature, labels)| RuleHit {
        written_at: last_write,
        ..RuleHit::new(HitSubject::Input(view, feature), column, labels)
    });
    let cause = LeakCause {
        kind: LeakKind::Restated,
        certainty: Certainty::Fact,
        problem: &|hits| {
            let share = rows.share(RuleHit::most_labels(hits));
            format!("mode event gave {share} a row of {} that was created after them", view.title())
        },
        cure: "Use the default mode, in which the created time counts.".into(),
    };
    search.add(&cause, &hits.collect::<Vec<_>>());
}

/// Finds the values and the deletions that have replaced earlier versions without stating a later created time.
fn check_versions(search: &mut LeakSearch<'_>, view: &ReadView<'_>, rows: &RowSample<'_>) -> Result<()> {
    let columns = read_columns(view);
    let mut events = rewritten_events(view, rows);
    let mut asked_for = BTreeSet::new();
    if search.purpose == Purpose::Warning {
        // A write that was asked for need not be compared, unless it only repeats a change that was not.
        let commits: BTreeSet<TimestampUs> =
            events.iter().flatten().map(|row| rows.rows[*row].rank.commit_time).collect();
        let meta = search.worker.node.meta().read();
        asked_for.extend(commits.into_iter().filter(|commit| is_asked_for(&meta, view, *commit)));
        events.retain(|versions| {
            versions[1..].iter().any(|row| !asked_for.contains(&rows.rows[*row].rank.commit_time))
        });
        let mut values = 0;
        events.retain(|versions| {
            values += versions.len() * columns.len();
            values <= WARNING_VALUES
        });
    }
    if events.is_empty() {
        return Ok(());
    }

    // For each column, the rows whose value differs from their first one, with the write that has changed it. `None` is for deletions.
    let positions: Vec<usize> = events.iter().flatten().copied().collect();
    let presence: Vec<Option<u64>> =
        positions.iter().map(|row| Some(rows.rows[*row].is_deleted.into())).collect();
    let mut changes = vec![(None, changed_rows(rows, &events, &presence, None))];
    for column in columns {
        let values = rows.gather(&stored_field(column), &positions, value_hashes)?;
        let added_at = added_at(&search.worker.node.meta().read(), view, column);
        changes.push((Some(&column.name), changed_rows(rows, &events, &values, Some(added_at))));
    }

    // A feature gets one hit, for the column that affects most labels.
    let mut hits: BTreeMap<&str, RuleHit<'_>> = BTreeMap::new();
    for (column, mut changed) in changes {
        changed.retain(|(_, written_at)| !asked_for.contains(written_at));
        let Some(last_write) = changed.iter().map(|(_, written_at)| *written_at).max() else { continue };
        let changed = changed.iter().map(|(row, _)| (*row, row.read_until));
        for (feature, labels) in view.for_each_window(|window| rows.count_labels([window], changed.clone())) {
            if labels == 0 || column.is_some_and(|column| !feature.inputs.contains(column)) {
                continue;
            }
            let hit = hits.entry(&feature.column).or_insert(RuleHit::new(
                HitSubject::Input(view, feature),
                None,
                0,
            ));
            hit.written_at = hit.written_at.max(Some(last_write));
            if labels > hit.labels {
                (hit.column, hit.labels) = (column.map(ToString::to_string), labels);
            }
        }
    }

    let cause = LeakCause {
        kind: LeakKind::Restated,
        certainty: Certainty::Fact,
        problem: &|hits| {
            let changed = listed(hits.iter().map(|hit| hit.column.as_deref().unwrap_or("whole rows")));
            let share = rows.share(RuleHit::most_labels(hits));
            format!(
                "a later write has changed {changed} in {} under the old times, for {share}",
                view.title()
            )
        },
        cure: match view.stored.created_time {
            Some(_) => {
                phrase!(
                    "Unless that has repaired a mistake, withdraw the write, and repeat it with {keep}.";
                    keep = Action::keep_past()
                )
            }
            None => {
                "Unless that has repaired a mistake, give the view a created time, from which a change counts.".into()
            }
        },
    };
    search.add(&cause, &hits.into_values().collect::<Vec<_>>());
    Ok(())
}

/// Suspects the columns of a table without times that change between loads. They have probably changed before the first load, too.
fn check_first_load(search: &mut LeakSearch<'_>, view: &ReadView<'_>, rows: &RowSample<'_>) -> Result<()> {
    let labels = rows.count_labels([None], rows.live_rows().map(|(_, row)| (row, row.read_until)));
    if !search.labels.are_many(labels) {
        return Ok(());
    }
    let table = rows.of_table()?;
    let mut stored = table.last_versions();
    stored.retain(|row| !table.rows[*row].is_deleted);
    let of_keys = stored.chunk_by(|one, next| table.rows[*one].key == table.rows[*next].key);
    let reloaded: Vec<[usize; 2]> =
        of_keys.filter(|rows| rows.len() > 1).map(|rows| [rows[0], rows[rows.len() - 1]]).collect();
    let alias = &view.plan.alias;
    if reloaded.is_empty() {
        search.skip(format!(
            "{alias} has no times and only one load; it leaks if its values have changed since the labels"
        ));
        return Ok(());
    }

    let (mut hits, first_write) = (Vec::new(), rows.live_rows().map(|(_, row)| row.rank.commit_time).min());
    for column in read_columns(view) {
        let added_at = added_at(&search.worker.node.meta().read(), view, column);
        let values = table.gather(&stored_field(column), reloaded.as_flattened(), value_hashes)?;
        let pairs = reloaded.iter().zip(values.as_chunks::<2>().0);
        let changed = pairs.filter(|([row, _], [first, last])| {
            first != last && table.rows[*row].rank.commit_time >= added_at
        });
        if changed.count() * 100 >= reloaded.len() * CHANGED_PERCENT {
            let readers = view.features.iter().filter(|feature| feature.inputs.contains(&column.name));
            hits.extend(readers.map(|feature| RuleHit {
                written_at: first_write,
                ..RuleHit::new(HitSubject::Input(view, feature), Some(column.name.as_str()), labels)
            }));
        }
    }
    let share = rows.share(labels);
    let cause = LeakCause {
        kind: LeakKind::Restated,
        certainty: Certainty::Suspicion,
        problem: &|hits| {
            let changed = listed(hits.iter().filter_map(|hit| hit.column.as_deref()));
            format!(
                "{share} are older than the first load of {alias}, which has no times, and later loads have changed {changed} for at \
                 least {CHANGED_PERCENT} % of the keys"
            )
        },
        cure: "Load the history of these columns, or leave them out.".into(),
    };
    search.add(&cause, &hits);
    Ok(())
}

/// The stored columns that a feature of the service reads.
fn read_columns<'v>(view: &'v ReadView<'_>) -> Vec<&'v Feature> {
    let inputs: BTreeSet<_> = view.features.iter().flat_map(|feature| &feature.inputs).collect();
    view.columns.iter().filter(|column| inputs.contains(&column.name)).collect()
}

/// The events that several writes have given the same times, and whose last version labels have read.
fn rewritten_events(view: &ReadView<'_>, rows: &RowSample<'_>) -> Vec<Versions> {
    let rank = |row: &usize| rows.rows[*row].rank;
    let stated_time =
        |row: &usize| created_or_arrived(view, &rows.rows[*row]).max(Some(rank(row).event_time));
    let mut events = Vec::new();
    for event in rows.events().filter(|versions| versions.len() > 1) {
        let mut versions: Vec<usize> = event.collect();
        versions.sort_by_key(|row| (stated_time(row), rank(row).commit_time));
        for same_times in versions.chunk_by(|one, next| stated_time(one) == stated_time(next)) {
            let Some(read) = same_times.iter().rposition(|row| rows.may_be_read(&rows.rows[*row])) else {
                continue;
            };
            // Within one write, the last row wins.
            let writes =
                same_times[..=read].chunk_by(|one, next| rank(one).commit_time == rank(next).commit_time);
            let winners: Versions = writes.filter_map(|of_write| of_write.last().copied()).collect();
            if winners.len() > 1 {
                events.push(winners);
            }
        }
    }
    events
}

/// Returns the last version of each event whose value differs from that of the first, with the write that has brought this value. `values`
/// has one for each version of each event. For a column, `added_at` says since when versions have it, and deletions are skipped.
fn changed_rows<'s>(
    rows: &'s RowSample<'_>,
    events: &[Versions],
    mut values: &[Option<u64>],
    added_at: Option<TimestampUs>,
) -> Vec<(&'s SampledRow, TimestampUs)> {
    let has_value =
        |row: &SampledRow| added_at.is_none_or(|added| !row.is_deleted && row.rank.commit_time >= added);
    let mut changed = Vec::new();
    for event in events {
        let (of_event, later) = values.split_at(event.len());
        values = later;
        let mut versions = event.iter().map(|row| &rows.rows[*row]).zip(of_event);
        let Some((read, value)) = versions.next_back().filter(|(row, _)| has_value(row)) else { continue };
        let earlier = versions.filter(|(row, _)| has_value(row));
        if earlier.clone().next().is_some_and(|(_, first)| first != value) {
            let first_with_value = earlier.rev().take_while(|(_, other)| *other == value).last();
            changed.push((read, first_with_value.map_or(read, |(row, _)| row).rank.commit_time));
        }
    }
    changed
}

/// When a view got a column. Earlier rows have no value that a later write could change.
fn added_at(meta: &Meta, view: &ReadView<'_>, column: &Feature) -> TimestampUs {
    let mut versions = meta.catalog().views_in(view.stored.history).peekable();
    let has_column = |features: &[Feature]| features.iter().any(|feature| feature.column == column.column);
    if versions.peek().is_none_or(|first| has_column(&first.features)) {
        return TimestampUs::MIN;
    }
    let added = versions.find(|version| has_column(&version.features));
    added.and_then(|version| defined_at(meta, version)).unwrap_or(TimestampUs::MIN)
}

/// Whether the caller of a write has said by name that earlier labels are to get its values.
fn is_asked_for(meta: &Meta, view: &ReadView<'_>, commit_time: TimestampUs) -> bool {
    let is_replacement = view.visibility.withdrawals.spans().iter().any(|span| span.at == commit_time);
    let is_named = match meta.load_committed_at(view.stored.history, commit_time) {
        Some((_, load)) => load.restates.is_some() || load.kind().is_copy(),
        // A push keeps the past unless it is told otherwise, if the view has a created time for that.
        None => view.stored.created_time.is_some(),
    };
    is_replacement || is_named || meta.catalog().past_of(&view.stored) == Some(Past::Restate)
}
