//! The rows that answer the labels of a window for one view, and the values of its features in the order of the labels.

use std::{
    iter,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{
    array::{
        Array, ArrayData, ArrayRef, AsArray, BooleanBufferBuilder, RecordBatch, make_array, new_empty_array,
        new_null_array,
    },
    buffer::{Buffer, NullBuffer},
    compute::concat,
    datatypes::{ArrowNativeType, DataType, Field, Int32Type, SchemaRef},
};
use lineate_node::KeyLists;
use lineate_segment::{
    row_bytes::RowSizes,
    run::{batch_bytes, column_bytes},
};
use lineate_types::{Pooling, limits};

use super::{
    matches::{MatchedRun, RunMatches},
    memory::Room,
    nested::values_at,
    numbered_texts::NumberedTexts,
    placement::{Distribution, Placement, TILE_ROWS},
};
use crate::Result;

/// The answers of a view.
pub(super) struct Answers {
    /// Each run with its rows that answer labels.
    runs: Vec<(MatchedRun, Vec<u32>)>,
    placement: Placement,
    /// For each tile, which labels have an answer. `None` if all have one.
    answered: Vec<Option<NullBuffer>>,
    labels: usize,
    /// If the keys come from lists, the other fields are about their elements instead of the labels.
    lists: Option<Arc<KeyLists>>,
}

/// Receives the values of a column, a few thousand labels at a time.
pub(super) type Take<'t> = &'t mut dyn FnMut(&ArrayRef) -> Result<()>;

/// Buffers that are reused for the next columns, because the first write to fresh memory is slow.
#[derive(Default)]
pub(super) struct Buffers(Mutex<Vec<Vec<u64>>>);

/// Rows of one run that were gathered together.
struct Part {
    /// With one column.
    rows: RecordBatch,
    sizes: RowSizes,
}

/// Makes the results of lists from the values of their elements, which come in batches.
struct ListResults<'l> {
    lists: &'l KeyLists,
    field: &'l Field,
    /// The first list without a result.
    next: usize,
    /// The values of its elements, if a batch has ended among them.
    waiting: ArrayRef,
}

/// Bytes that are gathered at once, roughly.
const GATHER_BYTES: usize = limits::TRAINING_BATCH_BYTES;
/// Why a label is in its tile.
const IN_TILE: &str = "invariant: answers belong to labels of the window";
/// Why a part exists.
const PLACED: &str = "invariant: a place has the number of a part";

impl Answers {
    /// Determines where the values of some matches go, for a window with this many labels.
    pub(super) fn new(matches: Vec<RunMatches>, labels: usize) -> Self {
        let placement = Placement::new(labels, matches.iter().flat_map(|run| run.labels.iter().copied()));
        let tiles = tiles_of(labels).enumerate();
        let answered = tiles.map(|(tile, rows)| nulls_except(rows, placement.rows(tile))).collect();
        let runs = matches.into_iter().map(|matches| (matches.run, matches.rows)).collect();
        Self { runs, placement, answered, labels, lists: None }
    }

    /// Like [`Self::new`], for a view whose keys can come from lists. Then the matches are those of their elements.
    pub(super) fn with_lists(matches: Vec<RunMatches>, labels: usize, lists: Option<Arc<KeyLists>>) -> Self {
        let matched = lists.as_ref().map_or(labels, |lists| lists.elements().len());
        Self { lists, ..Self::new(matches, matched) }
    }

    /// If the keys come from lists, the number of labels with an answer for any element.
    pub(super) fn answered_lists(&self) -> Option<u64> {
        let is_answered = |element: usize| {
            let of_tile = self.answered.get(element / TILE_ROWS).expect(IN_TILE);
            of_tile.as_ref().is_none_or(|answered| answered.is_valid(element % TILE_ROWS))
        };
        Some(self.lists.as_ref()?.spans().filter(|elements| elements.clone().any(is_answered)).count() as u64)
    }

