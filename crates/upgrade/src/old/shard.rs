//! The state machine of a shard in format 2. Functions that apply a command return `None` if it is refused.

use std::collections::{BTreeMap, BTreeSet};

use arrow::{array::RecordBatch, compute::concat_batches};
use bytes::Bytes;
use lineate_segment::{
    ipc::{IpcLimits, decode_ipc_stream},
    schema::ViewSchema,
    segment::SegmentCommit,
};
use lineate_state::{RunNumber, command::RunKey};
use lineate_storage::kv::OrderedKv;
use lineate_types::{Hash, HistoryId, TimestampUs, ViewId};

use super::{
    Input,
    group::{Machine, count_pairs},
    values::{Resolve, SealNote, SealedRun, Segment, ShardCommand, View, Write, decode},
    writers::Writers,
};
use crate::Result;

/// An open run is frozen when it has this many rows or bytes.
const RUN_ROWS: u64 = 262_144;
const RUN_BYTES: usize = 64 * 1024 * 1024;

/// The rows of one shard.
#[derive(Debug, Default)]
pub(crate) struct Shard {
    /// The manifests, by history and number.
    pub(crate) segments: BTreeMap<HistoryId, BTreeMap<u64, SealedRun>>,
    /// The open and the frozen runs.
    pub(crate) runs: BTreeMap<RunKey, Run>,
    /// Sealed runs that may not be in the ledger yet.
    pub(crate) notes: BTreeMap<RunKey, SealNote>,
    /// The segments of loads whose end the shard does not know.
    staged: BTreeMap<u64, Vec<Segment>>,
    /// The history of each view version that the shard knows.
    views: BTreeMap<ViewId, HistoryId>,
    /// The number of the open run of each history, or of the next one.
    open: BTreeMap<HistoryId, u64>,
    writers: Writers,
}

/// Streamed rows that are not sealed.
#[derive(Debug, Default)]
pub(crate) struct Run {
    /// In the order of their commit times.
    pub(crate) batches: Vec<Batch>,
    pub(crate) views: BTreeSet<ViewId>,
    /// The rows of each writer. Writer 0 stands for rows without one.
    pub(crate) writers: BTreeMap<u64, u64>,
    pub(crate) rows: u64,
    bytes: usize,
}

/// The rows of one command.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) commit_time: TimestampUs,
    pub(crate) view: ViewId,
    stream: Bytes,
}

impl Machine for Shard {
    fn restore(&mut self, kind: u8, mut key: Input<'_>, value: &[u8]) -> Result<()> {
        match kind {
            b'v' => self.define(&decode("a view", value)?),
            b'n' => drop(self.open.insert(HistoryId(key.key_u32()?), decode("the number of a run", value)?)),
            b'm' => {
                let manifest = self.segments.entry(HistoryId(key.key_u32()?)).or_default();
                manifest.insert(key.key_u64()?, decode("a segment", value)?);
            }
            b'r' => {
                let (commit_time, write) = decode("a batch of rows", value)?;
                self.runs.entry(key.run()?).or_default().append(commit_time, write)?;
            }
            b't' => {
                let (_, _, segments): (ViewId, TimestampUs, _) = decode("a staged load", value)?;
                self.staged.insert(key.key_u64()?, segments);
            }
            b'o' => drop(self.notes.insert(key.run()?, decode("a sealed run", value)?)),
            _ => self.writers.restore(kind, key, value)?,
        }
        Ok(())
    }

    fn apply(&mut self, commit_time: TimestampUs, command: &[u8]) -> Result<()> {
        let (_, command): (Hash, ShardCommand) = decode("a command", command)?;
        match command {
            ShardCommand::Define(view) => self.define(&view),
            ShardCommand::Write(write) => self.write(commit_time, write)?,
            ShardCommand::Freeze(history) => self.freeze(history),
            ShardCommand::Seal((run, segment)) => drop(self.seal(run, segment)),
            ShardCommand::Stage((load, view, segments)) => {
                if self.views.contains_key(&view) {
                    self.staged.entry(load).or_insert(segments);
                }
            }
            ShardCommand::Resolve(Resolve { load, commit_time }) => self.resolve(load, commit_time),
            ShardCommand::Compact((history, inputs, output)) => drop(self.compact(history, &inputs, output)),
            ShardCommand::Recorded(run) => drop(self.notes.remove(&run)),
            ShardCommand::Fence((writer, epoch, opened)) => self.writers.fence(writer, epoch, opened),
        }
        Ok(())
    }

    fn agrees_with(&self, kv: &dyn OrderedKv, tree: &str) -> Result<bool> {
        let batches: usize = self.runs.values().map(|run| run.batches.len()).sum();
        let segments: usize = self.segments.values().map(BTreeMap::len).sum();
        Ok(count_pairs(kv, tree, b'r')? == batches && count_pairs(kv, tree, b'm')? == segments)
    }
}

