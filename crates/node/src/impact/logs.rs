//! Where the columns of a log of predictions come from. No record says so: it follows from their names, and from the name of the log.

use std::collections::BTreeMap;

use lineate_ledger::{graph::Node, record::Kind};
use lineate_replica::{LogLayout, PredictionLog};
use lineate_state::{catalog::Catalog, meta::Meta};
use lineate_types::{ViewDefinition, ViewId};

use super::columns::{self, Columns, RequestColumns};

/// The features of a log that describe a prediction, and have no values of other views.
const DESCRIBING: [&str; 4] =
    [LogLayout::MODEL, LogLayout::SERVICE, LogLayout::REQUEST_ID, LogLayout::LOOKED_UP_AT];

/// Features of some views.
pub(super) type Features = BTreeMap<ViewId, Columns>;

/// What a logged column of a service is made from.
#[derive(Default)]
struct LoggedInputs {
    stored: Features,
    requested: RequestColumns,
}

/// What one version of a log is made from.
pub(super) struct LogSources {
    /// For each feature that is a column of a service, what is behind it in any service with that column.
    logged: BTreeMap<String, LoggedInputs>,
    /// The versions of the model that writes to it, also removed ones.
    pub(super) models: Vec<Node>,
}

impl LogSources {
    /// Takes time in proportion to the square of the number of service versions, and locks nothing meanwhile.
    pub(super) fn of(
        catalog: &Catalog,
        view: &ViewDefinition,
        log: PredictionLog<'_>,
        models: Vec<Node>,
    ) -> Self {
        // The services of other projects count for the columns that none of its own project has.
        let (mut own, mut logged): (BTreeMap<String, LoggedInputs>, BTreeMap<String, LoggedInputs>) =
            Default::default();
        for service in catalog.every_service() {
            let Some((_, features)) = log.service(catalog, &format!("{}/{service}", service.project)) else {
                continue;
            };
            let found = if service.project == view.project { &mut own } else { &mut logged };
            for (column, feature) in features {
                let computed = service.computed_with(&column);
                let is_used = |name: &str| name == column || computed.iter().any(|one| one.uses(name));
                let inputs = found.entry(feature.name.to_string()).or_default();
                add(&mut inputs.stored, &columns::served(service, |served| is_used(&served.column())));
                inputs.requested.extend(columns::requested(catalog, service, is_used));
            }
        }
        logged.extend(own);
        Self { logged, models }
    }

    /// The versions of the model whose log a view is.
    pub(super) fn models_of(meta: &Meta, view: &ViewDefinition) -> Vec<Node> {
        let models = meta
            .ledger()
            .entries_of(Kind::Model)
            .filter_map(|entry| meta.ledger().graph().node(entry.record));
        let writes_to_it = |model: &Node| {
            model.project.as_ref() == Some(&view.project)
                && model.name.as_ref().is_some_and(|name| PredictionLog::name_for(name) == view.name.as_str())
        };
        models.filter(writes_to_it).collect()
    }

    /// Whether one of some columns of the log is an output of the model: a feature that is no column of a service.
    pub(super) fn has_output(&self, view: &ViewDefinition, wanted: &Columns) -> bool {
        wanted.iter().any(|column| {
            view.feature(column).is_some()
                && !DESCRIBING.contains(&column.as_str())
                && !self.logged.contains_key(column)
        })
    }

    /// The stored features behind some columns of the log.
    pub(super) fn behind(&self, view: &ViewDefinition, wanted: &Columns) -> Features {
        let mut features = Features::new();
        for inputs in self.inputs_of(view, wanted) {
            add(&mut features, &inputs.stored);
        }
        features
    }

    /// The columns of requests behind some columns of the log.
    pub(super) fn requested(&self, view: &ViewDefinition, wanted: &Columns) -> RequestColumns {
        self.inputs_of(view, wanted).flat_map(|inputs| inputs.requested.iter().cloned()).collect()
    }

    /// An output depends on all that was logged.
    fn inputs_of(&self, view: &ViewDefinition, wanted: &Columns) -> impl Iterator<Item = &LoggedInputs> {
        let has_output = self.has_output(view, wanted);
        self.logged
            .iter()
            .filter(move |(column, _)| has_output || wanted.contains(*column))
            .map(|(_, inputs)| inputs)
    }
}

fn add(features: &mut Features, more: &Features) {
    for (view, columns) in more {
        features.entry(*view).or_default().extend(columns.iter().cloned());
    }
}