    /// Gathers the values of a feature for all labels. `feature` is its name and type in storage. `lists` are those that were matched,
    /// with the pool of the feature.
    ///
    /// # Errors
    /// A segment is missing or damaged, the memory budget is exceeded, or `take` failed.
    pub(super) fn gather(
        &self,
        feature: &SchemaRef,
        lists: Option<&KeyLists>,
        buffers: &Buffers,
        room: &Room,
        take: Take<'_>,
    ) -> Result<()> {
        let Some(lists) = lists else { return self.gather_matched(feature, buffers, room, take) };
        let field = feature.field(0);
        let mut results = ListResults::new(lists, field);
        if self.labels == 0 {
            return take(&lists.results(0..lists.lists(), field, &results.waiting)?);
        }
        if *field.data_type() == DataType::Utf8
            && matches!(lists.pooling(), Pooling::Distinct | Pooling::Mode)
        {
            return self.count_texts(feature, lists, buffers, room, take);
        }
        self.gather_matched(feature, buffers, room, &mut |more| match results.add(more)? {
            Some(complete) => take(&complete),
            None => Ok(()),
        })
    }

    /// Computes the pool `distinct` or `mode` of texts from their numbers.
    fn count_texts(
        &self,
        feature: &SchemaRef,
        lists: &KeyLists,
        buffers: &Buffers,
        room: &Room,
        take: Take<'_>,
    ) -> Result<()> {
        let mut column = self.placement.distribute(buffers.take());
        let (parts, bytes) = self.read_parts(feature, &mut column, room)?;
        let values: Vec<&dyn Array> = parts.iter().map(|part| part.rows.column(0).as_ref()).collect();
        let texts = NumberedTexts::of(&values);
        let field = Field::new(feature.field(0).name(), DataType::Int32, true);
        let mut results = ListResults::new(lists, &field);
        for (tile, elements) in tiles_of(self.labels).enumerate() {
            let rows = column.tile(tile).map(|(element, place)| (element, (part_of(place), row_of(place))));
            let Some(complete) = results.add(&texts.column(elements, rows))? else { continue };
            if lists.pooling() == Pooling::Distinct {
                take(&complete)?;
                continue;
            }
            let places = texts.places(complete.as_primitive::<Int32Type>());
            for places in small_batches(&places, &parts) {
                take(&values_at(&values, places)?)?;
            }
        }
        room.release(bytes);
        buffers.put(column.into_words());
        Ok(())
    }

    /// Gathers a value for everything that was matched: labels, or the elements of their lists.
    fn gather_matched(
        &self,
        feature: &SchemaRef,
        buffers: &Buffers,
        room: &Room,
        take: Take<'_>,
    ) -> Result<()> {
        let mut column = self.placement.distribute(buffers.take());
        match feature.field(0).data_type().primitive_width() {
            Some(4) => self.gather_words::<u32>(feature, &mut column, |word| word as u32, take)?,
            Some(8) => self.gather_words::<u64>(feature, &mut column, |word| word, take)?,
            _ => self.gather_parts(feature, &mut column, room, take)?,
        }
        buffers.put(column.into_words());
        Ok(())
    }

    /// Like [`Self::gather`], into one array.
    pub(super) fn column(&self, feature: &SchemaRef, buffers: &Buffers, room: &Room) -> Result<ArrayRef> {
        let mut parts: Vec<ArrayRef> = Vec::new();
        self.gather(feature, self.lists.as_deref(), buffers, room, &mut |values| {
            parts.push(values.clone());
            room.take(column_bytes(values))
        })?;
        let parts: Vec<&dyn Array> = parts.iter().map(AsRef::as_ref).collect();
        Ok(if parts.is_empty() { new_null_array(feature.field(0).data_type(), 0) } else { concat(&parts)? })
    }

