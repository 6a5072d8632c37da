//! Lists whose elements are keys. Lookups and training sets find a row for each element, and then make their results with this code.

use std::{iter, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, ListArray, UInt32Array},
    buffer::{NullBuffer, OffsetBuffer},
    compute::take,
    datatypes::Field,
};
use lineate_aggregate::pooled_averages;
use lineate_types::{Name, Pooling, limits};

use crate::{Error, Result};

/// A list of keys for each of some labels or entities. Internal.
#[doc(hidden)]
#[derive(Debug)]
pub struct KeyLists {
    pooling: Pooling,
    /// The elements of all lists, back to back. A null list has none.
    elements: ArrayRef,
    /// Where the elements of each list start, followed by their number.
    starts: Vec<usize>,
    nulls: Option<NullBuffer>,
}

impl KeyLists {
    /// Takes the values of a feature.
    ///
    /// # Errors
    /// Returns an error if they are not lists. That would be a bug.
    pub fn new(lists: &ArrayRef, pooling: Pooling) -> Result<Self> {
        let wrong = || Error::Internal(format!("keys come from {}, which is not a list", lists.data_type()));
        let lists = lists.as_list_opt::<i32>().ok_or_else(wrong)?;
        let (mut places, mut starts) = (Vec::new(), vec![0]);
        let offsets = lists.value_offsets();
        for (row, (start, end)) in offsets.iter().zip(offsets.iter().skip(1)).enumerate() {
            if lists.is_valid(row) {
                places.extend(*start as u32..*end as u32);
            }
            starts.push(places.len());
        }
        let elements = take(lists.values(), &UInt32Array::from(places), None)?;
        Ok(Self { pooling, elements, starts, nulls: lists.nulls().cloned() })
    }

    /// Checks that no list is longer than [`limits::LISTED_KEYS`]. `alias` names the view that is looked up.
    ///
    /// # Errors
    /// Returns an error if one is.
    pub fn check_lengths(&self, alias: &Name) -> Result<()> {
        match self.lengths(0..self.lists()).find(|length| *length > limits::LISTED_KEYS) {
            None => Ok(()),
            Some(length) => Err(Error::Invalid(format!(
                "`{alias}` takes its keys from a list with {length} elements, but the limit is {}; store shorter lists, or take the \
                 keys from a `last_k`",
                limits::LISTED_KEYS
            ))),
        }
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
        if values.len() != self.start(lists.end) - self.start(lists.start) {
            return Err(wrong());
        }
        match self.pooling {
            Pooling::List => {
                let nulls = self.nulls.as_ref().map(|nulls| nulls.slice(lists.start, lists.len()));
                let item = Arc::new(feature.clone().with_name("item"));
                let offsets = OffsetBuffer::from_lengths(self.lengths(lists));
                Ok(Arc::new(ListArray::try_new(item, offsets, values.clone(), nulls)?))
            }
            Pooling::Avg => pooled_averages(values, self.lengths(lists)).ok_or_else(wrong),
            _ => Err(wrong()),
        }
    }

    fn lengths(&self, lists: Range<usize>) -> impl Iterator<Item = usize> {
        lists.map(|list| self.start(list + 1) - self.start(list))
    }

    fn start(&self, list: usize) -> usize {
        *self.starts.get(list).expect("invariant: callers name one of the lists, or their end")
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::Int64Array,
        datatypes::{DataType, Int64Type},
    };

    use super::*;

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
        let lists = KeyLists::new(&column, Pooling::List).expect("lists");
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