impl Shard {
    /// Ends the loads that a crash interrupted. `commit_time` returns that of a load, or `None` if it was not committed.
    pub(crate) fn resolve_all(&mut self, commit_time: impl Fn(u64) -> Option<TimestampUs>) {
        while let Some(load) = self.staged.keys().next().copied() {
            self.resolve(load, commit_time(load));
        }
    }

    fn define(&mut self, view: &View) {
        self.views.insert(view.id, view.history);
    }

    fn open_run(&self, history: HistoryId) -> RunKey {
        RunKey { history, run: RunNumber(self.open.get(&history).copied().unwrap_or_default()) }
    }

    fn write(&mut self, commit_time: TimestampUs, write: Write) -> Result<()> {
        let Some(history) = self.views.get(&write.view).copied() else { return Ok(()) };
        let opened = write.opened.unwrap_or_default();
        if write.position.is_some_and(|position| !self.writers.admit(position, opened, commit_time)) {
            return Ok(());
        }
        let run = self.runs.entry(self.open_run(history)).or_default();
        run.append(commit_time, write)?;
        if run.rows >= RUN_ROWS || run.bytes >= RUN_BYTES {
            self.freeze(history);
        }
        Ok(())
    }

    fn freeze(&mut self, history: HistoryId) {
        if self.runs.contains_key(&self.open_run(history)) {
            *self.open.entry(history).or_default() += 1;
        }
    }

    fn seal(&mut self, key: RunKey, segment: Segment) -> Option<()> {
        let run = self
            .runs
            .get(&key)
            .filter(|run| run.rows == segment.rows && key != self.open_run(key.history))?;
        let mut earlier_views: Vec<ViewId> = run.views.iter().copied().collect();
        let note = SealNote {
            run: key,
            view: earlier_views.pop()?,
            first_commit: run.batches.first()?.commit_time,
            last_commit: run.batches.last()?.commit_time,
            writers: run.writers.clone().into_iter().collect(),
            segment: segment.clone(),
            earlier_views,
        };
        self.runs.remove(&key);
        self.notes.insert(key, note);
        self.add(segment, None);
        Some(())
    }

    fn resolve(&mut self, load: u64, commit_time: Option<TimestampUs>) {
        let (Some(segments), Some(commit_time)) = (self.staged.remove(&load), commit_time) else { return };
        for segment in segments {
            self.add(Segment { commit: SegmentCommit::At(commit_time), ..segment }, Some(load));
        }
    }

    fn compact(&mut self, history: HistoryId, inputs: &[u64], output: Segment) -> Option<()> {
        let manifest = self.segments.get(&history)?;
        let rows: Option<u64> = inputs.iter().map(|number| Some(manifest.get(number)?.segment.rows)).sum();
        (rows? == output.rows).then_some(())?;
        // The new segment is numbered while the old ones are still there.
        self.add(output, None);
        self.segments.get_mut(&history)?.retain(|number, _| !inputs.contains(number));
        Some(())
    }

    fn add(&mut self, segment: Segment, load: Option<u64>) {
        let manifest = self.segments.entry(segment.history).or_default();
        let number = manifest.last_key_value().map_or(0, |(last, _)| last + 1);
        manifest.insert(number, SealedRun { segment, load });
    }
}

impl Run {
    fn append(&mut self, commit_time: TimestampUs, write: Write) -> Result<()> {
        let stream = Bytes::from(Vec::from(write.rows));
        let (_, batches) = decode_ipc_stream(&stream, IpcLimits::FILE)?;
        let rows = batches.iter().map(RecordBatch::num_rows).sum::<usize>() as u64;
        *self.writers.entry(write.position.map_or(0, |(writer, _, _)| writer)).or_default() += rows;
        self.views.insert(write.view);
        self.rows += rows;
        self.bytes += stream.len();
        self.batches.push(Batch { commit_time, view: write.view, stream });
        Ok(())
    }
}

impl Batch {
    /// Decodes the rows. `schema` is that of their view version.
    ///
    /// # Errors
    /// They are damaged, or have other columns.
    pub(crate) fn rows(&self, schema: &ViewSchema) -> Result<RecordBatch> {
        let (_, batches) = decode_ipc_stream(&self.stream, IpcLimits::FILE)?;
        Ok(concat_batches(schema.arrow(), &batches).map_err(lineate_segment::Error::from)?)
    }
}

impl Input<'_> {
    /// Reads a history and a run from a key of the state.
    pub(super) fn run(&mut self) -> Result<RunKey> {
        Ok(RunKey { history: HistoryId(self.key_u32()?), run: RunNumber(self.key_u64()?) })
    }
}
