//! Takes the rule for the late changes of a view from its definition and its loads.

use std::sync::Arc;

use arrow::datatypes::Schema;
use lineate_intake::{Calendar, CreatedTimeRule};
use lineate_segment::{
    late_changes::{LateChangeRule, LateChanges},
    versions::{has_late_changes, id_fields},
};
use lineate_state::meta::Meta;
use lineate_types::{Revision, ViewDefinition};

/// Returns how a revision finds the late changes of a view, or of the events of its aggregates. It holds for all rows that are committed.
pub fn late_changes(meta: &Meta, view: &ViewDefinition, revision: Revision) -> LateChanges {
    let events = view.aggregates().and_then(|aggregates| meta.catalog().view_by_id(aggregates.events));
    let stored = events.unwrap_or(view);
    let delay = CreatedTimeRule::of(stored, Calendar::Local).filter(|_| has_late_changes(stored, revision));
    let Some(delay) = delay else { return LateChanges::default() };
    let history = view.recorded_history();
    let repairs = meta.loads().filter(|(_, load)| load.history == history && load.is_of_source.is_none());
    LateChanges::new(LateChangeRule {
        view: view.id,
        delayed: Box::new(move |event_time| delay.in_each_calendar(event_time)),
        repairs: repairs.map(|(_, load)| load.commit_time).collect(),
        ids: Arc::new(Schema::new(id_fields(stored).unwrap_or_default())),
    })
}
