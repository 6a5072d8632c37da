//! Notices about writes that undo a backfill, or that have no effect as one.

use arrow::{
    array::{AsArray, RecordBatch},
    compute::min,
    datatypes::TimestampMicrosecondType,
};
use lineate_replica::Replica;
use lineate_types::{Action, Notice, NoticeCode, TimestampUs, ViewDefinition, phrase};

/// Returns the notice for rows that are written to a version without the features of a backfill. It reads no stored row: only rows from
/// before the backfill can replace its copies. `earliest` returns the least event time of the written rows.
pub(super) fn notice_of_lost_values(
    replica: &Replica,
    view: &ViewDefinition,
    earliest: impl FnOnce() -> Option<TimestampUs>,
) -> Option<Notice> {
    let meta = replica.meta();
    let fill = meta.last_value_fill(view.history)?;
    let filled = meta.catalog().view_by_id(fill.view).filter(|filled| filled.id != view.id)?;
    let lacking = filled
        .features
        .iter()
        .rfind(|feature| view.features.iter().all(|own| own.column != feature.column))?;
    if earliest()? > fill.commit_time {
        return None;
    }
    Some(Notice::new(
        NoticeCode::BackfillLost,
        phrase!(
            "{view} lacks features of {filled}, such as `{}`, so a row that is written again loses its backfilled values; write to {filled} \
             with all features, or run {fill_values} again afterwards",
            lacking.name;
            fill_values = Action::fill_values(&filled.name)
        ),
    ))
}

/// Returns that notice for pushed rows, which have their stored columns.
pub(super) fn notice_of_push(replica: &Replica, view: &ViewDefinition, rows: &RecordBatch) -> Option<Notice> {
    notice_of_lost_values(replica, view, || {
        min(rows.column_by_name(view.event_time.as_str())?.as_primitive_opt::<TimestampMicrosecondType>()?)
            .map(TimestampUs)
    })
}

/// Returns the notice about loaded rows that lose to stored ones.
pub(super) fn notice_of_outranked(view: &ViewDefinition, rows: u64) -> Option<Notice> {
    let message = phrase!(
        "loaded rows lose to stored versions that were created or pushed later; to add a feature to all versions, run \
         {fill_values}; to correct them, give the rows a later created time";
        fill_values = Action::fill_values(&view.name)
    );
    (rows > 0).then(|| Notice::new(NoticeCode::Outranked, message).with_rows(rows))
}
