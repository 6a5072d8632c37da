//! Reads single values of fixed width from the pages of a column, without decoding the others.
//!
//! Training sets need some rows of every page. The Arrow reader is slow at this, because it decodes or skips each run of
//! rows on its own. Here the values of a page stay encoded, and the wanted ones are copied from their positions. This
//! works for the plain encoding, which segments use for fixed-width features. Other columns are left to the Arrow reader.

use std::sync::Arc;

use arrow::{
    array::{ArrayData, ArrayRef, NullBufferBuilder, make_array},
    buffer::Buffer,
    datatypes::{ArrowNativeType, DataType as ArrowType},
};
use bytes::{Buf, Bytes};
use parquet::{
    basic::{Encoding, Type},
    column::page::{Page, PageReader},
    errors::{ParquetError, Result as ParquetResult},
    file::{
        metadata::{ColumnChunkMetaData, ParquetMetaData},
        page_index::offset_index::PageLocation,
        serialized_reader::SerializedPageReader,
    },
};

use super::{checked_file::CheckedFile, read_ahead::ReadAhead};

/// If there is a wanted row for at least one in this many pages of a column chunk, all pages from the first to the last
/// wanted row are read in turn.
const PAGES_PER_WANTED: usize = 4;

/// A column whose values can be read one by one.
pub(super) struct FixedColumn<'a> {
    metadata: &'a ParquetMetaData,
    leaf: usize,
    data_type: &'a ArrowType,
    width: Width,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Width {
    Four,
    Eight,
}

impl<'a> FixedColumn<'a> {
    /// Returns `None` if the values of the column are not all of one fixed width, or not stored in the plain encoding.
    /// `root` is the position of the column in the schema.
    pub(super) fn new(metadata: &'a ParquetMetaData, root: usize, data_type: &'a ArrowType) -> Option<Self> {
        let schema = metadata.file_metadata().schema_descr();
        // Every root has a leaf, so the first leaf of a root is never before its position.
        let leaf = (root..schema.num_columns()).find(|leaf| schema.get_column_root_idx(*leaf) == root)?;
        let column = schema.column(leaf);
        let width = match column.physical_type() {
            Type::INT32 | Type::FLOAT => Width::Four,
            Type::INT64 | Type::DOUBLE => Width::Eight,
            _ => return None,
        };
        let is_plain = |chunk: &ColumnChunkMetaData| {
            chunk.dictionary_page_offset().is_none()
                && chunk.encodings().all(|encoding| matches!(encoding, Encoding::PLAIN | Encoding::RLE))
        };
        let is_suited = column.max_rep_level() == 0
            && column.max_def_level() <= 1
            && data_type.primitive_width() == Some(width.bytes())
            && metadata.row_groups().iter().all(|group| group.columns().get(leaf).is_some_and(is_plain));
        is_suited.then_some(Self { metadata, leaf, data_type, width })
    }

    /// The values of some rows, in non-decreasing order.
    ///
    /// # Errors
    /// The file cannot be read, or it is damaged.
    pub(super) fn take(&self, file: &CheckedFile, rows: &[u32]) -> ParquetResult<ArrayRef> {
        match self.width {
            Width::Four => self.take_words::<4, u32>(file, rows, u32::from_le_bytes),
            Width::Eight => self.take_words::<8, u64>(file, rows, u64::from_le_bytes),
        }
    }

    fn take_words<const BYTES: usize, Word: ArrowNativeType>(
        &self,
        file: &CheckedFile,
        rows: &[u32],
        word: impl Fn([u8; BYTES]) -> Word,
    ) -> ParquetResult<ArrayRef> {
        let mut words = Vec::with_capacity(rows.len());
        let mut nulls = NullBufferBuilder::new(rows.len());
        let (mut waiting, mut first_row) = (rows, 0_u64);
        for group in 0..self.metadata.num_row_groups() {
            let end = first_row + self.metadata.row_group(group).num_rows().max(0).unsigned_abs();
            let (here, later) = waiting.split_at(waiting.partition_point(|row| u64::from(*row) < end));
            if !here.is_empty() {
                self.visit_pages(file, group, first_row, here, |page, first, wanted| {
                    let (values, _) = page.values.as_chunks::<BYTES>();
                    let place = |row: &u32| (u64::from(*row) - first) as usize;
                    let value =
                        |place: usize| values.get(place).map(|bytes| word(*bytes)).ok_or_else(cut_short);
                    match &page.places {
                        None => {
                            nulls.append_n_non_nulls(wanted.len());
                            // If the last row has a value, all have one.
                            wanted.last().map(|last| value(place(last))).transpose()?;
                            let found = wanted.iter().map(|row| values.get(place(row)));
                            words.extend(
                                found.map(|bytes| bytes.map_or(Word::default(), |bytes| word(*bytes))),
                            );
                        }
                        Some(places) => {
                            for row in wanted {
                                let place = places.find(place(row))?;
                                nulls.append(place.is_some());
                                words.push(place.map_or(Ok(Word::default()), value)?);
                            }
                        }
                    }
                    Ok(())
                })?;
            }
            (waiting, first_row) = (later, end);
        }
        let column = ArrayData::builder(self.data_type.clone())
            .len(words.len())
            .add_buffer(Buffer::from_vec(words))
            .nulls(nulls.finish())
            .build()?;
        Ok(make_array(column))
    }

