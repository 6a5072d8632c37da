//! Everything that lookups need to know about a service. Computed once per catalog version.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher,
    mem,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use foldhash::quality::RandomState;
use lineate_replica::{
    Error, Replica, Result,
    expressions::CompileExpression,
    read::{KeyFromFeature, ServicePlan, ViewPlan},
};
use lineate_segment::{ipc::encode_schema, matcher::RemainingEvents};
use lineate_state::{catalog::Catalog, meta::Meta};
use lineate_types::{
    DataType, Hash, KeyMapping, KeyType, Name, ServiceDefinition, ServiceFeature, VersionedName,
    ViewDefinition, ViewId, limits,
};

use crate::{
    row::{Cell, RowLayout},
    table::{HotHistory, HotTable, Table, TableId},
};

/// Larger replies are made from copies of the rows, so that the hot tables are not locked for long. This is the size for which making one
/// takes about 100 microseconds.
const BYTES_LOCKED: usize = 256 * 1024;
/// Still larger replies are made on a blocking thread. Below this size, that costs more than it helps: the work moves between cores, and as
/// many threads compete for them as there are lookups.
const BYTES_INLINE: usize = 1024 * 1024;
/// Entities whose rows are copied without a handoff to another thread.
const COPIED_INLINE: usize = 1_024;

/// A resolved service version with the details for lookups.
pub struct LookupPlan {
    pub(crate) service: Arc<ServicePlan>,
    name: String,
    catalog_version: u64,
    /// One element per view of the service.
    pub(crate) views: Vec<PlannedView>,
    /// One element per stored feature, in the order of the output.
    pub(crate) columns: Vec<PlannedColumn>,
    /// The same for the hidden ones.
    hidden: Vec<PlannedColumn>,
    /// The positions of the features, ordered by their names.
    by_name: Vec<usize>,
    /// Whether the service has neither aggregates nor keys from features.
    pub(crate) is_plain: bool,
    /// The tables of all views that have rows, each once, in the order of their ids.
    pub(crate) tables: Vec<Arc<HotHistory>>,
    /// None if two views expect different types for a column.
    key_columns: Option<Vec<(Name, KeyType)>>,
    /// The key columns by their names in the data.
    key_sources: BTreeMap<String, Name>,
    /// The distinct ways to build keys: the positions of their parts among the key columns.
    key_makers: Vec<Vec<usize>>,
    naive_times_are_utc: bool,
    hashing: RandomState,
    schema: Bytes,
    schema_id: u64,
    /// The approximate size of the reply for one entity.
    pub(crate) reply_bytes: usize,
    objects: Vec<LookedUp>,
}

/// What a lookup reads, for the record of reads: its service, or a view if it names features.
#[derive(Debug)]
pub struct LookedUp {
    /// Such as `service:credit/scoring@v1`.
    pub title: String,
    /// The project that records it: that of the service, or the owner of a shared view.
    pub project: Name,
    /// Its views in that project.
    pub views: Vec<ViewId>,
    /// Whether it also reads by keys that come from features, or by those of shared views.
    pub has_other_keys: bool,
    /// The entities whose keys callers send, each with the position of a way to build them.
    pub(crate) entities: BTreeSet<(Name, usize)>,
}

impl LookedUp {
    /// `planned` has one element per view of the service.
    fn all(service: &ServicePlan, planned: &[PlannedView]) -> Vec<Self> {
        let of_views = |title: String, project: &Name, all: &[(&ViewPlan, &PlannedView)]| {
            let views: Vec<_> =
                all.iter().copied().filter(|(view, _)| view.view.project == *project).collect();
            let is_consumer = *project == service.service.project && views.len() < all.len();
            let sent =
                views.iter().filter(|(view, _)| view.key_features.is_empty() && !view.view.keys.is_empty());
            Self {
                title,
                project: project.clone(),
                views: views.iter().map(|(view, _)| view.view.id).collect(),
                has_other_keys: is_consumer || views.iter().any(|(view, _)| !view.key_features.is_empty()),
                entities: sent.map(|(view, planned)| (view.view.entity.clone(), planned.keys)).collect(),
            }
        };
        let (views, project): (Vec<_>, _) =
            (service.views.iter().zip(planned).collect(), &service.service.project);
        match service.service.version {
            // No service has this version.
            0 => views
                .iter()
                .map(|one| of_views(format!("view:{project}/{}", one.0.view), project, &[*one]))
                .collect(),
            _ => {
                let title = format!("service:{project}/{}", service.service);
                let projects: BTreeSet<&Name> =
                    service.views.iter().map(|view| &view.view.project).chain([project]).collect();
                projects.into_iter().map(|recording| of_views(title.clone(), recording, &views)).collect()
            }
        }
    }
}

