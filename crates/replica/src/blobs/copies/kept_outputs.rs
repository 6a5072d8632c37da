//! The outputs of the tasks that this node ran for others, by the hash of what determines them. If a training set is begun again, for
//! example by a new leader, these tasks are not repeated (`docs/design/training.md#tasks-on-other-nodes`).
//!
//! Invariants:
//! - outputs are only in memory, and bounded in size and age;
//! - after [`KeptOutputs::forget`], there is no output that was read before that erasure.
//!
//! Deliberately absent: eviction. A training set that is begun again needs its first outputs first, and would evict the later ones.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use lineate_types::{Hash, limits};
use parking_lot::Mutex;

use crate::peers::MatchedRows;

/// How long an output is kept. Enough for an election, and for uploading the labels again.
const KEPT_FOR: Duration = Duration::from_secs(120);

/// The outputs that a node keeps.
#[derive(Default)]
pub struct KeptOutputs(Mutex<State>);

/// Counts kept outputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutputCounts {
    /// The size of those that are kept now.
    pub bytes: u64,
    /// How often one was returned instead of running its task.
    pub reused: u64,
}

#[derive(Default)]
struct State {
    outputs: BTreeMap<Hash, Output>,
    reused: u64,
    /// The log index of the last known erasure.
    erased_at: u64,
}

struct Output {
    parts: Arc<[MatchedRows]>,
    bytes: usize,
    since: Instant,
}

impl KeptOutputs {
    /// Returns the output with this name, and counts it as reused.
    pub fn reuse(&self, name: &Hash) -> Option<Arc<[MatchedRows]>> {
        let mut state = self.0.lock();
        let parts = state.outputs.get(name)?.parts.clone();
        state.reused += 1;
        Some(parts)
    }

    /// Keeps an output if there is room. `erased_at` is the log index of the last erasure before its task began to read.
    pub fn keep(&self, name: Hash, parts: Vec<MatchedRows>, erased_at: u64) {
        let bytes = parts.iter().map(MatchedRows::memory_bytes).sum();
        let mut state = self.0.lock();
        let has_room =
            state.outputs.len() < limits::KEPT_OUTPUTS && state.bytes() + bytes <= limits::KEPT_OUTPUTS_BYTES;
        if has_room && erased_at >= state.erased_at {
            state.outputs.insert(name, Output { parts: parts.into(), bytes, since: Instant::now() });
        }
    }

    /// The current counts.
    pub fn counts(&self) -> OutputCounts {
        let state = self.0.lock();
        OutputCounts { bytes: state.bytes() as u64, reused: state.reused }
    }

    /// Drops all outputs, because they can have rows that were erased at this log index.
    pub fn forget(&self, erased_at: u64) {
        let mut state = self.0.lock();
        state.erased_at = erased_at;
        state.outputs.clear();
    }

    /// Drops the outputs that are too old.
    pub fn expire(&self, now: Instant) {
        self.0.lock().outputs.retain(|_, output| now.duration_since(output.since) < KEPT_FOR);
    }
}

impl State {
    fn bytes(&self) -> usize {
        self.outputs.values().map(|output| output.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn name(number: usize) -> Hash {
        Hash::of(&number.to_le_bytes())
    }

    fn output() -> Vec<MatchedRows> {
        vec![MatchedRows { features: Bytes::from_static(b"rows"), ..MatchedRows::default() }]
    }

    #[test]
    fn an_output_is_reused_until_it_is_too_old() {
        let kept = KeptOutputs::default();
        kept.keep(name(1), output(), 0);
        kept.expire(Instant::now());
        assert_eq!(kept.reuse(&name(1)).as_deref(), Some(&output()[..]));
        assert!(kept.reuse(&name(2)).is_none());
        assert_eq!(kept.counts(), OutputCounts { bytes: 4, reused: 1 });
        kept.expire(Instant::now() + KEPT_FOR);
        assert_eq!(kept.counts().bytes, 0);
    }

    #[test]
    fn nothing_that_was_read_before_an_erasure_is_kept() {
        let kept = KeptOutputs::default();
        kept.keep(name(1), output(), 0);
        kept.forget(7);
        kept.keep(name(2), output(), 0);
        assert_eq!(kept.counts().bytes, 0);
        kept.keep(name(3), output(), 7);
        assert!(kept.reuse(&name(3)).is_some());
    }

    #[test]
    fn the_first_outputs_stay_if_there_is_no_room() {
        let kept = KeptOutputs::default();
        let mebibyte = MatchedRows { features: vec![0; 1 << 20].into(), ..MatchedRows::default() };
        kept.keep(name(0), vec![mebibyte; (limits::KEPT_OUTPUTS_BYTES >> 20) + 1], 0);
        assert_eq!(kept.counts().bytes, 0);
        (0..=limits::KEPT_OUTPUTS).for_each(|number| kept.keep(name(number), output(), 0));
        assert!(kept.reuse(&name(0)).is_some() && kept.reuse(&name(limits::KEPT_OUTPUTS)).is_none());
    }
}
