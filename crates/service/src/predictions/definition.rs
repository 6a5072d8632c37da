//! Defines the view with the predictions of a model. It gets a column when the first prediction has it.
//!
//! No service reads the view. So its rows take no memory from lookups, and it can grow without a confirmation.

use std::sync::Arc;

use lineate_node::{Annotations, Error as NodeError, LogLayout, api::Intent};
use lineate_state::{
    Refusal,
    catalog::{
        Catalog,
        authored::{self, CreatedTime, Identity, NaiveTimes},
        watches::Watch,
    },
};
use lineate_types::{DataType, DurationUs, ErrorKind, Name, NodeKind, ViewDefinition};

use crate::{App, Error, Result, blocking};

/// How often columns are added anew because other definitions changed meanwhile.
const ATTEMPTS: usize = 10;
const ENTITY: &str = "prediction";

/// The log of a model.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) project: Name,
    pub(super) name: Name,
    /// How long it is to keep predictions; `None` leaves that as it is.
    pub(super) retention: Option<DurationUs>,
}

impl Log {
    /// Makes sure that the log has the columns that `place` chooses, given its TTL. Returns what `place` returned.
    ///
    /// # Errors
    /// Another view has the name of the log, or the retention would remove rows at once.
    pub(super) async fn define<T: Send + 'static>(
        &self,
        app: &App,
        place: impl Fn(&mut LogLayout, Option<DurationUs>) -> Option<T> + Send + Sync + 'static,
    ) -> Result<(LogLayout, T)> {
        let place = Arc::new(place);
        for _ in 0..ATTEMPTS {
            let (log, reader, place) = (self.clone(), app.clone(), place.clone());
            let plan = move || {
                let catalog = reader.catalog();
                let view = catalog.view_versions(&log.project, &log.name).pop();
                let ttl = log.retention.or(view.and_then(|view| view.ttl));
                let mut layout = LogLayout::of(view).ok_or_else(|| log.taken())?;
                let placed = place(&mut layout, ttl).ok_or_else(|| log.taken())?;
                let file = log.changed(&reader, &catalog, view, &layout)?;
                Ok((layout, placed, file, catalog.version()))
            };
            let (layout, placed, file, version) = blocking(plan).await?;
            let Some(file) = file else { return Ok((layout, placed)) };
            match apply(app, file, version).await {
                Ok(()) => return Ok((layout, placed)),
                Err(NodeError::PlanOutdated | NodeError::Refused(Refusal::CatalogChanged)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let why = "the definitions of the store changed again and again; retry".to_owned();
        Err(NodeError::Query { kind: ErrorKind::Unavailable, why }.into())
    }

    fn taken(&self) -> Error {
        let Self { project, name, .. } = self;
        let advice = "rename it, or register the model with another name";
        let why = format!("`{project}/{name}` exists, and is no log of predictions; {advice}");
        NodeError::Query { kind: ErrorKind::AlreadyExists, why }.into()
    }

    /// The definitions with the new columns and the retention. `None` if the view has them.
    fn changed(
        &self,
        app: &App,
        catalog: &Catalog,
        present: Option<&ViewDefinition>,
        layout: &LogLayout,
    ) -> Result<Option<authored::Definitions>> {
        let has_retention = |view: &ViewDefinition| {
            self.retention.is_none() || (view.ttl, view.retention) == (self.retention, self.retention)
        };
        if layout.added.is_empty() && present.is_some_and(has_retention) {
            return Ok(None);
        }
        let (entities, mut view) = match present {
            Some(present) => {
                let said = app.node().definitions().annotations(NodeKind::View, &self.project, &self.name);
                (Vec::new(), as_authored(catalog, present, said))
            }
            None => {
                let (name, data_type) = (fixed(LogLayout::KEY), DataType::String.to_string());
                let keys = vec![authored::TypedName { name, data_type, description: None }];
                let entity = authored::Entity { name: fixed(ENTITY), keys, description: None };
                (vec![entity], empty(self.name.clone()))
            }
        };
        for (name, data_type) in &layout.added {
            let name = Name::new(name.as_str()).map_err(|cause| Error::Invalid(cause.to_string()))?;
            view.features.push(feature(name, data_type));
        }
        if let Some(retention) = self.retention {
            // Only rows that are no answer any more can be removed.
            (view.ttl, view.retention) = (Some(retention.to_string()), Some(retention.to_string()));
        }
        Ok(Some(authored::Definitions {
            project: self.project.clone(),
            entities,
            views: vec![view],
            services: Vec::new(),
            checks: Vec::new(),
            monitors: Vec::new(),
        }))
    }
}

/// Applies definitions that were made from one version of the catalog. In a later one, they could lack a column that another request added.
async fn apply(app: &App, file: authored::Definitions, version: u64) -> lineate_node::Result<()> {
    let definitions = app.node().definitions();
    let revising = definitions.revising(false).await?;
    let run = |intent| {
        definitions.apply_revising(app.principal().into(), file.clone(), intent, revising, Arc::new(|_| ()))
    };
    let plan = run(Intent::Plan).await?;
    if plan.catalog_version != version {
        return Err(NodeError::PlanOutdated);
    }
    // Without a confirmation, removing rows is refused with their number.
    let intent = if plan.old_rows.is_empty() { Intent::ApplyConfirmed(version) } else { Intent::Apply };
    run(intent).await.map(drop)
}

/// A log without features.
fn empty(name: Name) -> authored::View {
    authored::View {
        name,
        entity: Some(fixed(ENTITY)),
        event_time: fixed(LogLayout::TIME),
        created_time: None,
        ttl: None,
        retention: None,
        naive_times: None,
        from: Default::default(),
        features: Vec::new(),
        owner: None,
        description: None,
        tags: Default::default(),
        identity: None,
        computation: None,
        files: None,
        rules: Vec::new(),
        fresh: None,
        source: None,
    }
}

/// The definition that leaves a log as it is, with everything that its owner has added.
fn as_authored(catalog: &Catalog, view: &ViewDefinition, said: Annotations) -> authored::View {
    let Annotations { owner, description, tags, columns } = said;
    let mut from = view.sources.clone().unwrap_or_default();
    let features = view.features.iter().map(|stored| authored::Feature {
        from: from.remove(&stored.name),
        description: columns.get(stored.name.as_str()).cloned(),
        ..feature(stored.name.clone(), &stored.data_type)
    });
    let features = features.collect();
    let created_time = view.created_time.as_ref().map(|column| match view.known_after() {
        Some(known_after) => {
            from.remove(column);
            CreatedTime::After(view.event_time.clone(), known_after)
        }
        None => CreatedTime::Column(column.clone()),
    });
    let identity = view.identity.as_ref().map(|_| match view.id_features() {
        Some(names) => Identity::Features(names.into_iter().cloned().collect()),
        None => Identity::Row,
    });
    let watch = catalog.watch(&view.project, &format!("view:{}", view.name));
    let (rules, fresh) = match watch.map(|defined| &defined.watch) {
        Some(Watch::View(watch)) => (watch.rules.clone(), watch.fresh),
        _ => (Vec::new(), None),
    };
    let text = |duration: Option<DurationUs>| duration.map(|duration| duration.to_string());
    authored::View {
        name: view.name.clone(),
        entity: Some(view.entity.clone()),
        event_time: view.event_time.clone(),
        created_time,
        ttl: text(view.ttl),
        retention: text(view.retention),
        naive_times: view.naive_times_are_utc.then_some(NaiveTimes::Utc),
        from,
        features,
        owner,
        description,
        tags,
        identity,
        computation: None,
        files: view.files.clone(),
        rules,
        fresh: text(fresh),
        source: catalog.source(&view.project, &view.name).map(Into::into),
    }
}

fn feature(name: Name, data_type: &DataType) -> authored::Feature {
    authored::Feature { name, data_type: data_type.to_string(), was: None, from: None, description: None }
}

pub(super) fn fixed(name: &'static str) -> Name {
    Name::new(name).expect("invariant: lower-case letters and `_` are a name")
}
