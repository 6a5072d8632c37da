//! What the readers of tables share: the choice of columns, and positions in JSON.

use std::time::Duration;

use lineate_sources::reader::{Failure, Position, Request, Sink, position_of};
use lineate_types::{Action, TimestampUs};
use serde::{Serialize, de::DeserializeOwned};

/// The column that marks deletions.
pub(crate) const DELETED: &str = "__deleted";
/// The most columns that a notice names.
const NAMED_COLUMNS: usize = 20;

/// Is told during long work that it goes on. `()` is for work without a sink.
pub(crate) trait Heartbeat {
    /// Fails if the work should end.
    fn beat(&mut self) -> Result<(), Failure>;
}

impl Heartbeat for Sink {
    fn beat(&mut self) -> Result<(), Failure> {
        self.alive()
    }
}

impl Heartbeat for () {
    fn beat(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

/// The columns of a table that some columns of a view can come from, in the order of the table. If several have a similar name, all are
/// taken, so that intake sees the ambiguity.
pub(crate) fn selected<'a>(wanted: &[Vec<String>], in_table: &[&'a str]) -> Vec<&'a str> {
    let is_exact = |column: &[String], name: &str| column.iter().any(|own| own == name);
    let is_from = |column: &[String], name: &str| {
        let needs_exact = is_exact(column, DELETED) || in_table.iter().any(|other| is_exact(column, other));
        // A path needs only the column that it leads into. One with its whole name comes first.
        let path = column.first().filter(|from| from.contains('.'));
        if let Some(root) =
            path.and_then(|path| lineate_intake::paths::roots(path).find(|root| in_table.contains(root)))
        {
            return root == name;
        }
        if needs_exact { is_exact(column, name) } else { position_of(column, &[name]).is_some() }
    };
    in_table.iter().copied().filter(|name| wanted.iter().any(|column| is_from(column, name))).collect()
}

/// The notice about the columns of a table that are not read, if there are any.
pub(crate) fn left_out(in_table: &[&str], read: &[&str]) -> Option<String> {
    let others: Vec<&str> = in_table.iter().copied().filter(|name| !read.contains(name)).collect();
    let named: Vec<String> = others.iter().take(NAMED_COLUMNS).map(|name| format!("`{name}`")).collect();
    let more = match others.len() - named.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (!named.is_empty()).then(|| format!("not in the view, and left out: {}{more}", named.join(", ")))
}

/// The stored position of a request, if it has one.
pub(crate) fn stored<T: DeserializeOwned>(request: &Request) -> Result<Option<T>, Failure> {
    let parsed = request.position.as_deref().map(serde_json::from_str::<T>).transpose();
    parsed.map_err(|cause| Failure::outage(format!("this release cannot read the stored position: {cause}")))
}

/// A position to commit.
pub(crate) fn position(state: &impl Serialize, shown: String) -> Position {
    let state =
        serde_json::to_string(state).expect("invariant: the keys of maps in positions are numbers or texts");
    Position { state, shown }
}

/// The pause between two rounds.
pub(crate) fn period(request: &Request) -> Duration {
    Duration::from_micros(request.source.every.0.unsigned_abs())
}

/// How much is left of the period after the `last` snapshot. `None` if the next one is due, also because a caller waits, held rows
/// were released, or rows have expired. That snapshot may have failed before, so a reader must not report progress until it has worked.
pub(crate) fn rest_of_period(
    request: &Request,
    last: Option<TimestampUs>,
    sink: &mut Sink,
) -> Result<Option<Duration>, Failure> {
    let now = sink.now();
    let left_us = last.map_or(0, |last| last.saturating_add(request.source.every).0.saturating_sub(now.0));
    let is_due = left_us <= 0
        || Some(sink.wanted()) > last
        || sink.last_release()? > last
        || sink.has_expired_rows(now)?;
    Ok((!is_due).then(|| Duration::from_micros(left_us.unsigned_abs()).min(period(request))))
}

/// The command that accepts a gap.
pub(crate) fn accept_gap(request: &Request) -> Action {
    Action::accept_gap(&request.source.view)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_count_only_without_an_exact_one() {
        let wanted = ["id", "total_amount", "plan", DELETED].map(|name| vec![name.to_owned()]);
        let in_table = ["ID", "id", "Total Amount", "TotalAmount", "deleted", "note"];
        let read = selected(&wanted, &in_table);
        assert_eq!(read, ["id", "Total Amount", "TotalAmount"]);
        let notice = left_out(&in_table, &read);
        assert_eq!(notice.as_deref(), Some("not in the view, and left out: `ID`, `deleted`, `note`"));
        assert_eq!(left_out(&read, &read), None);
    }
}
