//! What watches a view: its rules, the rows that they hold, and how fresh it must be.

use std::collections::BTreeMap;

use arrow::array::AsArray;
use futures::TryStreamExt;
use lineate_node::history_schema;
use lineate_proto::{
    status,
    v1::{CheckResult, View},
};
use lineate_service::{App, catalog, views::rows};
use lineate_types::{
    TimestampUs, ViewDefinition,
    watch::{Action, Rule},
};

use crate::{
    failure::{Failure, Result},
    html::{Block, Cell, Facts, Notice, Section, Table, links, words},
    pages::checks::{self, results},
};

const BROKEN_RULES: &str = "broken_rules";

/// What was read for the page of a view.
pub(super) struct Watched {
    freshness: Option<CheckResult>,
    held: Option<Held>,
    /// The held rows of such a view cannot be released.
    is_governed_log: bool,
    unread: Vec<Notice>,
}

/// The rows that wait to be released.
struct Held {
    /// The newest version of the view that has them.
    view: ViewDefinition,
    /// Their number, by the rules that they break.
    rows: BTreeMap<String, u64>,
}

impl Watched {
    pub(super) async fn read(app: &App, view: &ViewDefinition) -> Result<Self> {
        let (_, catalog) = catalog::snapshot(app, Some(view.project.clone()))?;
        let last = match catalog.view_watch(view).and_then(|watch| watch.fresh) {
            Some(_) => checks::last(app, view.project.as_str()).await,
            None => Ok(Vec::new()),
        };
        let (last, unchecked) = checks::or_notice("the result of `fresh`", last);
        let freshness = last.into_iter().find(|result| result.check == format!("view:{}", view.name));
        let versions = catalog.held_versions(view).into_iter().cloned().collect();
        let newest = catalog
            .view_versions(&view.project, &view.name)
            .into_iter()
            .rfind(|it| it.keys == view.keys)
            .unwrap_or(view);
        let (held, uncounted) = checks::or_notice("its held rows", Held::count(app, newest, versions).await);
        let is_governed_log = catalog::is_governed_log(app, view);
        Ok(Self {
            freshness,
            held,
            is_governed_log,
            unread: unchecked.into_iter().chain(uncounted).collect(),
        })
    }

    /// Whether its check says that it is not fresh.
    pub(super) fn is_late(&self) -> bool {
        self.freshness.as_ref().is_some_and(|result| results::state(result) == "failed")
    }

    pub(super) fn notices(&mut self) -> Vec<Notice> {
        let held = self.held.as_ref().map(Held::all).filter(|rows| *rows > 0).map(|rows| {
            let rows = words::counted(rows, "row");
            Notice::warning(format!("Its rules hold {rows} back from lookups and training sets."))
        });
        let freshness = self.freshness.as_ref().and_then(results::notice);
        freshness.into_iter().chain(held).chain(self.unread.drain(..)).collect()
    }

    /// None if nothing says how fresh it must be.
    pub(super) fn freshness(&self, fresh: Option<&str>, now: TimestampUs) -> Option<Section> {
        let facts = Facts::default().add("Needs a row in", format!("the last {}", fresh?));
        let Some(result) = &self.freshness else { return Some(Section::new("Freshness", facts)) };
        let facts = facts
            .add("Result", results::badge(results::state(result)).remark_below(results::detail(result)))
            .add("Since", results::age(result.since_us, now))
            .add("Checked", results::age(result.checked_at_us, now));
        Some(Section::new("Freshness", facts).beside(results::link(result)))
    }

    /// None if it has no rules.
    pub(super) fn rules(rules: &[Rule]) -> Option<Section> {
        let row = |rule: &Rule| {
            let effect = match rule.otherwise {
                Action::Reject => "its load or batch is refused",
                Action::Hold => "it is kept apart until it is released",
                Action::Warn => "it is written, with a notice",
            };
            let otherwise = Cell::from(rule.otherwise.as_str()).below(effect);
            vec![rule.name.as_str().into(), Cell::value(&rule.check.as_str().into()), otherwise]
        };
        let table = Table::new(&["Name", "A new row must meet", "Else"]).rows(rules.iter().map(row));
        (!rules.is_empty()).then(|| Section::new("Rules", table).beside(Cell::number(rules.len() as u64)))
    }

    /// None if it never had a rule that holds rows.
    pub(super) fn held(&self, app: &App, of: &View) -> Option<Section> {
        let held = self.held.as_ref()?;
        let ViewDefinition { project, name, .. } = &held.view;
        let row = |(rules, rows): (&String, &u64)| {
            vec![Cell::from(words::cut(rules, 200)).or("none"), Cell::number(*rows)]
        };
        let table = Table::new(&["Broken rules", "Rows"]).numbers([1]).or("none are held").at_most(20);
        let section = Section::new("Held rows", table.rows(held.rows.iter().map(row)));
        let place = Cell::link(name.as_str(), links::node(&format!("view:{project}/{name}")));
        // Both querying and releasing them need SQL.
        if held.rows.is_empty() || !app.has_sql() {
            return Some(section.beside(place));
        }
        let query = format!("SELECT * FROM \"{project}\".\"{name}__history\" LIMIT 100");
        let advice =
            |text: &str| Block::text(Cell::link("Query them", links::sql(&query)).then(Cell::quiet(text)));
        let section = section.beside(Cell::number(held.all()).and(Cell::quiet("in")).and(place));
        if self.is_governed_log {
            return Some(section.and(advice(
                ". They cannot be released, because the project is governed. This view has the first row of each id, and the page Predictions lists the held ones too.",
            )));
        }
        let release = advice(
            ". Relax a rule, or send corrected rows. This then releases those that pass, and drops those that were replaced:",
        );
        let command = format!("lineate fill {project}/{} --from {name}", of.name);
        Some(section.and(release).and(Block::code("Terminal", &command)))
    }
}

impl Held {
    /// `versions` are those of the view with held rows, oldest first. None if there are none.
    async fn count(
        app: &App,
        of: &ViewDefinition,
        mut versions: Vec<ViewDefinition>,
    ) -> Result<Option<Self>> {
        versions.reverse();
        versions.dedup_by_key(|version| version.history);
        let Some(view) = versions.first().cloned() else { return Ok(None) };
        let mut rows = BTreeMap::new();
        for version in versions {
            add_rows(app, version, of, &mut rows).await?;
        }
        Ok(Some(Self { view, rows }))
    }

    fn all(&self) -> u64 {
        self.rows.values().sum()
    }
}

async fn add_rows(
    app: &App,
    held: ViewDefinition,
    view: &ViewDefinition,
    counts: &mut BTreeMap<String, u64>,
) -> Result<()> {
    let column = history_schema(&held).index_of(BROKEN_RULES).map_err(Failure::internal)?;
    let opening = rows::still_held(app, held, view.clone(), column);
    let mut batches = checks::in_time(opening).await?.batches;
    while let Some(batch) = batches.try_next().await.map_err(|failed| Failure(status::to_detail(&failed)))? {
        for rules in batch.column(0).as_string::<i32>() {
            *counts.entry(rules.unwrap_or_default().to_owned()).or_default() += 1;
        }
    }
    Ok(())
}
