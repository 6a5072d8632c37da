//! Finds all entities of a service at one time.
//!
//! They are the keys of those views whose keys are all keys of the service: each key for which a lookup finds a row that is neither deleted
//! nor expired, and for aggregates each key that has had an event.

use std::{collections::BTreeSet, iter, ops::Range, sync::Arc};

use arrow::{
    array::{BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::{Schema, SchemaRef},
};
use lineate_node::{Error as NodeError, Node, ServicePlan, ViewPlan, ViewRows, WantedRows, WantedVersions};
use lineate_segment::schema::arrow_field;
use lineate_types::{BucketRange, EntityKey, Name, ViewDefinition, limits};

use super::BatchTime;
use crate::{Error, Result};

/// The memory for the keys that were already returned.
const SEEN_BYTES: usize = 1024 * 1024 * 1024;
/// What a key takes there beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// The keys of all entities of a service, open for reading.
pub struct AllEntities {
    schema: SchemaRef,
    /// One of the views, which encodes the keys of all of them.
    encoder: ViewPlan,
    views: Vec<ListingView>,
}

/// A view that has all keys of the service.
struct ListingView {
    rows: ViewRows,
    /// The positions of the keys of the service among its columns.
    columns: Vec<usize>,
    /// Whether the rows are all its events. Otherwise they are the latest row of each key.
    has_events: bool,
}

impl AllEntities {
    pub(super) async fn open(node: &Node, plan: &ServicePlan, time: BatchTime) -> Result<Self> {
        let keys = plan.key_columns()?;
        let cannot = |why: String| {
            Error::Invalid(format!(
                "all entities of {} are not known: {why}; give a list of them",
                plan.service
            ))
        };
        let mut request = plan.request_columns().iter().map(|(name, _)| name);
        if let Some(column) = request.find(|name| keys.iter().all(|(key, _)| key != *name)) {
            return Err(cannot(format!("it needs `{column}` beside the keys")));
        }
        if keys.is_empty() {
            return Err(Error::Invalid(format!("{} has no keys; look it up without entities", plan.service)));
        }
        let names: Vec<&Name> = keys.iter().map(|(name, _)| name).collect();
        let listing = plan.views.iter().filter_map(|view| Some((view, positions(view, &names)?)));
        let listing: Vec<(&ViewPlan, Vec<usize>)> = listing.collect();
        let Some((encoder, _)) = listing.first() else {
            let names: Vec<String> = names.iter().map(|name| format!("`{name}`")).collect();
            return Err(cannot(format!("none of its views has all of its keys, {}", names.join(" and "))));
        };
        let mut views = Vec::new();
        for (view, columns) in &listing {
            let has_events = view.view.aggregates().is_some();
            let versions = if has_events { WantedVersions::All } else { WantedVersions::LatestAt(time.at) };
            let read = with_rows(node, &view.view)?;
            let wanted = WantedRows { versions, ..WantedRows::EVERYTHING };
            let rows =
                node.reads().open_rows(Arc::new(read), time.read_point, wanted, Arc::default()).await?;
            views.push(ListingView {
                rows: rows.seen_at(time.at, time.mode),
                columns: columns.clone(),
                has_events,
            });
        }
        let fields =
            keys.iter().map(|(name, key_type)| arrow_field(name.as_str(), &key_type.data_type(), true));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        Ok(Self { schema, encoder: (*encoder).clone(), views })
    }

    /// The key columns.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Passes each entity to `take` once. Blocks.
    pub(super) fn read(&self, take: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        for buckets in self.ranges() {
            let mut seen = SeenKeys::default();
            for ListingView { rows, columns, has_events } in &self.views {
                // Reading can only fail with the errors of a node.
                let mut failure = None;
                let mut take_unseen = |keys: RecordBatch| {
                    self.unseen(&keys, &mut seen).and_then(&mut *take).map_err(|error| {
                        failure = Some(error);
                        NodeError::Cancelled
                    })
                };
                let read = match has_events {
                    true => rows.read_keys(buckets.clone(), columns, &mut take_unseen),
                    false => rows.read(buckets.clone(), columns, None, &mut take_unseen),
                };
                read.map_err(|error| failure.unwrap_or(error.into()))?;
            }
        }
        Ok(())
    }

    /// Ranges of buckets that share no entity. If views have the keys in different orders, an entity has another bucket in each.
    fn ranges(&self) -> Vec<Range<u16>> {
        let orders: BTreeSet<_> = self.views.iter().map(|view| &view.columns).collect();
        match orders.len() {
            1 => BucketRange::all().map(BucketRange::buckets).collect(),
            _ => iter::once(0..limits::BUCKETS).collect(),
        }
    }

    /// Leaves out the keys that another view had, and gives the columns their names in the service.
    fn unseen(&self, rows: &RecordBatch, seen: &mut SeenKeys) -> Result<RecordBatch> {
        let keys = RecordBatch::try_new(self.schema.clone(), rows.columns().to_vec())?;
        if self.views.len() == 1 {
            return Ok(keys);
        }
        let is_new =
            self.encoder.keys(&keys)?.into_iter().map(|key| key.map_or(Ok(false), |key| seen.add(key)));
        let is_new = is_new.collect::<Result<Vec<bool>>>()?;
        Ok(filter_record_batch(&keys, &BooleanArray::from(is_new))?)
    }
}

#[derive(Default)]
struct SeenKeys {
    keys: BTreeSet<EntityKey>,
    bytes: usize,
}

impl SeenKeys {
    /// Returns whether the key is new.
    fn add(&mut self, key: EntityKey) -> Result<bool> {
        let bytes = key.as_bytes().len() + KEY_OVERHEAD_BYTES;
        let is_new = self.keys.insert(key);
        self.bytes += if is_new { bytes } else { 0 };
        match self.bytes <= SEEN_BYTES {
            true => Ok(is_new),
            false => Err(Error::ResourceExhausted(format!(
                "the keys of all entities need more than {SEEN_BYTES} bytes of memory; give a list of them"
            ))),
        }
    }
}

/// The view version whose rows have the keys of a view. For aggregates, it is that of their events or of the copy, whose keys can have
/// other names.
fn with_rows(node: &Node, view: &ViewDefinition) -> Result<ViewDefinition> {
    let found = node.meta().read().catalog().view_with_rows(view).cloned();
    Ok(found.ok_or_else(|| NodeError::NotFound(format!("the events of {view} were removed")))?)
}

/// The position of each key of the service among the keys of a view. `None` unless the view has exactly these keys.
fn positions(view: &ViewPlan, keys: &[&Name]) -> Option<Vec<usize>> {
    if !view.key_features.is_empty() || view.key_columns.len() != keys.len() {
        return None;
    }
    keys.iter().map(|key| view.key_columns.iter().position(|column| column == *key)).collect()
}
