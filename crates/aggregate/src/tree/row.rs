//! A version of an event as a few words.
//!
//! | words | content |
//! |---|---|
//! | 0 | event time |
//! | 1 | commit time |
//! | 2.. | the ordinal in 32 bits, three flags, and a bit for each input that has a value |
//! | then | the id, if it has columns |
//! | then | the tie-breaker, if there is one, and the values |
//! | last | the created time, if the view has one; without its flag, it is the commit time |
//!
//! Most rows count from the latest of their times on, and are never replaced, so their [`Span`] is not stored. The others are
//! *irregular*: in place of the ordinal, they have the position of an entry in the [`Overflow`]. So is a row with a created time that
//! has no word. A tombstone is a version without values.

use std::ops::Range;

use lineate_segment::Rank;
use lineate_types::TimestampUs;

use super::memory::{block_bytes, make_room, vector_bytes};

/// The end of the span of a version that nothing replaces.
pub(super) const FOREVER: i64 = i64::MAX;

const EVENT_TIME: usize = 0;
const COMMIT_TIME: usize = 1;
const FLAGS: usize = 2;

const ORDINAL: u64 = u32::MAX as u64;
const HAS_CREATED_TIME: u64 = 1 << 32;
const IS_IRREGULAR: u64 = 1 << 33;
const HAS_ID: u64 = 1 << 34;
const FIRST_INPUT_BIT: usize = 35;

/// Where the parts of the rows of a view are.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    /// The words in a row.
    pub(super) width: usize,
    /// False if every row is an event of its own.
    pub(super) has_identity: bool,
    /// Whether the last word is for the created time.
    pub(super) has_created_time: bool,
    /// The words of the id.
    pub(super) id: Range<usize>,
    /// The words that hold the position of bytes in the [`Overflow`], plus one. They are 0 for nulls.
    pub(super) varying: Vec<usize>,
    /// The one of them by which `last_k` orders the events of one time.
    pub(super) tie_breaker: Option<usize>,
}

/// The times of lookups at which a version counts, if it is in the window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Span {
    /// When it is visible, and its event time has passed. Inclusive.
    pub(super) from: i64,
    /// When a version of higher rank begins to count. Exclusive.
    pub(super) until: i64,
}

/// The place of an event in the lists of `last_k`. The greatest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Recency<'a> {
    pub(super) time: i64,
    /// Empty if the layout has none.
    pub(super) tie_breaker: &'a [u8],
    pub(super) rank: Rank,
}

/// What does not fit into the words of some rows.
#[derive(Debug, Default)]
pub(super) struct Overflow {
    irregular: Vec<Irregular>,
    /// Values of varying length, each after its length in eight bytes.
    bytes: Vec<u8>,
}

/// The times of an irregular row.
#[derive(Debug, Clone, Copy)]
struct Irregular {
    ordinal: i64,
    /// Meaningless without its flag.
    created_time: i64,
    span: Span,
}

/// A row of a leaf or of a batch. The rows of a batch have no times.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) words: &'a [u64],
    pub(super) overflow: Option<&'a Overflow>,
}

/// A row that is being written.
pub(super) struct RowMut<'a> {
    pub(super) words: &'a mut [u64],
    pub(super) overflow: &'a mut Option<Box<Overflow>>,
}

impl Layout {
    /// A layout without values.
    pub(super) fn new(inputs: usize, id_columns: Option<usize>) -> Self {
        let first_id = FLAGS + (FIRST_INPUT_BIT + inputs).div_ceil(64);
        let id = first_id..first_id + id_columns.unwrap_or(0).min(1);
        Self {
            width: id.end,
            has_identity: id_columns.is_some(),
            has_created_time: false,
            id,
            varying: Vec::new(),
            tie_breaker: None,
        }
    }

    /// Adds words to the rows, and returns the position of the first.
    pub(super) fn add_words(&mut self, words: usize) -> usize {
        self.width += words;
        self.width - words
    }

    /// Adds a value of varying length to the rows, and returns the position of its word.
    pub(super) fn add_varying(&mut self) -> usize {
        self.varying.push(self.width);
        self.add_words(1)
    }
}

impl Span {
    /// The span of a row that is not irregular.
    #[inline]
    fn regular(event_time: i64, created_time: Option<i64>, commit_time: i64) -> Self {
        let known = created_time.map_or(commit_time, |created| created.max(commit_time));
        Self { from: known.max(event_time.saturating_add(1)), until: FOREVER }
    }

    #[inline]
    pub(super) fn contains(self, at: i64) -> bool {
        self.from <= at && at < self.until
    }

    /// Whether the version counts once all rows are visible.
    #[inline]
    pub(super) fn is_final(self) -> bool {
        self.until == FOREVER
    }

    /// From this time on, the version counts if and only if it is final.
    #[inline]
    pub(super) fn settled(self) -> i64 {
        if self.is_final() { self.from } else { self.until }
    }
}

impl Overflow {
    /// The memory of a boxed overflow.
    pub(super) fn bytes(&self) -> usize {
        block_bytes(size_of::<Self>()) + vector_bytes(&self.irregular) + vector_bytes(&self.bytes)
    }
}

impl<'a> Row<'a> {
    #[inline]
    pub(super) fn word(self, position: usize) -> u64 {
        *self.words.get(position).expect("invariant: positions come from the layout of the row")
    }

    #[inline]
    pub(super) fn time(self) -> i64 {
        self.word(EVENT_TIME) as i64
    }

    pub(super) fn rank(self) -> Rank {
        Rank {
            event_time: TimestampUs(self.time()),
            created_time: Some(TimestampUs(self.created_time().unwrap_or(self.word(COMMIT_TIME) as i64))),
            commit_time: TimestampUs(self.word(COMMIT_TIME) as i64),
            ordinal: self.irregular().map_or((self.word(FLAGS) & ORDINAL) as i64, |entry| entry.ordinal),
        }
    }

