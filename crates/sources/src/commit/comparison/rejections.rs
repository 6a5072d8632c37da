//! Compares the rejected rows of a table with those that are stored. One with the same error and payload keeps its first place.

use std::ops::Range;

use arrow::{
    array::{AsArray, UInt64Array},
    compute::take_record_batch,
    datatypes::TimestampMicrosecondType,
};
use lineate_node::{Node, Result, sources::SourceFile};
use lineate_replica::read::ViewRows;
use lineate_segment::schema::ViewSchema;
use lineate_types::{TimestampUs, ViewDefinition, limits};
use tokio::runtime::Handle;

use super::{
    digests::{Fingerprint, fingerprints},
    sorter::{RecordSorter, SortedRecords},
    version::SpoolReader,
};
use crate::{
    commit::spool::Spool,
    messages::{RejectedChange, rejected_rows},
};

/// The columns with the error and the payload. The place and the time come before them.
const CONTENT: Range<usize> = 2..4;

/// Returns the new ones of the `spooled` rejections, after the removals of the `stored` ones that have ended, if those are wanted. Blocks.
pub(super) fn changed_rejections(
    node: &Node,
    view: &ViewDefinition,
    stored: &ViewRows,
    spooled: Option<&SourceFile>,
    removes: bool,
    name: String,
) -> Result<Option<SourceFile>> {
    let schema = ViewSchema::of(view);
    let columns: Vec<usize> = (0..CONTENT.end).collect();

    // Sort both sides by their contents.
    let mut old = RecordSorter::<3>::new(node);
    let mut first = 0_i64;
    stored.read(0..limits::BUCKETS, &columns, None, &mut |rows| {
        for (position, [high, low]) in (first..).zip(fingerprints(&rows, CONTENT)?) {
            old.push([high, low, position])?;
        }
        first += rows.num_rows() as i64;
        Ok(())
    })?;
    let mut new = RecordSorter::<3>::new(node);
    let mut reader = SpoolReader::open(spooled, &schema)?;
    let mut first = 0_i64;
    while let Some(rows) = reader.next_batch()? {
        // A rejection is a bare row, and then the one with its content.
        for (position, [high, low]) in (first..).zip(fingerprints(&rows, CONTENT)?).skip(1).step_by(2) {
            new.push([high, low, position])?;
        }
        first += rows.num_rows() as i64;
    }
    let (mut ended, mut added) = unpaired(node, old.finish()?, new.finish()?)?;

    // Removals come first, since a new rejection can have the same place and time.
    let runtime = Handle::current();
    let mut spool = Spool::new(node, view)?;
    if removes && !ended.is_empty() {
        let mut first = 0_i64;
        stored.read(0..limits::BUCKETS, &columns, None, &mut |rows| {
            let places = rows.column(0).as_string::<i32>();
            let times = rows.column(1).as_primitive::<TimestampMicrosecondType>();
            let mut removals = Vec::new();
            while let Some([position]) = ended.pop_below(first + rows.num_rows() as i64)? {
                let row = (position - first) as usize;
                removals.push(RejectedChange::Remove(
                    places.value(row).to_owned(),
                    TimestampUs(times.value(row)),
                ));
            }
            first += rows.num_rows() as i64;
            let removals = rejected_rows(view, &removals)?;
            runtime.block_on(spool.add(&removals))
        })?;
    }
    let mut reader = SpoolReader::open(spooled, &schema)?;
    let mut first = 0_i64;
    while let Some(rows) = reader.next_batch()? {
        let mut taken: Vec<u64> = Vec::new();
        while let Some([position]) = added.pop_below(first + rows.num_rows() as i64)? {
            let row = position.abs_diff(first);
            taken.extend([row - 1, row]);
        }
        first += rows.num_rows() as i64;
        runtime.block_on(spool.add(&take_record_batch(&rows, &UInt64Array::from(taken))?))?;
    }
    runtime.block_on(spool.finish(name))
}

/// Pairs records with equal fingerprints, and returns the positions of those that are left on each side.
fn unpaired(
    node: &Node,
    mut old: SortedRecords<3>,
    mut new: SortedRecords<3>,
) -> Result<(SortedRecords<1>, SortedRecords<1>)> {
    let content = |[high, low, _]: [i64; 3]| -> Fingerprint { [high, low] };
    let mut only_old = RecordSorter::<1>::new(node);
    let mut only_new = RecordSorter::<1>::new(node);
    let mut next_old = old.pop()?;
    loop {
        let next_new = new.pop()?;
        while let Some(record) = next_old
            && next_new.is_none_or(|other| content(record) < content(other))
        {
            only_old.push([record[2]])?;
            next_old = old.pop()?;
        }
        let Some(record) = next_new else { return Ok((only_old.finish()?, only_new.finish()?)) };
        if next_old.map(content) == Some(content(record)) {
            next_old = old.pop()?;
        } else {
            only_new.push([record[2]])?;
        }
    }
}
