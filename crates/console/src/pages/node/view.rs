//! The page of a view: can I rely on it?

use lineate_proto::v1::{Column, View};
use lineate_service::{
    App, catalog, predictions, users,
    views::activity::{self, Load},
};
use lineate_types::{TimestampUs, ViewDefinition};

use super::{
    detail::{Detail, may_write},
    rules::Watched,
    service::prediction_form,
    settings::Settings,
};
use crate::{
    failure::{Result, blocking},
    html::{Bar, Block, Cell, Chart, Facts, Form, Notice, Page, Section, Table, Tone, links, words},
    pages::{
        checks::sources::Sources,
        lineage,
        parts::{self, Subject},
    },
    visit::Visit,
};

const PAGE_LOADS: usize = 10;
/// The loads in the chart.
const DRAWN_LOADS: usize = 90;
const SAMPLE_ROWS: usize = 10;

pub(super) async fn page(visit: Visit, subject: Subject, detail: Detail) -> Result<Page> {
    let definition = catalog::view_named(&visit.app, &subject.reference())?;
    let newest_event = activity::newest_event(&visit.app, &definition).await;
    let mut watched = Watched::read(&visit.app, &definition).await?;
    let mut source = match catalog::has_source(&visit.app, &definition) {
        true => Sources::of_view(&visit.app, definition.project.as_str(), definition.name.as_str()).await,
        false => Sources::default(),
    };
    blocking(move || {
        let (app, now) = (&visit.app, visit.app.now());
        let ((view, document), versions) = (subject.view(app)?, subject.versions(app)?);
        let settings = Settings::parse(&document)?;
        let (extent, users) =
            (activity::extent(app, &definition)?, users::with_doubts(app, &definition, None)?);
        let annotations = view.annotations.clone().unwrap_or_default();
        let (newest_event, unknown) = match newest_event {
            Ok(newest) => (newest, None),
            Err(error) => {
                (None, Some(Notice::warning(Cell::message(&format!("its newest event is unknown: {error}")))))
            }
        };
        let (state, warning) =
            freshness(&definition, newest_event, now).filter(|_| unknown.is_none()).unzip();
        // Rows can be within their time to live, and still older than `fresh` allows.
        let is_late = watched.is_late() && warning.as_ref().is_none_or(Option::is_none);
        let state = if is_late { Some(Cell::badge("not fresh", Tone::Bad)) } else { state };
        let failed = view
            .refresh_error
            .as_ref()
            .map(|why| Notice::bad(Cell::message(&format!("a scheduled refresh failed: {why}"))));
        let age = |time: Option<TimestampUs>| {
            Cell::from(time.map(|time| Cell::age(time, now).below(&words::time(time)))).or("none")
        };
        let live = users.0.models.iter().filter(|model| !model.aliases.is_empty()).count() as u64;
        let reach = definition.reach().map(|reach| Cell::from(reach.to_string()));
        let is_log = predictions::logs(app, &subject.project).iter().any(|log| log.name == subject.name);
        let explanation = prediction_form(&visit, &subject).filter(|_| is_log);
        let page = subject
            .page(versions.newest(), state.into())
            .lead(annotations.description.as_deref().unwrap_or_default())
            .notices(failed.into_iter().chain(warning.flatten()).chain(unknown))
            .notices(view.revision_warning.as_deref().map(|why| Notice::warning(Cell::message(why))))
            .notices(source.notices())
            .notices(watched.notices())
            .figure(if view.events.is_empty() { "Rows" } else { "Events" }, Cell::number(extent.rows))
            .figure("Newest event", age(newest_event.filter(|_| !definition.is_timeless())))
            .figure("Last written", age(extent.last_write))
            .figure(
                if view.events.is_empty() { "Time to live" } else { "Longest window" },
                Cell::from(reach).or("no limit"),
            )
            .figure("Live models", Cell::number(live))
            .wide(sample(app, &subject, &view))
            .main(features(&subject, &view))
            .main(Watched::rules(&settings.rules))
            .main(watched.held(app, &view))
            .main(view.sql.as_ref().map(|sql| Section::new("Query", Block::code("SQL", sql))))
            .main(
                parts::used_by(&users)
                    .beside(Cell::link("All that depends on it", links::impact(&subject.title))),
            )
            .main(loads(&visit, &subject, &definition)?)
            .side(explanation.map(|form| Section::new("Explain a row", form)))
            .side(source.details(app))
            .side(watched.freshness(settings.fresh.as_deref(), now))
            .side(Section::new("Definition", facts(&subject, &view, &settings, &definition)))
            .side(versions.section())
            .side(detail.approvals(may_write(app, &subject.node)))
            .elsewhere(Section::commands(
                &format!("lineate show {}", subject.title),
                &format!("store.view(\"{}\")", subject.reference()),
            ));
        let page = page.query((app.has_sql() && view.events.is_empty()).then(|| rows_query(&subject, 100)));
        let neighbours = lineage::around_view(app, &subject.node, &definition)?;
        Ok(page.action("Lineage", links::lineage(&subject.title)).below(neighbours))
    })
    .await
}

