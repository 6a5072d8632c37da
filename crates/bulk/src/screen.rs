//! Which rows of a load's files a view version gets. Its rules decide; earlier versions get the same rows as the one that was asked for.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, BooleanBufferBuilder, RecordBatch, StringArray},
    buffer::BooleanBuffer,
};
use lineate_replica::{
    ErasedEntities, ErasedKeys, Replica, Result,
    rules::{self, Breaches, Rules, Verdict},
};
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::watches::BROKEN_RULES;
use lineate_types::ViewDefinition;

use crate::held_rows::{MARKER, WriteOrder};

/// Decides about one batch after the other.
#[derive(Default)]
pub struct Screen {
    /// `None` if there are none.
    pub rules: Option<Arc<Rules>>,
    /// `None` if no rows can be held.
    pub held: Option<HeldView>,
    /// Which of the rows the rules have stopped for another version, from the next one on.
    stopped_before: Option<BooleanBuffer>,
    /// `None` if there are no rules.
    judged: Option<JudgedView>,
}

/// The version whose rules decide.
struct JudgedView {
    schema: ViewSchema,
    erased: ErasedEntities,
    order: WriteOrder,
}

/// The view that gets the held rows.
#[derive(Clone)]
pub struct HeldView {
    /// Its version.
    pub view: ViewDefinition,
    schema: ViewSchema,
    erased: ErasedEntities,
}

/// What becomes of a batch.
pub struct Screened {
    /// The rows of the view.
    pub kept: RecordBatch,
    /// The rows of the view with held rows, at least one.
    pub held: Option<RecordBatch>,
    /// The rules that are broken.
    pub breaches: Breaches,
}

impl Screen {
    /// Judges by the rules of a version.
    ///
    /// # Errors
    /// They do not fit it.
    pub fn of(replica: &Replica, view: &ViewDefinition, erased: &ErasedKeys) -> Result<Self> {
        let rules = replica.rules_of(view)?;
        let held = rules.as_deref().and_then(Rules::held_view).map(|held| HeldView {
            view: held.clone(),
            schema: ViewSchema::of(held),
            erased: erased.of_view(replica, held),
        });
        let judged = rules.is_some().then(|| JudgedView {
            schema: ViewSchema::of(view),
            erased: erased.of_view(replica, view),
            order: WriteOrder::new(view),
        });
        Ok(Self { rules, held, stopped_before: None, judged })
    }

    /// The same, but rows that would be held are refused.
    #[must_use]
    pub fn without_holding(self) -> Self {
        Self { held: None, ..self }
    }

    /// Leaves out the rows that were stopped for another version. `None` means that none were.
    pub fn like(stopped: Option<BooleanBuffer>) -> Self {
        Self { stopped_before: stopped, ..Self::default() }
    }

    /// Screens the next rows. If there are rules, appends to `stopped` which of them no version gets. Rows of erased keys are not
    /// judged, and the caller must leave them out.
    ///
    /// # Errors
    /// They have other columns.
    pub fn next(&mut self, rows: RecordBatch, stopped: &mut BooleanBufferBuilder) -> Result<Screened> {
        let all = |kept| Screened { kept, held: None, breaches: Breaches::default() };
        if let Some(before) = &mut self.stopped_before {
            let count = rows.num_rows().min(before.len());
            let own = before.slice(0, count);
            *before = before.slice(count, before.len() - count);
            return rules::without(&rows, &own).map(all);
        }
        let Some(rules) = &self.rules else { return Ok(all(rows)) };
        let staying = self.judged.as_ref().map(|view| view.erased.staying(&rows, &view.schema));
        let is_erased = staying.transpose()?.flatten().map(|stays| !stays.values());
        // Rules do not judge deletions.
        let rows = is_erased.iter().try_fold(rows, |rows, marks| as_deletions(&rows, marks))?;
        let Verdict { kept, mut held, is_stopped, breaches } = rules.judge(rows.clone())?;
        stopped.append_buffer(&is_erased.map_or_else(|| is_stopped.clone(), |marks| &marks | &is_stopped));
        let Some(view) = &self.held else { return Ok(Screened { kept, held: None, breaches }) };
        let markers = self.judged.as_mut().map(|view| view.order.markers(&rows, &is_stopped)).transpose()?;
        if let Some(markers) = markers.filter(BooleanBuffer::has_true) {
            let wanted = &markers | &is_stopped;
            let mut broken = held.iter().filter_map(|held| view.broken_rules(held)).flatten();
            let names = wanted
                .set_indices()
                .map(|row| if markers.value(row) { Some(MARKER) } else { broken.next()? });
            let names = Arc::new(StringArray::from(names.collect::<Vec<_>>()));
            held = rules.as_held(&rules::without(&as_deletions(&rows, &markers)?, &!&wanted)?, names)?;
        }
        let held = held.map(|rows| view.erased.leave_out(rows, &view.schema)).transpose()?;
        Ok(Screened { kept, held: held.map(|(rows, _)| rows).filter(|rows| rows.num_rows() > 0), breaches })
    }

    /// Like [`Self::next`], for rows that have no positions in a file. Leaves out the rows of erased keys.
    pub(crate) fn next_copies(&mut self, rows: RecordBatch) -> Result<Screened> {
        let rows = match &self.judged {
            Some(view) => view.erased.leave_out(rows, &view.schema)?.0,
            None => rows,
        };
        self.next(rows, &mut BooleanBufferBuilder::new(0))
    }
}

impl HeldView {
    fn broken_rules<'r>(&self, rows: &'r RecordBatch) -> Option<&'r StringArray> {
        rows.column(self.schema.features().start + self.view.feature(BROKEN_RULES)?.0).as_string_opt()
    }
}

/// Turns the marked ones of some canonical rows into deletions, which keep their values.
fn as_deletions(rows: &RecordBatch, marks: &BooleanBuffer) -> Result<RecordBatch> {
    let (deleted, others) =
        rows.columns().split_last().expect("invariant: canonical rows end with `__deleted`");
    let deleted: ArrayRef = Arc::new(BooleanArray::from(deleted.as_boolean().values() | marks));
    Ok(RecordBatch::try_new(rows.schema(), [others, &[deleted]].concat())?)
}
