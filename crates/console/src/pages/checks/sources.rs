//! What pages say about the sources of views.

use lineate_proto::v1::{ListSourcesRequest, SourceStatus};
use lineate_service::{App, sources};

use super::{in_time, or_notice};
use crate::html::{Block, Cell, Facts, Notice, Section, Table, Tone, links, words};

/// The most characters of a position or an error in a list.
const LISTED_CHARACTERS: usize = 200;

/// Some sources as the leader knows them, or a notice that says why they are unknown.
#[derive(Default)]
pub(in crate::pages) struct Sources {
    statuses: Vec<SourceStatus>,
    unread: Option<Notice>,
}

impl Sources {
    /// Those of a project, or of all that the caller may see.
    pub(in crate::pages) async fn of_project(app: &App, project: &str) -> Self {
        Self::read(app, ListSourcesRequest { project: project.to_owned(), view: String::new() }).await
    }

    /// That of a view which has one.
    pub(in crate::pages) async fn of_view(app: &App, project: &str, view: &str) -> Self {
        Self::read(app, ListSourcesRequest { project: String::new(), view: format!("{project}/{view}") })
            .await
    }

    async fn read(app: &App, request: ListSourcesRequest) -> Self {
        let listing = in_time(sources::list(app, &request)).await;
        let (listing, unread) = or_notice("the state of sources", listing);
        Self { statuses: listing.sources, unread }
    }

    /// Says why they are unknown, if they are.
    pub(in crate::pages) fn unread(&mut self) -> Option<Notice> {
        self.unread.take()
    }

    /// What keeps rows from the view, for the top of its page.
    pub(in crate::pages) fn notices(&mut self) -> Vec<Notice> {
        let mut notices = Vec::from_iter(self.unread());
        for status in &self.statuses {
            let why = status.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
            let state = Cell::message(&format!("its source is {}{why}", status.state));
            match status.state.as_str() {
                "following" => {}
                "stopped" => notices.push(Notice::bad(state)),
                _ => notices.push(Notice::warning(state)),
            }
            let doubt =
                status.doubt.as_ref().map(|doubt| format!("its source may have missed rows: {doubt}"));
            notices.extend(doubt.map(|doubt| Notice::bad(Cell::message(&doubt))));
            let rejects = || Notice::warning(Cell::from("Its source has rejected").and(rejected(status)));
            notices.extend((status.rejected > 0).then(rejects));
        }
        notices
    }

    /// All that is known about the first one. None if there is none.
    pub(in crate::pages) fn details(&self, app: &App) -> Option<Section> {
        let status = self.statuses.first()?;
        let SourceStatus { project, view, .. } = status;
        let facts = Facts::default()
            .add("Reads", status.origin.as_str())
            .add("State", state(status))
            .add("Lag", lag(status))
            .add("Behind", status.behind.map(Cell::number))
            .add("Position", status.position.as_str())
            .add("Rejected", rejected(status))
            .add("Error", status.error.as_deref().map(Cell::remark))
            .add("Doubt", status.doubt.as_deref().map(Cell::remark))
            .add_all(status.notices.iter().map(|notice| ("Notice", Cell::remark(notice))));
        let check = format!("source:{view}");
        let mut section =
            Section::new("Source", facts).beside(Cell::link(&check, links::check(project, &check)));
        if status.rejected > 0 && app.has_sql() {
            let query = format!("SELECT * FROM \"{project}\".\"{view}_rejected\" LIMIT 100");
            section = section.and(Block::text(Cell::link("Query the rejected messages", links::sql(&query))));
        }
        let command = match status.state.as_str() {
            "paused" => "resume",
            _ if status.rejected > 0 => "retry",
            _ => "status",
        };
        Some(section.and(Block::code("Terminal", &format!("lineate source {command} {project}/{view}"))))
    }

    /// A row for each. None if there are none.
    pub(in crate::pages) fn table(&self) -> Option<Section> {
        let row = |status: &SourceStatus| {
            let why = status.error.as_deref().or(status.doubt.as_deref()).unwrap_or_default();
            vec![
                state(status),
                Cell::node(&format!("view:{}/{}", status.project, status.view)).below(&status.origin),
                lag(status),
                words::cut(&status.position, LISTED_CHARACTERS).into(),
                rejected(status),
                Cell::remark(&words::cut(why, LISTED_CHARACTERS)),
            ]
        };
        let table = Table::new(&["State", "View", "Lag", "Position", "Rejected", "Error"]);
        (!self.statuses.is_empty())
            .then(|| Section::new("Sources", table.rows(self.statuses.iter().map(row))))
    }
}

fn state(status: &SourceStatus) -> Cell {
    match status.state.as_str() {
        "following" if status.observed => Cell::badge("following", Tone::Good),
        "following" => Cell::badge("not reached yet", Tone::Warning),
        "stopped" => Cell::badge("stopped", Tone::Bad),
        other => Cell::badge(other, Tone::Warning),
    }
}

fn lag(status: &SourceStatus) -> Cell {
    Cell::from(status.lag_us.map(|lag| Cell::from(words::span(lag.unsigned_abs())))).or("unknown")
}

/// Their number, as a link to the view that has them.
fn rejected(status: &SourceStatus) -> Cell {
    let address = links::node(&format!("view:{}/{}_rejected", status.project, status.view));
    match status.rejected {
        0 => Cell::quiet("none"),
        count => Cell::link(&words::counted(count, "message"), address),
    }
}
