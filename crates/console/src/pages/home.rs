//! The first page: what needs attention, which models are live, and what changed. In an empty store, how to begin.

use lineate_ledger::{
    graph::{self, Direction},
    record::{Assertion, Kind, Role},
};
use lineate_proto::v1::{CheckResult, HealthReply, SearchRequest};
use lineate_service::{
    App, admin,
    catalog::{self, search::without_internal_views},
    models::{self, Summary},
    views::activity,
};

use super::{
    checks::{self, results},
    parts,
};
use crate::{
    failure::{Result, blocking},
    html::{Block, Cell, Facts, Page, Section, Table, Tone, links, words},
    visit::{Reply, Visit},
};

/// The rows of each kind that need attention.
const LISTED: usize = 5;
const CHANGES: usize = 14;
/// The records among which the changes are searched. Most records are parts of a change.
const SEARCHED: usize = 500;
const TITLE: &str = "Feature store";

pub(crate) async fn page(Visit { app, .. }: Visit) -> Result<Reply> {
    let health = admin::health(&app, Default::default()).await?;
    let (checked, unread) = checks::or_notice("the results of checks", checks::last(&app, "").await);
    let page = blocking(move || overview(&app, &health, &checked)).await?;
    Ok(Reply::Page(page.notices(unread)))
}

fn overview(app: &App, health: &HealthReply, checked: &[CheckResult]) -> Result<Page> {
    let projects = catalog::projects(app);
    if projects.is_empty() {
        return Ok(first_steps());
    }
    let counts = without_internal_views(
        app,
        &SearchRequest { kind: "model".into(), limit: 1, ..SearchRequest::default() },
    )?
    .counts;
    let count =
        |kind: &str| Cell::number(counts.get(kind).copied().unwrap_or(0).into()).to(links::search("", kind));
    let live = models::summaries(app, |model| !model.aliases.is_empty())?;
    let more = (projects.len() > 30).then(|| Cell::quiet(&format!("and {} more", projects.len() - 30)));
    let names = projects.iter().take(30).map(|name| parts::project(name.as_str())).chain(more);
    let store = Facts::default()
        .add("Projects", Cell::joined(names, ", "))
        .add(
            "State",
            Cell::badge(&health.state.replace('_', " "), if health.writes { Tone::Good } else { Tone::Bad }),
        )
        .add("Checks", checks::tally(checked))
        .add("Started", Cell::age(app.started(), app.now()))
        .add("Records", Cell::number(app.records().size()));
    Ok(Page::new(TITLE)
        .figure("Views", count("view"))
        .figure("Features", count("feature"))
        .figure("Services", count("service"))
        .figure("Training sets", count("dataset"))
        .figure("Models", count("model"))
        .wide(checks::open(checked, app.now()))
        .main(attention(app, health, &live, checked))
        .main(live_models(app, &live, checked))
        .below(changes(app))
        .side(Section::new("Store", store).beside(Cell::link("Operations", "operations".into())))
        .elsewhere(Section::commands("lineate show\nlineate model list", "store.views()\nstore.models()")))
}

fn first_steps() -> Page {
    let steps = [
        (
            "1. Define views for a file with a key and a time",
            "lineate infer sales.csv > sales.yaml\nlineate apply sales.yaml",
        ),
        ("2. Load it", "lineate ingest sales sales.csv"),
        ("3. Look up features", "lineate get sales_model --entity KEY=VALUE"),
        ("4. Build a training set", "lineate dataset create churn --spine labels.csv --service sales_model"),
    ];
    let hint = Block::text(Cell::message(
        "run these in another terminal; they find this server by `--addr` or `LINEATE_ADDR`",
    ));
    let steps =
        Section::new("First steps", hint).and_all(steps.map(|(step, commands)| Block::code(step, commands)));
    let demo = Section::new(
        "Or look around first",
        Block::text("The demo fills a store of its own with a week of rides."),
    );
    Page::new(TITLE)
        .lead("Nothing is defined yet.")
        .main(steps)
        .side(demo.and(Block::code("Terminal", "lineate demo --data-dir demo\nlineate ui --data-dir demo")))
}

