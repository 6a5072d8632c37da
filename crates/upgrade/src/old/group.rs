//! Replays one Raft group: its checkpoint, and the entries after it. The store had a single voter, so every entry of its log is committed.

use lineate_consensus::{LogPosition, core::Committed};
use lineate_storage::{
    blob::BlobStore,
    kv::OrderedKv,
    log::{GroupState, LogEntry, RaftLog},
};
use lineate_types::{GroupId, Hash, TimestampUs};

use super::{Input, Store, checkpoint, values};
use crate::{Error, Result};

/// The size of the entries that are read at a time.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// The index of the cut in a log that was never truncated.
const FOUNDING_INDEX: u64 = 1;

/// The state machine of a group.
pub(super) trait Machine: Default {
    /// Adds a stored pair. Pairs come in the order of their keys. `key` is what follows the letter `kind`.
    fn restore(&mut self, kind: u8, key: Input<'_>, value: &[u8]) -> Result<()>;

    /// Applies a command, unless the old release refused it.
    fn apply(&mut self, commit_time: TimestampUs, command: &[u8]) -> Result<()>;

    /// Whether this state agrees with the one that the old release stored after the same commands.
    fn agrees_with(&self, kv: &dyn OrderedKv, tree: &str) -> Result<bool>;
}

/// The record of a group, version 3: what its log had before the cut.
struct Beginning {
    times: Times,
    position: LogPosition,
    checkpoint: Option<Hash>,
}

/// The times that a log has reached.
struct Times {
    commit: TimestampUs,
    ceiling: TimestampUs,
    closed: TimestampUs,
}

impl Store {
    pub(super) fn replay<M: Machine>(&mut self, group: GroupId) -> Result<M> {
        let damaged = |why: &str| Error::corrupt(format!("the log of group {}", group.0), why);
        let tree = format!("group-{}", group.0);
        let stored = self.stored_position(&tree)?;
        let found = self.log.as_ref().and_then(|log| Some((log, log.state(group)?)));
        if stored.is_some_and(|stored| stored.index > found.as_ref().map_or(0, |(_, state)| state.last_index))
        {
            return Err(damaged(
                "it ends before the state in `kv`, so acknowledged entries are lost; restore the newest log",
            ));
        }
        let Some((log, state)) = found else { return Ok(M::default()) };
        let Beginning { mut times, mut position, checkpoint } =
            Beginning::of(&state).ok_or_else(|| damaged("its record is damaged"))?;
        let (mut machine, start) = match checkpoint {
            Some(blob) => self.restore(&blob, group)?,
            None => (M::default(), position),
        };
        let mut is_started = false;
        let mut entries = Vec::new().into_iter();
        loop {
            is_started |= position == start;
            if is_started && stored == Some(position) && !machine.agrees_with(&self.kv, &tree)? {
                return Err(damaged("it does not result in the state in `kv`"));
            }
            if position.index >= state.last_index {
                break;
            }
            if entries.len() == 0 {
                entries =
                    log.entries(group, position.index + 1..state.last_index + 1, READ_BYTES)?.into_iter();
            }
            let LogEntry { index, term, payload } =
                entries.next().ok_or_else(|| damaged("an entry is missing"))?;
            let command = times.follow(&payload).ok_or_else(|| damaged("an entry has an unknown form"))?;
            if let Some(command) = command.filter(|_| is_started) {
                machine.apply(times.commit, command)?;
            }
            position = position.after(&Committed { index, term, data: payload, command: None });
        }
        if !is_started {
            return Err(damaged("its checkpoint is that of another log"));
        }
        self.last_commit = self.last_commit.max(times.commit);
        self.floor = self.floor.max(times.commit).max(times.ceiling).max(times.closed);
        Ok(machine)
    }

    fn restore<M: Machine>(&self, blob: &Hash, group: GroupId) -> Result<(M, LogPosition)> {
        let what = format!("the checkpoint of group {}", group.0);
        let bytes = self.blobs.read(blob).map_err(|error| Error::corrupt(&what, error))?;
        let decoded = checkpoint::decode(&bytes, group);
        let (pairs, position) = decoded.ok_or_else(|| Error::corrupt(&what, "it has an unknown form"))?;
        drop(bytes);
        let mut machine = M::default();
        for (key, value) in pairs {
            if let Some((kind, rest)) = key.split_first() {
                machine.restore(*kind, Input(rest), &value)?;
            }
        }
        Ok((machine, position))
    }

    fn stored_position(&self, tree: &str) -> Result<Option<LogPosition>> {
        let Some(value) = self.kv.get(tree, b"a")? else { return Ok(None) };
        let (index, term, chain) = values::decode("the position of a state", &value)?;
        Ok(Some(LogPosition { index, term, chain }))
    }
}

impl Beginning {
    fn of(state: &GroupState) -> Option<Self> {
        let mut input = Input(state.conf.as_ref()?.strip_prefix(&[3])?);
        let times =
            Times { commit: time(&mut input)?, ceiling: time(&mut input)?, closed: time(&mut input)? };
        let chain = Hash::from_bytes(input.array()?);
        let checkpoint_bytes = u64::from_le_bytes(input.array()?);
        let checkpoint = (checkpoint_bytes > 0).then_some(Hash::from_bytes(input.array()?));
        let position = LogPosition { index: state.cut.index, term: state.cut.term, chain };
        (checkpoint.is_some() || position.index == FOUNDING_INDEX).then_some(Self {
            times,
            position,
            checkpoint,
        })
    }
}

impl Times {
    /// Notes the time of an entry of version 1, and returns its command if it has one. Returns `None` if it is no such entry.
    fn follow<'a>(&mut self, entry: &'a [u8]) -> Option<Option<&'a [u8]>> {
        if entry.is_empty() {
            return Some(None);
        }
        let mut input = Input(entry);
        let (header, at) = (input.array()?, time(&mut input)?);
        match header {
            [1, 1] => self.commit = at,
            [1, 2] => self.closed = self.closed.max(at),
            [1, 3] => self.ceiling = at,
            _ => return None,
        }
        Some((header == [1, 1]).then_some(input.0))
    }
}

fn time(input: &mut Input<'_>) -> Option<TimestampUs> {
    input.array().map(|bytes| TimestampUs(i64::from_le_bytes(bytes)))
}

/// Counts the stored pairs of one kind.
pub(super) fn count_pairs(kv: &dyn OrderedKv, tree: &str, kind: u8) -> Result<usize> {
    let mut count = 0;
    kv.scan(tree, &[kind], &mut |_, _| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}
