//! Lists whose elements are keys. Lookups and training sets find a row for each element, and then make their results with this code.
//!
//! The map of a `count` with `by` stands for the list in which each key occurs that often. For a pool, it has one element for each key.

use std::{iter, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, ListArray, UInt32Array},
    buffer::{NullBuffer, OffsetBuffer, ScalarBuffer},
    compute::{cast, take},
    datatypes::{Field, Int64Type},
};
use lineate_aggregate::{PooledGroups, pooled};
use lineate_segment::schema::{arrow_type, lineate_type};
use lineate_types::{KeyType, Name, Pooling, limits};

use crate::{Error, Result};

/// A list of keys for each of some labels or entities.
#[derive(Debug, Clone)]
pub struct KeyLists {
    pooling: Pooling,
    /// The elements of all lists, back to back. A null list has none.
    elements: ArrayRef,
    /// How often each element occurs, if they are the keys of maps.
    counts: Option<ScalarBuffer<i64>>,
    /// Where the elements of each list start, followed by their number.
    starts: Vec<usize>,
    nulls: Option<NullBuffer>,
}

impl KeyLists {
    /// Like [`Self::of`], but the keys of maps stay texts.
    ///
    /// # Errors
    /// Those of [`Self::of`].
    pub fn new(lists: &ArrayRef, pooling: Pooling) -> Result<Self> {
        Self::of(lists, KeyType::String, pooling)
    }

    /// Takes the values of a feature. The keys of maps are converted to `key_type`.
    ///
    /// # Errors
    /// Returns an error if they are neither lists nor maps. That would be a bug.
    pub fn of(lists: &ArrayRef, key_type: KeyType, pooling: Pooling) -> Result<Self> {
        let (offsets, keys, counts) = match (lists.as_list_opt::<i32>(), lists.as_map_opt()) {
            (Some(lists), _) => (lists.value_offsets(), lists.values(), None),
            (None, Some(maps)) => (maps.value_offsets(), maps.keys(), Some(maps.values())),
            (None, None) => {
                return Err(Error::Internal(format!(
                    "keys come from {}, which is not a list",
                    lists.data_type()
                )));
            }
        };
        let nulls = lists.nulls().cloned();
        let spans =
            offsets.iter().zip(offsets.iter().skip(1)).enumerate().map(|(row, (start, end))| {
                if lists.is_valid(row) { *start as u32..*end as u32 } else { 0..0 }
            });
        let starts = starts_of(spans.clone().map(|span| span.len()));
        // Usually all entries belong to the lists, and need no copy.
        let places = (starts.last() != Some(&keys.len()))
            .then(|| UInt32Array::from(spans.flatten().collect::<Vec<u32>>()));
        let used = |entries: &ArrayRef| match &places {
            Some(places) => take(entries, places, None),
            None => Ok(entries.clone()),
        };
        let Some(counts) = counts else {
            return Ok(Self { pooling, elements: used(keys)?, counts: None, starts, nulls });
        };
        let elements = cast(&used(keys)?, &arrow_type(&key_type.data_type()))?;
        // An erasure also searches copies of maps, and only needs their keys.
        let counts = used(counts)?.as_primitive_opt::<Int64Type>().map(|counts| counts.values().clone());
        Ok(Self { pooling, elements, counts, starts, nulls })
    }

    /// What is returned for each list.
    pub fn pooling(&self) -> Pooling {
        self.pooling
    }

    /// The same lists with another pool.
    #[must_use]
    pub fn with_pooling(&self, pooling: Pooling) -> Self {
        Self { pooling, ..self.clone() }
    }

    /// Checks that no list is longer than [`limits::LISTED_KEYS`]. `alias` names the view that is looked up.
    ///
    /// # Errors
    /// Returns an error if one is.
    pub fn check_lengths(&self, alias: &Name) -> Result<()> {
        self.checked_elements(alias).map(drop)
    }

