//! The state machine that consensus drives. Applies commands, notifies observers, and stores the changes.

use std::{
    ops::{Deref, DerefMut, Range},
    sync::Arc,
};

use bytes::Bytes;
use lineate_consensus::{BoxError, Checkpointing, Command, LogPosition, StateMachine};
use lineate_state::{
    Parts, Position, PreparedPart, PreparedStep, PreparedWrite, Refusal, apply, apply_step, apply_write,
    codec, command::Reply, level::Release, meta::Meta, rows::Rows, sessions::Sessions,
};
use lineate_storage::kv::KvBatch;
use lineate_types::TimestampUs;
use parking_lot::RwLockWriteGuard;
use tokio::sync::Notify;

use crate::{
    blobs::KeptFiles,
    replica::{
        State,
        persistence::state_writer::{Changes, StateWriter},
    },
};

/// Called after each change, before the new state becomes readable. Must return quickly.
pub(crate) type Observer<P> = Box<dyn Fn(&P) + Send + Sync>;

/// Called with rows that were just linked, and their commit time, before the read point reaches it.
pub(crate) type WriteObserver = Box<dyn Fn(&PreparedPart, Range<usize>, TimestampUs) + Send + Sync>;

/// The observers of the state.
pub struct Observers {
    /// Of definitions and records.
    pub meta: Observer<Meta>,
    /// Of the runs and segments of all histories.
    pub rows: Observer<Rows>,
    /// Of each write.
    pub writes: WriteObserver,
}

/// Applies the log to a [`State`].
pub(crate) struct Machine {
    state: State,
    release: Release,
    observers: Observers,
    state_writer: StateWriter,
    changed: Arc<Notify>,
    kept: Arc<KeptFiles>,
    /// The reply to a command with erased rows.
    rows_erased: Bytes,
    /// Small changes that are not stored yet. Rows and sessions track theirs themselves.
    batch: KvBatch,
    /// The last applied command.
    applied: LogPosition,
    replay: Replay,
    /// False while a command is being applied. If it fails halfway, the state must not be stored.
    is_whole: bool,
}

/// The cost of applying all unstored changes again after a restart.
#[derive(Debug, Default, Clone, Copy)]
struct Replay {
    commands: u64,
    rows: u64,
}

/// Estimates of the time to replay a command and a row. This includes decoding them: a push of one row takes 14 microseconds.
const COMMAND_NS: u64 = 16_000;
const ROW_NS: u64 = 500;
/// When replaying the unstored changes would take this long, they are stored. Larger batches also make the file of sled larger, which a
/// start reads completely.
const DUE_NS: u64 = 500_000_000;
/// When replaying would take this long, applying commands waits for the writer. This limits memory.
const OVERDUE_NS: u64 = 16 * DUE_NS;

impl Replay {
    const fn nanoseconds(self) -> u64 {
        self.commands.saturating_mul(COMMAND_NS).saturating_add(self.rows.saturating_mul(ROW_NS))
    }
}

impl Machine {
    /// Continues from a restored state.
    pub(crate) fn new(
        state: State,
        release: Release,
        observers: Observers,
        state_writer: StateWriter,
        changed: Arc<Notify>,
        kept: Arc<KeptFiles>,
    ) -> Self {
        let applied = state_writer.position();
        Self {
            state,
            release,
            observers,
            state_writer,
            changed,
            kept,
            rows_erased: codec::encode(&Reply::Refused(Refusal::RowsErased)).into(),
            batch: KvBatch::new(),
            applied,
            replay: Replay::default(),
            is_whole: true,
        }
    }

    /// Takes all changes since the last call, up to a position.
    fn take_changes(&mut self, position: LogPosition) -> Changes {
        self.replay = Replay::default();
        let mut batch = std::mem::take(&mut self.batch);
        self.state.sessions.write().store(&mut batch);
        let rows = self.state.rows.write().take_unstored();
        let (erased_at, ledger_size) = {
            let meta = self.state.meta.read();
            (meta.erased_at(), meta.ledger().size())
        };
        Changes { batch, rows, erased_at, ledger_size, position }
    }
}