/// A view of a service.
pub(crate) struct PlannedView {
    pub(crate) definition: Arc<ViewDefinition>,
    /// `name@vN`.
    name: String,
    /// Its table.
    pub(crate) rows: Table,
    /// The position of its table in [`LookupPlan::tables`]. `None` for aggregates.
    pub(crate) table: Option<usize>,
    /// The position of its way to build keys, or those of their parts that callers send.
    pub(crate) keys: usize,
    /// The parts of its keys that come from features, in their order.
    pub(crate) key_features: Vec<PlannedKey>,
    /// Set if one of those is a list.
    pub(crate) list: Option<PlannedList>,
    /// Whether a tombstone only deletes its own event, so that an earlier one can answer.
    pub(crate) skips_deleted_events: bool,
}

/// How the rows for a list of keys become the row of an entity.
pub(crate) struct PlannedList {
    /// Where each feature is in the rows of the view.
    pub(crate) cells: Vec<Cell>,
    /// The layout of the results.
    pub(crate) layout: RowLayout,
}

/// A part of a key that is the value of a feature.
pub(crate) struct PlannedKey {
    /// Its position in the key.
    pub(crate) key: usize,
    pub(crate) key_type: KeyType,
    /// Whether the feature is a list of such parts.
    pub(crate) is_list: bool,
    /// The position of the view with the feature.
    pub(crate) view: usize,
    /// Where the feature is in the rows of that view.
    pub(crate) cell: Cell,
}

/// A feature of a service.
pub(crate) struct PlannedColumn {
    /// The position of its view.
    pub(crate) view: usize,
    /// Where its values are in the rows of the view, or in its results for lists of keys.
    pub(crate) cell: Cell,
}

/// The approximate size of what a reply has for each row besides its values. Finding a row takes as long as copying this many bytes.
const ROW_BYTES: usize = 64;
/// The same for each on-demand feature, with its value.
const COMPUTED_BYTES: usize = 64;

