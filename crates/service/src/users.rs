//! What uses a view, a feature or a training set.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    record::{InputRole, Kind},
};
use lineate_state::{catalog::Catalog, meta::column_links};
use lineate_types::{Hash, Name, ServiceDefinition, ServiceFeature, ViewDefinition, ViewId};

use crate::{App, Result, models};

/// The most records that are visited in search of models.
const VISITED: usize = 100_000;

/// What reads a view or a feature, directly or through views that are computed from it.
#[derive(Debug, Default)]
pub struct Users {
    /// The computed view versions, by title.
    pub views: Vec<String>,
    /// The service versions by title, and whether each is retired.
    pub services: Vec<(String, bool)>,
    /// The models whose training sets were made with these services, or whose runs read the view. Those with an alias come first.
    pub models: Vec<models::Summary>,
}

/// The users of any version of a view, or of one of its features.
///
/// # Errors
/// The caller lacks the role in the project of the view.
pub fn of_view(app: &App, view: &ViewDefinition, feature: Option<&Name>) -> Result<Users> {
    app.check_project(&view.project)?;
    let catalog = app.catalog();
    let reached = Reached::of(&catalog, view, feature);
    let computed = reached.columns.keys().filter_map(|id| catalog.view_by_id(*id));
    let computed = computed.filter(|other| other.name != view.name);
    let services = catalog.services().filter(|one| one.project == view.project && reached.is_read_by(one));
    let services: Vec<&ServiceDefinition> = services.collect();
    let versions: BTreeSet<(&Name, u32)> = services.iter().map(|one| (&one.name, one.version)).collect();
    let inputs: Vec<Hash> = {
        let meta = app.node().meta().read();
        let here = meta.datasets().filter(|one| one.draft.project == view.project);
        let made = here.filter(|one| versions.contains(&(&one.draft.service, one.draft.service_version)));
        // A run can also read a view itself. Which features it took is not known.
        let read =
            reached.columns.keys().filter(|_| feature.is_none()).filter_map(|id| meta.view_record(*id));
        made.map(|one| one.record).chain(read).collect()
    };
    let service =
        |one: &ServiceDefinition| (format!("service:{}/{one}", one.project), catalog.is_retired(one));
    Ok(Users {
        views: computed.map(|view| format!("view:{}/{view}", view.project)).collect(),
        services: services.into_iter().map(service).collect(),
        models: models_of(app, inputs)?,
    })
}

/// The models whose runs used a training set, each with what for. Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// A record is damaged.
pub fn of_dataset(app: &App, dataset: Hash, most: usize) -> Result<Vec<(models::Summary, Vec<InputRole>)>> {
    let with_roles = |model: models::Summary| {
        let meta = app.node().meta().read();
        let facts = match meta.ledger().record(&model.record)? {
            Some(Record::Model(recorded)) => meta.run_facts(recorded.run)?,
            _ => None,
        };
        let inputs = facts.into_iter().flat_map(|facts| facts.inputs);
        Ok((model, inputs.filter(|input| input.record == dataset).map(|input| input.role).collect()))
    };
    models_of(app, vec![dataset])?.into_iter().take(most).map(with_roles).collect()
}

/// The models that runs made after they used these training sets or views.
fn models_of(app: &App, mut unvisited: Vec<Hash>) -> Result<Vec<models::Summary>> {
    let mut found = BTreeSet::new();
    while let Some(record) = unvisited.pop().filter(|_| found.len() < VISITED) {
        let meta = app.node().meta().read();
        let kind = |id: &Hash| meta.ledger().entry(id).map(|entry| entry.kind);
        let is_view = kind(&record) == Some(Kind::View);
        for made in meta.ledger().graph().made_from(record) {
            match kind(&made) {
                Some(Kind::Run | Kind::RunEvent | Kind::Collection | Kind::Source) if found.insert(made) => {
                    unvisited.push(made);
                }
                Some(Kind::Load | Kind::Seal) if is_view && found.insert(made) => unvisited.push(made),
                Some(Kind::Model) => drop(found.insert(made)),
                _ => {}
            }
        }
    }
    let mut models = models::summaries(app, |model| found.contains(&model.record))?;
    models.sort_by_key(|model| (model.aliases.is_empty(), std::cmp::Reverse(model.created)));
    Ok(models)
}

/// The columns that depend on a view or a feature, by their view version.
struct Reached {
    columns: BTreeMap<ViewId, BTreeSet<String>>,
}

impl Reached {
    fn of(catalog: &Catalog, view: &ViewDefinition, feature: Option<&Name>) -> Self {
        let all = |view: &ViewDefinition| view.features.iter().map(|one| one.name.to_string()).collect();
        // A feature that was renamed keeps its stored column.
        let stored = feature.and_then(|name| view.feature(name.as_str())).map(|(_, one)| &one.column);
        let own = |version: &ViewDefinition| {
            let is_it = |one: &&lineate_types::Feature| {
                feature.is_none_or(|name| one.name == *name)
                    || (version.history == view.history && Some(&one.column) == stored)
            };
            (version.id, version.features.iter().filter(is_it).map(|one| one.name.to_string()).collect())
        };
        let mut columns: BTreeMap<ViewId, BTreeSet<String>> =
            catalog.view_versions(&view.project, &view.name).into_iter().map(own).collect();
        // Inputs are defined before the views that read them.
        for computed in catalog.views() {
            if !computed.inputs().iter().any(|input| columns.contains_key(input)) {
                continue;
            }
            let links = column_links(computed);
            let links = links.iter().flat_map(|(input, links)| links.iter().map(move |link| (input, link)));
            let reached =
                links.filter(|(input, link)| columns.get(*input).is_some_and(|of| of.contains(&link.source)));
            let reached: BTreeSet<String> = reached.map(|(_, link)| link.column.clone()).collect();
            // A key decides about every feature. So does that of a copy of events.
            let by_key = |key: &lineate_types::KeyColumn| {
                let is_sent =
                    |input: &ViewId| columns.get(input).is_some_and(|of| of.contains(key.name.as_str()));
                reached.contains(key.name.as_str())
                    || computed.aggregates().is_some_and(|of| is_sent(&of.events))
            };
            let reached =
                if feature.is_none() || computed.keys.iter().any(by_key) { all(computed) } else { reached };
            if !reached.is_empty() {
                columns.insert(computed.id, reached);
            }
        }
        Self { columns }
    }

    fn is_read_by(&self, service: &ServiceDefinition) -> bool {
        let has =
            |view: ViewId, name: &Name| self.columns.get(&view).is_some_and(|of| of.contains(name.as_str()));
        let is_key_of = |feature: &ServiceFeature| {
            feature.keys.iter().filter_map(|key| key.from.as_ref()).any(|from| {
                service
                    .features
                    .iter()
                    .any(|source| source.alias == from.alias && has(source.view, &from.feature))
            })
        };
        service.features.iter().any(|feature| has(feature.view, &feature.feature) || is_key_of(feature))
    }
}