impl StateMachine for Machine {
    fn apply(&mut self, command: Command, at: LogPosition) -> Result<Bytes, BoxError> {
        let position = Position { index: command.index, commit_time: command.commit_time };
        let local = command.local.as_deref();
        let step = local.and_then(|local| local.downcast_ref::<PreparedStep>());
        let prepared =
            local.and_then(|local| local.downcast_ref::<PreparedWrite>()).or(step.map(|step| &step.write));
        let payload = self.release.read(command.payload);
        let mut parts =
            Locked { state: &self.state, observers: &self.observers, slices: 0, is_to_be_hashed: false };
        self.is_whole = false;
        let answer = match (step, prepared) {
            (Some(step), _) => apply_step(&mut parts, position, step, &mut self.batch)?,
            (None, Some(write)) => apply_write(&mut parts, position, write, &mut self.batch)?,
            (None, None) => apply(&mut parts, position, &payload, &mut self.batch)?,
        };
        let is_to_be_hashed = parts.is_to_be_hashed;
        self.is_whole = true;
        if answer.reply == self.rows_erased {
            self.kept.note_erased_rows();
        }
        self.applied = at;
        self.replay.commands += 1;
        // The number of rows is unknown if the write was not prepared here; a row takes at least 16 bytes.
        self.replay.rows += prepared.map_or(payload.len() as u64 / 16, |write| write.rows() as u64);
        if is_to_be_hashed {
            let changes = self.take_changes(at);
            self.state_writer.hash(changes)?;
            return Ok(answer.encode());
        }
        let replay = self.replay.nanoseconds();
        if replay > OVERDUE_NS || (replay > DUE_NS && self.state_writer.is_idle()) {
            let changes = self.take_changes(at);
            self.state_writer.store(changes)?;
        }
        Ok(answer.encode())
    }

    fn idle(&mut self) -> Result<(), BoxError> {
        self.changed.notify_one();
        Ok(())
    }

    fn applied(&self) -> LogPosition {
        self.state_writer.position()
    }

    fn checkpoint(&mut self, at: LogPosition) -> Result<Checkpointing, BoxError> {
        let changes = self.take_changes(at);
        self.applied = at;
        Ok(self.state_writer.checkpoint(changes)?)
    }
}

impl Drop for Machine {
    /// Stores the remaining changes, so that the next start need not replay them.
    fn drop(&mut self) {
        if self.is_whole && self.applied != self.state_writer.position() {
            let changes = self.take_changes(self.applied);
            if let Err(error) = self.state_writer.store(changes) {
                tracing::warn!(%error, "the last changes were not stored; they will be rebuilt from the log");
            }
        }
    }
}

/// Locks one part of the state at a time.
struct Locked<'a> {
    state: &'a State,
    observers: &'a Observers,
    /// How often the rows were locked.
    slices: u32,
    /// Whether the command asked for a hash of the state.
    is_to_be_hashed: bool,
}

/// The number of row slices after which the apply thread yields. Otherwise the kernel may preempt it while it holds the
/// lock, and all lookups would wait until it is scheduled again.
const SLICES_AT_ONCE: u32 = 8;

impl Parts for Locked<'_> {
    fn meta(&mut self) -> impl DerefMut<Target = Meta> {
        Changing { guard: Some(self.state.meta.write()), observer: &self.observers.meta }
    }

    fn rows(&mut self) -> impl DerefMut<Target = Rows> {
        self.slices += 1;
        if self.slices.is_multiple_of(SLICES_AT_ONCE) {
            std::thread::yield_now();
        }
        Changing { guard: Some(self.state.rows.write()), observer: &self.observers.rows }
    }

    fn sessions(&mut self) -> impl DerefMut<Target = Sessions> {
        self.state.sessions.write()
    }

    fn hash_state(&mut self) {
        self.is_to_be_hashed = true;
    }

    fn linked(&mut self, at: Position, part: &PreparedPart, rows: Range<usize>) {
        (self.observers.writes)(part, rows, at.commit_time);
    }
}

/// A write guard that notifies the observer before it unlocks. It unlocks fairly, so that waiting readers come before
/// the next change.
struct Changing<'a, P> {
    /// Taken on drop.
    guard: Option<RwLockWriteGuard<'a, P>>,
    observer: &'a Observer<P>,
}

impl<P> Deref for Changing<'_, P> {
    type Target = P;

    fn deref(&self) -> &P {
        self.guard.as_deref().expect("invariant: the guard is there until it is dropped")
    }
}

impl<P> DerefMut for Changing<'_, P> {
    fn deref_mut(&mut self) -> &mut P {
        self.guard.as_deref_mut().expect("invariant: the guard is there until it is dropped")
    }
}

impl<P> Drop for Changing<'_, P> {
    fn drop(&mut self) {
        if let Some(guard) = self.guard.take() {
            (self.observer)(&guard);
            RwLockWriteGuard::unlock_fair(guard);
        }
    }
}