impl LookupPlan {
    fn of(
        service: ServicePlan,
        catalog: &Catalog,
        hot: &HotTable,
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let key_columns = service.key_columns().ok();
        // All lookups lock tables in the order of their ids. With different orders, two lookups could deadlock,
        // because a waiting writer blocks new readers.
        let served: BTreeSet<TableId> = service.views.iter().map(|view| TableId::of(&view.view)).collect();
        let tables: Vec<Arc<HotHistory>> = served.into_iter().filter_map(|id| hot.history(id)).collect();
        let mut views = Vec::new();
        let sent_parts = |view: &ViewPlan| -> Vec<usize> {
            let position = |column: &Name| key_columns.iter().flatten().position(|(name, _)| name == column);
            view.sent_keys().filter_map(|(column, _)| position(column)).collect()
        };
        // The first way builds whole keys, because it tells which node has the rows of an entity.
        let first_sent = service.views.iter().find(|view| view.key_features.is_empty());
        let mut key_makers: Vec<Vec<usize>> = first_sent.map(sent_parts).into_iter().collect();
        let mut columns: BTreeMap<usize, PlannedColumn> = BTreeMap::new();
        for (number, view) in service.views.iter().enumerate() {
            let missing = || Error::Internal(format!("there is no table for the rows of {}", view.view));
            let mut rows = hot.table(TableId::of(&view.view)).ok_or_else(missing)?;
            if let Table::Events(table) = &mut rows {
                let keys = service.views.iter().flat_map(|other| &other.key_features);
                let keys = keys.filter(|from| from.view == number).map(|from| &from.feature);
                // One alias finds the rows for all that have the same.
                let aliases = service.views.iter().filter(|other| view.has_rows_of(other)).chain([view]);
                let fields = aliases.flat_map(|alias| alias.features.fields().iter());
                let used: Vec<&str> = fields.chain(keys).map(|field| field.name().as_str()).collect();
                *table = Arc::new(table.for_columns(catalog, &view.view, &used, compile)?);
            }
            let layout = rows.layout();
            let cells = view.features.fields().iter().map(|field| layout.cell(field.name()).cloned());
            let mut cells = cells.collect::<Option<Vec<Cell>>>().ok_or_else(missing)?;
            let mut list = None;
            if view.pooling.is_some() {
                let results = view.positions().filter_map(|position| service.field(position));
                let layout = RowLayout::of_columns(results.map(|field| field.as_ref().clone()))?;
                let results = layout.schema().fields().iter().filter_map(|field| layout.cell(field.name()));
                let of_elements = mem::replace(&mut cells, results.cloned().collect());
                list = Some(PlannedList { cells: of_elements, layout });
            }
            columns.extend(
                view.positions().zip(cells.into_iter().map(|cell| PlannedColumn { view: number, cell })),
            );
            let planned_key = |from: &KeyFromFeature| {
                let source = hot.table(TableId::of(&service.views.get(from.view)?.view))?;
                let cell = source.layout().cell(from.feature.name())?.clone();
                let key_type = view.view.keys.get(from.key)?.key_type;
                Some(PlannedKey { key: from.key, key_type, is_list: from.is_list(), view: from.view, cell })
            };
            let key_features = view.key_features.iter().map(planned_key).collect::<Option<_>>();
            views.push(PlannedView {
                name: view.view.to_string(),
                definition: view.view.clone(),
                rows,
                table: tables.iter().position(|table| table.table_id() == TableId::of(&view.view)),
                keys: position_of(&mut key_makers, sent_parts(view), |one, other| one == other),
                key_features: key_features.ok_or_else(missing)?,
                list,
                skips_deleted_events: RemainingEvents::of(&view.view).is_some(),
            });
        }
        let hidden: Vec<PlannedColumn> =
            columns.split_off(&service.stored_features()).into_values().collect();
        let columns: Vec<PlannedColumn> = columns.into_values().collect();
        if (columns.len(), hidden.len()) != (service.stored_features(), service.hidden.len()) {
            return Err(Error::Internal(format!("a feature of `{}` has no view", service.service)));
        }
        let names: Vec<&String> = service.output.fields().iter().map(|field| field.name()).collect();
        let mut by_name: Vec<usize> = (0..names.len()).collect();
        by_name.sort_unstable_by_key(|position| names.get(*position));
        let schema = encode_schema(&service.output);
        let [a, b, c, d, e, f, g, h, ..] = *Hash::of(&schema).as_bytes();
        Ok(Self {
            name: service.service.to_string(),
            catalog_version: catalog.version(),
            objects: LookedUp::all(&service, &views),
            reply_bytes: views.len() * ROW_BYTES
                + columns.iter().chain(&hidden).map(|column| column.cell.kind.reply_bytes()).sum::<usize>()
                + service.service.on_demand_features().len() * COMPUTED_BYTES,
            is_plain: views.iter().all(|view| view.table.is_some() && view.key_features.is_empty()),
            views,
            columns,
            hidden,
            by_name,
            tables,
            key_columns,
            key_sources: service.key_sources(),
            key_makers,
            naive_times_are_utc: service.views.iter().all(|view| view.view.naive_times_are_utc),
            hashing: hot.hashing(),
            schema,
            // Zero means that no schema is known.
            schema_id: u64::from_le_bytes([a, b, c, d, e, f, g, h]).max(1),
            service: Arc::new(service),
        })
    }

    /// The service version: `name@vN`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What its lookups are recorded as.
    pub fn objects(&self) -> &[LookedUp] {
        &self.objects
    }

    /// The service version with all its views.
    pub fn service(&self) -> &Arc<ServicePlan> {
        &self.service
    }

    /// The views in the order of their first columns: the view version, and its part of the service.
    pub fn views(&self) -> impl Iterator<Item = (&str, &ViewPlan)> {
        self.views.iter().map(|view| view.name.as_str()).zip(&self.service.views)
    }

    /// Each key column once, with the type that the views expect.
    ///
    /// # Errors
    /// Returns an error if two views expect different types for a column.
    pub fn key_columns(&self) -> Result<&[(Name, KeyType)]> {
        match &self.key_columns {
            Some(columns) => Ok(columns),
            None => {
                self.service.key_columns()?;
                Err(Error::Internal(format!("`{}` has no key columns", self.name)))
            }
        }
    }

    /// The key column that a request means by the name that it has in the data ([`ServicePlan::key_sources`]). `is_sent` says which columns
    /// the request has. `None` if it also has the key itself, or another name of it.
    pub fn key_sent_as(&self, sent: &str, is_sent: impl Fn(&str) -> bool) -> Option<&Name> {
        let key = self.key_sources.get(sent).filter(|key| !is_sent(key.as_str()))?;
        let mut others = self.key_sources.iter().filter(|(source, of)| *of == key && *source != sent);
        others.all(|(source, _)| !is_sent(source)).then_some(key)
    }