    /// Gathers values of four or eight bytes.
    fn gather_words<Word: ArrowNativeType + Into<u64>>(
        &self,
        feature: &SchemaRef,
        column: &mut Distribution<'_>,
        word: fn(u64) -> Word,
        take: Take<'_>,
    ) -> Result<()> {
        for (run, rows) in &self.runs {
            let values = run.gather(rows, feature)?.column(0).to_data();
            let words = values.buffer::<Word>(0).iter().take(values.len());
            let nulls = values.nulls().filter(|nulls| nulls.null_count() > 0);
            column.add(words.map(|word| (*word).into()), nulls);
        }
        for ((tile, labels), answered) in tiles_of(self.labels).enumerate().zip(&self.answered) {
            let mut values = vec![Word::default(); labels];
            for (label, value) in column.tile(tile) {
                *values.get_mut(label).expect(IN_TILE) = word(value);
            }
            let values = ArrayData::builder(feature.field(0).data_type().clone())
                .len(labels)
                .add_buffer(Buffer::from_vec(values))
                .nulls(with_nulls(answered.as_ref(), labels, column.nulls(tile)))
                .build()?;
            take(&make_array(values))?;
        }
        Ok(())
    }

    /// Gathers values of any type. A row that answers many labels is read once, because it can be large.
    fn gather_parts(
        &self,
        feature: &SchemaRef,
        column: &mut Distribution<'_>,
        room: &Room,
        take: Take<'_>,
    ) -> Result<()> {
        let (parts, bytes) = self.read_parts(feature, column, room)?;
        let values: Vec<&dyn Array> = parts.iter().map(|part| part.rows.column(0).as_ref()).collect();
        for (tile, labels) in tiles_of(self.labels).enumerate() {
            let mut places = vec![(0, 0); labels];
            for (label, place) in column.tile(tile) {
                *places.get_mut(label).expect(IN_TILE) = (part_of(place), row_of(place));
            }
            for places in small_batches(&places, &parts) {
                take(&values_at(&values, places)?)?;
            }
        }
        room.release(bytes);
        Ok(())
    }

    /// Reads each row that answers, and adds the places of all answers to `column`. Also returns the bytes that it took from `room`.
    fn read_parts(
        &self,
        feature: &SchemaRef,
        column: &mut Distribution<'_>,
        room: &Room,
    ) -> Result<(Vec<Part>, usize)> {
        // Labels without an answer get the null of the first part.
        let null = new_null_array(feature.field(0).data_type(), 1);
        let mut parts = vec![Part::of(RecordBatch::try_new(feature.clone(), vec![null])?)];
        for (run, rows) in &self.runs {
            column.add(gather_run(run, rows, feature, room, &mut parts)?.into_iter(), None);
        }
        let bytes = parts.iter().skip(1).map(|part| batch_bytes(&part.rows)).sum::<usize>();
        Ok((parts, bytes))
    }
}

impl<'l> ListResults<'l> {
    fn new(lists: &'l KeyLists, field: &'l Field) -> Self {
        Self { lists, field, next: 0, waiting: new_empty_array(field.data_type()) }
    }

    /// Takes the values of the next elements, and returns the results of the lists that they complete.
    fn add(&mut self, more: &ArrayRef) -> Result<Option<ArrayRef>> {
        let values = if self.waiting.is_empty() {
            more.clone()
        } else {
            concat(&[self.waiting.as_ref(), more.as_ref()])?
        };
        let (complete, used) = self.lists.complete(self.next, values.len());
        (self.next, self.waiting) = (complete.end, values.slice(used, values.len() - used));
        if complete.is_empty() {
            return Ok(None);
        }
        Ok(Some(self.lists.results(complete, self.field, &values.slice(0, used))?))
    }
}

/// The number of labels in each tile of a window.
fn tiles_of(labels: usize) -> impl Iterator<Item = usize> {
    (0..labels).step_by(TILE_ROWS).map(move |start| TILE_ROWS.min(labels - start))
}

/// Marks all rows as null except some. Returns `None` if that leaves no null.
fn nulls_except(rows: usize, valid: impl Iterator<Item = usize>) -> Option<NullBuffer> {
    let mut bits = BooleanBufferBuilder::new(rows);
    bits.append_n(rows, false);
    valid.for_each(|row| bits.set_bit(row, true));
    Some(NullBuffer::new(bits.finish())).filter(|nulls| nulls.null_count() > 0)
}

