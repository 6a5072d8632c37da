//! Records that a row follows a held version of its event in the same write.
//!
//! Both get one commit time, and their ordinals are counted in different views. So the later row is repeated among the held ones, as a
//! tombstone. A held row that no such marker follows came after all rows of its write that could replace it.

use std::{collections::HashSet, iter};

use arrow::{
    array::{AsArray, RecordBatch},
    buffer::BooleanBuffer,
    datatypes::TimestampMicrosecondType,
};
use lineate_replica::Result;
use lineate_segment::schema::ViewSchema;
use lineate_types::ViewDefinition;

use super::columns::Event;

/// What a marker has instead of the names of broken rules.
pub(crate) const MARKER: &str = "(replaced in the same write)";
/// Only held rows with a smaller ordinal are remembered, which bounds the memory of a load. Stored rows depend on it: it must not grow.
pub(super) const ORDERED_ROWS: i64 = 500_000;

/// The versions that one write has held so far.
pub(crate) struct WriteOrder {
    view: ViewDefinition,
    held: HashSet<(Event, Option<i64>)>,
    /// The ordinal of the next held row or marker.
    ordinal: i64,
}

impl WriteOrder {
    pub(crate) fn new(view: &ViewDefinition) -> Self {
        Self { view: view.clone(), held: HashSet::new(), ordinal: 0 }
    }

    /// Takes the next canonical rows, and returns which of them need a marker.
    pub(crate) fn markers(&mut self, rows: &RecordBatch, is_held: &BooleanBuffer) -> Result<BooleanBuffer> {
        if self.held.is_empty() && !is_held.has_true() {
            return Ok(BooleanBuffer::new_unset(rows.num_rows()));
        }
        let schema = ViewSchema::of(&self.view);
        let events =
            Event::of_rows(rows, &self.view, |at| rows.column(schema.features().start + at).clone())?;
        let created =
            schema.created_time().map(|at| rows.column(at).as_primitive::<TimestampMicrosecondType>());
        let versions = events.into_iter().zip(created.into_iter().flatten().chain(iter::repeat(None)));
        let markers = versions.zip(is_held).map(|(version, is_held)| {
            if is_held && version.0.id.is_some() && self.ordinal < ORDERED_ROWS {
                self.held.insert(version);
            }
            let is_marker = !is_held && self.held.contains(&version);
            self.ordinal += i64::from(is_held || is_marker);
            is_marker
        });
        Ok(markers.collect())
    }
}
