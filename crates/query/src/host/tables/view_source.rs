//! Reads the rows of a view for a scan.

use std::{fmt, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{Schema, SchemaRef},
};
use lineate_node::{ViewRows, WantedRows, WantedVersions};
use lineate_segment::{merge::MarkedRows, schema::ViewSchema, segment::ReadCounts};
use lineate_types::{TimestampUs, ViewDefinition};

use super::{Piece, Source, Take, TakePiece};
use crate::{
    BATCH_ROWS, Result,
    host::session::Session,
    once::Once,
    protocol::{Part, RowStatistics, Segments},
};

/// Some rows of a view. They are opened when they are first needed, for all parts together.
pub(super) struct ViewSource {
    session: Arc<Session>,
    view: Arc<ViewDefinition>,
    up_to: TimestampUs,
    wanted: WantedRows,
    events_at: Option<TimestampUs>,
    columns: Vec<usize>,
    /// The column of created times, if it is read and can differ from the stored one.
    dated_column: Option<usize>,
    parts: usize,
    opened: Once<ViewRows>,
    reads: Arc<ReadCounts>,
}

impl ViewSource {
    pub(super) fn new(
        session: &Arc<Session>,
        view: &Arc<ViewDefinition>,
        up_to: TimestampUs,
        wanted: WantedRows,
        columns: Vec<usize>,
        parts: usize,
    ) -> Self {
        let (session, view) = (session.clone(), view.clone());
        let (opened, reads) = (Once::default(), Arc::default());
        Self {
            session,
            view,
            up_to,
            wanted,
            events_at: None,
            columns,
            dated_column: None,
            parts,
            opened,
            reads,
        }
    }

    /// With a time, reads only the version of each event that counts then.
    pub(super) fn events_at(self, events_at: Option<TimestampUs>) -> Self {
        Self { events_at, ..self }
    }

    /// Says whether pushed corrections show the time from which they count.
    pub(super) fn dating_corrections(mut self, dates_corrections: bool) -> Self {
        if dates_corrections {
            self.dated_column =
                ViewSchema::of(&self.view).created_time().filter(|column| self.columns.contains(column));
        }
        self
    }

    /// Opens the rows, and returns what is known about them. The scan reads these same runs. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub(super) fn statistics(&self) -> Result<RowStatistics> {
        let mut known = self.open()?.statistics(&self.columns)?;
        for (range, column) in known.ranges.iter_mut().zip(&self.columns) {
            if self.dated_column == Some(*column) {
                *range = None;
            }
        }
        let ranges = known.ranges.iter().map(|range| range.map(|range| (range.min, range.max)));
        Ok(RowStatistics { rows: known.rows, bytes: known.bytes, ranges: ranges.collect() })
    }

    /// Passes on the marked rows of each run. Reads those that the executor does not.
    fn take_step(
        &self,
        rows: &ViewRows,
        step: Vec<MarkedRows>,
        part: &Part,
        take: &mut TakePiece<'_>,
    ) -> Result<()> {
        for (place, marked) in step.into_iter().enumerate().filter(|(_, marked)| !marked.marks.is_empty()) {
            if part.except.contains(&place) {
                take(Piece::Marked(place, marked))?;
                continue;
            }
            rows.read_marked(place, marked, &self.columns, BATCH_ROWS, &mut |batch| {
                self.session.scanned.add(batch.num_rows());
                take(Piece::Rows(batch))
            })?;
        }
        // A step may have no rows, and must still notice the end of the query.
        Ok(take(Piece::Rows(RecordBatch::new_empty(Arc::new(Schema::empty()))))?)
    }

    /// Whether the scan must search for corrections, which is much slower than reading whole segments.
    fn needs_dating(&self) -> Result<bool> {
        Ok(self.dated_column.is_some() && self.open()?.may_have_late_changes())
    }

    fn open(&self) -> Result<Arc<ViewRows>> {
        self.opened.get(|| {
            let served = &self.session.served;
            let (view, wanted, reads) = (self.view.clone(), self.wanted.clone(), self.reads.clone());
            let (node, up_to) = (served.node.clone(), self.up_to);
            let rows =
                served.wait(async move { node.reads().open_rows(view, up_to, wanted, reads).await })??;
            let visible = match &self.session.derivation {
                Some(derivation) => rows.for_refresh(derivation.read_time()),
                None => rows,
            };
            Ok(match self.events_at {
                Some(at) => visible.events_at(at),
                None => visible,
            })
        })
    }
}

