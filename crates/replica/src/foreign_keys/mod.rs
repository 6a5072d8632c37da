//! Foreign keys: features of a view that hold the key of an entity. A row with an erased key in them is erased, too.
//!
//! The name of a column is never evidence. Foreign keys follow from the catalog alone, so all nodes find the same ones, and nothing
//! about them is stored, except that a restore is told of later ones ([`SecondKey`]). Only logs of predictions have some, and events that are
//! aggregated by other entities, also while rules hold them. The rejected messages of a source are searched for all keys of their view.

mod event_copies;
mod held_rows;
mod prediction_logs;
mod rejected_messages;
mod second_keys;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, UInt32Array},
    compute::{cast, take},
    datatypes::{DataType as ArrowType, FieldRef},
};
use lineate_segment::schema::{EntityKeys, arrow_type};
use lineate_state::catalog::Catalog;
use lineate_types::{HistoryId, KeyType, Name, Pooling, ViewDefinition};
use parking_lot::Mutex;

use self::rejected_messages::MessageSearch;
pub use self::{
    prediction_logs::{LogLayout, PredictionLog},
    rejected_messages::{ERASED_MESSAGE, PLACEHOLDER_MESSAGE},
    second_keys::SecondKey,
};
use crate::key_lists::KeyLists;

/// Columns that hold the key of an entity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    /// The project of the entity.
    pub project: Name,
    /// The entity.
    pub entity: Name,
    /// The stored column for each key of the entity, in their order.
    pub(crate) columns: Vec<(FieldRef, KeyType)>,
    /// In which rows they do. `None` means all.
    pub(crate) condition: Option<Condition>,
    /// For rejected messages, which can have the key anywhere in their texts. Then there are no `columns`.
    pub(crate) search: Option<MessageSearch>,
}

/// Selects the rows that have one of some texts in a column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) column: FieldRef,
    pub(crate) values: BTreeSet<String>,
    /// Whether the catalog allows no other meaning of the key columns. Then a copy of them can be searched without this column.
    pub(crate) is_implied: bool,
}

impl ForeignKey {
    /// Stands for every key of the entity, in a message that cannot be searched. No encoded key is empty.
    pub const ANY: &[u8] = &[];

    /// The key of a view, in these columns of other rows.
    pub(crate) fn of_view(view: &ViewDefinition, columns: Vec<(FieldRef, KeyType)>) -> Self {
        let (project, entity) = (view.project.clone(), view.entity.clone());
        Self { project, entity, columns, condition: None, search: None }
    }

    /// The project and the name of the entity.
    pub fn entity(&self) -> (&Name, &Name) {
        (&self.project, &self.entity)
    }

    /// The columns that [`Self::visit`] reads.
    pub fn fields(&self) -> impl Iterator<Item = &FieldRef> {
        let condition = self.condition.iter().map(|condition| &condition.column);
        let searched = self.search.iter().flat_map(MessageSearch::fields);
        self.columns.iter().map(|(field, _)| field).chain(condition).chain(searched)
    }

    /// Whether it is searched for in rejected messages. These can be large, and each can have many keys.
    pub fn is_in_messages(&self) -> bool {
        self.search.is_some()
    }