    /// Returns the number of elements after [`Self::expanded`].
    ///
    /// # Errors
    /// Those of [`Self::check_lengths`].
    pub fn checked_elements(&self, alias: &Name) -> Result<usize> {
        let Some(length) = self.expanded_lengths().find(|length| *length > limits::LISTED_KEYS) else {
            return Ok(self.expanded_lengths().sum());
        };
        let advice = match self.counts {
            Some(_) => "add a `pool`, which takes each key of a `count` once",
            None => "store shorter lists, or take the keys from a `last_k`",
        };
        Err(Error::Invalid(format!(
            "`{alias}` takes its keys from a list with {length} elements, but the limit is {}; {advice}",
            limits::LISTED_KEYS
        )))
    }

    /// Repeats the keys of maps if there is no pool, because the results then have a place for each occurrence. Check the lengths first.
    ///
    /// # Errors
    /// Returns an error if the keys have over 2 GiB.
    pub fn expanded(self) -> Result<Self> {
        let Some(counts) = self.repetitions() else { return Ok(self) };
        let places =
            counts.iter().zip(0_u32..).flat_map(|(count, place)| iter::repeat_n(place, *count as usize));
        let elements = take(&self.elements, &UInt32Array::from(places.collect::<Vec<u32>>()), None)?;
        let starts = starts_of(self.expanded_lengths());
        Ok(Self { elements, counts: None, starts, ..self })
    }

    /// The number of lists.
    pub fn lists(&self) -> usize {
        self.starts.len() - 1
    }

    /// Whether a list is null.
    pub fn is_null(&self, list: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(list))
    }

    /// The elements of all lists.
    pub fn elements(&self) -> &ArrayRef {
        &self.elements
    }

    /// For each list, the positions of its elements.
    pub fn spans(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.lists()).map(|list| self.start(list)..self.start(list + 1))
    }

    /// For each element, the number of its list.
    pub fn owners(&self) -> impl Iterator<Item = usize> {
        self.lengths(0..self.lists()).enumerate().flat_map(|(list, length)| iter::repeat_n(list, length))
    }

    /// Returns the lists from `first` on that are complete with so many elements, and the number of their elements.
    pub fn complete(&self, first: usize, elements: usize) -> (Range<usize>, usize) {
        let start = self.start(first);
        let end = self.starts.partition_point(|next| *next <= start + elements) - 1;
        (first..end, self.start(end) - start)
    }

    /// Returns the result of each of some lists, given the value of a feature for each of their elements.
    ///
    /// # Errors
    /// Returns an error if the values have another type or number. That would be a bug.
    pub fn results(&self, lists: Range<usize>, feature: &Field, values: &ArrayRef) -> Result<ArrayRef> {
        let wrong = || Error::Internal(format!("the values of `{}` do not fit their keys", feature.name()));
        let first = self.start(lists.start);
        if values.len() != self.start(lists.end) - first || self.repetitions().is_some() {
            return Err(wrong());
        }
        if self.pooling == Pooling::List {
            let nulls = self.nulls.as_ref().map(|nulls| nulls.slice(lists.start, lists.len()));
            let item = Arc::new(feature.clone().with_name("item"));
            let offsets = OffsetBuffer::from_lengths(self.lengths(lists));
            return Ok(Arc::new(ListArray::try_new(item, offsets, values.clone(), nulls)?));
        }
        let rows_of = |list: usize| {
            (!self.is_null(list)).then(|| self.start(list) - first..self.start(list + 1) - first)
        };
        let rows: Vec<Option<Range<usize>>> = lists.map(rows_of).collect();
        let counts = self.counts.as_deref().map(|counts| counts.split_at(first).1);
        let data_type = lineate_type(feature).ok_or_else(wrong)?;
        Ok(pooled(self.pooling, &data_type, values, PooledGroups { rows: &rows, counts })?)
    }

    /// The counts, if the elements are still to be repeated.
    fn repetitions(&self) -> Option<&[i64]> {
        self.counts.as_deref().filter(|_| self.pooling == Pooling::List)
    }

    fn expanded_lengths(&self) -> impl Iterator<Item = usize> {
        self.spans().map(|span| match self.repetitions().and_then(|counts| counts.get(span.clone())) {
            Some(counts) => counts.iter().sum::<i64>() as usize,
            None => span.len(),
        })
    }

    fn lengths(&self, lists: Range<usize>) -> impl Iterator<Item = usize> {
        lists.map(|list| self.start(list + 1) - self.start(list))
    }

    fn start(&self, list: usize) -> usize {
        *self.starts.get(list).expect("invariant: callers name one of the lists, or their end")
    }
}

