//! Gives the Parquet decoder only pages of lists and maps that have all their repetition levels.
//!
//! The library refuses a page with too few of them when it reads its rows, but never ends when it skips them.

use std::{sync::Arc, vec};

use bytes::Buf;
use parquet::{
    arrow::arrow_reader::RowGroups,
    basic::Encoding,
    column::page::{Page, PageIterator, PageMetadata, PageReader},
    errors::{ParquetError, Result},
    file::{
        metadata::{ParquetMetaData, RowGroupMetaData},
        serialized_reader::SerializedPageReader,
    },
};

use super::{fixed_values::varint, read_ahead::ReadAhead};

/// Some row groups of a segment.
pub(super) struct CheckedGroups<'a> {
    pub(super) file: Arc<ReadAhead>,
    pub(super) metadata: &'a ParquetMetaData,
    pub(super) groups: Vec<usize>,
}

/// The chunks of a column in these row groups.
struct Chunks(vec::IntoIter<Result<Box<dyn PageReader>>>);

/// The pages of a chunk.
struct CheckedPages {
    pages: SerializedPageReader<ReadAhead>,
    /// The bits of a repetition level. A column that does not repeat has none.
    level_bits: usize,
}

impl RowGroups for CheckedGroups<'_> {
    fn num_rows(&self) -> usize {
        self.row_groups().map(|group| group.num_rows() as usize).sum()
    }

    fn column_chunks(&self, leaf: usize) -> Result<Box<dyn PageIterator>> {
        let chunks = self.groups.iter().zip(self.row_groups()).map(|(number, group)| {
            let index = self.metadata.page_index().and_then(|index| index.offset_index(*number, leaf));
            let (chunk, locations) = (group.column(leaf), index.map(|index| index.page_locations().clone()));
            let pages =
                SerializedPageReader::new(self.file.clone(), chunk, group.num_rows() as usize, locations)?;
            let level_bits = (i16::BITS - chunk.column_descr().max_rep_level().leading_zeros()) as usize;
            Ok(Box::new(CheckedPages { pages, level_bits }) as Box<dyn PageReader>)
        });
        Ok(Box::new(Chunks(chunks.collect::<Vec<_>>().into_iter())))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(self.groups.iter().map(|group| self.metadata.row_group(*group)))
    }

    fn metadata(&self) -> &ParquetMetaData {
        self.metadata
    }
}

impl Iterator for Chunks {
    type Item = Result<Box<dyn PageReader>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next()
    }
}

impl PageIterator for Chunks {}

impl Iterator for CheckedPages {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}

impl PageReader for CheckedPages {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        match self.pages.get_next_page()? {
            Some(page) if self.level_bits > 0 && !has_all_levels(&page, self.level_bits) => {
                Err(ParquetError::General("a page has fewer repetition levels than values".to_owned()))
            }
            page => Ok(page),
        }
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        self.pages.peek_next_page()
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.pages.skip_next_page()
    }

    fn at_record_boundary(&mut self) -> Result<bool> {
        self.pages.at_record_boundary()
    }
}

fn has_all_levels(page: &Page, bits: usize) -> bool {
    let mut bytes = page.buffer().as_ref();
    let length = match page {
        Page::DictionaryPage { .. } => return true,
        Page::DataPage { rep_level_encoding: Encoding::RLE, .. } => bytes.try_get_u32_le().ok(),
        Page::DataPage { .. } => None,
        Page::DataPageV2 { rep_levels_byte_len, .. } => Some(*rep_levels_byte_len),
    };
    let levels = length.and_then(|length| bytes.get(..length as usize));
    levels.is_some_and(|levels| count_levels(levels, bits) >= u64::from(page.num_values()))
}

/// Counts the levels of runs of equal and of packed ones, up to the first run that is empty or not whole.
fn count_levels(mut runs: &[u8], bits: usize) -> u64 {
    let mut levels = 0;
    while let Ok(header @ 2..) = varint(&mut runs) {
        let count = (header >> 1) as usize;
        let (count, bytes) =
            if header & 1 == 1 { (count * 8, count * bits) } else { (count, bits.div_ceil(8)) };
        let Some(later) = runs.get(bytes..) else { break };
        (runs, levels) = (later, levels + count as u64);
    }
    levels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_levels_of_whole_runs_are_counted() {
        // Five equal levels, then two groups of eight packed ones.
        let runs = [5 << 1, 1, 2 << 1 | 1, 0xaa, 0xbb];
        assert_eq!(count_levels(&runs, 1), 21);
        assert_eq!(count_levels(&runs, 2), 5, "levels of two bits need four bytes");
        assert_eq!(count_levels(&runs[..4], 1), 5);
        assert_eq!(count_levels(&[&runs[..2], &[0], &runs[2..]].concat(), 1), 5, "an empty run ends them");
    }
}
