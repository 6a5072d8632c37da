//! Lets a pushed correction without a created time win over versions that have stated one, in a view with a delay.

use std::sync::atomic::Ordering;

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_intake::Intake;
use lineate_replica::read::CorrectionDates;
use lineate_segment::schema::ViewSchema;
use lineate_state::{
    PreparedPart, PreparedWrite,
    catalog::watches::holds_rows_of,
    codec,
    command::{Command, Request, Write},
};
use lineate_types::ViewId;
use tokio::{sync::RwLockReadGuard, task::spawn_blocking, time::Instant};

use super::{Push, Pusher, part};
use crate::{
    Error, Result,
    write::{
        copy_guard::LastCopies,
        moves::{WriteTurns, complete_push},
    },
};

/// How often a batch is searched, if fills keep committing meanwhile.
const SEARCHES: usize = 8;

/// Keeps fills, withdrawals of files and other writers of the same events waiting.
type CorrectionTurns<'r> = ([RwLockReadGuard<'r, ()>; 2], (RwLockReadGuard<'r, bool>, WriteTurns));

impl Pusher {
    /// Like [`complete_push`], but first dates the corrections. Batches must come in the order in which they are queued.
    pub(super) async fn complete_corrections(
        &self,
        command: &mut Bytes,
        write: &mut PreparedWrite,
    ) -> Result<CorrectionTurns<'_>> {
        self.remove_shown_times(command, write).await?;
        for _ in 0..SEARCHES {
            let undated_command = command.clone();
            let undated_parts: Vec<PreparedPart> = write
                .parts
                .iter()
                .map(|part| PreparedPart { view: part.view, bytes: part.bytes, rows: part.rows.clone() })
                .collect();
            let copies = self.last_copies();
            self.date_corrections(command, write).await?;
            let turns = complete_push(&self.replica, &self.principal, command, write).await?;
            let committing = self.commit_lock.read().await;
            let before_fills = self.replica.event_turns.fill_commit.read().await;
            if self.last_copies() == copies {
                turns.1.check(&self.replica)?;
                return Ok(([committing, before_fills], turns));
            }
            // Copies state times, too, so the search is outdated.
            *command = undated_command;
            write.parts = undated_parts;
        }
        Err(Error::ResourceExhausted(
            "the rows were not written, because the view kept being filled; retry".into(),
        ))
    }

    fn last_copies(&self) -> Vec<LastCopies> {
        let meta = self.replica.meta();
        self.targets.iter().map(|target| LastCopies::of(&meta, target.view.history)).collect()
    }

    /// Gives the delay back to the rows that state the time which queries show for an earlier correction, even if they are held.
    async fn remove_shown_times(&self, command: &mut Bytes, write: &mut PreparedWrite) -> Result<()> {
        let commands = &self.replica.commands;
        for (position, prepared) in write.parts.iter_mut().enumerate() {
            let view = prepared.view;
            let own = self.dates.iter().find(|dates| dates.view() == view);
            let held_schema = if own.is_none() { self.schema_of_held(view) } else { None };
            let Some(dates) = own.or(self.dates.first().filter(|_| held_schema.is_some())) else { continue };
            if !dates.has_later_times(prepared.rows.batch()) {
                continue;
            }
            // The search must find the corrections that an earlier leader has acknowledged.
            let status = commands.status();
            if status.leads && status.applied_term != status.term {
                commands.propose(&self.principal, None, Command::Freeze(Vec::new())).await?;
            }
            if !dates.may_have_shown_times(&self.replica, prepared.rows.batch()) {
                continue;
            }
            let search = dates.clone();
            let replica = self.replica.clone();
            let batch = prepared.rows.batch().clone();
            let changed =
                spawn_blocking(move || search.without_shown_times(&replica, view, &batch)).await??;
            self.wait_while_paused(Instant::now()).await;
            if let Some(rows) = changed {
                let (encoded, restored) = part(view, rows, held_schema.as_ref().unwrap_or(dates.schema()))?;
                *command = with_write(command, position, encoded)?;
                *prepared = restored;
            }
        }
        Ok(())
    }

    /// Returns the columns of a view with held rows, if its times are in the same columns as those of the first version with a delay.
    fn schema_of_held(&self, view: ViewId) -> Option<ViewSchema> {
        let meta = self.replica.meta();
        let held = meta.catalog().view_by_id(view).filter(|held| holds_rows_of(held).is_some())?;
        let schema = ViewSchema::of(held);
        (schema.created_time() == self.dates.first()?.schema().created_time()).then_some(schema)
    }

    /// Gives the current time to the rows that would lose, or that correct held ones.
    async fn date_corrections(&self, command: &mut Bytes, write: &mut PreparedWrite) -> Result<()> {
        let mut has_stated = false;
        for (position, prepared) in write.parts.iter_mut().enumerate() {
            // Later batches must find held rows, too.
            has_stated |= self.targets.iter().all(|target| target.view.id != prepared.view);
            let Some(dates) = self.dates.iter().find(|dates| dates.view() == prepared.view) else { continue };
            has_stated |= dates.has_stated(prepared.rows.batch(), self.replica.commands.now());
            let changed = self.dated(dates, prepared.rows.batch()).await?;
            if let Some(rows) = changed {
                let (encoded, dated) = part(prepared.view, rows, dates.schema())?;
                *command = with_write(command, position, encoded)?;
                *prepared = dated;
            }
        }
        self.has_queued_stated.fetch_or(has_stated, Ordering::Relaxed);
        Ok(())
    }

    async fn dated(&self, dates: &CorrectionDates, rows: &RecordBatch) -> Result<Option<RecordBatch>> {
        let commands = &self.replica.commands;
        if !dates.has_overdue(rows, commands.now()) {
            return Ok(None);
        }
        // The search must find the stated times of this writer's earlier batches, and those that an earlier leader has acknowledged.
        let status = commands.status();
        if self.has_queued_stated.swap(false, Ordering::Relaxed)
            || (status.leads && status.applied_term != status.term)
        {
            commands.propose(&self.principal, None, Command::Freeze(Vec::new())).await?;
        }
        let now = commands.now();
        if !dates.may_lose(&self.replica, rows, now) {
            return Ok(None);
        }
        let search = dates.clone();
        let replica = self.replica.clone();
        let batch = rows.clone();
        // Not with low priority, because it locks the rows.
        let dated = spawn_blocking(move || search.dated(&replica, &batch, now)).await??;
        self.wait_while_paused(Instant::now()).await;
        Ok(dated)
    }

    /// Removes the notice about stated times that equal the delay, unless the batch corrects stored rows.
    pub(super) async fn check_stated_delays(&self, push: &mut Push) -> Result<()> {
        let Some(position) = push.notices.iter().position(|notice| notice.message == Intake::STATED_DELAY)
        else {
            return Ok(());
        };
        let notice = push.notices.remove(position);
        let Some((dates, rows)) = self.dates.first().cloned().zip(push.rows().cloned()) else {
            return Ok(());
        };
        let replica = self.replica.clone();
        let now = replica.commands.now();
        if dates.has_overdue(&rows, now)
            && spawn_blocking(move || dates.has_corrections(&replica, &rows, now)).await??
        {
            push.notices.push(notice);
        }
        Ok(())
    }
}

/// Replaces one part of the encoded command of a push.
fn with_write(command: &[u8], position: usize, write: Write) -> Result<Bytes> {
    let mut request: Request = codec::decode("command", command)?;
    let writing = match &mut request.command {
        Command::Advance(step) => &mut *step.command,
        other => other,
    };
    let replaced = match writing {
        Command::Write(only) => Some(only),
        Command::WriteAll(writes) => writes.get_mut(position),
        _ => None,
    };
    *replaced.ok_or_else(|| Error::Internal("the command of a push lacks a part".into()))? = write;
    Ok(codec::encode(&request).into())
}
