//! Withdraws one file of a load (`docs/design/withdrawals.md#one-file`).
//!
//! One command withdraws the load, and loads the stored rows of its other files again. No file is read, and no rule judges them again.

mod files;
mod remainder;
mod rivals;

use std::{collections::BTreeMap, sync::Arc};

use lineate_bulk::{LoadCommit, StagedLoad, StagedWithdrawal};
use lineate_replica::{Cancellation, ErasedKeys, Replica};
use lineate_segment::versions::RowOrder;
use lineate_state::{
    LoadId, Refusal,
    catalog::watches::holds_rows_of,
    command::{Command, WithdrawalKind, WithdrawnRows},
};
use lineate_types::{HistoryId, Principal, TimestampUs, ViewDefinition};
use tokio::{task::spawn_blocking, time::timeout};

pub use self::files::watched_path;
use self::{
    files::{RecordedFile, RecordedLoad, refusal},
    remainder::Remainder,
    rivals::RivalSearch,
};
use super::{
    moves::complete_loads,
    pauses::{MAX_PAUSE, Pauses},
    withdraw::WithdrawRequest,
};
use crate::{Error, Result};

/// How often the rows are copied before the request fails.
const ATTEMPTS: usize = 4;

/// A file to withdraw.
#[derive(Debug, Clone)]
pub struct FileWithdrawalRequest {
    /// A load that has brought it.
    pub load: LoadId,
    /// The end of its path, or its record.
    pub name: String,
    /// Why. It is an erasable text of the record.
    pub reason: String,
    /// Whether nothing is committed.
    pub is_plan: bool,
}

/// A file that is withdrawn, or would be.
#[derive(Debug, Clone)]
pub struct WithdrawnFile {
    /// The last load that has had its rows.
    pub load: LoadId,
    /// Its recorded path.
    pub path: String,
    /// The number of rows that it brought into the view.
    pub rows: u64,
    /// Whether that load has other files.
    pub has_other_files: bool,
    /// Whether their rows can state when they became known.
    pub has_created_time: bool,
    /// Whether an earlier request has withdrawn it.
    pub was_withdrawn: bool,
}

/// The work on a request.
#[derive(Clone)]
pub(crate) struct FileWithdrawal {
    pub(crate) replica: Replica,
    pub(crate) pauses: Pauses,
    pub(crate) principal: Principal,
    pub(crate) request: FileWithdrawalRequest,
    pub(crate) cancellation: Cancellation,
}

/// All that stays of a load. It is written, but not committed.
struct PreparedRows {
    withdrawal: StagedWithdrawal,
    remainders: Vec<StagedLoad>,
    /// Those of the view and of its held rows.
    histories: Vec<HistoryId>,
    newest: ViewDefinition,
    searches: Arc<Vec<RivalSearch>>,
    /// The commit time up to which they have found nothing.
    snapshot: TimestampUs,
}

impl FileWithdrawal {
    /// # Errors
    /// The load has no such file, its other rows cannot keep their rank, or the disk is full. Then nothing is committed.
    pub(crate) async fn run(self) -> Result<WithdrawnFile> {
        for _ in 0..ATTEMPTS {
            let snapshot = self.replica.commands.read().await?;
            let (replica, request) = (self.replica.clone(), self.request.clone());
            let (load, file) =
                spawn_blocking(move || RecordedLoad::find(&replica, request.load, &request.name)).await??;
            let withdrawn_at = self.replica.meta().withdrawn_at(&load.state);
            if withdrawn_at > Some(snapshot) {
                // The search may have missed its replacement.
                continue;
            }
            let has_created_time = self
                .replica
                .meta()
                .catalog()
                .views_in(load.state.history)
                .all(|view| view.created_time.is_some());
            let found = WithdrawnFile {
                load: load.id,
                path: file.path.clone(),
                rows: load.files.iter().filter(|one| one.is_same(&file)).map(|one| one.content.rows).sum(),
                has_other_files: load.files.iter().any(|one| !one.is_same(&file)),
                has_created_time,
                was_withdrawn: withdrawn_at.is_some(),
            };
            if found.was_withdrawn {
                return Ok(found);
            }
            let outcome = self.attempt(load.id, file, snapshot).await;
            let is_overtaken = self.replica.meta().withdrawn_at(&load.state).is_some();
            match outcome {
                Ok(()) => return Ok(found),
                Err(Error::Refused(
                    Refusal::PositionChanged | Refusal::CatalogChanged | Refusal::RowsErased,
                )) => {}
                Err(_) if is_overtaken => {}
                Err(error) => return Err(error),
            }
        }
        Err(refusal("the view kept changing while the other rows were copied; repeat it"))
    }

