//! The fuzz target of segments. The first byte of an input says what the others are: rows to write and read back, or the two blobs of
//! a segment. Those are read as they are, or with checksums that fit, so that the decoders behind the checksums get them.

use arrow::{array::RecordBatch, compute::concat_batches};
use lineate_harness::fuzz::Target;
use lineate_segment::{
    Error, Segment, SegmentInfo,
    run::{KeyRef, RowSource, WantedTimes},
    schema::ViewSchema,
    segment::CommitSource,
};
use lineate_storage::blob::{BlobStore, MemBlobs};
use lineate_types::{ErrorKind, HasKind, TimestampUs};

use super::{assert_bits_equal, wide::*, write};
use crate::fixture::{Commit, Row, bulk_run, view};

const ROWS: u8 = 0;
const DAMAGED: u8 = 1;
const FORGED: u8 = 2;
const KINDS: u8 = 3;

/// See `docs/formats/segment.md`.
const CHECKSUM_BLOCK_BYTES: usize = 16 * 1024;
const FOOTER_BYTES: usize = 68;

/// A valid segment.
struct Original {
    info: SegmentInfo,
    /// The Parquet file, and then the key index.
    bytes: Vec<u8>,
    rows: RecordBatch,
}

#[test]
fn fuzz_segments() {
    let some_rows: Vec<u8> = (0..120_u8).map(|byte| byte.wrapping_mul(37)).collect();
    let (narrow, wide, blobs) = (view(true), wide_view(), MemBlobs::new());
    let run = bulk_run(&Commit { time: 5, rows: rows_of(&some_rows) }, &narrow, 7);
    let infos = [
        write(&blobs, &narrow, &run, CommitSource::Manifest).committed_at(TimestampUs(5)),
        write(&blobs, &wide, &wide_run(&wide, 9, 9), CommitSource::Column),
    ];
    let originals = infos.map(|info| {
        let bytes = [info.segment, info.key_index].map(|hash| blobs.read(&hash).expect("whole")).concat();
        Original { rows: read_all(&blobs, &info).expect("whole"), info, bytes }
    });
    let mut seeds = vec![[&[ROWS], some_rows.as_slice()].concat()];
    for (number, kind) in [(0, DAMAGED), (0, FORGED), (0, FORGED), (1, FORGED)] {
        seeds.push([&[number * KINDS + kind], originals[usize::from(number)].bytes.as_slice()].concat());
    }
    let check = |input: &[u8]| {
        let Some((first, bytes)) = input.split_first() else { return String::new() };
        match first % KINDS {
            ROWS => check_rows(bytes),
            kind => check_blobs(&originals[usize::from(first / KINDS % 2)], bytes, kind == FORGED),
        }
    };
    Target { name: "segments", seeds, dictionary: &[], short_run: 200, check: &check }.run();
}

/// Rows are read as they were written.
fn check_rows(bytes: &[u8]) -> String {
    let (rows, view, blobs) = (rows_of(bytes), view(true), MemBlobs::new());
    if rows.is_empty() {
        return String::new();
    }
    let numbers: Vec<u32> = (0..rows.len() as u32).collect();
    let run = bulk_run(&Commit { time: 5, rows }, &view, 7);
    let info = write(&blobs, &view, &run, CommitSource::Column);
    let found = read_all(&blobs, &info).expect("just written");
    assert_eq!(found.schema().fields(), ViewSchema::of(&view).stored(true).fields());
    assert_bits_equal(&found, &run.gather(&numbers, &found.schema()).expect("in memory"));
    let keys = Segment::open(&blobs, &info).and_then(|segment| segment.keys()).expect("just written");
    assert_eq!(keys.keys(), run.run_keys().keys());
    format!("rows {} {}", "x".repeat(info.rows.ilog2() as usize), info.tombstones > 0)
}

/// A row for every six bytes.
fn rows_of(bytes: &[u8]) -> Vec<Row> {
    // Numbers of every magnitude, so that differences between them overflow.
    let number = |byte: u8| i64::from(byte.cast_signed()).rotate_left(u32::from(byte % 8) * 8);
    let row = |(id, [origin, flight, event, created, value, flags]): (i64, &[u8; 6])| Row {
        origin: char::from(*origin).to_string().repeat(usize::from(flags / 8)),
        flight: number(*flight),
        event_time: number(*event) >> 8,
        created_time: (flags & 1 == 0).then(|| number(*created) >> 8),
        deleted: flags & 2 == 0,
        value: (flags & 4 == 0).then(|| number(*value)),
        id,
    };
    (0..).zip(bytes.as_chunks().0).map(row).collect()
}