    /// Returns the same key, for a caller that only wants some encoded keys, if it knows them. Messages are then searched faster, and fewer
    /// are beyond the limits.
    #[must_use]
    pub fn narrowed_to<'k>(&self, keys: Option<impl Iterator<Item = &'k [u8]>>) -> Self {
        match self.search.as_ref().zip(keys) {
            Some((search, keys)) => Self { search: Some(search.narrowed_to(keys)), ..self.clone() },
            None => self.clone(),
        }
    }

    /// Returns the same key in a table with copies of some columns. `copy_of` returns the name that a stored column has there. `None` if
    /// the table lacks a column without which the key is not certain.
    pub fn in_copy(&self, copy_of: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let copy =
            |field: &FieldRef| Some(Arc::new(field.as_ref().clone().with_name(copy_of(field.name())?)));
        if let Some(search) = &self.search {
            return Some(Self { search: Some(search.in_copy(copy)?), ..self.clone() });
        }
        let columns = self.columns.iter().map(|(field, key_type)| Some((copy(field)?, *key_type)));
        let columns = columns.collect::<Option<_>>()?;
        let condition = match &self.condition {
            None => None,
            Some(condition) => match copy(&condition.column) {
                Some(column) => Some(Condition { column, ..condition.clone() }),
                None if condition.is_implied => None,
                None => return None,
            },
        };
        Some(Self { columns, condition, ..self.clone() })
    }

    /// Calls `visit` with the number and the encoded key of each row that has one. No row has one if a column is missing.
    ///
    /// If one of the columns is a list or a map, it is called for each key in it. For a rejected message, it is called with each key that the message
    /// may have. That is one empty key if it may have any.
    ///
    /// # Errors
    /// A column cannot be converted to the type of its key.
    pub fn visit(
        &self,
        rows: &RecordBatch,
        mut visit: impl FnMut(usize, &[u8]),
    ) -> lineate_segment::Result<()> {
        if let Some(search) = &self.search {
            return search.visit(rows, visit);
        }
        match self.with_elements(rows)? {
            Some((elements, owners)) => self.visit_rows(&elements, |element, key| {
                visit(*owners.get(element).expect("invariant: each element has an owner"), key);
            }),
            None => self.visit_rows(rows, visit),
        }
    }

    /// If exactly one of the key columns is a list or a map, returns a row for each key in it, and the number of its original row.
    fn with_elements(
        &self,
        rows: &RecordBatch,
    ) -> lineate_segment::Result<Option<(RecordBatch, Vec<usize>)>> {
        let column_of = |field: &FieldRef| Some((field.name().clone(), rows.column_by_name(field.name())?));
        let keys = self.columns.iter().filter_map(|(field, key_type)| Some((column_of(field)?, *key_type)));
        let lists: Vec<_> = keys
            .filter(|((_, column), _)| matches!(column.data_type(), ArrowType::List(_) | ArrowType::Map(..)))
            .collect();
        let [((list, values), key_type)] = &lists[..] else { return Ok(None) };
        let lists = KeyLists::of(values, *key_type, Pooling::List);
        let lists = lists.map_err(|cause| lineate_segment::Error::Invalid(cause.to_string()))?;
        let owners: Vec<usize> = lists.owners().collect();
        let places = UInt32Array::from_iter_values(owners.iter().map(|row| *row as u32));
        let mut columns = Vec::new();
        for (name, column) in self.fields().filter_map(column_of) {
            let values = if name == *list { lists.elements().clone() } else { take(column, &places, None)? };
            columns.push((name, values));
        }
        Ok(Some((RecordBatch::try_from_iter(columns)?, owners)))
    }

    fn visit_rows(
        &self,
        rows: &RecordBatch,
        mut visit: impl FnMut(usize, &[u8]),
    ) -> lineate_segment::Result<()> {
        let mut columns = Vec::with_capacity(self.columns.len());
        for (field, key_type) in &self.columns {
            let Some(column) = read_as(rows, field, *key_type)? else { return Ok(()) };
            columns.push((column, *key_type));
        }
        let selecting = match &self.condition {
            None => None,
            Some(condition) => {
                let Some(column) = read_as(rows, &condition.column, KeyType::String)? else { return Ok(()) };
                Some((column.as_string::<i32>().clone(), &condition.values))
            }
        };
        let columns: Vec<(&ArrayRef, KeyType)> =
            columns.iter().map(|(column, key_type)| (column, *key_type)).collect();
        let (keys, mut key) = (EntityKeys::new(&columns)?, Vec::new());
        let mut texts = selecting.as_ref().map(|(texts, values)| (texts.iter(), *values));
        for row in 0..rows.num_rows() {
            let is_selected = texts.as_mut().is_none_or(|(texts, values)| {
                texts.next().flatten().is_some_and(|text| values.contains(text))
            });
            key.clear();
            // A value that is too long for a key is the key of no entity.
            if is_selected && matches!(keys.encode_into(row, &mut key), Ok(true)) {
                visit(row, &key);
            }
        }
        Ok(())
    }
}

/// Returns a column with the type of a key. `None` if it is missing, or if its type cannot hold such keys exactly.
fn read_as(
    rows: &RecordBatch,
    field: &FieldRef,
    key_type: KeyType,
) -> lineate_segment::Result<Option<ArrayRef>> {
    let Some(column) = rows.column_by_name(field.name()) else { return Ok(None) };
    let wanted = arrow_type(&key_type.data_type());
    let values = match column.data_type() {
        ArrowType::Dictionary(_, values) => values.as_ref(),
        other => other,
    };
    let is_text = matches!(values, ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View);
    let is_exact = *values == wanted
        || (matches!(key_type, KeyType::Int64 | KeyType::UInt64 | KeyType::String)
            && (is_text || values.is_integer()));
    Ok(is_exact.then(|| cast(column, &wanted)).transpose()?)
}

/// The foreign keys of histories, as of one version of the catalog. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ForeignKeyCache(Arc<Mutex<CachedKeys>>);

#[derive(Default)]
struct CachedKeys {
    catalog_version: u64,
    histories: BTreeMap<HistoryId, Arc<[ForeignKey]>>,
    /// The second keys of the store from which this one is being restored.
    inherited: Vec<SecondKey>,
    /// These, and those of the catalog. `None` until they are needed.
    second_keys: Option<Vec<SecondKey>>,
}

impl ForeignKeyCache {
    /// Adds second keys that the catalog may not have.
    pub(crate) fn inherit(&self, keys: Vec<SecondKey>) {
        *self.0.lock() = CachedKeys { inherited: keys, ..CachedKeys::default() };
    }

    /// Returns the foreign keys of a view's history.
    pub(crate) fn get(&self, catalog: &Catalog, view: &ViewDefinition) -> Arc<[ForeignKey]> {
        let mut cached = self.0.lock();
        let CachedKeys { catalog_version, histories, inherited, second_keys } = &mut *cached;
        if *catalog_version != catalog.version() {
            *catalog_version = catalog.version();
            histories.clear();
            *second_keys = None;
        }
        let second_keys =
            second_keys.get_or_insert_with(|| [SecondKey::all_in(catalog), inherited.clone()].concat());
        let find = || {
            // A copy of a log has the rows of the log.
            let log = view.copy().map_or(view.history, |copy| copy.of);
            let of_events = event_copies::foreign_keys(catalog, view, second_keys);
            let of_held = held_rows::foreign_keys(catalog, view.history, second_keys);
            let of_rejected = rejected_messages::foreign_keys(catalog, view.history, second_keys);
            [prediction_logs::foreign_keys(catalog, log), of_events, of_held, of_rejected].concat().into()
        };
        histories.entry(view.history).or_insert_with(find).clone()
    }
}