    async fn attempt(&self, load: LoadId, file: RecordedFile, snapshot: TimestampUs) -> Result<()> {
        self.replica.commands.check_space()?;
        let erased = self.replica.erased_keys().await?;
        if erased.erasures().unfinished().next().is_some() {
            return Err(refusal("rows are being erased; repeat it when that is done"));
        }
        let work = self.clone();
        let prepared = spawn_blocking(move || work.prepare(load, &file, snapshot)).await??;
        if self.request.is_plan {
            return Ok(());
        }
        self.cancellation.check()?;
        self.commit(prepared, &erased).await
    }

    /// Copies the rows that stay in each history, and checks that they keep their rank. Blocks.
    fn prepare(&self, id: LoadId, file: &RecordedFile, snapshot: TimestampUs) -> Result<PreparedRows> {
        let Self { replica, request, cancellation, .. } = self;
        let loads = standing_loads(replica, id)?;
        if !loads.iter().flat_map(|load| &load.files).any(|one| one.is_same(file) && one.content.rows > 0) {
            return Err(refusal(&format!(
                "no row of load:l{} is recorded for `{}`; if a mirror has read the file, withdraw the whole load",
                id.0, file.path
            )));
        }
        let family = family_of(replica, id);
        let newest =
            family.iter().filter(|view| holds_rows_of(view).is_none()).max_by_key(|view| view.version);
        let newest = newest.ok_or_else(|| refusal("the view of the load was removed"))?;
        let order = RowOrder::of(newest);
        let has_late_changes = loads.iter().any(|load| load.state.is_of_source.is_some());
        let (mut remainders, mut searches) = (Vec::new(), Vec::new());
        for mut load in loads {
            let count = load.files.len();
            load.files.retain(|one| !one.is_same(file));
            if load.files.len() == count && load.files.iter().any(|one| one.identity == file.identity) {
                return Err(refusal(&format!(
                    "load:l{} has the same bytes under another or an erased path; withdraw or replace the whole load",
                    load.id.0
                )));
            }
            if load.files.is_empty() {
                continue;
            }
            let committed = load.state.commit_time;
            let remainder = Remainder::write(replica, load, order, cancellation)?;
            for search in RivalSearch::all_for(&remainder, &family) {
                cancellation.check()?;
                search.check(replica, committed, snapshot)?;
                // The copy of a held correction would be released with the delay, and reach earlier labels.
                if has_late_changes && holds_rows_of(&remainder.view).is_some() {
                    search.check(replica, TimestampUs(0), TimestampUs(committed.0 - 1))?;
                }
                searches.push(search);
            }
            remainders.push(remainder.stage());
        }
        // The record instead of the path, which must stay erasable.
        let separator = if request.reason.is_empty() { "" } else { ": " };
        // Below level 20, where a withdrawal cannot state its kind, `read_stored_text` knows it by these words.
        let reason = format!("for its file {}{separator}{}", file.record, request.reason);
        Ok(PreparedRows {
            withdrawal: WithdrawRequest { rows: WithdrawnRows::Load(id), reason }
                .stage(replica, WithdrawalKind::File),
            remainders,
            histories: family.iter().map(|view| view.history).collect(),
            newest: newest.clone(),
            searches: Arc::new(searches),
            snapshot,
        })
    }

