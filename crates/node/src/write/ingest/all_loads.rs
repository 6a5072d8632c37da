//! Replaces all loads of a view by one (`docs/design/withdrawals.md#all-loads`).
//!
//! The rows are always written, and then compared with the view's only load by their logical hash. The same bytes can be read as other
//! rows, so the hashes of files would not do.

use std::collections::BTreeSet;

use lineate_bulk::WrittenRows;
use lineate_ledger::{Record, document::ContentHashes};
use lineate_replica::{Cancellation, Replica, blobs::OpenedText, timing::has_live_write};
use lineate_state::{
    LoadId, Refusal,
    command::{Advance, Command, ViewPosition, WriteTiming},
    meta::{LoadState, Meta},
};
use lineate_types::{Hash, HistoryId, Requester, TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;

use super::{LoadRoute, Loading, Sources, Written, asked_for, recognise};
use crate::{
    Error, Result,
    api::{LoadReport, LoadWithOptions, LoadedFile, OnProgress},
    write::{
        AllLoads, RecentNotices, Replaced, Uploads,
        earlier_version::receivers,
        load_report::{RequestedFile, report, report_if_repeated},
        past::check_load,
    },
};

/// What a view version has, compared with the rows that are to replace it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StoredLoads {
    Empty,
    /// One load, which has these rows.
    Equal(LoadId),
    Different,
}

/// Makes some files the only load of a view. Withdraws nothing if each version that gets rows is empty or has just these rows. Otherwise,
/// returns `None` and changes nothing unless the caller `may_withdraw`.
///
/// # Errors
/// Those of a load, the files have no rows, or the view was written to meanwhile. Then nothing is loaded or withdrawn.
pub(crate) async fn replace_all(
    replica: &Replica,
    uploads: &Uploads,
    notices: &RecentNotices,
    requester: &Requester,
    (request, all, may_withdraw): (&LoadWithOptions, AllLoads, bool),
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<Option<LoadReport>> {
    let repeated = report_if_repeated(replica, notices, requester, request).await?;
    let taken: Vec<_> = request.files.iter().map(|file| uploads.take(file.upload)).collect();
    if repeated.is_some() {
        return Ok(repeated);
    }
    check_load(request.past, true)?;
    let receivers = receivers(replica, request.project.as_ref(), &request.view)?;
    let view = &asked_for(&receivers)?.view;
    if receivers.iter().any(|receiver| !all.histories.contains(&receiver.view.history)) {
        return Err(changed_meanwhile(view));
    }

    // Write the rows for each version, and compare them with its loads.
    let run = request.run.as_ref().map(|run| replica.run(run)).transpose()?;
    let (replaced, nothing) = (
        Replaced::All(all.clone()),
        Replaced::All(AllLoads { loads: Default::default(), pushed_rows: 0, ..all.clone() }),
    );
    let sources = Sources::of(replica, request, view, taken).await?;
    let (sources, assumed) =
        recognise(replica, sources, request, &receivers, Some(&replaced), cancellation).await?;
    let mut loading = Loading {
        replica,
        notices,
        requester,
        request,
        replaced: Some(&replaced),
        route: LoadRoute::of(request),
        run,
        erased: replica.erased_keys().await?,
        progress,
        cancellation,
    };
    let (mut of_versions, mut stopped) = (Vec::with_capacity(receivers.len()), None);
    for receiver in &receivers {
        let written = loading.write(receiver, &sources, &mut stopped).await?;
        check_has_rows(view, written.first().map_or(&[], |own| &own.rows.source_rows))?;
        let new = written.iter().map(|part| NewRows::of(&part.sorted)).collect::<Vec<_>>();
        let stored = match new.first() {
            Some(own) if all.pushed_rows == 0 => {
                compare(replica, view.history, &receiver.view, *own, new.get(1).copied()).await?
            }
            _ => StoredLoads::Different,
        };
        of_versions.push((stored, written));
    }
    cancellation.check()?;

    // If one version has other rows, all lose their loads. Otherwise only the empty ones get a load.
    let mut unchanged = None;
    if of_versions.iter().any(|(stored, _)| *stored == StoredLoads::Different) {
        if !may_withdraw {
            return Ok(None);
        }
    } else {
        if let Some((StoredLoads::Equal(load), written)) = of_versions.first() {
            unchanged = Some(report_of_equal_load(replica, view, *load, written)?);
        }
        of_versions.retain(|(stored, _)| *stored == StoredLoads::Empty);
        loading.replaced = Some(&nothing);
    }
    let written: Vec<Written<'_>> = of_versions.into_iter().flat_map(|(_, written)| written).collect();
    if written.is_empty() {
        return Ok(unchanged);
    }

    // The state refuses the command if the view has got or lost rows since its loads were listed.
    let mut histories = all.histories;
    histories.extend(held_histories(&replica.meta(), view));
    let next = ViewPosition::Unchanged { histories: histories.into_iter().collect(), since: all.listed_at };
    let guard = |command| {
        Command::Advance(Advance { view: view.id, expected: None, next, command: Box::new(command) })
    };
    let position = requester.position.filter(|_| unchanged.is_none());
    let answered = match loading.commit(written, position, guard).await {
        Ok(Some(answered)) => answered,
        Ok(None) | Err(Error::Refused(Refusal::CatalogChanged | Refusal::PositionChanged)) => {
            // The other write may have been a copy of this request.
            let repeated = report_if_repeated(replica, notices, requester, request).await?;
            return repeated.map(Some).ok_or_else(|| changed_meanwhile(view));
        }
        Err(error) => return Err(error),
    };
    if unchanged.is_some() {
        return Ok(unchanged);
    }
    let files = sources.files.iter();
    let requested: Vec<RequestedFile<'_>> = files
        .map(|file| RequestedFile { path: &file.path, hash: file.hash(), identity: file.identity })
        .collect();
    let mut report = report(&replica.meta(), notices, &answered, request.again, &requested)?;
    report.notices.extend(assumed);
    Ok(Some(report))
}

/// Refuses to empty a view, since a job that finds no data has probably failed.
pub(super) fn check_has_rows(view: &ViewDefinition, rows_of_files: &[u64]) -> Result<()> {
    match rows_of_files.iter().any(|rows| *rows > 0) {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "nothing was replaced, because the data has no rows for {view}; if you want an empty view, withdraw its loads"
        ))),
    }
}