/// Where each of some consecutive lists starts, followed by their end.
fn starts_of(lengths: impl Iterator<Item = usize>) -> Vec<usize> {
    let ends = lengths.scan(0, |end: &mut usize, length| {
        *end += length;
        Some(*end)
    });
    iter::once(0).chain(ends).collect()
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{Int64Array, MapArray},
        datatypes::DataType,
    };

    use super::*;

    #[test]
    fn keys_of_maps_are_only_repeated_without_a_pool() {
        let counts = Int64Array::from(vec![20_000, 2, 1, 3]);
        let maps = MapArray::new_from_strings(["1", "-7", "10", "5"].into_iter(), &counts, &[0, 1, 3, 4]);
        let maps: ArrayRef = Arc::new(maps.expect("maps"));
        let alias = Name::new("articles").expect("a name");
        let integers = |values: &ArrayRef| values.as_primitive::<Int64Type>().values().to_vec();

        let summed = KeyLists::of(&maps, KeyType::Int64, Pooling::Sum).expect("maps");
        assert_eq!(summed.checked_elements(&alias).expect("few keys"), 4);
        let field = Field::new("price", DataType::Int64, true);
        let sums = summed.results(1..3, &field, &summed.elements().slice(1, 3)).expect("fits");
        assert_eq!(integers(&sums), [-4, 15]);
        assert!(summed.with_pooling(Pooling::List).checked_elements(&alias).is_err());

        let listed = KeyLists::of(&maps.slice(1, 2), KeyType::Int64, Pooling::List).expect("maps");
        let listed = listed.expanded().expect("few keys");
        assert_eq!(integers(listed.elements()), [-7, -7, 10, 5, 5, 5]);
        assert_eq!(listed.spans().collect::<Vec<_>>(), [0..3, 3..6]);
    }

    #[test]
    fn lists_are_complete_once_all_their_elements_have_values() {
        // The first list is sliced off, and the null one has an element.
        let field = Arc::new(Field::new("item", DataType::Int64, true));
        let (offsets, nulls) =
            (OffsetBuffer::from_lengths([1, 2, 1, 0, 3]), vec![true, true, false, true, true]);
        let all = ListArray::new(
            field.clone(),
            offsets,
            Arc::new(Int64Array::from_iter_values(0..7)),
            Some(nulls.into()),
        );
        let column: ArrayRef = Arc::new(all.slice(1, 4));
        let lists = KeyLists::of(&column, KeyType::Int64, Pooling::List).expect("lists");
        assert_eq!(lists.elements().as_primitive::<Int64Type>().values().to_vec(), [1, 2, 4, 5, 6]);
        assert_eq!(lists.owners().collect::<Vec<_>>(), [0, 0, 3, 3, 3]);
        assert_eq!(
            [1, 2, 4, 5].map(|count| lists.complete(0, count)),
            [(0..0, 0), (0..3, 2), (0..3, 2), (0..4, 5)]
        );
        assert_eq!(lists.complete(3, 3), (3..4, 3));
        let results = lists.results(1..4, &field, &lists.elements().slice(2, 3)).expect("fits");
        assert_eq!(results.as_list::<i32>(), &all.slice(2, 3));
    }
}
