//! What happened to a prediction after it was logged.

use lineate_service::predictions::{LoggedRow, LoggedRows};
use serde_json::Value;

use crate::html::{Block, Cell, Notice, Section, Table, Tone, words};

/// Warns that the log no longer has just the row that was written first.
pub(super) fn notice(logged: &LoggedRows) -> Option<Notice> {
    let change = change(logged)?;
    Some(Notice::warning(format!(
        "This prediction was {change}. “What the model got” has the row that is marked as explained below."
    )))
}

/// The rows with the id of the prediction, and the columns in which they differ. None if nothing has happened.
pub(super) fn section(logged: &LoggedRows) -> Option<Section> {
    change(logged)?;
    let written = || logged.rows.iter().filter(|row| !row.is_deletion);
    let is_changed =
        |(name, value): &(&String, &Value)| written().any(|row| row.values.get(*name) != Some(*value));
    let changed: Vec<&String> =
        written().next()?.values.iter().filter(is_changed).map(|(name, _)| name).collect();
    let cells = |row: &LoggedRow| {
        let values = changed
            .iter()
            .filter_map(|name| Some(Cell::quiet(name).and(Cell::value(row.values.get(*name)?))));
        let content = match row.is_deletion {
            true => Cell::badge("deleted", Tone::Bad),
            false => Cell::joined(values, ", ").or("none"),
        };
        let mark = row.is_withdrawn.then(|| Cell::badge("withdrawn", Tone::Bad));
        let explained = row.counts.then(|| Cell::badge("explained", Tone::Good));
        let held = row.is_held.then(|| Cell::badge("held", Tone::Plain));
        vec![Cell::time(row.written).and(explained).and(held).and(mark), content]
    };
    let table = Table::new(&["Written", "Values that differ"]).at_most(logged.rows.len());
    let left_out = (logged.left_out > 0).then(|| {
        Block::quiet(&format!("Not shown: {} before the last one.", words::counted(logged.left_out, "row")))
    });
    Some(Section::new("Rows with this id", table.rows(logged.rows.iter().map(cells))).and_all(left_out))
}

fn change(logged: &LoggedRows) -> Option<&'static str> {
    match logged.rows.as_slice() {
        [] => None,
        [only] if only.is_held => Some("held"),
        [only] => only.is_withdrawn.then_some("withdrawn"),
        [.., last] if last.is_deletion => Some("deleted later"),
        _ => Some("written again"),
    }
}