/// Marks more rows as null, besides those that are.
fn with_nulls(
    nulls: Option<&NullBuffer>,
    rows: usize,
    more: impl ExactSizeIterator<Item = usize>,
) -> Option<NullBuffer> {
    if more.len() == 0 {
        return nulls.cloned();
    }
    let mut bits = BooleanBufferBuilder::new(rows);
    match nulls {
        Some(nulls) => bits.append_buffer(nulls.inner()),
        None => bits.append_n(rows, true),
    }
    more.for_each(|row| bits.set_bit(row, false));
    Some(NullBuffer::new(bits.finish()))
}

/// Gathers the rows of a run, in parts of a few megabytes. Returns the place of each.
fn gather_run(
    run: &MatchedRun,
    rows: &[u32],
    feature: &SchemaRef,
    room: &Room,
    parts: &mut Vec<Part>,
) -> Result<Vec<u64>> {
    let mut places = Vec::with_capacity(rows.len());
    gather_distinct(run, rows, feature, GATHER_BYTES, &mut |rows, gathered| {
        room.take(batch_bytes(&gathered))?;
        places.extend(rows.into_iter().map(|row| place(parts.len(), row as usize)));
        parts.push(Part::of(gathered));
        Ok(())
    })?;
    Ok(places)
}

/// Gathers rows of a run, each of them once, in batches of roughly the given size. `rows` must be sorted. `take` receives each batch,
/// and the positions in it of the next elements of `rows`.
pub(super) fn gather_distinct(
    run: &MatchedRun,
    rows: &[u32],
    schema: &SchemaRef,
    bytes_at_once: usize,
    take: &mut dyn FnMut(Vec<u32>, RecordBatch) -> Result<()>,
) -> Result<()> {
    let mut distinct = rows.to_vec();
    distinct.dedup();
    let rows_at_once = (bytes_at_once / run.row_bytes(schema).max(1)).max(1);
    let mut waiting: Vec<&[u32]> = distinct.rchunks(rows_at_once).collect();
    let mut wanted = rows.iter().peekable();
    while let Some(rows) = waiting.pop() {
        let gathered = match run.gather(rows, schema) {
            Err(lineate_segment::Error::LimitExceeded { .. }) if rows.len() > 1 => {
                let (first, second) = rows.split_at(rows.len() / 2);
                waiting.extend([second, first]);
                continue;
            }
            gathered => gathered?,
        };
        let mut places = Vec::with_capacity(rows.len());
        for (place, row) in (0..).zip(rows) {
            while wanted.next_if(|next| *next == row).is_some() {
                places.push(place);
            }
        }
        take(places, gathered)?;
    }
    Ok(())
}

/// The place of a value in one word: the number of its part, and its row there. Both are less than the number of rows of a spine,
/// which fits in 32 bits.
fn place(part: usize, row: usize) -> u64 {
    (part as u64) << u32::BITS | row as u64
}

fn part_of(place: u64) -> usize {
    (place >> u32::BITS) as usize
}

fn row_of(place: u64) -> usize {
    place as u32 as usize
}

/// Splits the places of a tile, so that the values of each batch have few bytes. A single value can have more.
fn small_batches<'p>(
    mut places: &'p [(usize, usize)],
    parts: &[Part],
) -> impl Iterator<Item = &'p [(usize, usize)]> {
    iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |(part, row): &&(usize, usize)| {
            bytes += parts.get(*part).expect(PLACED).sizes.get(*row);
            bytes <= limits::TRAINING_BATCH_BYTES as u64
        };
        let fitting = places.iter().take_while(fits).count().max(1);
        let (batch, later) = places.split_at_checked(fitting)?;
        places = later;
        Some(batch)
    })
}

impl Part {
    fn of(rows: RecordBatch) -> Self {
        Self { sizes: RowSizes::of(&rows), rows }
    }
}

impl Buffers {
    fn take(&self) -> Vec<u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).pop().unwrap_or_default()
    }

    fn put(&self, buffer: Vec<u64>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(buffer);
    }
}
