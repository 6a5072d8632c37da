//! Chooses the time column of labels if the caller names none.

use std::collections::BTreeSet;

use arrow::datatypes::DataType;
use lineate_intake::{ForeignFile, columns_among};
use lineate_node::ServicePlan;
use lineate_types::{Action, FileOptions, Notice, NoticeCode, Problem, phrase};

use crate::{Result, columns::spine_intake};

/// The column that is chosen if the labels have it.
const USUAL: &str = "event_timestamp";

/// Returns [`USUAL`], unless the labels lack it and have a column with the name of a view's event time. That one comes with a notice.
///
/// # Errors
/// The file cannot be read, or it has several such columns, or other times besides.
pub(crate) fn choose(
    plan: &ServicePlan,
    options: &FileOptions,
    open: impl FnOnce() -> Result<Vec<ForeignFile>>,
) -> Result<(String, Option<Notice>)> {
    let event_times = plan.views.iter().map(|view| view.view.event_time.as_str());
    let wanted: BTreeSet<&str> = event_times.chain([USUAL]).collect();
    let files = if wanted.len() > 1 { open()? } else { Vec::new() };
    // Parts without rows can be empty files.
    let found = match files.iter().find(|file| file.bytes() > 0).or(files.first()) {
        Some(first) => columns_among(first, options, &wanted)?,
        None => Vec::new(),
    };
    if found.is_empty() || found.contains(&USUAL) {
        return Ok((USUAL.to_owned(), None));
    }
    let [only] = found[..] else {
        return Err(Problem::invalid(phrase!(
            "the labels have no `{USUAL}`, and several columns are named like the event time of a view: `{}`; select \
             the time of each label with {option}",
            found.join("`, `");
            option = Action::option_time()
        )).into());
    };
    // With two times, one is often that of the outcome. Joining at it would leak the future.
    let schema =
        spine_intake(plan, only)?.with_file_options(options.clone()).open_all(&files)?.schema().clone();
    let is_time = |data_type: &DataType| {
        matches!(data_type, DataType::Timestamp(..) | DataType::Date32 | DataType::Date64)
    };
    if let Some(other) =
        schema.fields().iter().find(|field| field.name() != only && is_time(field.data_type()))
    {
        return Err(Problem::invalid(phrase!(
            "the labels have no `{USUAL}`, and both `{only}` and `{}` have times; select the time at which each \
             prediction is made with {option}",
            other.name();
            option = Action::option_time()
        )).into());
    }
    let notice = Notice::new(
        NoticeCode::ColumnRenamed,
        phrase!(
            "named like the event time of a view, and taken as the time of each label; {time} selects \
             another column";
            time = Action::option_time()
        ),
    )
    .in_column(only);
    Ok((only.to_owned(), Some(notice)))
}
