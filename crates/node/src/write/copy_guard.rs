//! Keeps a fill or a release from hiding rows that are written while it runs (`docs/design/definitions.md#writes-during-a-fill`).
//!
//! Copies of old rows get a new commit time, so they would win over a correction that arrives meanwhile. They are prepared beside the
//! pushes. Then the pushes wait, the new rows are compared with the copies, and the state refuses the command if there are further ones.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use lineate_bulk::{LoadCommit, StagedLoad, StagedWithdrawal};
use lineate_replica::{Replica, read::TiedRows};
use lineate_segment::segment::SegmentInfo;
use lineate_state::{
    LoadId, Refusal,
    catalog::watches::holds_rows_of,
    command::{Advance, Command, Reply, ViewPosition},
};
use lineate_types::{Hash, HistoryId, Principal, TimestampUs, ViewDefinition};
use tokio::{sync::OwnedRwLockReadGuard, task::spawn_blocking};

use super::{
    moves::{WriteTurns, complete_loads},
    pauses::{MAX_PAUSE, Pause, Pauses},
};
use crate::{Error, Result};

/// How often copies are prepared before the request fails.
const ATTEMPTS: usize = 4;

/// Guards the attempts to copy rows into one view version.
pub struct CopyGuard {
    pub(super) replica: Replica,
    principal: Principal,
    pauses: Pauses,
    pause: Option<Arc<Pause>>,
    to: ViewDefinition,
    /// A version for each history whose new rows can outdate the copies.
    watched: Arc<BTreeMap<HistoryId, ViewDefinition>>,
    by_created_time: bool,
    /// Up to which commit time no row ties with a copy.
    checked_up_to: TimestampUs,
    attempt: usize,
    attempt_began: Instant,
    /// Earlier copies, which are withdrawn by the same command.
    replaced: Option<StagedWithdrawal>,
}

/// The first load of a command with copies.
pub(super) struct CommittedCopies {
    pub(super) load: LoadId,
    pub(super) commit_time: TimestampUs,
    pub(super) record: Hash,
}

impl CopyGuard {
    pub(crate) fn new(
        replica: &Replica,
        pauses: &Pauses,
        principal: &Principal,
        from: &ViewDefinition,
        to: &ViewDefinition,
    ) -> Self {
        let is_release = holds_rows_of(from) == Some(to.name.as_str());
        let meta = replica.meta();
        let watched = match is_release {
            true => [meta.catalog().view_versions(&to.project, &to.name), meta.catalog().held_versions(to)]
                .concat(),
            false => vec![to],
        };
        Self {
            replica: replica.clone(),
            principal: principal.clone(),
            pauses: pauses.clone(),
            pause: None,
            to: to.clone(),
            watched: Arc::new(watched.into_iter().map(|view| (view.history, view.clone())).collect()),
            // A discard needs no created time, and one that a copy is given is not that of its corrections.
            by_created_time: !is_release
                && from.created_time.is_some()
                && (to.known_after().is_none() || to.can_be_live()),
            checked_up_to: TimestampUs::MIN,
            attempt: 1,
            attempt_began: Instant::now(),
            replaced: None,
        }
    }

    /// Lets the copies take the place of earlier ones.
    pub(crate) fn replacing(self, replaced: StagedWithdrawal) -> Self {
        Self { replaced: Some(replaced), ..self }
    }

