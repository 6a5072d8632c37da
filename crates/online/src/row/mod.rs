//! Packed rows: the key, the times and all values of a row in one block of memory.
//!
//! | bytes | content |
//! |---|---|
//! | 0..8 | when the row becomes visible to lookups |
//! | 8..16 | event time |
//! | 16..24 | created time; meaningless without its flag |
//! | 24..32 | commit time |
//! | 32..40 | ordinal in its commit |
//! | 40..44 | size of the cells |
//! | 44..46 | size of the key |
//! | 46 | flags |
//! | 47.. | the key, the cells ([`layout`]), then the values of varying length |
//!
//! Numbers are little-endian. Tombstones have no cells. Nodes of a cluster send each other these bytes, and read them with layouts of
//! their own: those of two nodes only differ in the features that one of them does not know yet. The bytes are never stored.
//!
//! Values are not kept as the text of RESP, which clients of Redis would get by copying: it takes more memory, and other protocols would
//! have to parse it.

mod aggregates;
mod layout;
mod pack;

use std::fmt;

use bytes::Bytes;
use lineate_segment::{Rank, matcher::Visibility, versions::RowOrder};
use lineate_types::TimestampUs;

pub(crate) use layout::{Cell, CellKind, RowLayout};

/// The number of this format. It changes with anything above, with the layout of the cells, and with how values are packed, because nodes
/// can have different releases for a while.
pub(crate) const FORMAT: u32 = 1;

/// The size of everything before the key.
pub(crate) const HEADER: usize = 47;
const VISIBLE_AT: usize = 0;
const EVENT_TIME: usize = 8;
const CREATED_TIME: usize = 16;
const COMMIT_TIME: usize = 24;
const ORDINAL: usize = 32;
const CELL_BYTES: usize = 40;
const KEY_BYTES: usize = 44;
const FLAGS: usize = 46;

const HAS_CREATED_TIME: u8 = 1;
const IS_DELETED: u8 = 2;
/// See [`RowHeader::is_undated`]. Only set in tables with [`RowOrder::Events`].
const IS_UNDATED: u8 = 4;
/// Only set between nodes: no committed row will replace this one.
const IS_LASTING: u8 = 8;

/// The processor fetches memory in lines of at least this size.
const CACHE_LINE_BYTES: usize = 64;
/// The lines at the start of a row that are prefetched. A lookup may need only few values of a wide row.
const LINES_TOUCHED: usize = 4;

/// A packed row.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct PackedRow(Box<[u8]>);

/// Everything about a row but its values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RowHeader<'a> {
    /// The canonical bytes of the key.
    pub(crate) key: &'a [u8],
    /// What the rows of its table are compared by.
    pub(crate) rank: Rank,
    /// Whether the rank has a created time that the row lacks.
    pub(crate) is_undated: bool,
    pub(crate) visible_at: TimestampUs,
    pub(crate) deleted: bool,
}

/// The values of a row. If there is no row, or if it has no visible values, there are no cells.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cells<'a> {
    cells: &'a [u8],
    /// The values of varying length.
    varying: &'a [u8],
}

impl PackedRow {
    /// A tombstone that ranks below every row: a key without rows.
    pub(crate) fn nothing(key: &[u8]) -> Self {
        let rank = Rank {
            event_time: TimestampUs::MIN,
            created_time: None,
            commit_time: TimestampUs::MIN,
            ordinal: i64::MIN,
        };
        Self::tombstone(&RowHeader {
            key,
            rank,
            is_undated: false,
            visible_at: TimestampUs::MIN,
            deleted: true,
        })
    }

    /// A row without values.
    pub(crate) fn tombstone(header: &RowHeader<'_>) -> Self {
        Self(header.begin(0).into())
    }

    /// The row of a key as another node sent it. `None` if the bytes are not a row of that key.
    pub(crate) fn received(bytes: &[u8], key: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER {
            return None;
        }
        let row = Self(bytes.into());
        let cells = HEADER + row.key_bytes();
        let end = cells + u32::from_le_bytes(row.part(CELL_BYTES)) as usize;
        (row.0.get(HEADER..cells) == Some(key) && end <= row.0.len()).then_some(row)
    }

    /// The bytes to send to another node.
    pub(crate) fn into_bytes(self) -> Bytes {
        self.0.into()
    }

    /// Tells the node that gets this row that it may keep a copy.
    pub(crate) fn mark_as_lasting(&mut self) {
        if let Some(flags) = self.0.get_mut(FLAGS) {
            *flags |= IS_LASTING;
        }
    }

    pub(crate) fn is_lasting(&self) -> bool {
        self.flags() & IS_LASTING != 0
    }

    /// The canonical bytes of the key.
    pub(crate) fn key(&self) -> &[u8] {
        let key = self.0.get(HEADER..HEADER + self.key_bytes());
        key.expect("invariant: `begin` writes the whole key")
    }

    /// When the row becomes visible to lookups. It wins from then on, until a row of higher rank is visible.
    pub(crate) fn visible_at(&self) -> TimestampUs {
        self.time(VISIBLE_AT)
    }

    pub(crate) fn event_time(&self) -> TimestampUs {
        self.time(EVENT_TIME)
    }

    pub(crate) fn commit_time(&self) -> TimestampUs {
        self.time(COMMIT_TIME)
    }

    pub(crate) fn created_time(&self) -> Option<TimestampUs> {
        self.rank().created_time.filter(|_| self.flags() & IS_UNDATED == 0)
    }