/// Damage is noticed, or changes nothing. Forged blobs may have other rows.
fn check_blobs(original: &Original, bytes: &[u8], is_forged: bool) -> String {
    let (file, index) = bytes.split_at(bytes.len().saturating_sub(original.info.key_index_bytes as usize));
    let (mut index, blobs) = (index.to_vec(), MemBlobs::new());
    if is_forged {
        forge_checksums(file, &mut index);
    }
    let [segment, key_index] = [file, &index].map(|bytes| blobs.put(bytes).expect("room").hash);
    let info = SegmentInfo { segment, key_index, segment_bytes: file.len() as u64, ..original.info.clone() };
    match read_all(&blobs, &info) {
        Ok(rows) if is_forged => format!("forged {}", rows == original.rows),
        Ok(rows) => {
            assert_bits_equal(&rows, &original.rows);
            "whole".to_owned()
        }
        Err(cause) => {
            // To the reader, a column with a forged name or type is one that the caller is wrong about.
            let is_wrong_column = is_forged && cause.to_string().starts_with("column `");
            assert!(cause.kind() == ErrorKind::Corrupt || is_wrong_column, "{cause}");
            cause.to_string()
        }
    }
}

/// Reads a segment in every way, checks that the ways agree, and returns its rows.
fn read_all(blobs: &MemBlobs, info: &SegmentInfo) -> Result<RecordBatch, Error> {
    let segment = Segment::open(blobs, info)?;
    let (schema, rows) = (segment.stored_schema().clone(), info.rows as u32);
    schema.fields().iter().for_each(|field| _ = segment.value_range(field));
    segment.pages(&schema);

    let keys = segment.keys()?;
    assert_eq!(keys.rows(), rows as usize);
    let some_keys: Vec<KeyRef<'_>> = keys.keys().iter().step_by(3).collect();
    for (position, found) in (0..).step_by(3).zip(segment.key_rows(&some_keys)?) {
        // A forged directory can hide a key.
        assert!(found.is_empty() || (found.start as usize..found.end as usize) == keys.rows_of(position));
    }
    segment.keys_of(some_keys.iter().copied())?;
    segment.keys_for(&some_keys[some_keys.len() / 2..], WantedTimes::All)?;

    let some_rows: Vec<u32> = (1..rows).step_by(3).collect();
    assert_eq!(segment.gather(&some_rows, &schema)?.num_rows(), some_rows.len());
    let gathered = segment.gather(&(0..rows).collect::<Vec<_>>(), &schema)?;
    let mut batches = Vec::new();
    segment.read_rows(0..rows, &schema, 64, |batch| {
        batches.push(batch.clone());
        Ok::<_, Error>(())
    })?;
    // Gathering decodes plain pages itself, and a scan leaves them to the library.
    let scanned = concat_batches(&schema, &batches)?;
    for (one, other) in gathered.columns().iter().zip(scanned.columns()) {
        assert_eq!(one, other, "gathered rows differ from scanned ones");
    }
    Ok(gathered)
}

/// Rewrites the size of the file and all checksums in a key index, as far as it has its layout.
fn forge_checksums(file: &[u8], index: &mut [u8]) -> Option<()> {
    let number = |index: &[u8], at: usize, width: usize| {
        let bytes = index.get(at..at.checked_add(width)?)?;
        Some(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    };
    let put = |index: &mut [u8], at: usize, checksum: u32| {
        *index.get_mut(at..)?.first_chunk_mut()? = checksum.to_le_bytes();
        Some(())
    };
    let footer = index.len().checked_sub(FOOTER_BYTES)?;
    let (checksums, mut entry) = (number(index, footer, 8)?, number(index, footer + 8, 8)?);
    put(index, footer + 16, file.len() as u32);
    for (at, block) in (checksums..entry).step_by(4).zip(file.chunks(CHECKSUM_BLOCK_BYTES)) {
        put(index, at, crc32c::crc32c(block));
    }
    while entry < footer {
        let (offset, bytes) = (number(index, entry + 8, 8)?, number(index, entry + 16, 4)?);
        let block = index.get(offset..).and_then(|rest| rest.get(..bytes));
        put(index, entry + 20, block.map_or(0, crc32c::crc32c));
        entry += 26 + number(index, entry + 24, 2)?;
    }
    put(index, footer + 48, index.get(checksums..footer).map_or(0, crc32c::crc32c));
    put(index, footer + 52, crc32c::crc32c(&index[footer..footer + 52]))
}
