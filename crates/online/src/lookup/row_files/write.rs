//! Chooses the rows of a file from its sources, some buckets at a time.

use std::{error::Error, ops::Range, sync::Arc};

use lineate_segment::{
    Rank,
    matcher::Visibility,
    run::{KeyRef, KeyTable, RowSource, RunKeys},
    versions::RowOrder,
};
use lineate_types::TimestampUs;
use tokio_util::sync::CancellationToken;

use super::{SPARE_BYTES, Wanted};
use crate::{
    lookup::{
        Online,
        events::rows_from,
        fill::{bucket_steps, in_steps},
        low_priority::{Turns, with_low_priority},
    },
    moment::Moment,
    row_files::{Basis, FileRow, FileWriter, RowFiles},
    skyline::{FOREVER, Skyline},
    table::Table,
};

/// A key with more rows or bytes is left out. Its rows fill pages, so segments are as quick for it.
const KEY_ROWS: usize = 4_096;
const KEY_BYTES: usize = 256 * 1024;
/// The approximate size of the values that are read at a time.
const BYTES_AT_ONCE: usize = 16 * 1024 * 1024;
/// The rows of each source that are written at a time: a few pages, which stay in the cache of the processor.
const SOURCE_ROWS_AT_ONCE: u64 = 8_192;

/// A failure only means that there is no file, so nothing depends on its kind.
type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Which rows of a key a file has.
enum Choice {
    /// Those that can win from a time on.
    Winners(RowOrder, Visibility, TimestampUs),
    /// Those from an event time on.
    Events(TimestampUs),
}

/// Some buckets of a source.
struct Part {
    source: Arc<dyn RowSource>,
    keys: Arc<RunKeys>,
    row_bytes: usize,
}

/// The number of a part, and the position of a key in it.
type KeyPlace = (usize, usize);

#[derive(Clone, Copy)]
struct ChosenRow {
    rank: Rank,
    deleted: bool,
    part: usize,
    row: u32,
}

/// Keys whose values are not read yet.
#[derive(Default)]
struct Chosen<'k> {
    /// Each with its place in `rows`.
    keys: Vec<(KeyRef<'k>, Range<usize>)>,
    rows: Vec<ChosenRow>,
    bytes: usize,
}

impl Online {
    pub(super) fn write_file(
        &self,
        files: &RowFiles,
        wanted: &Wanted,
        now: &Moment,
        has_other_work: &dyn Fn() -> bool,
        stop: &CancellationToken,
    ) -> Result<()> {
        let Wanted { table, contents, base, withdrawn } = wanted;
        let choice = match table {
            Table::Rows(history) => {
                let served = history.visibility(now.corrections.clone());
                Choice::Winners(
                    history.order,
                    Visibility { withdrawals: withdrawn.clone(), ..served },
                    contents.from,
                )
            }
            Table::Events(_) => Choice::Events(contents.from),
        };
        let (blobs, buckets) = (&self.replica.blobs, contents.range.buckets());
        let go_on = |bytes: usize| -> Result<()> {
            match () {
                () if stop.is_cancelled() => Err("the node stops".into()),
                () if !blobs.has_spare_space(2 * SPARE_BYTES + bytes as u64) => {
                    Err("the disk has no space to spare".into())
                }
                () => Ok(()),
            }
        };
        let check_sources = || -> Result<()> {
            let is_right = contents.sources.successors(&self.replica.rows()).is_some();
            match is_right {
                true => go_on(0),
                false => Err("a segment was replaced".into()),
            }
        };
        // After the sources were chosen, so that it has the columns of all of them.
        let basis = Basis::of(table, &now.corrections);
        if base.as_ref().is_some_and(|base| !base.basis.serves(&basis)) {
            return Err("the table has changed".into());
        }
        files.write(contents.clone(), basis, |writer| {
            let is_new = |info: &&_| base.as_ref().is_none_or(|base| !base.stands_for(info));
            let new: Vec<_> = contents.sources.iter().filter(is_new).collect();
            let pin = blobs.pin();
            // Once they are open, they may be compacted.
            if !contents.sources.are_in(&self.replica.rows()) {
                return Err("a segment was replaced".into());
            }
            go_on(0)?;
            let segments = new
                .iter()
                .map(|info| blobs.open_segment(info))
                .collect::<lineate_replica::Result<Vec<_>>>()?;
            drop(pin);
            let rows: u64 = new.iter().map(|info| info.share_of(&buckets).len() as u64).sum();
            let columns = writer.packer().schema().clone();
            let mut write_step = |buckets: Range<u16>| {
                let mut sources: Vec<Arc<dyn RowSource>> =
                    segments.iter().map(|segment| segment.clone() as _).collect();
                let (mut left_out, turns) = (KeyTable::default(), Turns::new());
                if let Some(base) = base {
                    let (run, keys) =
                        base.read_buckets(&buckets).inspect_err(|error| base.note_failed_read(error))?;
                    sources.push(Arc::new(run));
                    left_out = keys;
                }
                let part = |source: Arc<dyn RowSource>| -> Result<Part> {
                    turns.give_way();
                    Ok(Part {
                        keys: source.keys_in(buckets.clone())?,
                        row_bytes: source.row_bytes(&columns),
                        source,
                    })
                };
                let parts = sources.into_iter().map(part).collect::<Result<Vec<_>>>()?;
                write_buckets(writer, &parts, &left_out, &buckets, &choice, &turns, go_on)
            };
            let rows = rows + base.as_ref().map_or(0, |base| base.weight());
            let rows_at_once = SOURCE_ROWS_AT_ONCE * (new.len() as u64 + u64::from(base.is_some())).max(1);
            for some in bucket_steps(buckets.clone(), rows) {
                let share = rows * some.len() as u64 / buckets.len() as u64;
                with_low_priority(|| {
                    in_steps(some, share.div_ceil(rows_at_once)).try_for_each(&mut write_step)
                })??;
                check_sources()?;
                if has_other_work() {
                    return Err("other work waits".into());
                }
            }
            Ok(())
        })
    }
}

