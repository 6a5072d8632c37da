//! The page of an auditor: what waits in a project, who has read it, who was granted what, and what was erased.

use futures::TryStreamExt;
use lineate_intake::values;
use lineate_proto::{status, v1::SqlTicket};
use lineate_service::{
    App,
    audit::{self, RecordedErasure, WaitingApproval},
    catalog,
    predictions::list,
    sql,
};
use lineate_types::{Name, TimestampUs};
use serde_json::Value;

use super::parts;
use crate::{
    failure::{Failure, Result, blocking},
    html::{Block, Cell, Deferred, Form, Notice, Page, Section, Table, Tone, links, words},
    visit::{Reply, Visit},
};

const SHOWN_ROWS: usize = 25;

/// The rows of a system table that are about one project.
struct Excerpt {
    title: &'static str,
    table: &'static str,
    columns: &'static [&'static str],
    order: &'static str,
    /// What is shown if there are none.
    nothing: &'static str,
}

const READS: Excerpt = Excerpt {
    title: "Reads",
    table: "reads",
    columns: &["time", "caller", "action", "object", "outcome", "requests"],
    order: "time DESC",
    nothing: "no read is recorded",
};
const GRANTS: Excerpt = Excerpt {
    title: "Grants",
    table: "grants",
    columns: &[
        "time",
        "action",
        "caller",
        "role",
        "project",
        "services",
        "expires",
        "keep",
        "changed_by",
        "view",
        "shared_with",
        "features",
    ],
    order: "time DESC",
    nothing: "no change of access is recorded",
};
const REQUESTS: Excerpt = Excerpt {
    title: "Erasures with a deadline",
    table: "erasures",
    columns: &["state", "entity", "keys", "requested", "deadline", "done", "reason", "requested_by"],
    order: "done DESC NULLS FIRST, deadline",
    nothing: "no erasure is waiting",
};

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    let app = &visit.app;
    let page = Page::new("Audit").place("audit");
    let mut projects = catalog::projects(app);
    projects.retain(|project| app.audits(project));
    let named = visit.parsed::<Name>("project", "the name of a project")?;
    let Some(project) = named.or_else(|| projects.first().cloned()) else {
        let advice = "you audit no project; an operator can grant the role: `lineate access grant NAME --role audit --project PROJECT`";
        return Ok(Reply::Page(page.wide(Section::new("For auditors", Block::text(Cell::message(advice))))));
    };
    let governance = governance(app, &project)?;
    if !projects.contains(&project) {
        return Err(Failure::not_found(format!("project `{project}` does not exist")));
    }
    if visit.wants_part() {
        return Ok(Reply::Part(READS.blocks(app, &project).await));
    }
    let choice = (projects.len() > 1).then(|| {
        let options = projects.iter().map(|name| (name, name));
        Section::new(
            "Projects",
            Form::get("audit", "Show").choice(("project", "Project"), project.as_str(), options),
        )
    });
    let (asking, name, number) = (app.clone(), project.clone(), visit.page_number()?);
    let (waiting, erased, person) = blocking(move || {
        Ok((approvals(&asking, &name)?, erasures(&asking, &name, number)?, report(&asking, &name)?))
    })
    .await?;
    let requests = REQUESTS.section(app, &project).await;
    // Finding the newest reads scans all of them, so the rest of the page does not wait for it.
    let reads = if visit.field("reads").is_empty() {
        let address = links::page("audit", &[("project", project.as_str()), ("reads", "1")]);
        Section::new(READS.title, Deferred { address, text: "Show the newest reads" })
    } else {
        READS.section(app, &project).await
    };
    let grants = GRANTS.section(app, &project).await;
    Ok(Reply::Page(
        page.about(Cell::from("Project").and(parts::project(project.as_str())))
            .notice(governance)
            .wide(choice)
            .wide(waiting)
            .wide(requests)
            .wide(erased)
            .wide(person)
            .wide(reads)
            .wide(grants),
    ))
}

fn governance(app: &App, project: &Name) -> Result<Notice> {
    Ok(match audit::governance(app, project)? {
        Some((since, keep)) => Notice::good(format!(
            "This project is governed. Its reads have been recorded since {}, and are kept for {keep}.",
            words::time(since)
        )),
        None => Notice::warning(Cell::remark(&format!(
            "This project is not governed, so its reads are not recorded. An operator can run `lineate access govern {project} --keep 400d`."
        ))),
    })
}

fn approvals(app: &App, project: &Name) -> Result<Section> {
    let row = |WaitingApproval { model, alias, created, reason }: WaitingApproval| {
        vec![
            Cell::node(&model),
            Cell::badge(alias.as_str(), Tone::Accent),
            Cell::time(created),
            Cell::message(&reason),
        ]
    };
    let table = Table::new(&["Version", "For", "Registered", "Why"])
        .or("no new version of a model lacks an approval that a gate requires");
    Ok(Section::new(
        "Waiting approvals",
        table.rows(audit::waiting_approvals(app, project)?.into_iter().map(row)),
    ))
}

