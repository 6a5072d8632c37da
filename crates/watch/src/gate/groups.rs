//! The groups of a ranking: the rows that have the same value in one column, such as the candidates of a request.
//!
//! Invariant: a group is only measured as a whole. Among fewer candidates, every ranking looks better.

use std::collections::{HashMap, HashSet};

use arrow::{
    array::Array,
    row::{RowConverter, SortField},
};
use lineate_statistics::Kind;
use lineate_types::{Hash, limits::TEST_SET_GROUPS};

use super::test_rows::{TestRows, position_of};
use crate::{Result, invalid, unreadable};

/// The groups of the rows that have a label.
pub(super) struct Groups {
    /// The number of each row's group.
    of_rows: Vec<u32>,
    /// How many rows each group has.
    sizes: Vec<u32>,
}

impl Groups {
    /// Reads a column. `is_labelled` says for each of its rows whether it counts. Blocks.
    pub(super) fn read(rows: &TestRows, name: &str, is_labelled: &[bool]) -> Result<Self> {
        let mut groups = Self { of_rows: Vec::new(), sizes: Vec::new() };
        let (mut numbers, mut marks) =
            (HashMap::<Hash, u32>::new(), is_labelled.iter().copied().zip(1_u64..));
        visit_ids(rows, name, |id| {
            let Some((true, row)) = marks.next() else { return Ok(()) };
            let Some(id) = id else {
                return Err(invalid(format!(
                    "row {row} has a label but no `{name}`; each such row needs a group"
                )));
            };
            let next = numbers.len() as u32;
            groups.add(*numbers.entry(id).or_insert(next));
            check_count(name, numbers.len())
        })?;
        Ok(groups)
    }

    /// Adds a row to a known group, or to the next one.
    fn add(&mut self, group: u32) {
        self.of_rows.push(group);
        match self.sizes.get_mut(group as usize) {
            Some(size) => *size += 1,
            None => self.sizes.push(1),
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.sizes.len() as u64
    }

    /// Orders the positions of some rows by their groups, and returns the rows of each. `None` if they lack a row of one of these groups.
    pub(super) fn whole<'r>(&self, rows: &'r mut [u32]) -> Option<Vec<&'r [u32]>> {
        let group = |row: &u32| self.of_rows.get(*row as usize).copied();
        rows.sort_unstable_by_key(group);
        let is_whole = |rows: &[u32]| {
            let size = rows.first().and_then(group).and_then(|group| self.sizes.get(group as usize));
            size.is_some_and(|size| *size as usize == rows.len())
        };
        let sorted: &'r [u32] = rows;
        let chunks = sorted.chunk_by(|left, right| group(left) == group(right));
        chunks.map(|rows| is_whole(rows).then_some(rows)).collect()
    }
}

/// Checks that no group of a part has rows in other parts. Blocks.
///
/// A split by time passes: the later rows of a group, such as a customer's, are all its candidates of that period.
pub(super) fn check_uncut(rows: &TestRows, name: &str) -> Result<()> {
    let split = rows.set.draft.spine.split.as_ref();
    let is_by_time = split.is_some_and(|split| split.rule.starts_with("time"));
    let Some(others) = rows.others().filter(|_| !is_by_time) else { return Ok(()) };
    let mut own = HashSet::<Hash>::new();
    visit_ids(rows, name, |id| {
        own.extend(id);
        check_count(name, own.len())
    })?;
    visit_ids(&others, name, |id| match id.is_some_and(|id| own.contains(&id)) {
        true => Err(invalid(format!(
            "the split puts rows of one `{name}` into different parts, and a ranking looks better among fewer rows; \
             split by time, or by a key that the rows of a group share"
        ))),
        false => Ok(()),
    })
}

/// Calls `visit` with a hash of each row's value in a column, or with `None` if it is null.
fn visit_ids(rows: &TestRows, name: &str, mut visit: impl FnMut(Option<Hash>) -> Result<()>) -> Result<()> {
    for batch in rows.batches(vec![position_of(&rows.set, name)?])? {
        let batch = batch?;
        let (column, data_type) = (batch.column(0), batch.column(0).data_type());
        // NaN would be a group of its own, and large ids may have been rounded to one.
        if data_type.is_floating() || Kind::of(data_type) == Kind::Nested {
            return Err(invalid(format!(
                "`{name}` has type {data_type}, which makes no groups; name a column with ids, such as integers or text"
            )));
        }
        let values = RowConverter::new(vec![SortField::new(data_type.clone())])
            .and_then(|converter| converter.convert_columns(batch.columns()))
            .map_err(unreadable)?;
        let nulls = column.logical_nulls();
        for at in 0..column.len() {
            let has_value = nulls.as_ref().is_none_or(|nulls| nulls.is_valid(at));
            visit(has_value.then(|| Hash::of(values.row(at).as_ref())))?;
        }
    }
    Ok(())
}

fn check_count(name: &str, groups: usize) -> Result<()> {
    if groups > TEST_SET_GROUPS {
        return Err(invalid(format!(
            "`{name}` makes more than {TEST_SET_GROUPS} groups; test on a sample of them"
        )));
    }
    Ok(())
}
