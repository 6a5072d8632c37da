//! Adds the tombstones of moved events to the command of a push. Fresh events are told by their hashes, so they read no run.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher,
    sync::{Arc, LazyLock},
};

use arrow::array::{ArrayRef, RecordBatch};
use bytes::Bytes;
use foldhash::quality::RandomState;
use lineate_bulk::Target;
use lineate_replica::{
    Cancellation, Replica,
    event_turns::{EarlierVersions, EventTurn, RecentEvents},
    read::{ViewRows, WantedRows},
};
use lineate_segment::{
    run::{KeyRef, OpenRun, PreparedRows, RowSource, batch_bytes},
    segment::{SegmentInfo, TimeRange},
    versions::EventIds,
};
use lineate_state::{
    PreparedWrite, Refusal, codec,
    command::{Command, CopiedRows, Request, Write},
    rows::{KnownView, copy_rows},
};
use lineate_storage::blob::Lease;
use lineate_types::{EntityKey, HistoryId, Principal, TimestampUs, limits};
use tokio::{sync::RwLockReadGuard, task::spawn_blocking};
use tokio_util::sync::CancellationToken;

use super::{
    PENDING, WriteTurns,
    search::VersionSearch,
    stored_times::{present, stored_times},
};
use crate::{
    Error, Result,
    write::{copy_writer::CopyWriter, push::part},
};

/// It differs from process to process, so that clients cannot choose events that collide.
static HASHING: LazyLock<RandomState> = LazyLock::new(RandomState::default);

/// The rows of a push for one history, and its copies with an identity.
struct PushedEvents {
    history: HistoryId,
    rows: PreparedRows,
    copies: Vec<KnownView>,
}

/// The events of a push that may have other versions.
#[derive(Default)]
struct DoubtedEvents {
    keys: BTreeSet<Vec<u8>>,
    times: Option<TimeRange>,
    /// Whether another version may be in a command that is not applied yet.
    has_recent: bool,
}

/// Adds the tombstones that a push needs to its command and its rows. The command must be queued at once, and before the result or
/// `turns` is dropped. Other writers wait for this future, so whether it is polled must not depend on a client.
///
/// # Errors
/// The command becomes too large, a segment is missing or damaged, or this node does not lead.
pub(crate) async fn complete_push<'r>(
    replica: &'r Replica,
    principal: &Principal,
    command: &mut Bytes,
    write: &mut PreparedWrite,
    turns: &mut WriteTurns,
) -> Result<RwLockReadGuard<'r, bool>> {
    let status = replica.commands.status();
    // All copies that are defined before the push in the log must be known, also those of an earlier leader.
    if status.leads && status.applied_term != status.term {
        Box::pin(turns.settle(replica, principal)).await?;
    }
    let mut has_new_copy = replica.event_turns.has_new_copy.read().await;
    if *has_new_copy {
        drop(has_new_copy);
        let mut exclusive = replica.event_turns.has_new_copy.write().await;
        if *exclusive {
            Box::pin(turns.settle(replica, principal)).await?;
            *exclusive = false;
        }
        has_new_copy = exclusive.downgrade();
    }
    for events in PushedEvents::of(replica, write) {
        let mut turn = replica.event_turns.take(events.history).await;
        let doubted = Box::pin(events.doubted(replica, principal, turns, &mut turn)).await?;
        turns.held.push(turn);
        if !doubted.keys.is_empty() {
            Box::pin(events.add_tombstones(replica, principal, doubted, command, write)).await?;
        }
    }
    Ok(has_new_copy)
}

impl PushedEvents {
    /// The parts of a write that have such copies, in ascending order of their histories.
    fn of(replica: &Replica, write: &PreparedWrite) -> Vec<Self> {
        let mut found = BTreeMap::new();
        for part in &write.parts {
            let mut copies = replica.rows().copies_for(part);
            copies.retain(|copy| copy.definition.copy_identity().is_some());
            if let Some(history) = copies.first().map(|copy| copy.definition.recorded_history()) {
                found.insert(history, Self { history, rows: part.rows.clone(), copies });
            }
        }
        found.into_values().collect()
    }

