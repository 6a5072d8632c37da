//! The catalog: what some words find, or everything.

use lineate_proto::v1::{SearchReply, SearchRequest, search_reply::Hit};
use lineate_service::{
    App,
    catalog::{
        self,
        search::{search, without_internal_views},
    },
};

use super::{explain, parts};
use crate::{
    failure::{Result, blocking},
    html::{Block, Cell, Form, Page, Section, Table, Tone, links, words},
    visit::{Reply, Visit},
};

const PAGE_HITS: usize = 50;
/// The results that are shown while a search is typed.
const SUGGESTED: usize = 7;
const KINDS: [(&str, &str); 6] = [
    ("", "Everything"),
    ("view", "Views"),
    ("feature", "Features"),
    ("service", "Services"),
    ("dataset", "Training sets"),
    ("model", "Models"),
];

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    let size = if visit.wants_part() { SUGGESTED } else { PAGE_HITS };
    let request = SearchRequest {
        text: visit.field("q").to_owned(),
        project: visit.field("project").to_owned(),
        kind: visit.field("kind").to_owned(),
        limit: size as u32,
        offset: ((visit.page_number()? - 1) * size) as u32,
    };
    blocking(move || {
        let (found, switch) = find(&visit, &request)?;
        match visit.wants_part() {
            true => Ok(Reply::Part(suggestions(&visit.app, &request, &found))),
            false => results(&visit, &request, &found, switch).map(Reply::Page),
        }
    })
    .await
}

/// The results, and a line that shows or hides those of internal views. They are not hidden if the words find nothing else.
fn find(visit: &Visit, request: &SearchRequest) -> Result<(SearchReply, Option<Block>)> {
    let SearchRequest { text, project, kind, .. } = request;
    let (all, own) = (search(&visit.app, request)?, without_internal_views(&visit.app, request)?);
    if count(&own, "") == 0 && !text.trim().is_empty() {
        return Ok((all, None));
    }
    let internal = count(&all, kind).saturating_sub(count(&own, kind));
    let (found, state, action, next) = match visit.field("internal") {
        "" => (own, "Hidden", "Show them", "1"),
        _ => (all, "Included", "Hide them", ""),
    };
    let address =
        links::page("search", &[("q", text), ("project", project), ("kind", kind), ("internal", next)]);
    let what = format!(
        "{state}: {} from prediction logs, held rows, rejected messages and check results.",
        words::counted(internal, "result")
    );
    Ok((found, (internal > 0).then(|| Block::text(Cell::quiet(&what).and(Cell::link(action, address))))))
}

fn count(found: &SearchReply, kind: &str) -> u64 {
    found
        .counts
        .iter()
        .filter(|(of, _)| kind.is_empty() || *of == kind)
        .map(|(_, count)| u64::from(*count))
        .sum()
}

fn suggestions(app: &App, request: &SearchRequest, found: &SearchReply) -> Vec<Block> {
    let all = count(found, "");
    let row =
        |hit: &Hit| vec![name(app, hit).and(Cell::quiet(&place(hit))), Cell::quiet(&words::label(&hit.kind))];
    let table = (all > 0).then(|| Table::new(&["Name", "Kind"]).rows(found.hits.iter().map(row)).into());
    let last = Block::text(Cell::link(&words::counted(all, "result"), links::search(&request.text, "")));
    table.into_iter().chain([last]).collect()
}

