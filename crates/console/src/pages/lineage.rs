//! Lineage as a picture and as a table: where does it come from, and what breaks if it is wrong?

use lineate_ledger::{graph, record::Kind};
use lineate_service::{
    App,
    lineage::{
        files,
        flow::{self, Flow, FlowNode, FlowOptions},
    },
    models,
};
use lineate_types::ViewDefinition;

use super::parts;
use crate::{
    download::Csv,
    failure::{Failure, Result, blocking},
    html::{Block, Cell, Form, Graph, GraphNode, Notice, Page, Section, Table, Tone, links, words},
    visit::{Reply, Visit},
};

const STEPS: [(&str, &str); 5] =
    [("0", "none"), ("1", "1 step"), ("2", "2 steps"), ("3", "3 steps"), ("all", "all")];
const LISTED_FILES: usize = 50;
const TOO_LARGE: &str =
    "this lineage is too large for a page, so distant nodes are missing; `lineate trace` has all";
const ONLY_OUTLINE: &str =
    "this lineage has many loads, so the picture has only files, views and services; `lineate trace` has all";

/// The lineage that a visit asks for.
struct Asked {
    name: String,
    up: String,
    down: String,
    flow: Flow,
    at: String,
}

pub(crate) async fn page(visit: Visit) -> Result<Reply> {
    blocking(move || {
        let page = Page::new("Lineage").place("lineage");
        if visit.field("name").trim().is_empty() {
            return start(&visit, page);
        }
        match Asked::of(&visit, true) {
            Ok(asked) => Ok(asked.page(&visit.app)),
            Err(failure) => match files(&visit) {
                Some(files) => start(&visit, page.main(files)),
                None => Ok(start(&visit, page)?.failed(&failure)),
            },
        }
    })
    .await
    .map(Reply::Page)
}

pub(crate) async fn csv(visit: Visit) -> Result<Reply> {
    blocking(move || {
        let mut csv = Csv::new("lineage.csv");
        csv.add(["steps", "kind", "node", "path", "rows", "aliases", "withdrawal", "recorded", "id"])?;
        let flow = Asked::of(&visit, false)?.flow;
        if flow.is_cut {
            return Err(Failure::invalid(
                "this lineage is too large for a download; `lineate trace` has all",
            ));
        }
        for one in &flow.nodes {
            csv.add([
                one.steps.to_string(),
                one.node.word().to_owned(),
                one.node.title(),
                one.path.clone().unwrap_or_default(),
                one.rows.map(|rows| rows.to_string()).unwrap_or_default(),
                aliases(one),
                one.withdrawal.clone().unwrap_or_default(),
                one.node.commit_time.to_string(),
                one.node.id.to_string(),
            ])?;
        }
        Ok(Reply::Csv(csv))
    })
    .await
}

/// The picture for the page of a node. Reads from disk, so it must run on a blocking thread.
pub(super) fn around(app: &App, node: &graph::Node, up: u32, down: u32) -> Result<Section> {
    let id = node.id.to_string();
    let flow = flow::of(app, &id, FlowOptions { up, down, at: None, groups: true })?;
    let steps = |steps: u32| if steps > 3 { "all".to_owned() } else { steps.to_string() };
    let name = if node.version.is_some() && node.kind != Some(Kind::Evaluation) { node.title() } else { id };
    let address = links::page("lineage", &[("name", &name), ("up", &steps(up)), ("down", &steps(down))]);
    let picture = picture(app, &flow).unwrap_or_else(|| table(app, &flow).into());
    let cut = flow.is_cut.then(|| Block::text(Cell::message(TOO_LARGE)));
    Ok(Section::new("Lineage", picture)
        .and_all(cut)
        .beside(Cell::link("Explore, or see it as a table", address)))
}

/// The section with the neighbours of a view. Its cost does not grow with the number of loads.
pub(super) fn around_view(app: &App, node: &graph::Node, view: &ViewDefinition) -> Result<Section> {
    let Some(flow) = flow::outline(app, view)? else { return around(app, node, 1, 1) };
    let picture = picture(app, &flow).unwrap_or_else(|| table(app, &flow).into());
    Ok(Section::new("Lineage", picture)
        .and(Block::text(Cell::message(ONLY_OUTLINE)))
        .beside(Cell::link("Explore, or see it as a table", links::lineage(&node.title()))))
}

/// The loaded files with the name that is asked for. None if there are none.
fn files(visit: &Visit) -> Option<Section> {
    let found = files::named(&visit.app, visit.field("name").trim(), LISTED_FILES);
    let row = |(node, path): &(graph::Node, String)| {
        let link = Cell::link(&words::cut_middle(path, 100), links::impact(&node.id.to_string()));
        vec![link, node.rows.map(Cell::number).into(), Cell::time(node.commit_time)]
    };
    let table = Table::new(&["File", "Rows", "Loaded"]).numbers([1]).rows(found.iter().map(row));
    let newest = (found.len() == LISTED_FILES).then(|| Cell::from(format!("the newest {LISTED_FILES}")));
    (!found.is_empty()).then(|| Section::new("Files with this name", table).beside(newest.into()))
}

