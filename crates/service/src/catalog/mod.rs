//! Definitions: applying, listing, searching and resolving them.

mod apply;
mod events;
mod export;
mod first_project;
pub(crate) mod governed;
pub(crate) mod logs;
mod python_errors;
mod resolve;
pub(crate) mod results;
pub mod search;
pub(crate) mod sources;
mod watches;
pub(crate) mod yaml;
mod yaml_forms;

use std::sync::Arc;

use lineate_ledger::{graph::At, record::ColumnLink};
use lineate_node::refresh;
use lineate_proto::v1::{
    Annotations, CatalogListing, Column, DefaultProject, Definition, Entity, Service as ServiceMessage,
    SetDefaultProjectRequest, View, definition, service::Feature, view::ColumnSource,
};
use lineate_state::{
    catalog::{Catalog as Definitions, Export, Reviewer},
    meta::column_links,
};
use lineate_types::{
    CountsFrom, EntityDefinition, KeyColumn, Name, NodeKind, NodeRef, ServiceDefinition, TimestampUs,
    VersionedName, ViewDefinition,
};

use crate::{App, Error, Result, messages::parse};

pub use apply::{apply, apply_definitions, apply_with_progress, plan_with_progress};
pub use first_project::ensure_project;
pub use resolve::{
    has_project, has_service, has_source, is_governed_log, newest_views, project, projects, snapshot,
    tags_of_view, versions, view, view_named,
};
pub use yaml::project_of_file;
pub use yaml_forms::ExactCase;

/// Sets the project of names without one.
///
/// # Errors
/// There is no such project.
pub async fn set_default_project(app: &App, request: SetDefaultProjectRequest) -> Result<DefaultProject> {
    let SetDefaultProjectRequest { project, position } = request;
    let requester = parse::requester(app.principal(), position)?;
    let name = Name::new(project.as_str()).map_err(|cause| Error::Invalid(format!("project {cause}")))?;
    app.node().definitions().set_default_project(requester, name).await?;
    Ok(DefaultProject { project })
}

/// The newest version of each definition of a project, or of all that the caller may see.
///
/// # Errors
/// A definition cannot be read.
pub fn list(app: &App, wanted: &str) -> Result<CatalogListing> {
    let describer = Describer::new(app);
    let mut definitions = Vec::new();
    let projects: Vec<Name> = describer.catalog.projects().into_iter().cloned().collect();
    let is_wanted = |project: &&Name| wanted.is_empty() || project.as_str() == wanted;
    for project in projects.iter().filter(is_wanted).filter(|project| app.may_use(project)) {
        definitions.extend(describer.project(project)?);
    }
    let default_project = describer.catalog.default_project().map(ToString::to_string).unwrap_or_default();
    Ok(CatalogListing { definitions, default_project })
}

/// One definition, or the document with all definitions of a project.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub fn describe(app: &App, node: &str) -> Result<Definition> {
    let describer = Describer::new(app);
    let (kind, name) = node.split_once(':').unwrap_or(("", node));
    if kind == "project" {
        return describer.export_project(name);
    }
    let reference = parse::reference("definition", name)?;
    let project = describer.catalog.project(reference.project.as_ref())?;
    app.check_project(&project)?;
    describer.one(kind, &project, &reference.name)
}

fn sorted<'a>(names: impl Iterator<Item = &'a Name>) -> Vec<&'a Name> {
    let names: std::collections::BTreeSet<&Name> = names.collect();
    names.into_iter().collect()
}

fn entity(entity: &EntityDefinition) -> Entity {
    Entity {
        project: entity.project.to_string(),
        name: entity.name.to_string(),
        keys: key_columns(&entity.keys),
    }
}

fn key_columns(keys: &[KeyColumn]) -> Vec<Column> {
    keys.iter().map(|key| column(key.name.as_str(), &key.key_type)).collect()
}

fn column(name: &str, data_type: &impl ToString) -> Column {
    Column { name: name.to_owned(), r#type: data_type.to_string(), stored_column: String::new() }
}

/// Converts definitions to messages and adds their owners, tags and descriptions. Reads erasable texts from disk, so it
/// must run on a blocking thread.
struct Describer<'a> {
    app: &'a App,
    catalog: Arc<Definitions>,
}

impl<'a> Describer<'a> {
    fn new(app: &'a App) -> Self {
        Self { app, catalog: app.catalog() }
    }

