//! Second keys, apart from the copies of events that define them. Backups list them: a store that is restored to a time before one was defined still erases the rows that were erased by it.

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc};

use lineate_segment::schema::arrow_field;
use lineate_state::catalog::Catalog;
use lineate_types::{DataType, HistoryId, KeyType, Name, ViewDefinition};

use super::ForeignKey;

/// Columns of events that hold the key of another entity. Written `3 shop/payments shop/merchant merchant_id:int64,country:string`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecondKey {
    /// The history of the events.
    events: HistoryId,
    /// The project and the name of their view.
    view: (Name, Name),
    /// Those of the entity.
    entity: (Name, Name),
    /// The stored column for each key of the entity, in their order.
    columns: Vec<(Name, KeyType)>,
}

impl SecondKey {
    /// All that were ever defined in a store.
    pub fn all_in(catalog: &Catalog) -> Vec<Self> {
        let of_copy = |copy: &ViewDefinition| {
            let events = copy.recorded_history();
            let original = catalog.every_view().find(|view| view.history == events).unwrap_or(copy);
            Self {
                events,
                view: (original.project.clone(), original.name.clone()),
                entity: (copy.project.clone(), copy.entity.clone()),
                columns: copy.keys.iter().map(|key| (key.name.clone(), key.key_type)).collect(),
            }
        };
        let mut keys = Vec::new();
        for key in catalog.every_copy().filter(|copy| !copy.keys.is_empty()).map(of_copy) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }

    /// Those of some keys that the events of a store have, but that it does not define. Each is like `merchant in shop/payments`.
    pub fn undefined_in(catalog: &Catalog, keys: &[Self]) -> BTreeSet<String> {
        let defined = Self::all_in(catalog);
        let is_undefined = |key: &&Self| {
            catalog.views().any(|view| {
                key.in_version(view).is_some_and(|found| {
                    defined.iter().all(|defined| defined.in_version(view).as_ref() != Some(&found))
                })
            })
        };
        let title = |Self { view: (project, view), entity: (_, entity), .. }: &Self| {
            format!("{entity} in {project}/{view}")
        };
        keys.iter().filter(is_undefined).map(title).collect()
    }

    /// The key as stored columns of a version of the events. A version with another history has it if the name of the view, and the names
    /// and types of the columns are the same.
    pub(super) fn in_version(&self, view: &ViewDefinition) -> Option<ForeignKey> {
        let is_namesake =
            (&view.project, &view.name) == (&self.view.0, &self.view.1) && view.aggregates().is_none();
        if view.history != self.events && !is_namesake {
            return None;
        }
        let column = |(name, key_type): &(Name, KeyType)| {
            let data_type = key_type.data_type();
            let is_key = view.keys.iter().any(|key| key.name == *name && key.key_type == *key_type);
            let stored = match view.history == self.events || is_key {
                true => name,
                false => {
                    let features = || view.features.iter().filter(|feature| feature.data_type == data_type);
                    let named = features().find(|feature| feature.name == *name);
                    &named.or_else(|| features().find(|feature| feature.column == *name))?.column
                }
            };
            Some((Arc::new(arrow_field(stored.as_str(), &data_type, true)), *key_type))
        };
        Some(ForeignKey {
            project: self.entity.0.clone(),
            entity: self.entity.1.clone(),
            columns: self.columns.iter().map(column).collect::<Option<_>>()?,
            condition: None,
            search: None,
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let [events, view, entity, columns] =
            <[&str; 4]>::try_from(text.split(' ').collect::<Vec<_>>()).ok()?;
        let qualified = |text: &str| {
            let (project, name) = text.split_once('/')?;
            Some((Name::new(project).ok()?, Name::new(name).ok()?))
        };
        let column = |column: &str| {
            let (name, key_type) = column.split_once(':')?;
            Some((Name::new(name).ok()?, KeyType::of(&key_type.parse::<DataType>().ok()?)?))
        };
        Some(Self {
            events: HistoryId(events.parse().ok()?),
            view: qualified(view)?,
            entity: qualified(entity)?,
            columns: columns.split(',').map(column).collect::<Option<_>>()?,
        })
    }
}

impl fmt::Display for SecondKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { events, view, entity, columns } = self;
        let columns: Vec<String> =
            columns.iter().map(|(name, key_type)| format!("{name}:{key_type}")).collect();
        write!(f, "{} {}/{} {}/{} {}", events.0, view.0, view.1, entity.0, entity.1, columns.join(","))
    }
}

impl FromStr for SecondKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| format!("`{}` is not a second key", text.escape_debug()))
    }
}