/// Rows that are to replace those of a history.
#[derive(Clone, Copy)]
pub(super) struct NewRows {
    logical: Hash,
    earliest_event: TimestampUs,
    is_afresh: bool,
}

impl NewRows {
    pub(super) fn of(written: &WrittenRows) -> Self {
        let earliest = written.segments.iter().map(|segment| segment.event_times.min).min();
        Self {
            logical: written.logical,
            earliest_event: earliest.unwrap_or(TimestampUs::MAX),
            is_afresh: written.timing == Some(WriteTiming::Afresh),
        }
    }
}

/// A load that has rows, and is not withdrawn.
struct StandingLoad {
    id: LoadId,
    history: HistoryId,
    commit_time: TimestampUs,
    record: Hash,
}

/// Compares the loads of a view version with its `own` new rows, and with those that a rule holds. `asked` is the history of the
/// version that the caller has named.
pub(super) async fn compare(
    replica: &Replica,
    asked: HistoryId,
    view: &ViewDefinition,
    own: NewRows,
    held: Option<NewRows>,
) -> Result<StoredLoads> {
    let (replica, view) = (replica.clone(), view.clone());
    let comparing = spawn_blocking(move || {
        // Held rows belong to the version that their command has named, and an earlier version gets no new ones.
        let meta = replica.meta();
        let commits_of = |history| standing(&meta, history).map(|(_, load)| load.commit_time);
        let mut commits: BTreeSet<TimestampUs> = commits_of(view.history).collect();
        if view.history != asked {
            for commit in commits_of(asked) {
                commits.remove(&commit);
            }
        }
        let own_loads: Vec<_> = loads_with_rows(&meta, view.history).take(2).collect();
        let held_loads: Vec<_> = held_histories(&meta, &view)
            .into_iter()
            .flat_map(|history| loads_with_rows(&meta, history))
            .filter(|load| commits.contains(&load.commit_time))
            .take(2)
            .collect();
        drop(meta);

        let has = |load, new| has_rows(&replica, load, new);
        Ok(match (own_loads.as_slice(), held_loads.as_slice(), held) {
            ([], [], _) => StoredLoads::Empty,
            // Its live loads were withdrawn. Only a new load begins its history afresh.
            _ if own.is_afresh && has_live_write(&replica, &view) => StoredLoads::Different,
            ([only], [], None) if has(only, own)? => StoredLoads::Equal(only.id),
            ([only], [only_held], Some(held)) if has(only, own)? && has(only_held, held)? => {
                StoredLoads::Equal(only.id)
            }
            _ => StoredLoads::Different,
        })
    });
    comparing.await?
}