/// A badge that says whether lookups find values now, and a warning if they do not. None if rows never expire.
fn freshness(
    view: &ViewDefinition,
    newest: Option<TimestampUs>,
    now: TimestampUs,
) -> Option<(Cell, Option<Notice>)> {
    let Some(newest) = newest else { return Some((Cell::badge("empty", Tone::Warning), None)) };
    // Rows of the future say nothing about what lookups find now.
    let reach = view.reach().filter(|_| newest <= now)?;
    if newest >= now.saturating_sub(reach) {
        return Some((Cell::badge("fresh", Tone::Good), None));
    }
    let age = words::span(now.0.abs_diff(newest.0));
    let why = match view.aggregates() {
        Some(_) => {
            format!("Its newest event is {age} old, so its windows of up to {reach} are all empty now.")
        }
        None => format!(
            "Its newest row is {age} old, and rows live for {reach}. So lookups of now return no values."
        ),
    };
    Some((Cell::badge("expired", Tone::Warning), Some(Notice::warning(why))))
}

/// The query for some stored rows. Names have no quotes in them.
fn rows_query(subject: &Subject, rows: usize) -> String {
    let Subject { project, name, version, .. } = subject;
    format!(r#"SELECT * FROM "{project}"."{name}@v{version}__history" LIMIT {rows}"#)
}

/// A button that sends a query to the page for SQL, which checks and records it like any other. Opening a view reads none of its rows.
fn sample(app: &App, subject: &Subject, view: &View) -> Section {
    let block = if !view.events.is_empty() {
        let events = Cell::node(&subject.sibling("view", &view.events));
        Block::text(
            Cell::from("Its values are computed when they are read. For its events, open")
                .and(events)
                .then("."),
        )
    } else if app.has_sql() {
        let form =
            Form::post("sql", "Show sample rows").in_place().hidden("project", subject.project.as_str());
        form.hidden("statement", &rows_query(subject, SAMPLE_ROWS)).into()
    } else {
        let lookup = "To see the rows of one key without it, look the key up on the page of a service, and choose Rows.";
        Block::text(
            Cell::from("A sample needs a")
                .and(Cell::link("build with SQL", "sql".into()))
                .then(".")
                .and(lookup),
        )
    };
    Section::new("Sample rows", block)
}

fn features(subject: &Subject, view: &View) -> Section {
    let row = |(position, feature): (usize, &Column)| {
        let described =
            view.annotations.as_ref().and_then(|annotations| annotations.columns.get(&feature.name));
        vec![
            Cell::link(&feature.name, links::feature(&subject.title, &feature.name)),
            Cell::code(&feature.r#type),
            view.aggregates.get(position).map(|aggregate| Cell::code(&aggregate.summary)).into(),
            described.map(|text| Cell::from(words::cut(text, 300))).into(),
        ]
    };
    let table = Table::new(&["Name", "Type", "Computed as", "Description"]).at_most(view.features.len());
    Section::new("Features", table.rows(view.features.iter().enumerate().map(row)))
        .beside(Cell::number(view.features.len() as u64))
}

fn facts(subject: &Subject, view: &View, settings: &Settings, definition: &ViewDefinition) -> Facts {
    let event_time = match definition.is_timeless() {
        true => Cell::from("none")
            .below("A first load counts for all labels, and later rows from when they are written."),
        false => Cell::code(&view.event_time),
    };
    let keys = view.keys.iter().map(|key| Cell::code(&key.name).and(Cell::quiet(&key.r#type)));
    let time = |micros: Option<i64>| micros.map(|micros| Cell::time(TimestampUs(micros)));
    let identity = view.identity.as_ref().map(|identity| match identity.is_row {
        true => Cell::from("each row"),
        false => Cell::joined(
            [Cell::from("keys and time")]
                .into_iter()
                .chain(identity.features.iter().map(|name| Cell::code(name))),
            ", ",
        ),
    });
    let events = (!view.events.is_empty()).then(|| Cell::node(&subject.sibling("view", &view.events)));
    parts::ownership(&view.annotations.clone().unwrap_or_default())
        .add("Entity", view.entity.as_str())
        .add("Keys", Cell::joined(keys, ", ").or("none"))
        .add("Events from", events)
        .add("Event time", event_time)
        .add("Known at", settings.created_time.as_deref().map(Cell::code))
        .add("Live since", time(view.live_since_us))
        .add("An event is", identity)
        .add("Rows are kept", settings.retention.as_deref().unwrap_or("for ever"))
        .add_all(settings.listed())
        .add("Removed before", time(view.removed_before_us))
        .add("Refreshed for", time(view.refreshed_at_us))
        .add("Defined", Cell::time(subject.node.commit_time))
        .add("Record", Cell::hash(&view.record))
}

fn loads(visit: &Visit, subject: &Subject, view: &ViewDefinition) -> Result<Section> {
    let (app, page) = (&visit.app, visit.page_number()?);
    let (listed, all) = activity::loads(app, view, (page - 1) * PAGE_LOADS, PAGE_LOADS)?;
    let (drawn, _) = activity::loads(app, view, 0, DRAWN_LOADS)?;
    let name = |load: &Load| load.node.name.as_ref().map(ToString::to_string).unwrap_or_default();
    let bar = |load: &Load| Bar {
        label: format!("{}, {}", name(load), words::time(load.node.commit_time)),
        tick: name(load),
        value: load.node.rows.unwrap_or(0),
    };
    let chart = (all > 4).then(|| Chart::columns("Load", drawn.iter().rev().map(bar).collect()).into());
    let row = |load: &Load| {
        let withdrawn = load.withdrawal.as_deref().map(|mark| {
            Cell::badge(if mark == "withdrawn" { mark } else { "withdrawn rows" }, Tone::Bad).hint(mark)
        });
        vec![
            Cell::link(&name(load), links::node(&load.node.title())).and(withdrawn),
            files(app, load),
            Cell::number(load.node.rows.unwrap_or(0)),
            Cell::time(load.node.commit_time),
        ]
    };
    let table = Table::new(&["Load", "File", "Rows", "Loaded"])
        .numbers([2])
        .or("no file was loaded; rows that are pushed are not listed here");
    let pager = parts::pager(page, PAGE_LOADS, all, |page| {
        links::page("node", &[("name", &subject.title), ("page", page)])
    });
    let section = Section::of("Loads", chart.into_iter().collect()).beside(Cell::number(all as u64));
    Ok(section.and(table.rows(listed.iter().map(row))).and_all(pager))
}

/// The first file of a load, and how many more it has.
fn files(app: &App, load: &Load) -> Cell {
    let first = activity::file_of(app, load.node.id, 0);
    let first = first
        .map(|file| Cell::link(&words::cut_middle(&file.path, 100), links::node(&file.record.to_string())));
    match (first, load.files as u64) {
        (first, 0 | 1) => first.into(),
        (Some(first), files) => first.and(Cell::quiet(&format!("and {} more", words::grouped(files - 1)))),
        (None, files) => words::counted(files, "file").into(),
    }
}