    async fn commit(&self, prepared: PreparedRows, erased: &ErasedKeys) -> Result<()> {
        let Self { replica, pauses, principal, .. } = self;
        let PreparedRows { withdrawal, remainders, histories, newest, searches, snapshot } = prepared;
        let mut commit = LoadCommit {
            loads: remainders,
            withdrawal: Some(withdrawal),
            erasures: erased.erasures().begun(),
        };
        commit.copy_files(replica).await?;
        // Most rows are checked before writers wait.
        let checked = self.check_rivals(searches.clone(), snapshot).await?;
        let turns = complete_loads(replica, principal, &mut commit.loads, Some(&newest)).await?;

        // The state has no condition for this command, so the lock keeps writers out. The pause lets pushes wait without a permit.
        let _pause = pauses.begin(histories.iter().copied().collect());
        let term = replica.commands.status().term;
        let commit_lock = replica.event_turns.commit_lock(&newest);
        let last_check = Box::pin(async {
            let committing = commit_lock.write().await;
            // This changes nothing, but follows the writes that are in the log already.
            replica.commands.propose_in(term, principal, Command::Freeze(Vec::new())).await?;
            self.check_rivals(searches, checked).await?;
            Ok::<_, Error>((committing, commit.prepare(replica, principal).await?))
        });
        let (_committing, command) = timeout(MAX_PAUSE, last_check)
            .await
            .map_err(|_| refusal("the writers of the view would have waited too long; repeat it"))??;
        turns.check(replica)?;
        // The lock does not cover what another leader has written.
        if replica.commands.status().term != term || have_lost_rows(replica, &histories, snapshot) {
            return Err(Error::Refused(Refusal::PositionChanged));
        }
        command.commit(replica, None, |unguarded| unguarded).await.map(drop)
    }

    /// Ends the attempt if a rival was committed after some time. Returns up to which time there is none.
    async fn check_rivals(&self, searches: Arc<Vec<RivalSearch>>, after: TimestampUs) -> Result<TimestampUs> {
        let replica = self.replica.clone();
        let up_to = replica.commands.read().await?;
        let counting = spawn_blocking(move || {
            searches.iter().map(|search| search.count(&replica, after, up_to)).sum::<Result<u64>>()
        });
        if counting.await?? > 0 {
            return Err(Error::Refused(Refusal::PositionChanged));
        }
        Ok(up_to)
    }
}

/// The loads that lose their rows if one is withdrawn. Blocks.
fn standing_loads(replica: &Replica, id: LoadId) -> Result<Vec<RecordedLoad>> {
    let meta = replica.meta();
    let planned = meta.plan_withdrawal(&WithdrawnRows::Load(id), &[], TimestampUs::MAX)?;
    let ids: Vec<LoadId> = meta
        .loads_with(id)?
        .into_iter()
        .filter(|(_, load)| planned.spans.contains_key(&load.history))
        .map(|(id, _)| id)
        .collect();
    drop(meta);
    ids.into_iter().map(|id| RecordedLoad::read(replica, id)).collect()
}

/// The newest version of each history of a load's view, and of its held rows.
fn family_of(replica: &Replica, load: LoadId) -> Vec<ViewDefinition> {
    let meta = replica.meta();
    let catalog = meta.catalog();
    let Some(view) = meta.load(load).and_then(|load| catalog.every_view().find(|view| view.id == load.view))
    else {
        return Vec::new();
    };
    let versions = [catalog.view_versions(&view.project, &view.name), catalog.held_versions(view)].concat();
    let newest: BTreeMap<HistoryId, &ViewDefinition> =
        versions.into_iter().map(|view| (view.history, view)).collect();
    newest.into_values().cloned().collect()
}

fn have_lost_rows(replica: &Replica, histories: &[HistoryId], after: TimestampUs) -> bool {
    let meta = replica.meta();
    histories.iter().any(|history| meta.withdrawn(*history).spans().iter().any(|span| span.at > after))
}