    /// Calls `visit` for each page that holds wanted rows, with the page, its first row, and the wanted rows.
    fn visit_pages(
        &self,
        file: &CheckedFile,
        group: usize,
        group_start: u64,
        mut wanted: &[u32],
        mut visit: impl FnMut(&PlainPage, u64, &[u32]) -> ParquetResult<()>,
    ) -> ParquetResult<()> {
        let chunk = self.metadata.row_group(group).column(self.leaf);
        let rows = self.metadata.row_group(group).num_rows().max(0).unsigned_abs();
        let pages = self.metadata.page_index().and_then(|index| index.offset_index(group, self.leaf));
        let pages: &Vec<PageLocation> =
            pages.ok_or_else(|| damaged("it has no offset index"))?.page_locations();
        let start_of = |page: usize| {
            let start = pages.get(page).map_or(rows, |page| page.first_row_index.max(0).unsigned_abs());
            group_start + start
        };
        let page_of = |row: &u32| {
            let starts = |page: &PageLocation| group_start + page.first_row_index.max(0).unsigned_abs();
            pages.partition_point(|page| starts(page) <= u64::from(*row)).saturating_sub(1)
        };
        let touched = wanted.first().zip(wanted.last());
        let touched = touched.and_then(|(first, last)| pages.get(page_of(first)..=page_of(last)));
        // With so many rows, most of the touched pages are wanted.
        let is_dense = wanted.len() >= pages.len() / PAGES_PER_WANTED;
        let in_turn = touched.filter(|_| is_dense).and_then(ReadAhead::range_of);
        let file = ReadAhead::new(file, in_turn.into_iter().collect());
        let is_nullable = chunk.column_descr().max_def_level() > 0;
        let mut reader =
            SerializedPageReader::new(Arc::new(file), chunk, rows as usize, Some(pages.clone()))?;
        for page in 0..pages.len() {
            let (first, end) = (start_of(page), start_of(page + 1));
            let (here, later) = wanted.split_at(wanted.partition_point(|row| u64::from(*row) < end));
            wanted = later;
            if here.is_empty() {
                reader.skip_next_page()?;
                continue;
            }
            if here.first().is_some_and(|row| u64::from(*row) < first) {
                return Err(damaged("its pages overlap"));
            }
            let page = reader.get_next_page()?.ok_or_else(cut_short)?;
            visit(&PlainPage::of(page, end.saturating_sub(first), is_nullable)?, first, here)?;
        }
        match wanted.is_empty() {
            true => Ok(()),
            false => Err(cut_short()),
        }
    }
}

impl Width {
    fn bytes(self) -> usize {
        match self {
            Self::Four => 4,
            Self::Eight => 8,
        }
    }
}

/// The values of a page, one after the other.
struct PlainPage {
    values: Bytes,
    /// `None` if no row is null.
    places: Option<Places>,
}

/// The positions of the values in a page with nulls.
struct Places {
    /// For [`WORD_ROWS`] each: which have a value, and the number of values before them.
    words: Vec<(u64, u32)>,
}

/// The number of rows whose levels are in one word.
const WORD_ROWS: usize = u64::BITS as usize;

impl PlainPage {
    fn of(page: Page, rows: u64, is_nullable: bool) -> ParquetResult<Self> {
        let (mut values, count, levels_bytes) = match page {
            Page::DataPage { buf: mut values, num_values, encoding: Encoding::PLAIN, .. } => {
                let levels_bytes = match is_nullable {
                    true => values.try_get_u32_le().map_err(|_| cut_short())?,
                    false => 0,
                };
                (values, num_values, levels_bytes)
            }
            Page::DataPageV2 { buf, num_values, encoding: Encoding::PLAIN, def_levels_byte_len, .. } => {
                (buf, num_values, def_levels_byte_len)
            }
            _ => return Err(damaged("a page has another encoding than its column")),
        };
        if u64::from(count) != rows {
            return Err(damaged("a page has other rows than the offset index says"));
        }
        if levels_bytes as usize > values.len() {
            return Err(cut_short());
        }
        let levels = values.split_to(levels_bytes as usize);
        let places = if is_nullable { Places::of(&levels, count as usize)? } else { None };
        Ok(Self { values, places })
    }
}