    /// Returns the events that may have other versions, once the commands with these are applied.
    async fn doubted(
        &self,
        replica: &Replica,
        principal: &Principal,
        turns: &WriteTurns,
        turn: &mut EventTurn,
    ) -> Result<DoubtedEvents> {
        let copies: Vec<HistoryId> = self.copies.iter().map(|copy| copy.definition.history).collect();
        let mut recent = match turn.take() {
            Some(recent) if recent.term == turns.term && recent.copies == copies => recent,
            _ => {
                turns.settle(replica, principal).await?;
                let reader = replica.clone();
                let history = self.history;
                let stored = spawn_blocking(move || stored_times(&reader, history)).await?;
                RecentEvents::new(turns.term, copies, stored)
            }
        };
        let doubted = self.remember(&mut recent, present(replica))?;
        if doubted.has_recent || !(doubted.keys.is_empty() || recent.are_forgotten_applied) {
            turns.settle(replica, principal).await?;
            recent.are_forgotten_applied = true;
        }
        **turn = Some(recent);
        Ok(doubted)
    }

    /// Adds the events to the recent ones, and returns those that may not be new.
    fn remember(&self, recent: &mut RecentEvents, present: TimestampUs) -> Result<DoubtedEvents> {
        let mut doubted = DoubtedEvents::default();
        let Some(id_columns) = self.common_ids() else { return Ok(doubted) };
        let ids = EventIds::of(&id_columns)?;
        let hashing: &RandomState = &HASHING;
        recent.begin_batch();
        for (position, row) in self.rows.keyed_rows(0..self.rows.rows()).into_iter().flatten().enumerate() {
            let Some(id) = ids.get(position) else { continue };
            let time = row.event_time;
            let earlier = recent.add(hashing.hash_one((row.key, time.0, id)), time, present);
            if earlier != EarlierVersions::Nowhere {
                doubted.has_recent |= earlier == EarlierVersions::Recent;
                doubted.keys.insert(row.key.to_vec());
                let times = doubted.times.get_or_insert(TimeRange { min: time, max: time });
                *times = TimeRange { min: times.min.min(time), max: times.max.max(time) };
            }
        }
        Ok(doubted)
    }

    /// The columns that are in the identities of all copies. `None` if the rows lack one, so that each is an event of its own.
    fn common_ids(&self) -> Option<Vec<ArrayRef>> {
        let identities = || self.copies.iter().filter_map(|copy| copy.definition.copy_identity());
        let common =
            identities().next()?.iter().filter(|name| identities().all(|other| other.contains(*name)));
        common.map(|name| self.rows.batch().column_by_name(name.as_str()).cloned()).collect()
    }