fn results(
    visit: &Visit,
    request: &SearchRequest,
    found: &SearchReply,
    switch: Option<Block>,
) -> Result<Page> {
    let SearchRequest { text, project, kind, .. } = request;
    let internal = visit.field("internal");
    let address = |kind: &str, page: &str| {
        links::page(
            "search",
            &[("q", text), ("project", project), ("kind", kind), ("internal", internal), ("page", page)],
        )
    };
    let row = |hit: &Hit| {
        let description = words::cut(hit.description.lines().next().unwrap_or_default(), 160);
        let about = Cell::quiet(&hit.summary);
        vec![
            name(&visit.app, hit).and(Cell::quiet(&place(hit))).below(&description),
            Cell::from(words::label(&hit.kind)),
            about,
            hit.owner.as_str().into(),
            if hit.kind == "feature" { Cell::default() } else { parts::tags(&hit.tags) },
        ]
    };
    let nothing = match text.trim() {
        "" => "there is nothing of this kind yet",
        _ => {
            "nothing has all these words in its name, description, tags or owner; try fewer, or a part of one"
        }
    };
    let table = Table::new(&["Name", "Kind", "In short", "Owner", "Tags"])
        .or(nothing)
        .rows(found.hits.iter().map(row));
    let tab = |(of, label): (&str, &str)| {
        let tone = if of == kind { Tone::Accent } else { Tone::Plain };
        Cell::badge(&format!("{label} {}", words::grouped(count(found, of))), tone).to(address(of, ""))
    };
    let pager = parts::pager(visit.page_number()?, PAGE_HITS, count(found, kind) as usize, |page| {
        address(kind, page)
    });
    let label = KINDS.iter().find(|(of, _)| of == kind).map_or("", |(_, label)| label);
    let projects = catalog::projects(&visit.app);
    let projects = (projects.len() > 1).then(|| {
        let all = [(String::new(), "All projects".to_owned())].into_iter();
        let options = all.chain(projects.iter().map(|name| (name.to_string(), name.to_string())));
        let form = Form::get("search", "Filter").hidden("q", text).hidden("kind", kind);
        Block::from(form.hidden("internal", internal).choice(("project", "Project"), project, options))
    });
    let section =
        Section::of(label, projects.into_iter().collect()).beside(Cell::joined(KINDS.map(tab), " "));
    let title = if text.trim().is_empty() {
        "Catalog".to_owned()
    } else {
        format!("Results for “{}”", words::cut(text, 80))
    };
    let may_be_id = found.hits.is_empty() && text.split_whitespace().count() == 1;
    let prediction = may_be_id.then(|| explain::form(&visit.app, text.trim())).flatten();
    Ok(Page::new(&title)
        .place("search")
        .searched(text)
        .wide(section.and_all(switch).and(table).and_all(pager))
        .wide(prediction.map(|form| Section::new("Is it the id of a prediction?", form)))
        .elsewhere(commands(request, visit.app.has_sql())))
}

fn name(app: &App, hit: &Hit) -> Cell {
    match hit.kind == "feature" && hit.node.starts_with("view:") {
        true => parts::feature_link(app, &hit.name, &hit.node, &hit.name),
        false => Cell::link(&hit.name, links::node(&hit.node)),
    }
}

/// Where a result is: in its project, and for a feature in its view.
fn place(hit: &Hit) -> String {
    let (_, reference) = hit.node.split_once(':').unwrap_or_default();
    let (name, version) = reference.split_once('@').unwrap_or_default();
    if hit.kind == "feature" { format!("in {name}") } else { format!("{version} in {}", hit.project) }
}

fn commands(SearchRequest { text, project, kind, .. }: &SearchRequest, has_sql: bool) -> Section {
    let option = |name: &str, value: &str| match value {
        "" => String::new(),
        value => format!(" {name} {}", words::for_shell(value)),
    };
    let words = option("--", text).replacen(" -- ", if text.starts_with('-') { " -- " } else { " " }, 1);
    let command = format!("lineate search{}{}{words}", option("--project", project), option("--kind", kind));
    if !has_sql {
        return Section::commands(&command, "");
    }
    let (table, texts) = match kind.as_str() {
        "view" | "service" => (format!("{kind}s"), "project, name, description, owner, tags"),
        "model" | "dataset" => (format!("{kind}s"), "project, name"),
        _ => ("features".to_owned(), "project, view, name, description, owner, tags"),
    };
    let has = |word: &str| format!("concat_ws(' ', {texts}) ILIKE '%{}%'", word.replace('\'', "''"));
    let conditions = text.split_whitespace().map(has).collect::<Vec<_>>().join(" AND ");
    let statement = format!("SELECT * FROM system.{table} WHERE {conditions}");
    let statement = statement.trim_end_matches(" WHERE ");
    Section::commands(&command, &format!("store.sql({}).to_pandas()", words::for_python(statement)))
}