    /// The position of a feature (`view__feature`) in the service.
    pub fn feature(&self, name: &str) -> Option<usize> {
        let name_of =
            |position: usize| self.service.output.fields().get(position).map(|field| field.name().as_str());
        let found = self.by_name.binary_search_by(|position| name_of(*position).cmp(&Some(name))).ok()?;
        self.by_name.get(found).copied()
    }

    /// What a request must have beside the keys ([`Self::key_columns`]). A key can be among them.
    pub fn request_columns(&self) -> &[(Name, DataType)] {
        self.service.request_columns()
    }

    /// The columns of requests that are not keys.
    pub fn columns_beside_keys(&self) -> impl Iterator<Item = &Name> {
        let keys = self.key_columns.as_deref().unwrap_or_default();
        let is_key = |name: &&Name| keys.iter().any(|(key, _)| key == *name);
        self.request_columns().iter().map(|(name, _)| name).filter(move |name| !is_key(name))
    }

    /// The position of the view of a feature. `None` for on-demand features.
    pub fn view_of(&self, feature: usize) -> Option<usize> {
        self.columns.get(feature).map(|column| column.view)
    }

    /// A stored feature, given by its position in the service. It can be hidden.
    pub(crate) fn column(&self, feature: usize) -> Option<&PlannedColumn> {
        let hidden = || self.hidden.get(feature.checked_sub(self.service.output.fields().len())?);
        self.columns.get(feature).or_else(hidden)
    }

    /// How many entities can be looked up at a time while the hot tables are locked.
    pub fn entities_locked(&self) -> usize {
        BYTES_LOCKED / self.reply_bytes.max(1)
    }

    /// How many entities can be looked up at a time from copies of their rows, without a handoff to another thread.
    pub(crate) fn entities_copied(&self) -> usize {
        COPIED_INLINE.min(BYTES_INLINE / self.reply_bytes.max(1))
    }

    /// The columns of replies, as the first message of an Arrow stream.
    pub fn schema(&self) -> &Bytes {
        &self.schema
    }

    /// Identifies the columns of replies. Never zero.
    pub fn schema_id(&self) -> u64 {
        self.schema_id
    }

    pub(crate) fn key_makers(&self) -> &[Vec<usize>] {
        &self.key_makers
    }

    /// Whether all views interpret times without a zone as UTC. Then one conversion of the key columns is enough for all.
    pub(crate) fn naive_times_are_utc(&self) -> bool {
        self.naive_times_are_utc
    }

    /// The hash of a key in the hot tables.
    #[inline]
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        self.hashing.hash_one(key)
    }
}

/// Returns the position of an item in a list. Adds it if it is not there.
fn position_of<T>(items: &mut Vec<T>, item: T, is_same: impl Fn(&T, &T) -> bool) -> usize {
    items.iter().position(|known| is_same(known, &item)).unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}

/// The name under which the plan of some features is cached. It sorts before those of services, so it is evicted first.
fn list_name(project: Option<&Name>, features: &[(Name, Name)]) -> Name {
    let mut names = vec![project.map_or("", Name::as_str)];
    names.extend(features.iter().flat_map(|(view, feature)| [view.as_str(), feature.as_str()]));
    let digits = Hash::of(names.join(" ").as_bytes()).to_hex();
    let name = format!("a0{}", digits.get(..32).unwrap_or_default());
    Name::new(name).expect("invariant: letters and digits are a name")
}

/// The service that would have some features. Its requests have the keys under the names that they have in the views.
fn service_of(
    catalog: &Catalog,
    hot: &HotTable,
    project: &Name,
    features: &[(Name, Name)],
) -> Result<ServiceDefinition> {
    let resolve = |(view, feature): &(Name, Name)| {
        let view = served_view(catalog, hot, project, view)?;
        if view.feature(feature.as_str()).is_none() {
            let near = Name::nearest(feature.as_str(), view.features.iter().map(|known| known.name.as_str()));
            let hint = near.map_or(String::new(), |near| format!("; did you mean `{near}`?"));
            return Err(Error::Invalid(format!("feature `{feature}` is not in view `{view}`{hint}")));
        }
        let keys = view.keys.iter().map(|key| &key.name);
        let keys = keys.map(|key| KeyMapping { key: key.clone(), column: key.clone(), from: None }).collect();
        let (alias, feature) = (view.name.clone(), feature.clone());
        Ok(ServiceFeature { view: view.id, alias, feature, keys, hidden: None, pooling: None })
    };
    Ok(ServiceDefinition {
        project: project.clone(),
        name: Name::new("features").expect("invariant: it is a name"),
        version: 0,
        features: features.iter().map(resolve).collect::<Result<_>>()?,
        on_demand: None,
        revision: lineate_types::Revision::FIRST,
    })
}