fn held_histories(meta: &Meta, view: &ViewDefinition) -> BTreeSet<HistoryId> {
    meta.catalog().held_versions(view).iter().map(|held| held.history).collect()
}

fn standing(meta: &Meta, history: HistoryId) -> impl Iterator<Item = (LoadId, &LoadState)> {
    meta.loads_of(history).filter(move |(_, load)| meta.withdrawn_at(load).is_none())
}

fn loads_with_rows(meta: &Meta, history: HistoryId) -> impl Iterator<Item = StandingLoad> {
    let with_rows = standing(meta, history).filter(|(_, load)| load.rows > 0);
    with_rows.map(move |(id, load)| StandingLoad {
        id,
        history,
        commit_time: load.commit_time,
        record: load.record,
    })
}

/// Whether a load had just the new rows, and still has those that its view keeps. Blocks.
fn has_rows(replica: &Replica, load: &StandingLoad, new: NewRows) -> Result<bool> {
    if may_have_lost_rows(replica, load, new.earliest_event) {
        return Ok(false);
    }
    let hashes = replica.meta().ledger().record(&load.record)?.as_ref().and_then(Record::hashes);
    let opened = hashes.map(|hashes| replica.open_text(hashes)).transpose()?;
    Ok(matches!(opened, Some(OpenedText::Text(text)) if text == ContentHashes::new([new.logical]).encode()))
}

/// Whether a shorter retention than today's may have removed rows of a load.
fn may_have_lost_rows(replica: &Replica, load: &StandingLoad, earliest_event: TimestampUs) -> bool {
    let Some(removal) = replica.rows().history(load.history).and_then(|history| history.removal) else {
        return false;
    };
    let now = replica.commands.now();
    let meta = replica.meta();
    let kept_from =
        meta.catalog().kept_for(load.history).map_or(TimestampUs::MIN, |period| now.saturating_sub(period));
    // The bound of a removal never decreases, so it says nothing about a load that has only known today's retention.
    let newest = meta.catalog().views_in(load.history).max_by_key(|view| view.version);
    let record = newest.and_then(|view| meta.view_record(view.id));
    let defined_at = record.and_then(|record| Some(meta.ledger().entry(&record)?.commit_time));
    load.commit_time < removal.at.min(defined_at.unwrap_or(TimestampUs::MAX))
        && earliest_event.max(kept_from) < removal.before
}

/// The report that a load has the written rows already. It may have read them from other files.
fn report_of_equal_load(
    replica: &Replica,
    view: &ViewDefinition,
    load: LoadId,
    written: &[Written<'_>],
) -> Result<LoadReport> {
    let stored = replica.meta().load(load).map(|load| (load.commit_time, load.record));
    let (commit_time, record) = stored.ok_or_else(|| changed_meanwhile(view))?;
    let read = written.iter().take(1).flat_map(|own| own.read.iter().zip(&own.rows.source_rows));
    let files = read.map(|(file, rows)| LoadedFile {
        path: file.path.clone(),
        hash: file.hash(),
        format: "",
        rows: *rows,
        skipped: true,
        commit_time,
        record,
    });
    Ok(LoadReport {
        load,
        already_loaded: true,
        view: view.to_string(),
        commit_time,
        record,
        rows: 0,
        tombstones: 0,
        segment_bytes: 0,
        segments: 0,
        files: files.collect(),
        notices: Vec::new(),
        repeated: false,
    })
}

fn changed_meanwhile(view: &ViewDefinition) -> Error {
    let why = format!(
        "nothing was loaded or withdrawn, because {view} changed while the files were read; try again"
    );
    lineate_state::Error::Conflict(why).into()
}