    async fn add_tombstones(
        self,
        replica: &Replica,
        principal: &Principal,
        doubted: DoubtedEvents,
        command: &mut Bytes,
        write: &mut PreparedWrite,
    ) -> Result<()> {
        let doubted = Arc::new(doubted);
        for copy in self.copies {
            let lease = replica.blobs.lease();
            let search = PushedCopy {
                replica: replica.clone(),
                lease: lease.clone(),
                rows: self.rows.clone(),
                copy: copy.clone(),
                doubted: doubted.clone(),
            };
            // Not with low priority, because it locks the rows.
            let (segments, pending) = spawn_blocking(move || search.tombstones()).await??;
            add_parts(command, write, &copy, pending)?;
            if segments.is_empty() {
                continue;
            }
            // An open run takes no earlier commit times, so these have a command of their own. They are under keys that have no
            // version of their events yet, so they change nothing if the push fails.
            replica.written.add_new(&segments);
            let texts =
                replica.commands.store_texts(principal, &[]).await?.knowing(write.erasures).with(&lease);
            let adding = Command::AddTombstones(CopiedRows { view: copy.definition.id, segments });
            // Spawned so that the lease ends if the caller disconnects.
            let proposer = replica.clone();
            let proposing = async move { proposer.commands.propose_with_texts(texts, None, adding).await };
            match tokio::spawn(proposing).await? {
                // The push is then refused for the same reason.
                Ok(_) | Err(Error::Refused(Refusal::RowsErased)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// A push and one of its copies.
struct PushedCopy {
    replica: Replica,
    lease: Lease,
    rows: PreparedRows,
    copy: KnownView,
    doubted: Arc<DoubtedEvents>,
}

impl PushedCopy {
    /// Returns segments with the tombstones for committed versions, and canonical rows with those for pushed ones. Blocks.
    fn tombstones(&self) -> Result<(Vec<SegmentInfo>, Vec<RecordBatch>)> {
        let replica = &self.replica;
        let copy = &*self.copy.definition;
        let original =
            replica.rows().newest_view(copy.recorded_history()).map(|view| view.definition.clone());
        let Some((original, event_times)) = original.zip(self.doubted.times) else {
            return Ok(Default::default());
        };
        let erased = replica.read_erased_keys()?.of_view(replica, &original);
        let mut pushed = OpenRun::new();
        pushed.link(&self.rows, 0..self.rows.rows(), PENDING)?;
        let pushed: Arc<dyn RowSource> = Arc::new(pushed.freeze()?);
        let mut keys = Vec::new();
        for key in &self.doubted.keys {
            keys.push(
                EntityKey::from_bytes(key.clone()).map_err(|error| Error::Internal(error.to_string()))?,
            );
        }
        // The order of runs. The keys of one bucket stay in the order of their bytes.
        keys.sort_by_cached_key(EntityKey::bucket);

        let blobs = replica.blobs.new_blobs(&self.lease);
        let cancellation = Cancellation::from(CancellationToken::new());
        let target = Target { blobs: &blobs, history: copy.history, schema: self.copy.schema.clone() };
        let mut of_committed = CopyWriter::new(target, &cancellation);
        let mut of_pending = Vec::new();
        let mut pending_bytes = 0;
        // For more keys at a time, the runs in memory would be sorted as a whole.
        for keys in keys.chunks(limits::LOAD_KEYS) {
            let wanted = WantedRows { keys: Some(keys.to_vec()), event_times, ..WantedRows::EVERYTHING };
            let up_to = TimestampUs::MAX;
            let mut runs =
                ViewRows::open(replica, original.clone(), up_to, wanted, &Arc::default())?.runs().clone();
            runs.push(pushed.clone());
            let after = TimestampUs::MIN;
            let search = VersionSearch {
                original: &original,
                copy,
                erased: &erased,
                runs: &runs,
                up_to,
                after,
                event_times,
                is_new_copy: false,
            };
            let keys: Vec<KeyRef<'_>> = keys.iter().map(KeyRef::of).collect();
            search.in_keys(&keys, &mut |tombstones, is_pending| {
                if !is_pending {
                    return of_committed.push(tombstones);
                }
                let rows = copy_rows(tombstones, &self.copy.schema)?;
                pending_bytes += batch_bytes(&rows);
                of_pending.push(rows);
                check_size(pending_bytes)
            })?;
        }
        Ok((of_committed.finish()?, of_pending))
    }
}

/// Adds canonical rows of a copy to a write and to its encoded command.
fn add_parts(
    command: &mut Bytes,
    write: &mut PreparedWrite,
    copy: &KnownView,
    batches: Vec<RecordBatch>,
) -> Result<()> {
    if batches.is_empty() {
        return Ok(());
    }
    let view = copy.definition.id;
    let mut added = Vec::with_capacity(batches.len());
    for rows in batches {
        let (encoded, prepared) = part(view, rows, &copy.schema, None)?;
        added.push(encoded);
        write.parts.push(prepared);
    }
    edit_writes(command, |writes| writes.extend(added))
}

/// Changes the parts in the encoded command of a push.
pub(crate) fn edit_writes(command: &mut Bytes, edit: impl FnOnce(&mut Vec<Write>)) -> Result<()> {
    let mut request: Request = codec::decode("command", &command[..])?;
    let writing = match &mut request.command {
        Command::Advance(step) => &mut *step.command,
        other => other,
    };
    let mut writes = match std::mem::replace(writing, Command::WriteAll(Vec::new())) {
        Command::Write(only) => vec![only],
        Command::WriteAll(writes) => writes,
        _ => return Err(Error::Internal("the command of a push writes no rows".into())),
    };
    edit(&mut writes);
    *writing = if writes.len() == 1 { Command::Write(writes.remove(0)) } else { Command::WriteAll(writes) };
    *command = codec::encode(&request).into();
    check_size(command.len())
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes > limits::COMMAND_BYTES {
        return Err(Error::TooManyMoves);
    }
    Ok(())
}
