//! Chooses the event time of the rows that are loaded into a view without times (`docs/time.md#tables-without-times`).

use lineate_intake::{Notice, NoticeKind, Reading};
use lineate_replica::Replica;
use lineate_types::{TimestampUs, ViewDefinition};

use crate::{Error, Result, write::withdraw::WithdrawRequest};

/// The event time of a first load: 1900-01-01T00:00:00Z. By default, Spark refuses to write earlier times to Parquet.
const BEGINNING: TimestampUs = TimestampUs(-2_208_988_800_000_000);

/// Returns the event time of the rows that state none, or `None` if all must state one.
///
/// # Errors
/// The load replaces one of several writes. The time of that one is not recorded.
pub(super) fn event_time(
    replica: &Replica,
    view: &ViewDefinition,
    reading: &Reading,
    replaced: Option<&WithdrawRequest>,
) -> Result<Option<TimestampUs>> {
    if !view.is_timeless() || reading.columns.contains_key(view.event_time.as_str()) {
        return Ok(None);
    }
    // Compacted rows do not say how they were written.
    let may_have_pushes = replica.rows().history(view.history).is_some_and(|history| {
        history.unsealed().next().is_some() || history.sealed.values().any(|run| run.load.is_none())
    });
    let meta = replica.meta();
    let has_loads = meta.loads_of(view.history).any(|(id, load)| {
        load.rows > 0
            && meta.withdrawn_at(load).is_none()
            && replaced.is_none_or(|replaced| !replaced.takes(&meta, id))
    });
    drop(meta);
    match (may_have_pushes || has_loads, replaced) {
        (false, _) => Ok(Some(BEGINNING)),
        (true, None) => Ok(Some(replica.commands.now())),
        (true, Some(_)) => Err(Error::Invalid(format!(
            "{view} has no event times and was written more than once, so a replacement must say from when it counts; add a \
             column with that time, and name it with `--column {}=NAME`",
            view.event_time
        ))),
    }
}

/// Returns a notice unless the rows count from the beginning.
pub(super) fn notice(view: &ViewDefinition, event_time: TimestampUs) -> Option<Notice> {
    (event_time != BEGINNING).then(|| Notice {
        kind: NoticeKind::Replaced,
        file: String::new(),
        column: String::new(),
        message: format!(
            "{view} already has rows, so rows without a time count from now on; keys that this load lacks keep their values"
        ),
        rows: 0,
    })
}
