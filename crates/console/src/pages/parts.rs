//! What several pages have.

use std::collections::BTreeMap;

use lineate_ledger::graph;
use lineate_proto::v1::{Annotations, Evaluation, Service, View, definition::Definition};
use lineate_service::{
    App, catalog, lineage,
    models::{self, Summary},
    users::{Doubts, Users},
};
use lineate_types::Name;

use crate::{
    failure::{Failure, Result},
    html::{Block, Cell, Facts, Page, Section, Table, Tone, links, words},
};

/// The rows of a list of users or versions.
const LISTED: usize = 20;
/// The models without an alias in a list of users.
const LISTED_OLD_MODELS: usize = 3;
/// The metrics of a model in a list.
const LISTED_METRICS: usize = 3;
/// Describes metrics that the server did not compute.
pub(super) const REPORTED: &str = "reported by the trainer";

/// Whether the caller may read the project of a node, given by its title. The consumer of a shared view may not.
pub(super) fn may_open(app: &App, node: &str) -> bool {
    let named = node.split_once(':').and_then(|(_, reference)| reference.split_once('/'));
    named.and_then(|(project, _)| Name::new(project).ok()).is_none_or(|project| app.may_use(&project))
}

/// A link to a node, or only its text if the caller may not open it.
pub(super) fn node_link(app: &App, text: &str, node: &str) -> Cell {
    if may_open(app, node) { Cell::link(text, links::node(node)) } else { text.into() }
}

/// Like [`node_link`], for a feature of a view.
pub(super) fn feature_link(app: &App, text: &str, view: &str, feature: &str) -> Cell {
    if may_open(app, view) { Cell::link(text, links::feature(view, feature)) } else { text.into() }
}

/// A version of a view, service, training set or model.
#[derive(Clone)]
pub(super) struct Subject {
    pub(super) node: graph::Node,
    /// Such as `view:flights/weather@v2`.
    pub(super) title: String,
    pub(super) project: Name,
    pub(super) name: Name,
    pub(super) version: u32,
}

impl Subject {
    /// None if the node has no version.
    pub(super) fn of(node: &graph::Node) -> Option<Self> {
        let (project, name) = (node.project.clone()?, node.name.clone()?);
        Some(Self { title: node.title(), project, name, version: node.version?, node: node.clone() })
    }

    /// Finds the node in a field, which must be of this kind.
    pub(super) fn named(app: &App, text: &str, kind: &str) -> Result<Self> {
        let subject = Self::of(&lineage::resolve(app, text)?).filter(|subject| subject.node.word() == kind);
        subject.ok_or_else(|| Failure::invalid(format!("`{text}` is no {kind}; write {kind}:NAME")))
    }

    /// Its title without the kind.
    pub(super) fn reference(&self) -> String {
        format!("{}/{}@v{}", self.project, self.name, self.version)
    }

    /// The title of something else in its project, given as `name@vN`. A shared view is given with its own project.
    pub(super) fn sibling(&self, kind: &str, version: &str) -> String {
        match version.contains('/') {
            true => format!("{kind}:{version}"),
            false => format!("{kind}:{}/{version}", self.project),
        }
    }

    /// An empty page about it. `newest` is the newest version of its name.
    pub(super) fn page(&self, newest: u32, badges: Cell) -> Page {
        let newer = (newest > self.version).then(|| {
            let title = self.sibling(self.node.word(), &format!("{}@v{newest}", self.name));
            Cell::badge(&format!("v{newest} is newer"), Tone::Warning).to(links::node(&title))
        });
        Page::new(self.name.as_str())
            .about(Cell::from(words::label(self.node.word())).and("in").and(project(self.project.as_str())))
            .badges(Cell::badge(&format!("v{}", self.version), Tone::Plain).and(badges).and(newer))
            .place("search")
    }

    /// The versions of its name, which is not that of a model.
    pub(super) fn versions(&self, app: &App) -> Result<Versions> {
        let kind = self.node.node_kind().unwrap_or(lineate_types::NodeKind::View);
        Ok(Versions { all: catalog::versions(app, kind, &self.project, &self.name)?, shown: self.version })
    }