/// `go_on` is asked before some bytes are written.
fn write_buckets(
    writer: &mut FileWriter,
    parts: &[Part],
    left_out: &KeyTable,
    buckets: &Range<u16>,
    choice: &Choice,
    turns: &Turns,
    go_on: impl Fn(usize) -> Result<()>,
) -> Result<()> {
    let mut all: Vec<(KeyRef<'_>, Option<KeyPlace>)> = left_out.iter().map(|key| (key, None)).collect();
    for (number, part) in parts.iter().enumerate() {
        let keys = part.keys.keys();
        let positions = keys.first_of_bucket(buckets.start)..keys.first_of_bucket(buckets.end);
        all.extend(positions.filter_map(|position| Some((keys.get(position)?, Some((number, position))))));
    }
    // This sort merges the ascending pieces.
    all.sort_by_key(|(key, _)| *key);
    let mut chosen = Chosen::default();
    for places in turns.during(all.chunk_by(|one, next| one.0 == next.0)) {
        let (Some((key, first)), start) = (places.first(), chosen.rows.len()) else { continue };
        let held = places.iter().filter_map(|(_, place)| {
            place.and_then(|(number, position)| Some((number, parts.get(number)?.keys.as_ref(), position)))
        });
        let has_all = first.is_some() && choice.choose(held, &mut chosen.rows);
        let rows = chosen.rows.get_mut(start..).unwrap_or_default();
        rows.sort_unstable_by_key(|row| row.rank);
        let bytes =
            rows.iter().filter_map(|row| parts.get(row.part)).map(|part| part.row_bytes).sum::<usize>();
        if !has_all || (bytes > KEY_BYTES && rows.len() > 1) {
            chosen.rows.truncate(start);
        } else if rows.is_empty() {
            continue;
        } else {
            chosen.bytes += bytes;
        }
        chosen.keys.push((*key, start..chosen.rows.len()));
        if chosen.bytes >= BYTES_AT_ONCE {
            go_on(chosen.bytes)?;
            std::mem::take(&mut chosen).write(writer, parts, turns)?;
        }
    }
    go_on(chosen.bytes)?;
    chosen.write(writer, parts, turns)
}

impl Choice {
    /// Adds the rows of a key, given its position in each part that has it. Returns false if there are too many.
    fn choose<'p>(
        &self,
        held: impl Iterator<Item = (usize, &'p RunKeys, usize)>,
        rows: &mut Vec<ChosenRow>,
    ) -> bool {
        match self {
            Self::Winners(order, visibility, from) => {
                let key = |rank| order.key(rank, &visibility.corrections);
                let of_parts = held.map(|(part, keys, position)| {
                    Skyline::of_run(keys, position, *order, visibility, *from, KEY_ROWS)
                        .map(|row| (part, row))
                });
                let skyline = Skyline::merge(of_parts.collect(), key, *from, KEY_ROWS);
                rows.extend(skyline.rows.iter().map(|row| {
                    let (part, number) = row.place;
                    ChosenRow { rank: row.rank, deleted: row.deleted, part, row: number }
                }));
                skyline.until == FOREVER
            }
            Self::Events(oldest) => {
                let end = rows.len() + KEY_ROWS;
                for (part, keys, position) in held {
                    let entries = rows_from(keys, position, *oldest);
                    if rows.len() + entries.len() > end {
                        return false;
                    }
                    rows.extend(entries.map(|index| ChosenRow {
                        rank: keys.rank(index),
                        deleted: keys.is_deleted(index),
                        part,
                        row: keys.row_number(position, index),
                    }));
                }
                true
            }
        }
    }
}

impl Chosen<'_> {
    fn write(self, writer: &mut FileWriter, parts: &[Part], turns: &Turns) -> Result<()> {
        let packer = writer.packer();
        let mut order: Vec<(usize, u32, usize)> =
            self.rows.iter().enumerate().map(|(at, row)| (row.part, row.row, at)).collect();
        order.sort_unstable();
        let mut packed = Vec::new();
        for rows in
            order.chunk_by(|one, next| one.0 == next.0).filter(|_| !packer.schema().fields().is_empty())
        {
            let part = rows.first().and_then(|(part, ..)| parts.get(*part)).ok_or("a row has no source")?;
            let numbers: Vec<u32> = rows.iter().map(|(_, row, _)| *row).collect();
            let batch = part.source.gather(&numbers, packer.schema())?;
            turns.give_way();
            packed.push(packer.pack(&batch)?);
        }
        let mut values: Vec<&[u8]> = vec![&[]; self.rows.len()];
        for ((.., at), bytes) in order.iter().zip(packed.iter().flat_map(|rows| rows.iter())) {
            *values.get_mut(*at).ok_or("values have no row")? = bytes;
        }
        for (key, place) in turns.during(self.keys.into_iter()) {
            let rows = self
                .rows
                .get(place.clone())
                .into_iter()
                .flatten()
                .zip(values.get(place).into_iter().flatten());
            writer.add(
                key,
                rows.map(|(row, values)| FileRow { rank: row.rank, deleted: row.deleted, values }),
            )?;
        }
        Ok(())
    }
}