    #[inline]
    pub(super) fn span(self) -> Span {
        match self.irregular() {
            Some(entry) => entry.span,
            None => Span::regular(self.time(), self.created_time(), self.word(COMMIT_TIME) as i64),
        }
    }

    /// The recency, given the rank, which the rows of a batch lack.
    pub(super) fn recency(self, layout: &Layout, rank: Rank) -> Recency<'a> {
        let tie_breaker = layout.tie_breaker.and_then(|position| self.varying(position)).unwrap_or_default();
        Recency { time: rank.event_time.0, tie_breaker, rank }
    }

    /// The id. `None` if the row is an event of its own.
    #[inline]
    pub(super) fn id(self, layout: &Layout) -> Option<&'a [u64]> {
        self.words.get(layout.id.clone()).filter(|_| self.word(FLAGS) & HAS_ID != 0)
    }

    /// Whether an input has a value.
    #[inline]
    pub(super) fn has(self, input: usize) -> bool {
        let bit = FIRST_INPUT_BIT + input;
        self.word(FLAGS + bit / 64) >> (bit % 64) & 1 != 0
    }

    /// A value of varying length; `None` if it is null.
    pub(super) fn varying(self, position: usize) -> Option<&'a [u8]> {
        let start = (self.word(position) as usize).checked_sub(1)?;
        let (length, rest) = self.overflow?.bytes.get(start..)?.split_first_chunk()?;
        rest.get(..u64::from_le_bytes(*length) as usize)
    }

    #[inline]
    fn created_time(self) -> Option<i64> {
        let last_word = || self.word(self.words.len() - 1) as i64;
        (self.word(FLAGS) & HAS_CREATED_TIME != 0)
            .then(|| self.irregular().map_or_else(last_word, |entry| entry.created_time))
    }

    #[inline]
    fn irregular(self) -> Option<Irregular> {
        let flags = self.word(FLAGS);
        if flags & IS_IRREGULAR == 0 {
            return None;
        }
        let entry = self.overflow.and_then(|overflow| overflow.irregular.get((flags & ORDINAL) as usize));
        Some(*entry.expect("invariant: `set_times` adds the entry when it sets the flag"))
    }
}

impl RowMut<'_> {
    #[inline]
    pub(super) fn word(&mut self, position: usize) -> &mut u64 {
        self.words.get_mut(position).expect("invariant: positions come from the layout of the row")
    }

    /// Completes a row whose words were copied from `source`, which has another overflow. Its times must be set next.
    #[inline]
    pub(super) fn adopt(&mut self, layout: &Layout, source: Row<'_>) {
        *self.word(FLAGS) &= !IS_IRREGULAR;
        for &position in &layout.varying {
            if let Some(value) = source.varying(position) {
                self.set_varying(position, value);
            }
        }
    }

    #[inline]
    pub(super) fn set_times(&mut self, layout: &Layout, rank: Rank, span: Span) {
        let (time, commit_time) = (rank.event_time.0, rank.commit_time.0);
        let created_time =
            rank.created_time.map(|created| created.0).filter(|created| *created != commit_time);
        *self.word(EVENT_TIME) = time as u64;
        if layout.has_created_time {
            *self.word(layout.width - 1) = created_time.unwrap_or(0) as u64;
        }
        *self.word(COMMIT_TIME) = commit_time as u64;
        let before = *self.word(FLAGS);
        let was_irregular = before & IS_IRREGULAR != 0;
        let is_regular = span == Span::regular(time, created_time, commit_time)
            && rank.ordinal as u64 <= ORDINAL
            && (layout.has_created_time || created_time.is_none());
        let ordinal = if is_regular && !was_irregular {
            rank.ordinal as u64
        } else {
            let entries = &mut self.overflow.get_or_insert_default().irregular;
            let position = if was_irregular { (before & ORDINAL) as usize } else { entries.len() };
            let times = Irregular { ordinal: rank.ordinal, created_time: created_time.unwrap_or(0), span };
            if let Some(entry) = entries.get_mut(position) {
                *entry = times;
            } else {
                make_room(entries, 1);
                entries.push(times);
            }
            IS_IRREGULAR | position as u64
        };
        let created = if created_time.is_some() { HAS_CREATED_TIME } else { 0 };
        *self.word(FLAGS) = before & !(ORDINAL | HAS_CREATED_TIME) | created | ordinal;
    }

    /// Notes that no column of the id is null.
    pub(super) fn set_has_id(&mut self) {
        *self.word(FLAGS) |= HAS_ID;
    }

    /// Notes that an input has a value.
    pub(super) fn set_has(&mut self, input: usize) {
        let bit = FIRST_INPUT_BIT + input;
        *self.word(FLAGS + bit / 64) |= 1 << (bit % 64);
    }

    pub(super) fn set_varying(&mut self, position: usize, value: &[u8]) {
        let bytes = &mut self.overflow.get_or_insert_default().bytes;
        let start = bytes.len();
        make_room(bytes, size_of::<u64>() + value.len());
        bytes.extend_from_slice(&(value.len() as u64).to_le_bytes());
        bytes.extend_from_slice(value);
        *self.word(position) = start as u64 + 1;
    }

    /// Makes the row a tombstone: only its id stays.
    pub(super) fn clear_values(&mut self, layout: &Layout) {
        *self.word(FLAGS) &= (1 << FIRST_INPUT_BIT) - 1;
        for position in (FLAGS + 1..layout.id.start).chain(layout.id.end..layout.width) {
            *self.word(position) = 0;
        }
    }
}