/// The page without a node.
fn start(visit: &Visit, page: Page) -> Result<Page> {
    let live = models::summaries(&visit.app, |model| !model.aliases.is_empty())?;
    let row = |model: &models::Summary| {
        let address = links::page("lineage", &[("name", &model.title), ("up", "all")]);
        vec![Cell::node(&model.title).to(address), parts::aliases(&model.aliases)]
    };
    let live = Table::new(&["Model", "Aliases"])
        .or("no model has an alias yet")
        .at_most(50)
        .rows(live.iter().map(row));
    let names = Cell::message(
        "write the name of a loaded file, `view:NAME`, `service:NAME`, `dataset:NAME`, `model:NAME@ALIAS`, `load:l7`, or \
         `source:b3:HASH` for a file by its BLAKE3 hash; every page also leads here",
    );
    let form = form(visit.field("name"), visit.field("up"), visit.field("down"), visit.field("at"));
    Ok(page
        .lead("Where something comes from, and what breaks if it is wrong.")
        .main(Section::new("Start at a node", form).and(Block::text(names)))
        .main(Section::new("Or at a live model", live))
        .elsewhere(Section::commands(
            "lineate trace model:NAME\nlineate trace --file FILE",
            "store.trace(\"model:NAME\")",
        )))
}

fn form(name: &str, up: &str, down: &str, at: &str) -> Form {
    let or_usual = |steps: &str| if steps.is_empty() { "1".to_owned() } else { steps.to_owned() };
    Form::get("lineage", "Show")
        .primary()
        .required("name", "Node", name, "model:churn@production")
        .choice(("up", "Made from"), &or_usual(up), STEPS)
        .choice(("down", "Used by"), &or_usual(down), STEPS)
        .line("at", "As recorded at", at, "now")
}

impl Asked {
    fn of(visit: &Visit, groups: bool) -> Result<Self> {
        let name = visit.field("name").trim().to_owned();
        let usual_up = if name.starts_with("model:") { "all" } else { "1" };
        let steps = |field: &str, usual: &str| match visit.field(field) {
            "" => Ok((usual.to_owned(), usual.parse().unwrap_or(u32::MAX))),
            "all" => Ok(("all".to_owned(), u32::MAX)),
            text => visit
                .parsed(field, "a number of steps, or `all`")
                .map(|steps| (text.to_owned(), steps.unwrap_or(1))),
        };
        let ((up, up_steps), (down, down_steps), at) =
            (steps("up", usual_up)?, steps("down", "1")?, visit.time("at")?);
        let flow = flow::of(&visit.app, &name, FlowOptions { up: up_steps, down: down_steps, at, groups })?;
        Ok(Self { name, up, down, flow, at: at.map(|at| at.to_string()).unwrap_or_default() })
    }

    fn page(&self, app: &App) -> Page {
        let Self { name, up, down, flow, at } = self;
        let start = flow.nodes.first();
        let id = start.map(|start| start.node.id.to_string()).unwrap_or_default();
        let csv = links::page("lineage.csv", &[("name", name), ("up", up), ("down", down), ("at", at)]);
        let live = flow.nodes.iter().filter(|one| one.steps > 0 && !one.aliases.is_empty()).count() as u64;
        let affected = (live > 0).then(|| {
            Notice::warning(format!(
                "{} on this, by what it learned from or by what its service answers with.",
                match live {
                    1 => "One live model depends".to_owned(),
                    live => format!("{} live models each depend", words::grouped(live)),
                }
            ))
        });
        let cut = flow.is_cut.then(|| Notice::warning(Cell::message(TOO_LARGE)));
        let further = flow.goes_on.then(|| {
            let all = |steps: &str| if steps == "0" { "0" } else { "all" };
            Cell::link(
                "It goes on: show all steps",
                links::page("lineage", &[("name", name), ("up", all(up)), ("down", all(down)), ("at", at)]),
            )
        });
        let time = if at.is_empty() { String::new() } else { format!(" --at {at}") };
        let when = if at.is_empty() { String::new() } else { format!(", at=\"{at}\"") };
        let (quoted, literal) = (words::for_shell(name), words::for_python(name));
        Page::new(&start.map(self::name).unwrap_or_default())
            .about(
                Cell::from("Lineage of this")
                    .and(Cell::link(&start.map(kind).unwrap_or_default().to_lowercase(), links::node(&id))),
            )
            .place("lineage")
            .action("Download as CSV", csv)
            .notices(cut.into_iter().chain(affected))
            .wide(
                Section::new("Graph", form(name, up, down, at))
                    .and_all(picture(app, flow))
                    .beside(further.into()),
            )
            .main(Section::new("Nodes", table(app, flow)).beside(Cell::number(flow.nodes.len() as u64)))
            .elsewhere(Section::commands(
                &format!("lineate trace {quoted}{time}\nlineate trace {quoted} --down{time}"),
                &format!("store.trace({literal}{when})\nstore.trace({literal}, down=True{when})"),
            ))
    }
}