    /// Ends an attempt. Returns `None` if a write has outdated it, and another one must begin with a new snapshot.
    ///
    /// # Errors
    /// The attempt has failed for another reason, or was the last one.
    pub fn settle<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
        if !matches!(outcome, Err(Error::Refused(Refusal::PositionChanged))) {
            return outcome.map(Some);
        }
        if self.attempt == ATTEMPTS || self.pause.as_ref().is_some_and(|pause| pause.is_over()) {
            return Err(Error::State(lineate_state::Error::Conflict(format!(
                "nothing was filled, because {} kept getting writes that the older rows could hide; repeat it when the corrections \
                 and loads are done",
                self.to.name
            ))));
        }
        // Pushes wait for the whole next attempt, if that can end in time.
        match self.attempt_began.elapsed() < MAX_PAUSE {
            true => self.pause_pushes(),
            false => self.pause = None,
        }
        (self.attempt, self.attempt_began) = (self.attempt + 1, Instant::now());
        Ok(None)
    }

    /// Commits copies of the rows that were stored up to a snapshot.
    ///
    /// # Errors
    /// [`Refusal::PositionChanged`] if the copies are outdated.
    pub(super) async fn commit(
        &mut self,
        mut commit: LoadCommit,
        snapshot: TimestampUs,
    ) -> Result<CommittedCopies> {
        commit.withdrawal = commit.withdrawal.or_else(|| self.replaced.clone());
        // Copying to other nodes can take long, so pushes do not wait for it.
        commit.copy_files(&self.replica).await?;
        let _turns = self.catch_up(&mut commit.loads, snapshot).await?;
        let prepared = commit.prepare(&self.replica, &self.principal).await?;
        let answered = prepared.commit(&self.replica, None, |command| self.guarded(command)).await?;
        self.pause = None;
        match answered.reply {
            Reply::Loaded { load, commit_time, record } => Ok(CommittedCopies { load, commit_time, record }),
            other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
        }
    }

    /// Pauses the pushes, and checks what was written since the snapshot of some copies. Until the result is dropped, no correction is
    /// dated without the copies, and no file is withdrawn.
    ///
    /// # Errors
    /// [`Refusal::PositionChanged`] if the copies are outdated.
    async fn catch_up(
        &mut self,
        loads: &mut [StagedLoad],
        snapshot: TimestampUs,
    ) -> Result<(WriteTurns, OwnedRwLockReadGuard<()>)> {
        let copies: Arc<[SegmentInfo]> = loads.iter().flat_map(|load| load.rows.segments.clone()).collect();
        self.checked_up_to = snapshot;
        // Most rows are checked before pushes wait.
        self.check(copies.clone()).await?;
        let turns = complete_loads(&self.replica, &self.principal, loads, Some(&self.to)).await?;
        self.pause_pushes();
        // This changes nothing, but follows the pushes that are in the log already.
        self.replica.commands.propose(&self.principal, None, Command::Freeze(Vec::new())).await?;
        self.check(copies).await?;
        let committing = self.replica.event_turns.commit_lock(&self.to).read_owned().await;
        turns.check(&self.replica)?;
        Ok((turns, committing))
    }

    /// Returns a command that only has an effect if nothing was written since [`Self::catch_up`].
    fn guarded(&self, command: Command) -> Command {
        let next = ViewPosition::Unchanged {
            histories: self.watched.keys().copied().collect(),
            since: self.checked_up_to,
        };
        Command::Advance(Advance { view: self.to.id, expected: None, next, command: Box::new(command) })
    }

    fn pause_pushes(&mut self) {
        self.pause.get_or_insert_with(|| self.pauses.begin(self.watched.keys().copied().collect()));
    }

    /// Moves [`Self::checked_up_to`] to the present.
    async fn check(&mut self, copies: Arc<[SegmentInfo]>) -> Result<()> {
        let (replica, watched, by_created_time) =
            (self.replica.clone(), self.watched.clone(), self.by_created_time);
        let (after, up_to) = (self.checked_up_to, replica.commands.read().await?);
        let checking = spawn_blocking(move || {
            for view in watched.values() {
                let has_lost_rows =
                    replica.meta().withdrawn(view.history).spans().iter().any(|span| span.at > after);
                let written = TiedRows { view, after, up_to, by_created_time };
                if has_lost_rows || written.with_pending(&replica, &copies)? > 0 {
                    return Err(Error::Refused(Refusal::PositionChanged));
                }
            }
            Ok(())
        });
        checking.await??;
        self.checked_up_to = up_to;
        Ok(())
    }
}