    fn one(&self, kind: &str, project: &Name, name: &VersionedName) -> Result<Definition> {
        let exporter = self.exporter();
        let (definition, file) = match kind {
            "entity" => {
                let found = self.catalog.entity(project, &name.name)?;
                (definition::Definition::Entity(entity(found)), exporter.entity_file(found))
            }
            "view" => {
                let found = self.catalog.view(project, name)?;
                (definition::Definition::View(self.view(found)), exporter.view_file(found))
            }
            "service" => {
                let found = self.catalog.service(project, name)?;
                (definition::Definition::Service(self.service(found)?), exporter.service_file(found))
            }
            _ => {
                return Err(Error::Invalid(format!(
                    "`{kind}` is not a kind of definition; write entity:NAME, view:NAME or service:NAME"
                )));
            }
        };
        Ok(Definition { definition: Some(definition), column_trace: None, document: export::document(&file) })
    }

    /// An empty name means the default project.
    fn export_project(&self, name: &str) -> Result<Definition> {
        let named = (!name.is_empty()).then(|| Name::new(name)).transpose();
        let named = named.map_err(|cause| Error::Invalid(format!("project {cause}")))?;
        let project = self.catalog.project(named.as_ref())?;
        // The role comes first, because the error for an unknown project names those that exist.
        self.app.check_project(&project)?;
        self.catalog.check_project(&project)?;
        let document = export::document(&self.exporter().project_file(&project));
        Ok(Definition { definition: None, column_trace: None, document })
    }

