//! The keys of a lookup, encoded and hashed once for all views that build them in the same way, and the other columns of the request.

use std::{borrow::Cow, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{Field, Schema},
};
use lineate_intake::{convert_keys, convert_request};
use lineate_replica::{Error, Result};
use lineate_segment::schema::EntityKeys;
use lineate_types::{EntityKey, KeyValue, Name, Notice};

use crate::{
    hashed_keys::HashedKeys,
    plan::{LookedUp, LookupPlan},
};

/// The encoded keys of the entities of a lookup.
#[derive(Debug)]
pub struct LookupKeys {
    entities: usize,
    /// For each way to build keys, the key of each entity.
    keys: Vec<HashedKeys>,
    /// What on-demand features need beside the keys ([`LookupPlan::request_columns`]). `None` if that is nothing.
    request: Option<RecordBatch>,
    notices: Vec<Notice>,
}

impl LookupKeys {
    /// The number of entities.
    pub fn entities(&self) -> usize {
        self.entities
    }

    /// What the caller should know about the values that it sent.
    pub fn notices(&self) -> &[Notice] {
        &self.notices
    }

    /// The encoded keys that were sent for an object of their plan, by entity. One with a null is empty.
    pub fn by_entity<'k>(
        &'k self,
        object: &'k LookedUp,
    ) -> impl Iterator<Item = (&'k Name, impl Iterator<Item = &'k [u8]>)> {
        object
            .entities
            .iter()
            .map(move |(entity, maker)| (entity, self.built(*maker).iter().map(|(key, _)| key)))
    }

    /// The first key of the only entity.
    pub(crate) fn only(&self) -> Option<&[u8]> {
        let (key, _) = self.keys.first()?.iter().next()?;
        Some(key).filter(|key| self.entities == 1 && !key.is_empty())
    }

    /// Whether all of several entities have the same key in some view.
    pub(crate) fn has_repeated_key(&self) -> bool {
        self.keys.iter().any(HashedKeys::is_repeated)
    }

    /// The keys that are built in one of the ways of the plan.
    pub(crate) fn built(&self, maker: usize) -> &HashedKeys {
        self.keys.get(maker).expect("invariant: the keys were made by the plan that asks for them")
    }

    /// The columns that on-demand features need beside the keys.
    pub(crate) fn request(&self) -> &[ArrayRef] {
        self.request.as_ref().map_or(&[], RecordBatch::columns)
    }
}

impl LookupPlan {
    /// Encodes the keys of some entities. `value` returns the value of a key column ([`Self::key_columns`]), given by its position, for
    /// an entity; `None` if it is null. It must have the type of the column.
    ///
    /// # Errors
    /// Returns an error if two views expect different types for a column, if a key is too long, or if there are [`Self::request_columns`].
    pub fn encode_keys<'v>(
        &self,
        entities: usize,
        value: impl Fn(usize, usize) -> Option<KeyValue<'v>>,
    ) -> Result<LookupKeys> {
        self.key_columns()?;
        if let Some((column, data_type)) = self.request_columns().first() {
            let name = self.name();
            return Err(Error::Invalid(format!("{name} needs `{column}` ({data_type}) beside the keys")));
        }
        let encode = |columns: &Vec<usize>| -> Result<HashedKeys> {
            let mut keys = HashedKeys::with_capacity(entities);
            for entity in 0..entities {
                if columns.iter().all(|column| value(*column, entity).is_some()) {
                    let values = columns.iter().filter_map(|column| value(*column, entity));
                    EntityKey::encode_into(values, &mut keys.bytes).map_err(lineate_segment::Error::from)?;
                }
                keys.end_key(|key| self.hash(key));
            }
            Ok(keys)
        };
        let keys = self.key_makers().iter().map(encode).collect::<Result<_>>()?;
        Ok(LookupKeys { entities, keys, request: None, notices: Vec::new() })
    }

    /// Encodes the keys of the rows of a batch, which has the key columns by name, and the [`Self::request_columns`]. Their values are
    /// converted. A key can also have the name that it has in the data.
    ///
    /// # Errors
    /// Returns an error if a column is missing or has the wrong type, or if a key is too long.
    pub fn keys_of(&self, rows: &RecordBatch) -> Result<LookupKeys> {
        let key_columns = self.key_columns()?;
        let named = self.with_own_names(rows)?;
        let converted = convert_keys(&named, key_columns, self.naive_times_are_utc())?;
        let encode = |columns: &Vec<usize>| -> Result<HashedKeys> {
            // `convert_keys` returns the key columns in their order.
            let parts = columns.iter().filter_map(|column| {
                let (_, key_type) = key_columns.get(*column)?;
                Some((converted.columns().get(*column)?, *key_type))
            });
            let parts = EntityKeys::of_rows(&parts.collect::<Vec<_>>(), rows.num_rows())?;
            let mut keys = HashedKeys::with_capacity(rows.num_rows());
            for row in 0..rows.num_rows() {
                parts.encode_into(row, &mut keys.bytes)?;
                keys.end_key(|key| self.hash(key));
            }
            Ok(keys)
        };
        let keys = self.key_makers().iter().map(encode).collect::<Result<_>>()?;
        let (request, notices) = match self.request_columns() {
            [] => (None, Vec::new()),
            columns => {
                let columns = columns.iter().map(|(name, data_type)| (name, data_type.clone()));
                let (request, notices) = convert_request(&named, columns, self.naive_times_are_utc())?;
                (Some(request), notices)
            }
        };
        Ok(LookupKeys { entities: rows.num_rows(), keys, request, notices })
    }

    /// Renames the keys that have the name that they have in the data ([`Self::key_sent_as`]).
    fn with_own_names<'r>(&self, rows: &'r RecordBatch) -> Result<Cow<'r, RecordBatch>> {
        let is_sent = |name: &str| rows.column_by_name(name).is_some();
        if self.key_columns()?.iter().all(|(name, _)| is_sent(name.as_str())) {
            return Ok(Cow::Borrowed(rows));
        }
        let mut fields: Vec<Field> = Vec::with_capacity(rows.num_columns());
        for field in rows.schema_ref().fields().iter() {
            let name = self.key_sent_as(field.name(), is_sent).map_or(field.name().as_str(), Name::as_str);
            fields.push(field.as_ref().clone().with_name(name));
        }
        let count = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        let schema = Arc::new(Schema::new(fields));
        Ok(Cow::Owned(RecordBatch::try_new_with_options(schema, rows.columns().to_vec(), &count)?))
    }
}
