//! Chooses the columns of a log for new predictions. A log only grows: a view that loses a column, or gets another type for one, begins
//! without rows.

use std::collections::{BTreeMap, BTreeSet};

use lineate_state::catalog::Catalog;
use lineate_types::{DataType, Name, ServiceDefinition, ViewDefinition};

use super::{KEY, LOOKED_UP_AT, MODEL, OUTPUT, SERVICE, TIME, column_name, columns_of, names_for, titles_of};

/// The columns of a log, with those that some predictions add to it.
#[derive(Debug, Default)]
pub struct LogLayout {
    types: BTreeMap<String, DataType>,
    /// The names that the service of the predictions has taken.
    taken: BTreeSet<String>,
    /// The features that the log lacks.
    pub added: Vec<(String, DataType)>,
    /// The usual name of the values that have another one, and that name.
    pub renamed: Vec<(String, String)>,
}

impl LogLayout {
    /// The key.
    pub const KEY: &str = KEY;
    /// The event time.
    pub const TIME: &str = TIME;
    /// The version of the model.
    pub const MODEL: &str = MODEL;
    /// The version of the service.
    pub const SERVICE: &str = SERVICE;
    /// The usual name of the prediction.
    pub const OUTPUT: &str = OUTPUT;
    /// The usual name of the time of a lookup that is too long ago for the event time, from which the retention counts.
    pub const LOOKED_UP_AT: &str = LOOKED_UP_AT;
    /// The usual name of the id of the request that led to a prediction.
    pub const REQUEST_ID: &str = "request_id";

    /// The layout of a log, or of a new one. `None` if the view cannot be a log.
    pub fn of(view: Option<&ViewDefinition>) -> Option<Self> {
        let can_be_log = |view: &ViewDefinition| {
            let has_key = matches!(view.keys.as_slice(), [key] if key.name.as_str() == KEY);
            has_key && view.event_time.as_str() == TIME && view.computation.is_none()
        };
        let features = view.into_iter().flat_map(|view| &view.features);
        let types = features.map(|feature| (feature.name.to_string(), feature.data_type.clone())).collect();
        let mut layout = Self { types, ..Self::default() };
        for fixed in [MODEL, SERVICE] {
            layout.choose(fixed, [fixed.to_owned()], &DataType::String)?;
        }
        view.is_none_or(can_be_log).then_some(layout)
    }

    /// The columns of a service that a log has, with their types: keys, features, and those of requests. `None` if the catalog lacks a view.
    pub fn columns_of(catalog: &Catalog, service: &ServiceDefinition) -> Option<Vec<(String, DataType)>> {
        columns_of(catalog, service)
    }

    /// Returns the name in the log of each of [`Self::columns_of`]. `None` if features of other types have all names that one could have.
    pub fn place_service(&mut self, columns: &[(String, DataType)]) -> Option<Vec<String>> {
        let titles = titles_of(columns);
        self.taken.extend(titles.iter().cloned());
        let place = |((_, data_type), title): (&(String, DataType), String)| {
            let names = names_for(title.clone(), data_type, &self.taken);
            let name = self.choose(&title, names, data_type)?;
            self.taken.insert(name.clone());
            Some(name)
        };
        columns.iter().zip(titles).map(place).collect()
    }

    /// Like [`Self::place_service`], for a column that does not come from the service. The service is placed first, and keeps its names.
    pub fn place(&mut self, title: &str, data_type: &DataType) -> Option<String> {
        let [usual, typed, last] = names_for(title.to_owned(), data_type, &BTreeSet::new());
        let fitting = [usual, typed].into_iter().find(|name| self.fits(name, data_type));
        let names = fitting.into_iter().chain([column_name(title, |_| true), last]);
        let free: Vec<String> = names.filter(|name| !self.taken.contains(name)).collect();
        self.choose(title, free, data_type)
    }

    /// The name of a model's log.
    pub fn view_of(model: &Name) -> Name {
        Name::new(super::PredictionLog::name_for(model))
            .expect("invariant: it begins with a name, and is short enough")
    }

    fn fits(&self, name: &str, data_type: &DataType) -> bool {
        self.types.get(name).is_none_or(|present| present == data_type)
    }

    /// Returns the first name that no feature of another type has. Adds it if it is new.
    fn choose(
        &mut self,
        title: &str,
        names: impl IntoIterator<Item = String>,
        data_type: &DataType,
    ) -> Option<String> {
        let name = names.into_iter().find(|name| self.fits(name, data_type))?;
        if self.types.insert(name.clone(), data_type.clone()).is_none() {
            self.added.push((name.clone(), data_type.clone()));
        }
        if name != title {
            self.renamed.push((title.to_owned(), name.clone()));
        }
        Some(name)
    }
}
