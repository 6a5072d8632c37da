//! Finds the stored row that each message has become.

use std::collections::{HashMap, HashSet};

use lineate_node::Result;
use lineate_replica::Cancellation;
use minicbor::{Decode, Encode};

use super::{
    partitions::{Partitions, ReplayDirectory},
    summaries::{Digest, MessageRow, NUMBERS_IN_PARTITION, Standing, StoredRow},
};

/// What one version makes of all messages, by place.
pub(super) struct MappedMessages {
    /// The time of day at which it was defined. It has made no earlier row.
    pub(super) defined: i64,
    pub(super) rows: Partitions<MessageRow>,
}

#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(super) struct PairedRow {
    /// The number of the message.
    #[n(0)]
    pub(super) message: u64,
    /// The created time that the message stated for the stored row.
    #[n(1)]
    pub(super) stated: Option<i64>,
    #[n(2)]
    pub(super) stored: StoredRow,
}

/// One bit for each number up to the greatest.
#[derive(Clone, Default)]
pub(super) struct NumberSet(Vec<u64>);

impl NumberSet {
    fn insert(&mut self, number: u64) {
        let word = (number / 64) as usize;
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= 1_u64 << (number % 64);
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.0.get((number / 64) as usize).is_some_and(|word| *word & (1_u64 << (number % 64)) != 0)
    }
}

pub(super) struct RowPairing {
    /// By the numbers of their messages.
    pub(super) pairs: Partitions<PairedRow>,
    pub(super) paired_rows: NumberSet,
    /// The live rows without an id whose messages have only their keys and time.
    pub(super) guessed: u64,
    paired_messages: NumberSet,
    cancellation: Cancellation,
}

impl RowPairing {
    pub(super) fn new(directory: &ReplayDirectory, cancellation: &Cancellation) -> Result<Self> {
        Ok(Self {
            pairs: Partitions::new(directory)?,
            paired_rows: NumberSet::default(),
            guessed: 0,
            paired_messages: NumberSet::default(),
            cancellation: cancellation.clone(),
        })
    }

    /// Pairs rows with messages that some version, the newest first, converts to their content. Equal ones are paired from the last to
    /// the first, because a source loses its oldest messages.
    pub(super) fn pair_by_content(
        &mut self,
        stored: &mut Partitions<StoredRow>,
        versions: &mut [MappedMessages],
    ) -> Result<()> {
        for version in versions {
            for partition in stored.numbers() {
                self.cancellation.check()?;
                let mut waiting: HashMap<Digest, Vec<MessageRow>> = HashMap::new();
                for message in in_order(version.rows.read(partition)?) {
                    let may_repeat = message.repeats_from.is_some() && message.row.id.is_some();
                    if may_repeat || !self.paired_messages.contains(message.number) {
                        waiting.entry(message.row.content).or_default().push(message);
                    }
                }
                // For each content, the last row that a repeating message was paired with.
                let mut repeated: HashMap<Digest, (MessageRow, StoredRow)> = HashMap::new();
                for row in latest_first(stored.read(partition)?) {
                    if row.committed < version.defined || self.paired_rows.contains(row.number) {
                        continue;
                    }
                    // An earlier replay has copied a compared row into the past. Both stand for the same message.
                    let copy = repeated.get(&row.row.content).filter(|(_, copy)| {
                        copy.committed == row.committed || copy.row.created < row.row.created
                    });
                    let of_copy = copy.map(|(message, _)| *message);
                    let equal = waiting.get_mut(&row.row.content);
                    let Some(message) = equal.and_then(Vec::pop).or(of_copy) else {
                        continue;
                    };
                    // A message that is newer than the row is a later version, which differs in a column that was not read.
                    let is_repeated = message.repeats_from.is_some_and(|time| time <= row.committed);
                    if is_repeated && row.row.id.is_some() {
                        repeated.entry(row.row.content).or_insert((message, row));
                    }
                    if is_repeated || !self.paired_messages.contains(message.number) {
                        self.pair(&message, row)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Pairs the remaining ones by keys, event time and id. This finds rows that another release has converted, or a fill has changed.
    pub(super) fn pair_by_identity(
        &mut self,
        stored: &mut Partitions<StoredRow>,
        messages: &mut Partitions<MessageRow>,
        began: i64,
    ) -> Result<()> {
        for partition in stored.numbers() {
            self.cancellation.check()?;
            let mut waiting: HashMap<(Digest, Option<Digest>), Vec<MessageRow>> = HashMap::new();
            let mut compared = HashSet::new();
            for message in in_order(messages.read(partition)?) {
                // A comparison stores only one of several duplicates, so the others are not the earlier versions of its row.
                let is_compared = message.repeats_from == Some(0) && message.row.id.is_some();
                if is_compared && !compared.insert(message.row.identity()) {
                    waiting.remove(&message.row.identity());
                } else if !self.paired_messages.contains(message.number) {
                    waiting.entry(message.row.identity()).or_default().push(message);
                }
            }
            let mut rows = latest_first(stored.read(partition)?);

            // If an event has changed during the replay, its message can be a version that was never stored.
            for row in rows.iter().filter(|row| row.committed >= began) {
                waiting.remove(&row.row.identity());
            }
            // A version that follows a paired one, and equals no message, is a correction from elsewhere.
            let mut recognised = HashSet::new();
            rows.reverse();
            rows.retain(|row| {
                let is_paired = self.paired_rows.contains(row.number);
                if is_paired && row.row.id.is_some() {
                    recognised.insert(row.row.identity());
                }
                !is_paired && !recognised.contains(&row.row.identity())
            });
            for row in rows.into_iter().rev() {
                let Some(candidates) = waiting.get_mut(&row.row.identity()) else { continue };
                // A message whose cursor is later than the commit of a row is a later version. It must not replace that past.
                let is_old_enough =
                    |message: &MessageRow| message.repeats_from.is_none_or(|time| time <= row.committed);
                if let Some(message) = std::iter::from_fn(|| candidates.pop()).find(is_old_enough) {
                    let is_guess = row.row.id.is_none() && row.row.content != message.row.content;
                    self.guessed += u64::from(is_guess && row.standing == Standing::Live);
                    self.pair(&message, row)?;
                }
            }
        }
        Ok(())
    }

    fn pair(&mut self, message: &MessageRow, stored: StoredRow) -> Result<()> {
        self.paired_messages.insert(message.number);
        self.paired_rows.insert(stored.number);
        let pair = PairedRow { message: message.number, stated: message.row.created, stored };
        self.pairs.add(message.number / NUMBERS_IN_PARTITION, &pair)
    }
}

fn in_order(mut messages: Vec<MessageRow>) -> Vec<MessageRow> {
    messages.sort_unstable_by_key(|message| message.number);
    messages
}

fn latest_first(mut rows: Vec<StoredRow>) -> Vec<StoredRow> {
    rows.sort_unstable_by_key(|row| std::cmp::Reverse((row.committed, row.ordinal)));
    rows
}