    /// What the rows of its table are compared by.
    pub(crate) fn rank(&self) -> Rank {
        let has_created_time = self.flags() & HAS_CREATED_TIME != 0;
        Rank {
            event_time: self.event_time(),
            created_time: has_created_time.then(|| self.time(CREATED_TIME)),
            commit_time: self.commit_time(),
            ordinal: self.time(ORDINAL).0,
        }
    }

    /// Whether the row is a tombstone.
    pub(crate) fn is_deleted(&self) -> bool {
        self.flags() & IS_DELETED != 0
    }

    /// Whether this is [`Self::nothing`].
    pub(crate) fn is_nothing(&self) -> bool {
        self.commit_time() == TimestampUs::MIN
    }

    /// The values.
    pub(crate) fn cells(&self) -> Cells<'_> {
        let start = HEADER + self.key_bytes();
        let end = start + u32::from_le_bytes(self.part(CELL_BYTES)) as usize;
        let parts = self.0.get(start..end).zip(self.0.get(end..));
        let (cells, varying) =
            parts.expect("invariant: `begin` writes all cells, and `received` checks their length");
        Cells { cells, varying }
    }

    /// The size in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Reads a byte of each of the first cache lines, and the last byte, to prefetch their memory while other rows are looked up.
    pub(crate) fn touch(&self) -> u8 {
        let starts = self.0.iter().step_by(CACHE_LINE_BYTES).take(LINES_TOUCHED);
        starts.fold(self.0.last().copied().unwrap_or(0), |sum, byte| sum ^ *byte)
    }

    fn key_bytes(&self) -> usize {
        u16::from_le_bytes(self.part(KEY_BYTES)).into()
    }

    fn flags(&self) -> u8 {
        let [flags] = self.part(FLAGS);
        flags
    }

    fn time(&self, at: usize) -> TimestampUs {
        TimestampUs(i64::from_le_bytes(self.part(at)))
    }

    fn part<const N: usize>(&self, at: usize) -> [u8; N] {
        let part = self.0.get(at..).and_then(|rest| rest.first_chunk());
        *part.expect("invariant: `begin` writes the whole header")
    }
}

impl<'a> RowHeader<'a> {
    /// The header of a stored row in a table with this order and visibility.
    pub(crate) fn new(
        key: &'a [u8],
        stored: Rank,
        deleted: bool,
        order: RowOrder,
        visibility: &Visibility,
    ) -> Self {
        let rank = order.key(stored, &visibility.corrections);
        let is_undated = rank.created_time != stored.created_time;
        Self { key, rank, is_undated, visible_at: visibility.visible_at(&stored), deleted }
    }

    /// Starts a row with cells of zeros.
    fn begin(&self, cell_bytes: usize) -> Vec<u8> {
        let Rank { event_time, created_time, commit_time, ordinal } = self.rank;
        let mut flags = if created_time.is_some() { HAS_CREATED_TIME } else { 0 };
        if self.is_undated {
            flags |= IS_UNDATED;
        }
        if self.deleted {
            flags |= IS_DELETED;
        }
        let mut bytes = Vec::with_capacity(HEADER + self.key.len() + cell_bytes);
        for time in [self.visible_at, event_time, created_time.unwrap_or_default(), commit_time] {
            bytes.extend_from_slice(&time.0.to_le_bytes());
        }
        bytes.extend_from_slice(&ordinal.to_le_bytes());
        // The cells take at most 17 bytes for each of some ten thousand features, and a key at most `limits::KEY_BYTES`.
        bytes.extend_from_slice(&(cell_bytes as u32).to_le_bytes());
        bytes.extend_from_slice(&(self.key.len() as u16).to_le_bytes());
        bytes.push(flags);
        bytes.extend_from_slice(self.key);
        bytes.resize(bytes.len() + cell_bytes, 0);
        bytes
    }
}

impl<'a> Cells<'a> {
    /// No values.
    pub(crate) const EMPTY: Self = Self { cells: &[], varying: &[] };

    /// The value of a cell of fixed size; `None` if it is null.
    pub(crate) fn fixed<const N: usize>(&self, cell: &Cell) -> Option<&'a [u8; N]> {
        // A row that was written before the view had this feature may have the byte with its null bit, but no cell.
        let nulls = self.cells.get(cell.nulls)?;
        if nulls & cell.null_bit != 0 {
            return None;
        }
        self.cells.get(cell.at..)?.first_chunk()
    }

    /// The value of a cell that refers to a value of varying length; `None` if it is null.
    #[inline]
    pub(crate) fn varying(&self, cell: &Cell) -> Option<&'a [u8]> {
        let [a, b, c, d, e, f, g, h] = *self.fixed::<8>(cell)?;
        let (start, length) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes([e, f, g, h]));
        self.varying.get(start as usize..)?.get(..length as usize)
    }
}

impl fmt::Debug for PackedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("PackedRow");
        debug.field("rank", &self.rank()).field("visible_at", &self.visible_at());
        debug.field("deleted", &self.is_deleted()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cache_line_of_a_small_row_is_left_untouched() {
        const BYTES: usize = 150;
        let is_touched = |position: &usize| {
            let mut bytes = vec![0_u8; BYTES];
            bytes[*position] = 1;
            PackedRow(bytes.into()).touch() == 1
        };
        let touched: Vec<usize> = (0..BYTES).filter(is_touched).collect();
        assert_eq!(touched, [0, 64, 128, 149]);
    }
}
