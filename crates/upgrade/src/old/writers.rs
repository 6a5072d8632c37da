//! What a shard of format 2 remembers of writers. Its log also has the writes that were repeated or refused, and this decides which.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Hash, TimestampUs};

use super::{
    Input,
    values::{WindowFloor, decode},
};
use crate::Result;

/// The maximum number of writers.
const WRITERS: usize = 65_536;
/// The maximum number of remembered batches of one writer.
const WINDOW: usize = 1_024;
/// The maximum number of remembered batches of all writers.
const REMEMBERED: usize = 65_536;

/// The windows of all writers.
#[derive(Debug, Default)]
pub(super) struct Writers {
    windows: BTreeMap<u64, Window>,
    /// The writers by the time at which they were opened.
    openings: BTreeSet<(TimestampUs, u64)>,
    /// The writers that have remembered batches, by the commit time of the last one.
    uses: BTreeSet<(TimestampUs, u64)>,
    remembered: usize,
    /// The last opening that was evicted.
    evicted: Option<(TimestampUs, u64)>,
}

#[derive(Debug, Default)]
struct Window {
    epoch: u32,
    forgotten: u64,
    opened: TimestampUs,
    /// Commit times by sequence number.
    batches: BTreeMap<u64, TimestampUs>,
}

impl Writers {
    /// Adds a stored pair, if it is about writers. Windows come before their batches.
    pub(super) fn restore(&mut self, kind: u8, mut key: Input<'_>, value: &[u8]) -> Result<()> {
        match kind {
            b'e' => self.evicted = Some(decode("an evicted writer", value)?),
            b'w' => {
                let WindowFloor { epoch, forgotten, opened } = decode("the window of a writer", value)?;
                self.change(key.key_u64()?, |window| {
                    *window = Window { epoch, forgotten, opened, ..Window::default() }
                });
            }
            b'x' => {
                let (writer, _epoch, sequence) = (key.key_u64()?, key.key_u32()?, key.key_u64()?);
                let (_, commit_time, _): (Hash, TimestampUs, u64) = decode("a batch of a writer", value)?;
                self.change(writer, |window| {
                    window.batches.insert(sequence, commit_time);
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether a write is applied. If so, remembers it.
    pub(super) fn admit(
        &mut self,
        position: (u64, u32, u64),
        opened: TimestampUs,
        commit_time: TimestampUs,
    ) -> bool {
        let (writer, epoch, sequence) = position;
        let is_new = match self.windows.get(&writer) {
            Some(window) => {
                epoch == window.epoch
                    && sequence > window.forgotten
                    && !window.batches.contains_key(&sequence)
            }
            // Only a fence begins a later epoch.
            None => epoch <= 1 && self.evicted < Some((opened, writer)),
        };
        if is_new {
            self.change(writer, |window| {
                window.begin(epoch, opened);
                window.batches.insert(sequence, commit_time);
                if window.batches.len() > WINDOW {
                    window.forgotten = window.batches.pop_first().map_or(0, |(oldest, _)| oldest);
                }
            });
            self.make_room();
        }
        is_new
    }

    /// Ends the earlier epochs of a writer.
    pub(super) fn fence(&mut self, writer: u64, epoch: u32, opened: TimestampUs) {
        if self.windows.contains_key(&writer) || self.evicted < Some((opened, writer)) {
            self.change(writer, |window| window.begin(epoch, opened));
            self.make_room();
        }
    }

    fn make_room(&mut self) {
        while self.windows.len() > WRITERS
            && let Some((opened, writer)) = self.openings.first().copied()
        {
            self.take(writer);
            self.evicted = Some((opened, writer));
        }
        while self.remembered > REMEMBERED
            && let Some((_, writer)) = self.uses.first().copied()
        {
            self.change(writer, |window| {
                let newest = std::mem::take(&mut window.batches).into_keys().next_back();
                window.forgotten = window.forgotten.max(newest.unwrap_or_default());
            });
        }
    }

    fn change(&mut self, writer: u64, change: impl FnOnce(&mut Window)) {
        let mut window = self.take(writer);
        change(&mut window);
        self.openings.insert((window.opened, writer));
        self.uses.extend(window.last_used().map(|used| (used, writer)));
        self.remembered += window.batches.len();
        self.windows.insert(writer, window);
    }

    /// Removes the window of a writer. Returns an empty one if there is none.
    fn take(&mut self, writer: u64) -> Window {
        let window = self.windows.remove(&writer).unwrap_or_default();
        self.openings.remove(&(window.opened, writer));
        if let Some(used) = window.last_used() {
            self.uses.remove(&(used, writer));
        }
        self.remembered -= window.batches.len();
        window
    }
}

impl Window {
    fn begin(&mut self, epoch: u32, opened: TimestampUs) {
        if epoch > self.epoch {
            *self = Self { epoch, opened, ..Self::default() };
        }
    }

    fn last_used(&self) -> Option<TimestampUs> {
        self.batches.last_key_value().map(|(_, commit_time)| *commit_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPENED: TimestampUs = TimestampUs(1);

    #[test]
    fn repeated_and_fenced_writes_are_not_applied() {
        let mut writers = Writers::default();
        let admit = |writers: &mut Writers, epoch, sequence| {
            writers.admit((7, epoch, sequence), OPENED, TimestampUs(2))
        };
        assert!(!admit(&mut writers, 2, 1), "no fence began this epoch");
        assert!(admit(&mut writers, 1, 2));
        assert!(admit(&mut writers, 1, 1), "batches can overtake each other");
        assert!(!admit(&mut writers, 1, 2));
        writers.fence(7, 2, OPENED);
        assert!(!admit(&mut writers, 1, 3));
        assert!(admit(&mut writers, 2, 1));
    }

    #[test]
    fn writes_that_were_forgotten_are_not_applied_again() {
        let mut writers = Writers::default();
        let count = (REMEMBERED / WINDOW + 2) as u64;
        let positions = || {
            (1..=count).flat_map(|writer| (1..=WINDOW as u64 + 5).map(move |sequence| (writer, 1, sequence)))
        };
        assert!(positions().zip(2..).all(|(position, time)| writers.admit(
            position,
            OPENED,
            TimestampUs(time)
        )));
        assert!(writers.remembered <= REMEMBERED);
        assert!(!positions().any(|position| writers.admit(position, OPENED, TimestampUs::MAX)));
    }
}