fn picture(app: &App, flow: &Flow) -> Option<Block> {
    let node = |(position, one): (usize, &FlowNode)| {
        let summary = [
            kind(one),
            one.path.clone().unwrap_or_else(|| name(one)),
            detail(one),
            one.withdrawal.clone().unwrap_or_default(),
        ];
        GraphNode {
            class: one.node.word(),
            kind: kind(one),
            name: name(one),
            detail: detail(one),
            summary: words::cut(
                &summary.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" · "),
                400,
            ),
            address: address(app, flow, position).unwrap_or_default(),
            is_marked: one.withdrawal.is_some(),
        }
    };
    Graph::draw(flow.nodes.iter().enumerate().map(node).collect(), &flow.edges).map(Block::from)
}

fn table(app: &App, flow: &Flow) -> Table {
    let row = |(position, one): (usize, &FlowNode)| {
        let name =
            Cell::from(one.path.as_deref().map_or_else(|| name(one), |path| words::cut_middle(path, 70)));
        let name = address(app, flow, position).map_or(name.clone(), |address| name.to(address));
        let withdrawn =
            one.withdrawal.as_deref().map(|why| Cell::badge("withdrawn rows", Tone::Bad).hint(why));
        let steps = match one.steps {
            0 => Cell::quiet("start"),
            steps if steps < 0 => format!("{} before", -steps).into(),
            steps => format!("{steps} after").into(),
        };
        vec![
            name.and(parts::aliases(&one.aliases)).and(withdrawn),
            Cell::from(kind(one))
                .and((one.count > 1).then(|| Cell::quiet(&words::grouped(one.count as u64)))),
            steps,
            one.rows.map(Cell::number).into(),
            Cell::time(one.node.commit_time),
        ]
    };
    // Live models matter most, so a long table must not leave them out.
    let (first, others): (Vec<_>, Vec<_>) =
        flow.nodes.iter().enumerate().partition(|(_, one)| one.steps == 0 || !one.aliases.is_empty());
    Table::new(&["Node", "Kind", "Steps", "Rows", "Recorded"])
        .numbers([3])
        .rows(first.into_iter().chain(others).map(row))
}

/// Many files lead to the view that lists them.
fn address(app: &App, flow: &Flow, position: usize) -> Option<String> {
    let one = flow.nodes.get(position)?;
    let is_files = one.count > 1 && one.node.kind == Some(Kind::Source);
    let fed = flow.edges.range((position, 0)..(position + 1, 0)).next().filter(|_| is_files);
    let node = &fed.and_then(|(_, view)| flow.nodes.get(*view)).unwrap_or(one).node;
    let has_title = matches!(
        node.kind,
        Some(Kind::View | Kind::Service | Kind::Dataset | Kind::Model | Kind::Run | Kind::Load)
    );
    app.may_see(node).then(|| links::node(&if has_title { node.title() } else { node.id.to_string() }))
}

/// What a record is called. The ledger has one kind for files and queries, and their text tells them apart.
pub(super) fn label(node: &graph::Node, text: Option<&str>) -> String {
    let is_query = node.kind == Some(Kind::Source) && text.is_some_and(files::is_query);
    words::label(if is_query { "query" } else { node.word() })
}

fn kind(one: &FlowNode) -> String {
    label(&one.node, one.path.as_deref()) + if one.count > 1 { "s" } else { "" }
}

fn name(one: &FlowNode) -> String {
    let graph::Node { name, version, .. } = &one.node;
    match (one.path.as_deref(), name, version) {
        (_, None, _) if one.count > 1 => words::counted(one.count as u64, "file"),
        (_, Some(name), _) if one.count > 1 => name.to_string(),
        (Some(query), ..) if files::is_query(query) => {
            words::cut(&query.split_whitespace().collect::<Vec<_>>().join(" "), 80)
        }
        // A path, a URL or a description.
        (Some(path), ..) if path.contains(char::is_whitespace) && path.len() > 60 => words::cut(path, 80),
        (Some(path), ..) => path.trim_end_matches('/').rsplit('/').next().unwrap_or(path).to_owned(),
        (_, Some(name), Some(version)) => format!("{name}@v{version}"),
        (_, Some(name), None) => name.to_string(),
        _ => one.node.title(),
    }
}

fn aliases(one: &FlowNode) -> String {
    one.aliases.iter().map(|alias| alias.as_str()).collect::<Vec<_>>().join(", ")
}

fn detail(one: &FlowNode) -> String {
    let member = if one.node.kind == Some(Kind::Run) { "run" } else { "version" };
    let members =
        (one.count > 1 && one.node.name.is_some()).then(|| words::counted(one.count as u64, member));
    let loads = (one.loads > 0).then(|| words::counted(one.loads as u64, "load"));
    let parts = [
        Some(aliases(one)).filter(|aliases| !aliases.is_empty()),
        one.withdrawal.as_ref().map(|_| "withdrawn rows".to_owned()),
        members,
        one.rows.map(|rows| words::counted(rows, "row")),
        loads,
    ];
    let detail = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    match &one.node.project {
        Some(project) if detail.is_empty() => format!("in {project}"),
        _ => detail,
    }
}