    /// The view, and the definition file with its settings.
    pub(super) fn view(&self, app: &App) -> Result<(View, String)> {
        let described = catalog::describe(app, &self.title)?;
        match described.definition {
            Some(Definition::View(view)) => Ok((view, described.document)),
            _ => Err(Failure::invalid(format!("{} is no view", self.title))),
        }
    }

    pub(super) fn service(&self, app: &App) -> Result<Service> {
        match catalog::describe(app, &self.title)?.definition {
            Some(Definition::Service(service)) => Ok(service),
            _ => Err(Failure::invalid(format!("{} is no service", self.title))),
        }
    }
}

/// The versions of a name, oldest first.
pub(super) struct Versions {
    all: Vec<graph::Node>,
    shown: u32,
}

impl Versions {
    pub(super) fn newest(&self) -> u32 {
        self.all.last().and_then(|node| node.version).unwrap_or(self.shown)
    }

    /// None if there is only one.
    pub(super) fn section(&self) -> Option<Section> {
        let row = |node: &graph::Node| {
            let version = Cell::link(&format!("v{}", node.version.unwrap_or(0)), links::node(&node.title()));
            let is_shown = (node.version == Some(self.shown)).then(|| Cell::badge("this one", Tone::Plain));
            vec![version.and(is_shown), node.rows.map(Cell::number).into(), Cell::time(node.commit_time)]
        };
        let table = Table::new(&["Version", "Rows", "Made"]).numbers([1]).at_most(LISTED);
        (self.all.len() > 1).then(|| Section::new("Versions", table.rows(self.all.iter().rev().map(row))))
    }
}

/// A link to all that a project has.
pub(super) fn project(name: &str) -> Cell {
    Cell::link(name, links::page("search", &[("project", name)]))
}

/// Each tag leads to all that have it.
pub(super) fn tags(tags: &BTreeMap<String, String>) -> Cell {
    let tag = |(key, value): (&String, &String)| {
        let text = if value.is_empty() { key.clone() } else { format!("{key}={value}") };
        Cell::badge(&text, Tone::Plain).to(links::search(&text, ""))
    };
    Cell::joined(tags.iter().map(tag), " ")
}

/// The owner and the tags of a definition.
pub(super) fn ownership(annotations: &Annotations) -> Facts {
    let owner = annotations.owner.as_deref().map(|owner| Cell::link(owner, links::search(owner, "")));
    Facts::default().add("Owner", Cell::from(owner).or("none")).add("Tags", tags(&annotations.tags))
}

pub(super) fn aliases(aliases: &[Name]) -> Cell {
    Cell::joined(aliases.iter().map(|alias| Cell::badge(alias.as_str(), Tone::Accent)), " ")
}

/// The first metrics of a model on one line, and where they are from. Reads from disk, so it must run on a blocking thread.
pub(super) fn metrics(app: &App, model: &Summary) -> Cell {
    let Ok(reported) = models::metrics(app, model) else { return Cell::quiet("unknown") };
    let evaluations = models::evaluations_by_independence(app, model);
    let metrics = headline(&reported, evaluations.first());
    let metric = |(name, value): &(String, String)| Cell::quiet(&words::cut(name, 40)).and(number(value));
    let more = (metrics.len() > LISTED_METRICS).then(|| Cell::quiet("…"));
    let line = Cell::joined(metrics.iter().take(LISTED_METRICS).map(metric).chain(more), " · ");
    match evaluations.first() {
        Some(evaluation) => line.below(&evaluated_on(evaluation)),
        None if metrics.is_empty() => line,
        None => line.below(REPORTED),
    }
}

