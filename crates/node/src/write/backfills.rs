//! The notice about loads that have no effect as a backfill.

use lineate_types::{Action, Notice, NoticeCode, ViewDefinition, phrase};

/// Returns the notice about loaded rows that lose to stored ones.
pub(super) fn notice_of_outranked(view: &ViewDefinition, rows: u64) -> Option<Notice> {
    let message = phrase!(
        "loaded rows lose to stored versions that were created or pushed later; to add a feature to all versions, run \
         {fill_values}; to correct them, give the rows a later created time";
        fill_values = Action::fill_values(&view.name)
    );
    (rows > 0).then(|| Notice::new(NoticeCode::Outranked, message).with_rows(rows))
}