    fn exporter(&self) -> Export<'_> {
        Export { catalog: &self.catalog, texts: self.app }
    }

    /// The newest version of each definition in a project: entities, views, then services, sorted by name.
    fn project(&self, project: &Name) -> Result<Vec<Definition>> {
        let of = |candidate: &Name| candidate == project;
        let entities =
            self.catalog.entities().filter(|entity| of(&entity.project)).map(|entity| &entity.name);
        let views = self.catalog.views().filter(|view| of(&view.project)).map(|view| &view.name);
        let services =
            self.catalog.services().filter(|service| of(&service.project)).map(|service| &service.name);
        let mut names: Vec<(&str, &Name)> = entities.map(|name| ("entity", name)).collect();
        names.extend(sorted(views).into_iter().map(|name| ("view", name)));
        names.extend(sorted(services).into_iter().map(|name| ("service", name)));
        names
            .into_iter()
            .map(|(kind, name)| self.one(kind, project, &VersionedName { name: name.clone(), version: None }))
            .collect()
    }

    fn view(&self, view: &ViewDefinition) -> View {
        let versions = self.catalog.view_versions(&view.project, &view.name);
        let shares_history =
            versions.iter().any(|other| other.history == view.history && other.version < view.version);
        let record = self.app.node().meta().read().view_record(view.id);
        let removed = self.app.node().rows().read().history(view.history).and_then(|rows| rows.removal);
        let events = view.aggregates().and_then(|aggregates| self.catalog.view_by_id(aggregates.events));
        let schedule = view.derived().and_then(|derived| derived.schedule);
        let refreshed_at =
            self.app.node().meta().read().refreshes(view.history).and_then(|done| done.times.last().copied());
        let (rules, fresh_us) = watches::of_view(&self.catalog, view);
        let engine = &self.app.node().definitions().expression_engine();
        let written = view.as_written();
        View {
            revision: view.revision.number(),
            revision_warning: Reviewer { catalog: &self.catalog, engine }
                .outdated_view(view)
                .map(|notice| notice.message.to_string()),
            rules,
            fresh_us,
            past: view.created_time.as_ref().and(self.catalog.past_of(view)).map(|past| past.to_string()),
            unique_ids: self.catalog.has_unique_ids(view),
            live_since_us: self.live_since(events.unwrap_or(view)).map(|since| since.0),
            accept: watches::accepted(&self.catalog, view),
            source: self.catalog.source(&view.project, &view.name).map(sources::message),
            project: view.project.to_string(),
            name: view.name.to_string(),
            version: view.version,
            entity: view.entity.to_string(),
            keys: key_columns(&view.keys),
            event_time: view.event_time.to_string(),
            created_time: written.created_time.as_ref().map(ToString::to_string),
            ttl_us: view.ttl.map(|ttl| ttl.0),
            naive_times_are_utc: view.naive_times_are_utc,
            file_options: view.files.as_ref().map(Into::into),
            default_mode: view.default_mode().to_string(),
            features: view
                .features
                .iter()
                .map(|feature| Column {
                    stored_column: feature.column.to_string(),
                    ..column(feature.name.as_str(), &feature.data_type)
                })
                .collect(),
            annotations: Some(self.annotations(NodeKind::View, &view.project, &view.name)),
            record: record.map(|record| record.to_string()).unwrap_or_default(),
            shares_history,
            sources: written
                .sources
                .iter()
                .flatten()
                .map(|(column, source)| (column.to_string(), source.clone()))
                .collect(),
            retention_us: view.retention.map(|retention| retention.0),
            removed_before_us: removed.map(|removal| removal.before.0),
            identity: events::identity(view),
            events: events.map(ToString::to_string).unwrap_or_default(),
            aggregates: events::aggregates(view),
            sql: view.derived().map(|derived| derived.sql.clone()),
            refresh_every_us: schedule.map(|schedule| schedule.every.0),
            refresh_until_us: schedule.and_then(|schedule| schedule.until).map(|until| until.0),
            refresh_since_us: schedule.and_then(|schedule| schedule.since).map(|since| since.0),
            refreshed_at_us: refreshed_at.map(|at| at.0),
            refresh_error: self.app.refreshes().problem(self.app.node(), view),
            column_sources: self.column_sources(view),
        }
    }

    /// The time of day from which no row of a view counts before it has arrived.
    fn live_since(&self, view: &ViewDefinition) -> Option<TimestampUs> {
        let node = self.app.node();
        if view.derived().is_some() {
            return refresh::live_since(node, view);
        }
        // The state only knows what was written under the name of the view. Its revision and its setting overrule that.
        if !view.can_be_live() || self.catalog.counts_from_of(view) == Some(CountsFrom::OwnTime) {
            return None;
        }
        let commit_time = node.rows().read().liveness(view)?.live_since?;
        Some(node.time().time_of(commit_time))
    }

    fn column_sources(&self, view: &ViewDefinition) -> Vec<ColumnSource> {
        let mut sources = Vec::new();
        for (input, links) in column_links(view) {
            let input = self.catalog.view_by_id(input).map(ToString::to_string).unwrap_or_default();
            let of = |ColumnLink { column, source }| ColumnSource { column, view: input.clone(), source };
            sources.extend(links.into_iter().map(of));
        }
        sources
    }

    fn service(&self, service: &ServiceDefinition) -> Result<ServiceMessage> {
        let mut keys: Vec<Column> = Vec::new();
        let (mut features, mut hidden) = (Vec::with_capacity(service.features.len()), Vec::new());
        for feature in &service.features {
            let view = self.catalog.view_by_id(feature.view).ok_or_else(|| {
                Error::Stopped(format!("service {service} names a view that is not defined"))
            })?;
            let data_type = feature.data_type(view);
            for mapping in feature.keys.iter().filter(|mapping| mapping.from.is_none()) {
                let key = view.keys.iter().find(|key| key.name == mapping.key);
                if let Some(key) =
                    key.filter(|_| keys.iter().all(|known| known.name != mapping.column.as_str()))
                {
                    keys.push(column(mapping.column.as_str(), &key.key_type));
                }
            }
            let list = if feature.is_hidden() { &mut hidden } else { &mut features };
            list.push(Feature {
                column: feature.column(),
                view: Definitions::view_title(view, &service.project),
                alias: feature.alias.to_string(),
                feature: feature.feature.to_string(),
                r#type: data_type.map(|data_type| data_type.to_string()).unwrap_or_default(),
                key_columns: feature.keys.iter().map(ToString::to_string).collect(),
                expression: String::new(),
                pool: feature.pooling.map_or("", lineate_types::Pooling::as_str).to_owned(),
            });
        }
        for feature in service.on_demand_features() {
            let list = if feature.is_hidden() { &mut hidden } else { &mut features };
            list.push(Feature {
                column: feature.name.to_string(),
                r#type: feature.data_type.to_string(),
                expression: feature.expression.clone(),
                ..Feature::default()
            });
        }
        let request = service.request_columns().iter();
        let engine = &self.app.node().definitions().expression_engine();
        Ok(ServiceMessage {
            revision: service.revision.number(),
            revision_warning: Reviewer { catalog: &self.catalog, engine }
                .outdated_service(service)
                .map(|notice| notice.message.to_string()),
            project: service.project.to_string(),
            name: service.name.to_string(),
            version: service.version,
            features,
            hidden,
            keys,
            annotations: Some(self.annotations(NodeKind::Service, &service.project, &service.name)),
            record: self.service_record(service)?,
            retired: self.catalog.is_retired(service),
            request: request.map(|sent| column(sent.name.as_str(), &sent.data_type)).collect(),
        })
    }

    fn annotations(&self, kind: NodeKind, project: &Name, name: &Name) -> Annotations {
        let said = self.app.node().definitions().annotations(kind, project, name);
        Annotations {
            owner: said.owner,
            description: said.description,
            tags: said.tags.into_iter().collect(),
            columns: said.columns.into_iter().collect(),
        }
    }

    fn service_record(&self, service: &ServiceDefinition) -> Result<String> {
        let name = VersionedName { name: service.name.clone(), version: Some(service.version) };
        let node = NodeRef::Named { kind: NodeKind::Service, project: Some(service.project.clone()), name };
        let meta = self.app.node().meta().read();
        Ok(meta.ledger().graph().resolve(&node, None, At::Newest)?.id.to_string())
    }
}