impl Source for ViewSource {
    fn read(&self, part: &Part, _: Option<RecordBatch>, take: &mut Take<'_>) -> Result<()> {
        if self.wanted.keys.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        let (rows, buckets) = (self.open()?, part.buckets(self.parts));
        let mut counted = |batch: RecordBatch| {
            self.session.scanned.add(batch.num_rows());
            take(batch)
        };
        if self.needs_dating()? {
            return Ok(rows.read_for_table(&rows, buckets, &self.columns, part.limit, &mut counted)?);
        }
        let except = part.except.iter().copied().collect();
        let read = match part.limit {
            // In the order of keys, so that the first rows do not depend on how they are divided among segments.
            Some(_) => rows.read(buckets, &self.columns, part.limit, &mut counted),
            None => rows.read_share(buckets, &self.columns, BATCH_ROWS, &except, &mut counted),
        };
        Ok(read?)
    }

    fn read_pieces(&self, part: &Part, _: Option<RecordBatch>, take: &mut TakePiece<'_>) -> Result<()> {
        if self.wanted.keys.is_none() && part.limit.is_none() {
            let (rows, current) = (self.open()?, &self.session.served.current_rows);
            if let Some(steps) = rows.mark_current(current, part.buckets(self.parts)) {
                for step in steps {
                    let (buckets, mut marked) = step?;
                    if self.needs_dating()? {
                        rows.read_marked_late_changes(
                            &buckets,
                            &mut marked,
                            &self.columns,
                            BATCH_ROWS,
                            &mut |batch| {
                                self.session.scanned.add(batch.num_rows());
                                take(Piece::Rows(batch))
                            },
                        )?;
                    }
                    self.take_step(&rows, marked, part, take)?;
                }
                return Ok(());
            }
        }
        self.read(part, None, &mut |batch| take(Piece::Rows(batch)))
    }

    fn segments(&self) -> Result<Option<(SchemaRef, Segments)>> {
        if self.wanted.keys.is_some() || self.events_at.is_some() {
            return Ok(None);
        }
        let (rows, are_whole) = (self.open()?, self.wanted.versions == WantedVersions::All);
        let found = match are_whole {
            true if self.needs_dating()? => None,
            true => Some(rows.whole_segments(&self.columns)?),
            false => rows.marked_segments(&self.columns)?,
        };
        Ok(found.map(|(stored, listed)| (stored, Segments { listed, are_whole })))
    }

    fn reads(&self) -> Option<&ReadCounts> {
        Some(&self.reads)
    }
}

/// What `EXPLAIN` shows: `flights/weather@v1, latest at 2026-01-01T00:00:00.000000Z, 1 key`.
impl fmt::Display for ViewSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WantedRows { versions, keys, event_times } = &self.wanted;
        write!(f, "{}/{}", self.view.project, self.view)?;
        match (versions, self.events_at) {
            (_, Some(time)) => write!(f, ", events at {time}")?,
            (WantedVersions::All, None) => f.write_str(", all versions")?,
            (WantedVersions::LatestAt(time), None) => write!(f, ", latest at {time}")?,
        }
        if let Some(keys) = keys {
            write!(f, ", {} {}", keys.len(), if keys.len() == 1 { "key" } else { "keys" })?;
        }
        if event_times.min > TimestampUs::MIN {
            write!(f, ", from {}", event_times.min)?;
        }
        if event_times.max < TimestampUs::MAX {
            write!(f, ", until {}", event_times.max)?;
        }
        Ok(())
    }
}