/// The newest version of a view whose rows are in the hot tables.
fn served_view<'c>(
    catalog: &'c Catalog,
    hot: &HotTable,
    project: &Name,
    name: &Name,
) -> Result<&'c ViewDefinition> {
    let newest = catalog.view(project, &VersionedName { name: name.clone(), version: None })?;
    let is_served = |view: &ViewDefinition| hot.table(TableId::of(view)).is_some();
    if is_served(newest) {
        return Ok(newest);
    }
    let versions = catalog.views().filter(|view| view.project == *project && view.name == *name);
    versions.filter(|view| is_served(view)).max_by_key(|view| view.version).ok_or_else(|| {
        Error::Invalid(format!(
            "no service reads view `{newest}`, so its rows are not in memory; define one with its features"
        ))
    })
}

/// A cache of plans. All belong to the same catalog version.
pub(crate) struct Plans {
    /// The version of the current catalog.
    current: AtomicU64,
    cached: Mutex<CachedPlans>,
}

#[derive(Default)]
struct CachedPlans {
    version: u64,
    plans: BTreeMap<(Option<Name>, VersionedName), Arc<LookupPlan>>,
}

impl Plans {
    /// An empty cache.
    pub(crate) fn new(meta: &Meta) -> Self {
        Self { current: AtomicU64::new(meta.catalog().version()), cached: Mutex::default() }
    }

    /// Observes a change of the catalog, before it becomes readable.
    pub(crate) fn follow(&self, meta: &Meta) {
        self.current.store(meta.catalog().version(), Ordering::Release);
    }

    /// Whether nothing was defined or removed since a plan was computed.
    #[inline]
    pub(crate) fn is_current(&self, plan: &LookupPlan) -> bool {
        plan.catalog_version == self.catalog_version()
    }

    /// The version of the current catalog.
    #[inline]
    pub(crate) fn catalog_version(&self) -> u64 {
        self.current.load(Ordering::Acquire)
    }

    /// Returns the plan of a service. Does not lock the catalog if the plan is cached.
    ///
    /// # Errors
    /// Returns an error if the service does not exist. The message suggests the nearest name.
    pub(crate) fn get(
        &self,
        replica: &Replica,
        hot: &HotTable,
        project: Option<&Name>,
        service: &VersionedName,
    ) -> Result<Arc<LookupPlan>> {
        self.find_or_make(replica, hot, (project.cloned(), service.clone()), |catalog| {
            Ok(catalog.live_service(&catalog.project(project)?, service)?.clone())
        })
    }

    /// Returns the plan of some features, each given by its view and its name, as if a service had them.
    ///
    /// # Errors
    /// Returns an error if there is no such view or feature, or if no service reads the rows of a view.
    pub(crate) fn of_features(
        &self,
        replica: &Replica,
        hot: &HotTable,
        project: Option<&Name>,
        features: &[(Name, Name)],
    ) -> Result<Arc<LookupPlan>> {
        // The versions of services begin at 1.
        let wanted = VersionedName { name: list_name(project, features), version: Some(0) };
        self.find_or_make(replica, hot, (None, wanted), |catalog| {
            service_of(catalog, hot, &catalog.project(project)?, features)
        })
    }

    /// Returns a plan from the cache, or that of the service which `find` returns.
    fn find_or_make(
        &self,
        replica: &Replica,
        hot: &HotTable,
        wanted: (Option<Name>, VersionedName),
        find: impl FnOnce(&Catalog) -> Result<ServiceDefinition>,
    ) -> Result<Arc<LookupPlan>> {
        {
            let cached = self.lock();
            if cached.version == self.current.load(Ordering::Acquire)
                && let Some(plan) = cached.plans.get(&wanted)
            {
                return Ok(plan.clone());
            }
        }
        let (version, plan) = {
            let meta = replica.meta();
            let catalog = meta.catalog();
            let plan = ServicePlan::of(catalog, &find(catalog)?, replica.expressions)?;
            // While the catalog is locked, the tables are those of its version.
            (catalog.version(), Arc::new(LookupPlan::of(plan, catalog, hot, replica.expressions)?))
        };
        let mut cached = self.lock();
        if cached.version < version {
            *cached = CachedPlans { version, plans: BTreeMap::new() };
        }
        if cached.version == version {
            if cached.plans.len() >= limits::CACHED_PLANS {
                cached.plans.pop_first();
            }
            cached.plans.insert(wanted, plan.clone());
        }
        Ok(plan)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, CachedPlans> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
