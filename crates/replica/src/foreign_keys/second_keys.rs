//! Second keys as a backup lists them. A store that is restored to a time before one was defined still erases the rows that were erased by it.

use std::{fmt, str::FromStr, sync::Arc};

use lineate_segment::schema::arrow_field;
use lineate_state::catalog::Catalog;
use lineate_types::{DataType, HistoryId, KeyColumn, KeyType, Name, ViewDefinition};

use super::ForeignKey;

/// Columns of events that hold the key of another entity. Written `3 shop/merchant merchant_id:int64,country:string`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecondKey {
    /// The history of the events.
    events: HistoryId,
    project: Name,
    entity: Name,
    /// The stored column for each key of the entity, in their order.
    columns: Vec<(Name, KeyType)>,
}

impl SecondKey {
    /// All that were ever defined in a store.
    pub fn all_in(catalog: &Catalog) -> Vec<Self> {
        let of_copy = |copy: &ViewDefinition| Self {
            events: copy.recorded_history(),
            project: copy.project.clone(),
            entity: copy.entity.clone(),
            columns: copy.keys.iter().map(|KeyColumn { name, key_type }| (name.clone(), *key_type)).collect(),
        };
        let mut keys = Vec::new();
        for key in catalog.every_copy().map(of_copy) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }

    /// The key as columns of a view. `None` unless the view has these events, or a copy of them.
    pub(super) fn in_view(&self, view: &ViewDefinition) -> Option<ForeignKey> {
        let column = |(name, key_type): &(Name, KeyType)| {
            (Arc::new(arrow_field(name.as_str(), &key_type.data_type(), true)), *key_type)
        };
        (view.copy().map_or(view.history, |copy| copy.of) == self.events).then(|| ForeignKey {
            project: self.project.clone(),
            entity: self.entity.clone(),
            columns: self.columns.iter().map(column).collect(),
            condition: None,
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let (events, rest) = text.split_once(' ')?;
        let (entity, columns) = rest.split_once(' ')?;
        let (project, entity) = entity.split_once('/')?;
        let column = |column: &str| {
            let (name, key_type) = column.split_once(':')?;
            Some((Name::new(name).ok()?, KeyType::of(&key_type.parse::<DataType>().ok()?)?))
        };
        Some(Self {
            events: HistoryId(events.parse().ok()?),
            project: Name::new(project).ok()?,
            entity: Name::new(entity).ok()?,
            columns: columns.split(',').map(column).collect::<Option<_>>()?,
        })
    }
}

impl fmt::Display for SecondKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns: Vec<String> =
            self.columns.iter().map(|(name, key_type)| format!("{name}:{key_type}")).collect();
        write!(f, "{} {}/{} {}", self.events.0, self.project, self.entity, columns.join(","))
    }
}

impl FromStr for SecondKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| format!("`{}` is not a second key", text.escape_debug()))
    }
}
