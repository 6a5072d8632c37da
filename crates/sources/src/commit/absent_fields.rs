//! Counts which fields the messages of a source have, for its check. The next step stores the counts.

use std::collections::BTreeSet;

use arrow::array::AsArray;
use lineate_node::{
    Result,
    sources::{filters, seen_fields},
};
use lineate_segment::schema::ViewSchema;
use lineate_state::{
    catalog::sources::{Changes, Origin},
    command::{SeenFields, SourceStep},
};
use lineate_types::{Notice, Principal};

use super::SourceWriter;
use crate::messages::Converted;

/// The most times that are stored of deletions of erased keys.
const ERASED_DELETIONS: usize = 64;

impl SourceWriter<'_> {
    /// Counts the rows of the newest version that are not deletions, if a task follows the source.
    pub(super) fn count_fields(&self, batch: &Converted) {
        let Some(rows) = batch.rows.first() else { return };
        let view = &self.targets.newest;
        let schema = ViewSchema::of(view);
        let deleted = rows.column(schema.deleted()).as_boolean();
        let written: Vec<usize> = (0..rows.num_rows()).filter(|row| !deleted.value(*row)).collect();
        // The rows of a file have all columns by now.
        if written.is_empty() || matches!(self.stored.source.origin, Origin::Files { .. }) {
            return;
        }
        let mut seen = self.counted_fields().or_else(|| self.stored.fields.clone()).unwrap_or_default();
        // A field that was there from the start has not taken the place of another.
        if seen.features.is_empty() {
            seen_fields::add_unknown(
                &mut seen,
                batch.first_unknown_fields.intersection(&batch.unknown_fields),
            );
        }
        seen_fields::count(
            &mut seen,
            view,
            &batch.unknown_fields,
            &batch.absent_features,
            |feature, position| {
                let values = rows.column(schema.features().start + position);
                if batch.absent_features.contains(feature.as_str()) {
                    return written.iter().map(|row| values.is_valid(*row)).collect();
                }
                // A field that all messages have has come, even if it is null. But any path is null below a null, also a wrong one.
                let is_path = view.source_of(feature).is_some_and(|from| from.contains('.'));
                let shows_nothing = is_path && values.null_count() == values.len();
                vec![true; if shows_nothing { 0 } else { written.len().min(seen_fields::MANY_ROWS as usize) }]
            },
        );
        self.observe_fields(seen);
    }

    /// Counts a file of a mirror by the notices about it. Other files are counted by their loads.
    pub(super) fn count_fields_of_file(&self, name: &str, notices: &[Notice]) {
        if self.stored.source.changes == Some(Changes::Mirror) {
            let mut seen = self.counted_fields().or_else(|| self.stored.fields.clone()).unwrap_or_default();
            let before = seen.clone();
            seen_fields::count_files(&mut seen, &self.targets.newest, std::iter::once(name), notices);
            let stored = self
                .node
                .meta()
                .read()
                .source(&self.stored.project, &self.stored.source.view)
                .and_then(|source| source.fields.clone());
            seen_fields::keep_renames(&mut seen, &before, &stored.unwrap_or_default(), notices);
            self.observe_fields(seen);
        }
    }

    /// Begins to count anew, because all files are read again.
    pub(crate) fn forget_fields(&self) {
        self.observe_fields(SeenFields::default());
    }

    /// Ends the present doubts about fields for good, and records that. Returns what was accepted.
    ///
    /// # Errors
    /// This node does not lead.
    pub(super) async fn accept_absent_fields(self, principal: &Principal) -> Result<Option<String>> {
        let mut stored = self.stored.fields.clone().unwrap_or_default();
        let seen = self.counted_fields().unwrap_or_else(|| stored.clone());
        // In the order in which the status shows them.
        let gap = if stored.trusts_unkeyed_deletions == Some(false) {
            stored.trusts_unkeyed_deletions = Some(true);
            "a deletion removes its entity, although its message has another key".to_owned()
        } else if filters::shows_absent_field(&seen, &stored, &self.stored.source) {
            return Ok(None);
        } else if let Some(gap) = filters::accept_unmet(&seen, &mut stored, &self.stored.source) {
            gap
        } else {
            let accepted = seen_fields::accept(&seen, &mut stored, &self.targets.newest);
            if accepted.is_empty() {
                return Ok(None);
            }
            format!("rows may lack a field for {}", accepted.join(", "))
        };
        let step = SourceStep { fields: Some(stored), ..SourceStep::default() };
        let source = (&self.stored.project, &self.stored.source.view);
        self.node.sources().step(principal, source, step, Some(gap.as_str())).await?;
        Ok(Some(gap))
    }

    fn observe_fields(&self, seen: SeenFields) {
        let counted = Some((self.stored.start, seen));
        self.node.sources().observe(&self.stored.project, &self.stored.source.view, |observation| {
            observation.fields = counted
        });
    }

    /// The counts for the next step, unless they are stored already.
    pub(super) fn fields_to_store(&self) -> Option<SeenFields> {
        let mut counted = self.counted_fields()?;
        let meta = self.node.meta().read();
        let stored = meta.source(&self.stored.project, &self.stored.source.view)?;
        counted.optional = stored.fields.as_ref().map(|fields| fields.optional.clone()).unwrap_or_default();
        counted.trusts_unkeyed_deletions =
            stored.fields.as_ref().and_then(|fields| fields.trusts_unkeyed_deletions);
        counted.erased_deletions = stored.fields.as_ref().and_then(|fields| fields.erased_deletions.clone());
        (stored.fields.as_ref() != Some(&counted)).then_some(counted)
    }

    /// What a step stores if reconciling has found such deletions (see [`Converted`]).
    pub(super) fn fields_after_deletions(
        &self,
        has_unkeyed: bool,
        of_erased: BTreeSet<i64>,
    ) -> Option<SeenFields> {
        if !has_unkeyed && of_erased.is_empty() {
            return None;
        }
        let mut fields = self.fields_to_store().or_else(|| self.committed_fields()).unwrap_or_default();
        if has_unkeyed {
            fields.trusts_unkeyed_deletions.get_or_insert(false);
        }
        // By the order of reading, since one partition can be far behind another.
        let mut times = fields.erased_deletions.take().unwrap_or_default();
        times.retain(|time| !of_erased.contains(time));
        times.extend(of_erased);
        fields.erased_deletions = Some(times.split_off(times.len().saturating_sub(ERASED_DELETIONS)));
        Some(fields)
    }

    pub(super) fn committed_fields(&self) -> Option<SeenFields> {
        let meta = self.node.meta().read();
        meta.source(&self.stored.project, &self.stored.source.view)?.fields.clone()
    }

    fn counted_fields(&self) -> Option<SeenFields> {
        let key = (self.stored.project.clone(), self.stored.source.view.clone());
        let (start, counted) = self.node.observations().lock().get(&key)?.fields.clone()?;
        (start == self.stored.start).then_some(counted)
    }
}
