//! The pages of a row table, which says what erasures and retentions have left of the loads and seals of one history
//! (`docs/formats/record.md#row-tables`).
//!
//! A load or seal is known by its *place*: its position in the ledger, without the genesis records at the start. A restore adds such a
//! record, so positions change, and places do not.

use lineate_types::Hash;
use minicbor::{Decode, Encode};

/// The predicate of the assertion whose value is a page.
pub const ROW_TABLE: &str = "row_table";
/// The most entries of a page, and the most spans. Together they fit into a sealed text.
const PAGE_ITEMS: usize = 25_000;

/// Some loads and seals of one history, as ascending ranges of places with both ends. Other records in a range do not count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct PlaceSpans(#[n(0)] Vec<(u64, u64)>);

/// How the hash of the remaining rows is connected to the hash from their arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum HashOrigin {
    /// The rows matched each hash when the next one replaced it.
    #[n(0)]
    Compared,
    /// They were once hashed without such a comparison.
    #[n(1)]
    Unverified,
    /// They did not match. They never get another hash.
    #[n(2)]
    Changed,
}

/// What is left of a load or seal that has lost some of its rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RowTableEntry {
    /// The place of its record.
    #[n(0)]
    pub place: u64,
    /// The number of the remaining rows. Without a hash, there may be fewer.
    #[n(1)]
    pub rows: u64,
    /// What the hash proves.
    #[n(2)]
    pub origin: HashOrigin,
    /// The logical hash of the remaining rows.
    #[n(3)]
    pub hash: Option<Hash>,
}

/// A part of a row table, stored as one sealed text.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RowTablePage {
    /// The loads and seals that have lost some rows, ascending.
    #[n(0)]
    pub entries: Vec<RowTableEntry>,
    /// Those that have lost all rows.
    #[n(1)]
    pub emptied: PlaceSpans,
}

impl PlaceSpans {
    /// Selects among the ascending places of all loads and seals of a history.
    pub fn select(places: &[u64], is_selected: impl Fn(u64) -> bool) -> Self {
        let stretches = places.split(|place| !is_selected(*place));
        Self(stretches.filter_map(|stretch| Some((*stretch.first()?, *stretch.last()?))).collect())
    }

    /// Whether a load or seal of the history is among them.
    pub fn contains(&self, place: u64) -> bool {
        let next = self.0.partition_point(|(_, last)| *last < place);
        self.0.get(next).is_some_and(|(first, _)| *first <= place)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl RowTablePage {
    /// Divides a table into pages, and encodes them.
    pub fn encode_all(entries: &[RowTableEntry], emptied: &PlaceSpans) -> Vec<Vec<u8>> {
        let pages = entries.len().max(emptied.0.len()).div_ceil(PAGE_ITEMS);
        let encode = |number: usize| {
            let page = Self {
                entries: entries.chunks(PAGE_ITEMS).nth(number).unwrap_or_default().to_vec(),
                emptied: PlaceSpans(emptied.0.chunks(PAGE_ITEMS).nth(number).unwrap_or_default().to_vec()),
            };
            minicbor::to_vec(page).expect("invariant: writing to a vector cannot fail")
        };
        (0..pages).map(encode).collect()
    }

    /// Reads a page. `None` if the text is none.
    pub fn read(text: &[u8]) -> Option<Self> {
        minicbor::decode(text).ok()
    }

    /// The entry of a load or seal.
    pub fn entry(&self, place: u64) -> Option<RowTableEntry> {
        let found = self.entries.binary_search_by_key(&place, |entry| entry.place).ok()?;
        Some(self.entries[found])
    }
}

#[cfg(test)]
mod tests {
    use lineate_types::limits;

    use super::*;

    #[test]
    fn spans_have_exactly_the_selected_places() {
        let places = [0, 1, 3, 4, 7, 9];
        for selection in 0..1_u64 << 10 {
            let is_selected = |place: u64| (selection >> place) & 1 == 1;
            let spans = PlaceSpans::select(&places, is_selected);
            assert_eq!(places.map(|place| spans.contains(place)), places.map(is_selected));
            assert!(!spans.contains(10), "a later load is never among them");
        }
    }

    #[test]
    fn golden_bytes_of_a_page() {
        let entry = RowTableEntry { place: 9, rows: 3, origin: HashOrigin::Changed, hash: None };
        let pages = RowTablePage::encode_all(&[entry], &PlaceSpans::select(&[2, 4, 6], |_| true));
        assert_eq!(pages, [[0x82, 0x81, 0x83, 9, 3, 2, 0x81, 0x82, 2, 6]]);
    }

    #[test]
    fn the_largest_page_fits_into_a_sealed_text() {
        let hash = Some(Hash::of(b"rows"));
        let entry = RowTableEntry { place: u64::MAX, rows: u64::MAX, origin: HashOrigin::Compared, hash };
        let entries = vec![entry; PAGE_ITEMS + 1];
        let pages = RowTablePage::encode_all(&entries, &PlaceSpans(vec![(u64::MAX, u64::MAX); PAGE_ITEMS]));
        assert!(pages[0].len() <= limits::SEALED_TEXT_BYTES);
        assert_eq!(RowTablePage::read(&pages[1]).expect("a page").entries, [entry]);
    }
}