fn erasures(app: &App, project: &Name, page: usize) -> Result<Section> {
    let (found, all) = audit::erasures(app, project, (page - 1) * SHOWN_ROWS..page * SHOWN_ROWS)?;
    let row = |RecordedErasure { record, time, rows, from, reason, principal }: RecordedErasure| {
        let from = from.iter().map(|node| Cell::link(&node.title(), links::node(&node.id.to_string())));
        vec![
            Cell::time(time),
            rows.map_or_else(|| "texts".to_owned(), |rows| words::counted(rows, "row")).into(),
            Cell::joined(from, " · "),
            words::cut(&reason, 500).into(),
            principal.into(),
            Cell::hash(&record.to_string()).to(links::node(&record.to_string())),
        ]
    };
    let table =
        Table::new(&["Time", "Erased", "From", "Reason", "By", "Record"]).rows(found.into_iter().map(row));
    let address = |page: &str| links::page("audit", &[("project", project.as_str()), ("page", page)]);
    Ok(Section::new("Erasures in the ledger", table).and_all(parts::pager(page, SHOWN_ROWS, all, address)))
}

/// The form for a report. None if no entity has keys.
fn report(app: &App, project: &Name) -> Result<Option<Section>> {
    let (_, definitions) = catalog::snapshot(app, Some(project.clone()))?;
    let own = definitions.entities().filter(|entity| entity.project == *project && !entity.keys.is_empty());
    let entities: Vec<String> = own.map(|entity| format!("{project}/{}", entity.name)).collect();
    let scored = list::entities(app, project).into_iter().next().unwrap_or_default();
    let form = Form::download("report", "Download the report")
        .choice(("entity", "Entity"), &scored, entities.iter().map(|name| (name, name)))
        .required("key", "Key", "", "");
    let text = Block::quiet("The rows that the store has about a key, and who has read them.");
    Ok((!entities.is_empty()).then(|| Section::new("Report about a person", text).and(form)))
}

impl Excerpt {
    async fn section(&self, app: &App, project: &Name) -> Section {
        Section::of(self.title, self.blocks(app, project).await)
    }

    /// The first rows, and a download of all. If they cannot be read, the section says why, and the rest of the page is still shown.
    async fn blocks(&self, app: &App, project: &Name) -> Vec<Block> {
        let Self { table, columns, order, nothing, .. } = *self;
        // A name has no quotes. A role without a project applies in every project.
        let statement = format!(
            "SELECT {} FROM system.{table} WHERE project = '{project}' OR project IS NULL ORDER BY {order}",
            columns.join(", ")
        );
        let rows = match first_rows(app, project, &statement).await {
            Ok(rows) => rows,
            Err(failure) => {
                let why = Cell::badge("cannot be shown", Tone::Bad).and(Cell::message(&failure.0.message));
                return vec![Block::text(why)];
            }
        };
        let more = (rows.len() > SHOWN_ROWS)
            .then(|| Cell::from(format!("The first {SHOWN_ROWS}; the download has all")));
        let download = Form::download("sql", "Download as CSV").hidden("project", project.as_str());
        let download = (!rows.is_empty()).then(|| Block::from(download.hidden("statement", &statement)));
        let labels: Vec<String> = columns.iter().copied().map(words::label).collect();
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        let shown = Table::new(&labels).or(nothing).rows(rows.into_iter().take(SHOWN_ROWS));
        let query = Cell::joined([more.into(), Cell::link("Open the query", links::sql(&statement))], " · ");
        [Block::from(shown), Block::text(query)].into_iter().chain(download).collect()
    }
}

/// One more row than is shown.
async fn first_rows(app: &App, project: &Name, statement: &str) -> Result<Vec<Vec<Cell>>> {
    let ticket = SqlTicket {
        statement: format!("{statement} LIMIT {}", SHOWN_ROWS + 1),
        project: project.to_string(),
        ..SqlTicket::default()
    };
    let mut batches = sql::rows_of_any_type(app, ticket).await?.batches;
    let mut rows = Vec::new();
    while let Some(batch) = batches.try_next().await.map_err(|error| Failure(status::to_detail(&error)))? {
        for row in 0..batch.num_rows() {
            let columns = batch.schema_ref().fields().iter().zip(batch.columns());
            rows.push(
                columns
                    .map(|(field, column)| cell(field.name(), &values::json(field, column, row)))
                    .collect(),
            );
        }
    }
    Ok(rows)
}

fn cell(column: &str, value: &Value) -> Cell {
    match (column, value.as_str()) {
        ("project", None) => Cell::quiet("all"),
        (_, None) if value.is_null() => Cell::default(),
        (_, None) => Cell::value(value),
        ("time" | "expires" | "requested" | "deadline" | "done", Some(time)) => {
            time.parse::<TimestampUs>().map_or_else(|_| Cell::from(time), Cell::time)
        }
        ("state" | "outcome", Some(word @ ("overdue" | "refused"))) => Cell::badge(word, Tone::Bad),
        ("state", Some(word @ ("waiting" | "running"))) => Cell::badge(word, Tone::Warning),
        (_, Some(text)) => words::cut(text, 500).into(),
    }
}