impl Places {
    /// Reads the levels of a page, which are runs of equal levels and of packed bits. Returns `None` if every row has a value.
    fn of(mut levels: &[u8], rows: usize) -> ParquetResult<Option<Self>> {
        let mut words = vec![(0_u64, 0_u32); rows.div_ceil(WORD_ROWS)];
        let mut row = 0;
        while row < rows {
            let header = varint(&mut levels)?;
            let (is_packed, count) = (header & 1 == 1, (header >> 1) as usize);
            if count == 0 {
                return Err(damaged("a page has an empty run of levels"));
            }
            // A run of equal levels has one byte, and eight packed levels have one, too.
            let bytes = if is_packed { count } else { 1 };
            let (run, later) = levels.split_at_checked(bytes).ok_or_else(cut_short)?;
            levels = later;
            if is_packed {
                for (place, bits) in (row..rows).step_by(8).zip(run) {
                    mark(&mut words, place, u64::from(*bits));
                }
                row += count * 8;
            } else {
                let end = rows.min(row + count);
                if run == [1] {
                    for place in (row..end).step_by(WORD_ROWS) {
                        mark(&mut words, place, u64::MAX >> (WORD_ROWS - WORD_ROWS.min(end - place)));
                    }
                } else if run != [0] {
                    return Err(damaged("a page has a level that its column does not have"));
                }
                row = end;
            }
        }
        // The last packed levels can be those of more rows than there are.
        if let Some((last, _)) = words.last_mut() {
            *last &= u64::MAX >> ((WORD_ROWS - rows % WORD_ROWS) % WORD_ROWS);
        }
        let mut values = 0;
        for (word, before) in &mut words {
            *before = values;
            values += word.count_ones();
        }
        Ok(((values as usize) < rows).then_some(Self { words }))
    }

    /// Returns the position of the value of a row, or `None` if it is null.
    fn find(&self, row: usize) -> ParquetResult<Option<usize>> {
        let (word, before) = *self.words.get(row / WORD_ROWS).ok_or_else(cut_short)?;
        let bit = 1_u64 << (row % WORD_ROWS);
        let earlier = (word & (bit - 1)).count_ones();
        Ok((word & bit != 0).then_some((before + earlier) as usize))
    }
}

/// Marks that rows from `row` on have a value, if their bits are set.
fn mark(words: &mut [(u64, u32)], row: usize, bits: u64) {
    let (place, bit) = (row / WORD_ROWS, row % WORD_ROWS);
    if let Some((word, _)) = words.get_mut(place) {
        *word |= bits << bit;
    }
    if bit > 0
        && let Some((next, _)) = words.get_mut(place + 1)
    {
        *next |= bits >> (WORD_ROWS - bit);
    }
}

pub(super) fn varint(bytes: &mut &[u8]) -> ParquetResult<u32> {
    let mut number = 0;
    for shift in (0..u32::BITS).step_by(7) {
        let byte = bytes.try_get_u8().map_err(|_| cut_short())?;
        number |= u32::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(damaged("a page has a run of levels that is too long"))
}

fn damaged(why: &str) -> ParquetError {
    ParquetError::General(why.to_owned())
}

fn cut_short() -> ParquetError {
    damaged("a page has fewer values than rows")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_of_runs_and_packed_bits_are_decoded() {
        // Five rows with a value, 16 packed ones, 60 nulls, then the first 19 of 24 packed ones.
        let (middle, last) = ([0b1010_0110_u8, 0xff], [0x80_u8, 0x01, 0xff]);
        let levels = [&[5_u8 << 1, 1, 2 << 1 | 1][..], &middle, &[60 << 1, 0, 3 << 1 | 1], &last].concat();
        let bits = |bytes: &[u8]| -> Vec<bool> {
            bytes.iter().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1)).collect()
        };
        let expected = [vec![true; 5], bits(&middle), vec![false; 60], bits(&last)].concat();
        let expected = &expected[..100];
        let places = Places::of(&levels, 100).expect("whole").expect("some are null");
        let mut values = 0;
        for (row, is_valid) in expected.iter().enumerate() {
            assert_eq!(places.find(row).expect("exists"), is_valid.then_some(values), "row {row}");
            values += usize::from(*is_valid);
        }
        assert_eq!(places.find(100).expect("padding"), None);
        assert!(places.find(128).is_err());
        assert!(Places::of(&levels, 106).is_err(), "there are only 105 levels");
        for rows in [1, 63, 64, 65, 70] {
            assert!(Places::of(&[0x8c, 0x01, 1], rows).expect("whole").is_none(), "{rows} rows have a value");
        }
        assert!(Places::of(&[0x8c, 0x01, 0], 70).expect("whole").is_some(), "all are null");
    }

    #[test]
    fn a_level_beyond_that_of_a_value_is_damage_and_not_null() {
        assert!(Places::of(&[6, 0], 3).is_ok_and(|places| places.is_some()));
        assert!(Places::of(&[6, 2], 3).is_err());
    }
}
