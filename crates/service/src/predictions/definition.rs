//! Defines the view with the predictions of a model. It gets a column when the first prediction has it.
//!
//! No service reads the view. So its rows take no memory from lookups, and it can grow without a confirmation.

use std::sync::Arc;

use lineate_node::{Error as NodeError, LogLayout};
use lineate_state::catalog::{Catalog, Export, authored};
use lineate_types::{DataType, DurationUs, ErrorKind, HasKind, Name, ViewDefinition, phrase};

use crate::{
    App, Error, Result, blocking,
    catalog::{
        governed,
        logs::{self, ATTEMPTS},
    },
};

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
    /// Another view has the name of the log, the retention would remove rows at once, or the caller may not change it.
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
            let guard = governed::guard(app, &file);
            if logs::apply(app, file, version, guard).await? {
                return Ok((layout, placed));
            }
        }
        Err(logs::changing())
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
        if !present.is_none_or(has_retention) {
            let why = format!(
                "`retention` differs from that of `{}`; leave it out, or change it with another role",
                self.name
            );
            let allowed = app.for_writing().and_then(|writer| writer.check_project(&self.project));
            allowed.map_err(|error| Error::Forbidden(phrase!("{why}: {error}"; error = error.phrase())))?;
        }
        let (entities, mut view) = match present {
            Some(present) => (Vec::new(), Export { catalog, texts: app }.view(present)),
            None => {
                let (name, data_type) = (fixed(LogLayout::KEY), DataType::String.to_string());
                let keys = vec![authored::TypedName { name, data_type, description: None }];
                let entity = authored::Entity { name: fixed(ENTITY), keys, description: None };
                (vec![entity], empty(self.name.clone()))
            }
        };
        for (name, data_type) in &layout.added {
            let name = Name::new(name.as_str()).map_err(|cause| Error::Invalid(cause.to_string()))?;
            view.features.get_or_insert_default().push(authored::Feature::new(name, &data_type.to_string()));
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

/// A log without features.
fn empty(name: Name) -> authored::View {
    authored::View {
        entity: Some(fixed(ENTITY)),
        event_time: Some(fixed(LogLayout::TIME)),
        features: Some(Vec::new()),
        ..authored::View::named(name)
    }
}

pub(super) fn fixed(name: &'static str) -> Name {
    Name::new(name).expect("invariant: lower-case letters and `_` are a name")
}