fn attention(app: &App, health: &HealthReply, live: &[Summary], checked: &[CheckResult]) -> Section {
    let row = |state: &str, tone, what: Cell| vec![what, Cell::badge(state, tone)];
    let faults = health
        .reasons
        .iter()
        .map(|reason| row("server", Tone::Bad, Cell::message(reason).to("operations".into())));
    let is = |model: &Summary| {
        format!("It is {}", model.aliases.iter().map(|one| one.as_str()).collect::<Vec<_>>().join(" and "))
    };
    let withdrawn = live.iter().filter_map(|model| {
        let why = format!("{}, and was {}.", is(model), model.withdrawal.as_ref()?);
        Some(row("withdrawn rows", Tone::Bad, Cell::node(&model.title).below(&why)))
    });
    let served = activity::serving_withdrawn(app).into_iter().map(|(view, why)| {
        row(
            "withdrawn rows",
            Tone::Bad,
            Cell::node(&format!("view:{}/{view}", view.project)).below(&format!("{why}.")),
        )
    });
    let failed = activity::failed_refreshes(app).into_iter().map(|(view, why)| {
        row(
            "refresh failed",
            Tone::Bad,
            Cell::node(&format!("view:{}/{view}", view.project)).below(&words::sentence(&why)),
        )
    });
    let expired = activity::expired(app).into_iter().map(|view| {
        let reach = view.reach().map(|reach| reach.to_string()).unwrap_or_default();
        let why = match view.aggregates() {
            Some(_) => format!("It has no event in the last {reach}, so all its windows are empty."),
            None => format!("No row is as new as its time to live of {reach}, so lookups return no values."),
        };
        row("expired", Tone::Warning, Cell::node(&format!("view:{}/{view}", view.project)).below(&why))
    });
    let kinds: [Vec<Vec<Cell>>; 5] =
        [faults.collect(), withdrawn.collect(), served.collect(), failed.collect(), expired.collect()];
    let all: usize = kinds.iter().map(Vec::len).sum();
    let mut rows: Vec<Vec<Cell>> = Vec::new();
    for kind in kinds {
        let more = kind.len().checked_sub(LISTED).filter(|more| *more > 0);
        rows.extend(kind.into_iter().take(LISTED));
        rows.extend(more.map(|more| {
            vec![Cell::quiet(&format!("and {} more like it", words::grouped(more as u64))), Cell::default()]
        }));
    }
    let nothing = format!(
        "{}: the server is well, no served view has expired, and no live model learned from withdrawn rows",
        if checked.iter().all(results::has_passed) { "nothing" } else { "nothing else" }
    );
    let count = (all > 0).then(|| Cell::number(all as u64));
    Section::new("Needs attention", Table::new(&["What", "Why"]).or(&nothing).rows(rows)).beside(count.into())
}

fn live_models(app: &App, live: &[Summary], checked: &[CheckResult]) -> Section {
    let row = |model: &Summary| {
        let risk = checked.iter().find(|result| results::endangers(result, &model.title)).map(|worst| {
            let tone = if results::state(worst) == "failed" { Tone::Bad } else { Tone::Warning };
            Cell::badge("at risk", tone).to(links::check(&worst.project, &worst.check))
        });
        let name = Cell::node(&model.title).and(parts::aliases(&model.aliases)).and(risk);
        vec![name, parts::metrics(app, model), parts::standing(model), Cell::age(model.created, app.now())]
    };
    let table = Table::new(&["Model", "Metrics", "Review", "Trained"])
        .or("no version has an alias yet; `lineate model promote NAME@v1 production` gives it one")
        .at_most(50);
    Section::new("Live models", table.rows(live.iter().map(row)))
        .beside(Cell::link("All models", links::search("", "model")))
}

fn changes(app: &App) -> Section {
    let latest = app.records().latest(SEARCHED);
    let rows = latest.iter().filter_map(|node| {
        let (change, what) = change(app, node)?;
        Some(vec![
            change.into(),
            what,
            node.rows.map(Cell::number).into(),
            Cell::age(node.commit_time, app.now()),
        ])
    });
    Section::new(
        "Recent changes",
        Table::new(&["Change", "Of", "Rows", "When"]).numbers([2]).rows(rows.take(CHANGES)),
    )
}

/// What a record did, and to what. None if it is a detail of another one.
fn change(app: &App, node: &graph::Node) -> Option<(String, Cell)> {
    let records = app.records();
    let target = |role| {
        let target = records.node(records.neighbour(node.id, Direction::Up, role)?)?;
        Some(if target.name.is_some() {
            Cell::node(&target.title())
        } else {
            Cell::link(&target.title(), links::node(&target.id.to_string()))
        })
    };
    let (own, name) =
        (Cell::node(&node.title()), node.name.as_ref().map(ToString::to_string).unwrap_or_default());
    Some(match (node.kind?, node.detail.as_deref()) {
        (Kind::View | Kind::Service, _) => (format!("{} defined", words::label(node.word())), own),
        (Kind::Dataset, _) => ("Training set made".to_owned(), own),
        (Kind::Model, _) => ("Model registered".to_owned(), own),
        (Kind::Load, _) => {
            let load = Cell::link(&name, links::node(&node.title()));
            ("Rows loaded".to_owned(), target(Role::SpecializationOf)?.and(Cell::quiet("by")).and(load))
        }
        (Kind::Promotion, _) => {
            ("Model promoted".to_owned(), target(Role::Used)?.and(Cell::badge(&name, Tone::Accent)))
        }
        (Kind::Erasure, _) => (words::label(&node.title()), target(Role::About)?),
        (Kind::Assertion, Some(Assertion::APPROVAL)) => ("Approved".to_owned(), target(Role::About)?),
        (Kind::Assertion, Some(Assertion::RETIREMENT)) => ("Retired".to_owned(), target(Role::About)?),
        (Kind::Assertion, Some(Assertion::REMOVAL)) => ("Removed".to_owned(), target(Role::About)?),
        (Kind::Assertion, Some(Assertion::ROW_REMOVAL)) => ("Rows removed".to_owned(), target(Role::About)?),
        (Kind::Assertion, Some("withdrawal")) => ("Withdrawn".to_owned(), target(Role::About)?),
        _ => return None,
    })
}