/// The metrics of an evaluation, first those that the trainer reported, too. Without an evaluation, the trainer's own.
pub(super) fn headline(
    reported: &BTreeMap<String, String>,
    evaluation: Option<&Evaluation>,
) -> Vec<(String, String)> {
    let Some(evaluation) = evaluation else { return reported.clone().into_iter().collect() };
    let mut metrics: Vec<(String, String)> =
        evaluation.metrics.iter().map(|(name, value)| (name.clone(), value.to_string())).collect();
    metrics.sort_by_key(|(name, _)| !reported.contains_key(name));
    metrics
}

pub(super) fn evaluated_on(Evaluation { test, split, .. }: &Evaluation) -> String {
    match split.as_str() {
        "" => format!("evaluated on {test}"),
        part => format!("evaluated on part {part} of {test}"),
    }
}

/// The value of a metric: as it was given, unless that has many digits.
pub(super) fn number(text: &str) -> Cell {
    let rounded = text.parse().ok().filter(|_| text.len() > 8).map(words::rounded);
    rounded.map_or_else(|| text.into(), |rounded| Cell::from(rounded).hint(text))
}

/// Whether a model was approved, and whether it learned from withdrawn rows.
pub(super) fn standing(model: &Summary) -> Cell {
    let approved = match model.approvals {
        0 if model.aliases.is_empty() => Cell::quiet("not approved"),
        0 => Cell::badge("not approved", Tone::Warning),
        all if all == model.self_approvals => Cell::badge("self-approved", Tone::Warning),
        _ => Cell::badge("approved", Tone::Good),
    };
    approved.and(model.withdrawal.as_deref().map(|why| Cell::badge("withdrawn rows", Tone::Bad).hint(why)))
}

/// A user, with the reason if it is only a possible one.
pub(super) fn user(title: &str, doubts: &Doubts) -> Cell {
    match doubts.of_users.get(title) {
        Some(doubt) => Cell::node(title).below(&format!("Possibly: {doubt}.")),
        None => Cell::node(title),
    }
}

/// The section with a table of users. `nothing` is only said if none can be missing.
pub(super) fn users_section(table: Table, nothing: &str, doubts: &Doubts) -> Section {
    match &doubts.incomplete {
        Some(doubt) => Section::new("Used by", table.or("none that can be listed"))
            .and(Block::quiet(&format!("There may be more: {doubt}."))),
        None => Section::new("Used by", table.or(nothing)),
    }
}

pub(super) fn used_by((users, doubts): &(Users, Doubts)) -> Section {
    let name = |title: &String| user(title, doubts);
    let model = |model: &Summary| vec![name(&model.title), "Model".into(), aliases(&model.aliases)];
    let service = |(title, is_retired): &(String, bool)| {
        vec![name(title), "Service".into(), is_retired.then(|| Cell::badge("retired", Tone::Plain)).into()]
    };
    let view = |title: &String| vec![name(title), "Computed view".into(), Cell::default()];
    let live = users.models.iter().take_while(|model| !model.aliases.is_empty()).count();
    let others = users.services.len() + users.views.len() + LISTED_OLD_MODELS;
    let table = Table::new(&["Name", "Kind", "State"])
        .at_most(live + others.min(LISTED))
        .rows(users.models.iter().take(live).map(model))
        .rows(users.services.iter().rev().map(service))
        .rows(users.views.iter().map(view))
        .rows(users.models.iter().skip(live).map(model));
    users_section(table, "nothing yet; lookups and training sets read features through a service", doubts)
}

/// Which part of a long list a page has, with links to the others. None if it has all.
pub(super) fn pager(page: usize, size: usize, all: usize, address: impl Fn(&str) -> String) -> Option<Block> {
    let link = |text: &str, page: usize| Cell::link(text, address(&page.to_string()));
    let [first, last] = [(page - 1) * size + 1, page * size].map(|row| words::grouped(row.min(all) as u64));
    let range = Cell::quiet(&format!("{first} to {last} of {}", words::grouped(all as u64)));
    let previous = (page > 1).then(|| link("Previous", page - 1));
    let next = (page * size < all).then(|| link("Next", page + 1));
    (all > size).then(|| Block::text(Cell::joined([range, previous.into(), next.into()], " · ")))
}
