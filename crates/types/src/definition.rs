//! Resolved and versioned definitions of entities, feature views and feature services.
//!
//! A definition of a view or service is immutable, and contains everything that can change an answer. Owners, tags and
//! descriptions are stored separately (see the catalog). `lineate-server` parses the YAML form.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use minicbor::{Decode, Encode};

use crate::{
    Aggregate, AggregateFunction, Aggregates, Computation, DataType, Derived, DurationUs, EventCopy,
    EventIdentity, FileOptions, HistoryId, KeyType, KnownAfter, Name, Revision, ViewId, limits,
};

/// One join key of an entity.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct KeyColumn {
    /// The column's name.
    #[n(0)]
    pub name: Name,
    /// Its type, which never changes in place.
    #[n(1)]
    pub key_type: KeyType,
}

/// Something that has features. It is identified by its keys, in their declared order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct EntityDefinition {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name, unique in the project.
    #[n(1)]
    pub name: Name,
    /// The keys. Without any, there is only one such thing.
    #[n(2)]
    pub keys: Vec<KeyColumn>,
}

/// One feature of a view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Feature {
    /// The column's name.
    #[n(0)]
    pub name: Name,
    /// Its type; every feature is nullable.
    #[n(1)]
    pub data_type: DataType,
    /// The column that stores its values in runs and segments. It survives a rename, and is never reused for another
    /// feature of the same history, so a new feature never finds old values. It is a name and not a number, because
    /// other programs that read segments show it.
    #[n(2)]
    pub column: Name,
}

impl Feature {
    /// A feature whose column has the same name.
    pub fn new(name: Name, data_type: DataType) -> Self {
        Self { column: name.clone(), name, data_type }
    }
}

/// Which rows count as known at a label's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub enum MatchMode {
    /// Rows whose event time is at or before the label's time.
    #[n(0)]
    Event,
    /// Rows whose event time and created time are at or before the label's time. A null created time counts as the
    /// commit time.
    #[n(1)]
    Known,
    /// As in the view's default mode, but only rows that were committed by then.
    #[n(2)]
    Served,
}

impl MatchMode {
    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Event => "event",
            Self::Known => "known",
            Self::Served => "served",
        }
    }
}

impl fmt::Display for MatchMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One version of a feature view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ViewDefinition {
    /// Its number, unique in the store.
    #[n(0)]
    pub id: ViewId,
    /// The history it reads. Versions share one if they only differ in the TTL, the retention, how incoming data is read, and
    /// added or renamed features.
    #[n(1)]
    pub history: HistoryId,
    /// The project.
    #[n(2)]
    pub project: Name,
    /// The name, unique in the project.
    #[n(3)]
    pub name: Name,
    /// The version, from 1.
    #[n(4)]
    pub version: u32,
    /// The entity's name.
    #[n(5)]
    pub entity: Name,
    /// The entity's keys, in order.
    #[n(6)]
    pub keys: Vec<KeyColumn>,
    /// The column of the event time.
    #[n(7)]
    pub event_time: Name,
    /// The column of the created time, if rows have one.
    #[n(8)]
    pub created_time: Option<Name>,
    /// How long a row is valid after its event time, inclusive; `None` means forever.
    #[n(9)]
    pub ttl: Option<DurationUs>,
    /// Whether timestamps without a time zone are read as UTC instead of being rejected.
    #[n(10)]
    pub naive_times_are_utc: bool,
    /// The features, in order.
    #[n(11)]
    pub features: Vec<Feature>,
    /// For some columns, the name that they have in the data; `None` if there is none. For the created time, it can also be what
    /// [`Self::after`] returns. It also marks the [stated time](Self::stated_time).
    #[n(12)]
    pub sources: Option<BTreeMap<Name, String>>,
    /// How long rows are kept after their event time, at least the TTL; `None` means forever. That of the newest version applies
    /// to the whole history.
    #[n(13)]
    pub retention: Option<DurationUs>,
    /// Which rows are versions of the same event. `None` if the rows are not events, and cannot be aggregated.
    #[n(14)]
    pub identity: Option<EventIdentity>,
    /// How the store computes the rows. `None` if callers write them.
    #[n(15)]
    pub computation: Option<Computation>,
    /// How its files are read; `None` if nothing is stated. Since level 4.
    #[n(16)]
    pub files: Option<FileOptions>,
    /// The rules by which its rows are ordered, and by which its aggregates or its query are computed.
    #[n(17)]
    pub revision: Revision,
}

impl ViewDefinition {
    /// The names of the features that identify an event. `None` if the rows are not events, or if every row is one.
    pub fn id_features(&self) -> Option<Vec<&Name>> {
        let Some(EventIdentity::Columns(columns)) = &self.identity else { return None };
        let feature = |column: &Name| self.features.iter().find(|feature| feature.column == *column);
        Some(columns.iter().filter_map(feature).map(|feature| &feature.name).collect())
    }

    /// The identity, as written in a definition: `[payment_id]` or `row`.
    pub fn written_identity(&self) -> Option<String> {
        self.identity.as_ref()?;
        Some(match self.id_features() {
            Some(names) => {
                format!("[{}]", names.into_iter().map(Name::as_str).collect::<Vec<_>>().join(", "))
            }
            None => "row".to_owned(),
        })
    }

    /// Its aggregates, if it is a view of aggregates.
    pub fn aggregates(&self) -> Option<&Aggregates> {
        match &self.computation {
            Some(Computation::Aggregates(aggregates)) => Some(aggregates),
            _ => None,
        }
    }

    /// How a feature is computed, if it is an aggregate.
    pub fn aggregate(&self, feature: &str) -> Option<&Aggregate> {
        self.aggregates()?.features.get(self.feature(feature)?.0)
    }

    /// The view versions that its rows are computed from.
    pub fn inputs(&self) -> Vec<ViewId> {
        let queried = self.derived().into_iter().flat_map(|derived| &derived.inputs).map(|input| input.view);
        self.aggregates().map(|aggregates| aggregates.events).into_iter().chain(queried).collect()
    }

    /// Its query, if it is a derived view.
    pub fn derived(&self) -> Option<&Derived> {
        match &self.computation {
            Some(Computation::Derived(derived)) => Some(derived),
            _ => None,
        }
    }

    /// See [`EventCopy::identity`].
    pub fn copy_identity(&self) -> Option<&[Name]> {
        self.copy()?.identity.as_deref()
    }

    /// Its original, if it is a copy of events.
    pub fn copy(&self) -> Option<&EventCopy> {
        match &self.computation {
            Some(Computation::Copy(copy)) => Some(copy),
            _ => None,
        }
    }

    /// The history whose rows are read for its features. For aggregates, this is that of the events or of their copy.
    pub fn read_history(&self) -> HistoryId {
        self.aggregates().map_or(self.history, |aggregates| aggregates.read_history)
    }

    /// The history whose loads and seals are the lineage of its features. For aggregates and copies, this is that of the events.
    pub fn recorded_history(&self) -> HistoryId {
        let of_events = self.aggregates().map(|aggregates| aggregates.events_history);
        of_events.or(self.copy().map(|copy| copy.of)).unwrap_or(self.history)
    }

    /// How long a row can affect its features after its event time: the TTL, or the longest window with its offset. `None` means forever.
    pub fn reach(&self) -> Option<DurationUs> {
        self.aggregates().map_or(self.ttl, Aggregates::reach)
    }

    /// The stored name and the type of a key, a time or a feature.
    pub fn stored_column(&self, name: &str) -> Option<(&Name, DataType)> {
        let keys = self.keys.iter().map(|key| (&key.name, key.key_type.data_type()));
        let mut fixed = keys.chain(self.times().map(|time| (time, DataType::Timestamp)));
        let feature = || self.feature(name).map(|(_, feature)| (&feature.column, feature.data_type.clone()));
        fixed.find(|(column, _)| column.as_str() == name).or_else(feature)
    }

    /// The columns of its times, in their stored order.
    pub fn times(&self) -> impl Iterator<Item = &Name> {
        [&self.event_time].into_iter().chain(&self.created_time).chain(self.stated_time())
    }

    /// Marks the stated time among the sources.
    const STATED_TIME: &str = "lineate:stated_time";

    /// The column that a view which [can be live](Self::can_be_live) names as its created time. It keeps what each row has stated, and
    /// orders versions. Readers go by the created time beside it, which history copies from it, and which live rows leave empty.
    pub fn stated_time(&self) -> Option<&Name> {
        self.created_time.as_ref()?;
        let mut sources = self.sources.iter().flatten();
        sources.find(|(_, source)| source.as_str() == Self::STATED_TIME).map(|(column, _)| column)
    }

    /// The created time that the definition names, which is the stated time if there is one.
    pub fn written_created_time(&self) -> Option<&Name> {
        self.stated_time().or(self.created_time.as_ref())
    }

    /// Makes the created time the [stated time](Self::stated_time), and copies it into a new one with the name `known`.
    pub fn keep_stated_time(&mut self, known: Name) {
        let Some(stated) = self.created_time.take() else { return };
        let sources = self.sources.get_or_insert_default();
        let from = sources.insert(stated.clone(), Self::STATED_TIME.to_owned());
        sources.insert(known.clone(), from.unwrap_or_else(|| stated.to_string()));
        self.created_time = Some(known);
    }

    /// Undoes [`Self::keep_stated_time`]. The result is for showing the definition, and does not describe the stored rows.
    pub fn as_written(&self) -> Cow<'_, Self> {
        let Some(stated) = self.stated_time() else { return Cow::Borrowed(self) };
        let mut sources = self.sources.clone().unwrap_or_default();
        sources.retain(|column, _| column != stated && Some(column) != self.created_time.as_ref());
        sources.extend(self.source_of(stated).map(|from| (stated.clone(), from.to_owned())));
        let sources = Some(sources).filter(|sources| !sources.is_empty());
        Cow::Owned(Self { created_time: Some(stated.clone()), sources, ..self.clone() })
    }

    /// The same version for copies of stored rows. They have each column under its own name, and none is derived from another.
    #[must_use]
    pub fn for_copies(&self) -> Self {
        let marked = self.stated_time().map(|stated| (stated.clone(), Self::STATED_TIME.to_owned()));
        Self { sources: marked.map(|marked| BTreeMap::from([marked])), ..self.clone() }
    }

    /// The default mode: `known` if rows have a created time, else `event`.
    pub fn default_mode(&self) -> MatchMode {
        match self.created_time {
            Some(_) => MatchMode::Known,
            None => MatchMode::Event,
        }
    }

    /// Whether its rows count from their arrival once the view is live. This is so from the eighth revision on, except for a table without
    /// times. Aggregates have no rows, so ask their events.
    pub fn can_be_live(&self) -> bool {
        self.revision.counts_live_rows_from_arrival()
            && self.created_time.is_some()
            && self.aggregates().is_none()
    }

    /// The source of a created time that is not in the data, but follows from the event time: `date + 1d`.
    pub fn after(event_time: &Name, known_after: KnownAfter) -> String {
        format!("{event_time} + {known_after}")
    }

    /// The source of the created time of a view that states none. It is a delay of zero, in a spelling that [`Self::after`] never returns.
    /// So a stated `date + 0d` can say that rows hold from the start of their day, while the default says nothing.
    pub fn default_delay(event_time: &Name) -> String {
        format!("{event_time} + 0us")
    }

    /// Whether its definition names a created time or a delay. Otherwise it has none, or [the default](Self::default_delay).
    pub fn states_created_time(&self) -> bool {
        let is_default =
            |column: &Name| self.source_of(column) == Some(Self::default_delay(&self.event_time).as_str());
        self.created_time.as_ref().is_some_and(|column| !is_default(column))
    }

    /// How long after its event time a row without a created time is known. `None` if the definition does not say it.
    pub fn known_after(&self) -> Option<KnownAfter> {
        let source = self.source_of(self.created_time.as_ref()?)?;
        source.strip_prefix(self.event_time.as_str())?.strip_prefix(" + ")?.parse().ok()
    }

    /// When rows are known, as written in a definition: the column of the created time, or `date + 1d`. `None` if it does not say.
    pub fn known_when(&self) -> Option<String> {
        match self.known_after() {
            Some(_) if !self.states_created_time() => None,
            Some(known_after) => Some(Self::after(&self.event_time, known_after)),
            None => self.written_created_time().map(Name::to_string),
        }
    }

    /// The options of a request, with those of the view for what it does not state.
    pub fn file_options(&self, requested: &FileOptions) -> FileOptions {
        self.files.iter().fold(requested.clone(), FileOptions::or)
    }

    /// The source of an event time that the store sets when it writes a row.
    pub const WRITE_TIME: &str = "lineate:write_time";

    /// Whether its data has no event times.
    pub fn is_timeless(&self) -> bool {
        self.source_of(&self.event_time) == Some(Self::WRITE_TIME)
    }

    /// The name that a column has in the data, if it differs.
    pub fn source_of(&self, column: &Name) -> Option<&str> {
        let sources = self.sources.as_ref()?;
        match sources.get(column)?.as_str() {
            // The stated time and the created time come from one column of the data.
            Self::STATED_TIME => {
                let from = sources.get(self.created_time.as_ref()?)?.as_str();
                (from != column.as_str()).then_some(from)
            }
            from => Some(from),
        }
    }

    /// The feature of this name, with its position.
    pub fn feature(&self, name: &str) -> Option<(usize, &Feature)> {
        self.features.iter().enumerate().find(|(_, feature)| feature.name.as_str() == name)
    }
}

impl fmt::Display for ViewDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@v{}", self.name, self.version)
    }
}

/// Maps a column of a spine or request to a key of a view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct KeyMapping {
    /// The view's key.
    #[n(0)]
    pub key: Name,
    /// The column of the spine or request. If the key comes from a feature, this is the name of the key, and callers do not send it.
    #[n(1)]
    pub column: Name,
    /// The feature whose value is the key, if callers do not send it.
    #[n(2)]
    pub from: Option<KeyFeature>,
}

/// A feature of another view of the same service, whose value is a key. The service need not return it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct KeyFeature {
    /// The alias of the view in the service. Callers send all of its keys.
    #[n(0)]
    pub alias: Name,
    /// The feature. It has the type of the key, or is a list of that.
    #[n(1)]
    pub feature: Name,
}

impl KeyMapping {
    /// The column that callers send for this key. `None` if the key comes from a feature.
    pub fn sent_column(&self) -> Option<&Name> {
        self.from.is_none().then_some(&self.column)
    }
}

/// Where the key comes from, as it is written in a definition: `card_id`, or `cards.home_merchant`.
impl fmt::Display for KeyMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.from {
            Some(KeyFeature { alias, feature }) => write!(f, "{alias}.{feature}"),
            None => self.column.fmt(f),
        }
    }
}

/// One feature of a service. Its column is `alias__feature`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ServiceFeature {
    /// The view version.
    #[n(0)]
    pub view: ViewId,
    /// The first part of the column's name: the view's name, unless `as` sets another one.
    #[n(1)]
    pub alias: Name,
    /// The feature.
    #[n(2)]
    pub feature: Name,
    /// The column for each key of the view, in order.
    #[n(3)]
    pub keys: Vec<KeyMapping>,
    /// `Some(true)` if the service reads it, but does not return it. Never `Some(false)`. Since level 11.
    #[n(4)]
    pub hidden: Option<bool>,
    /// Set if one of the keys comes from a list or from a `count` with `by`, and only then. Since level 11.
    #[n(5)]
    pub pooling: Option<Pooling>,
}

/// What a list of keys returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Pooling {
    /// A list with the value of each key.
    #[n(0)]
    List,
    /// The average of the values, or of each of their components.
    #[n(1)]
    Avg,
    /// Their exact sum. This and the following need level 17.
    #[n(2)]
    Sum,
    /// The least value.
    #[n(3)]
    Min,
    /// The greatest value.
    #[n(4)]
    Max,
    /// The number of distinct values.
    #[n(5)]
    Distinct,
    /// The most frequent value.
    #[n(6)]
    Mode,
    /// All values as text, each with its count.
    #[n(7)]
    Histogram,
}

impl Pooling {
    /// Those that `pool` can name.
    pub const POOLS: [Self; 7] =
        [Self::Avg, Self::Sum, Self::Min, Self::Max, Self::Distinct, Self::Mode, Self::Histogram];

    /// `list`, or the name of the pool.
    pub const fn as_str(self) -> &'static str {
        match self.function() {
            Some(function) => function.as_str(),
            None => "list",
        }
    }

    /// The function of windows that has the same results. `None` for a list.
    pub const fn function(self) -> Option<AggregateFunction> {
        Some(match self {
            Self::List => return None,
            Self::Avg => AggregateFunction::Avg,
            Self::Sum => AggregateFunction::Sum,
            Self::Min => AggregateFunction::Min,
            Self::Max => AggregateFunction::Max,
            Self::Distinct => AggregateFunction::Distinct,
            Self::Mode => AggregateFunction::Mode,
            // Each key has one value, so none is left out.
            Self::Histogram => AggregateFunction::Histogram { k: limits::LISTED_KEYS as u32 },
        })
    }

    /// Whether stores below level 17 cannot have it.
    pub const fn needs_level_17(self) -> bool {
        !matches!(self, Self::List | Self::Avg)
    }

    /// Whether values of a type have decimals that it does not take in stores below level 18.
    pub fn takes_since_level_18(self, values: &DataType) -> bool {
        let single = if let DataType::List(element) = values { &**element } else { values };
        self.function().is_some_and(|function| function.takes_since_level_18(single))
    }

    /// The type of the result for values of a type. `None` if the pool does not take them.
    pub fn result_type(self, values: &DataType) -> Option<DataType> {
        let components = || DataType::List(Box::new(DataType::Float64));
        match (self, values) {
            (Self::List, _) => Some(DataType::List(Box::new(values.clone()))),
            (Self::Avg, DataType::Vector { .. }) => Some(components()),
            (Self::Avg, DataType::List(element)) => {
                AggregateFunction::Avg.result_type(element).map(|_| components())
            }
            _ => self.function()?.result_type(values),
        }
    }
}

impl ServiceFeature {
    /// Whether the service only reads it.
    pub fn is_hidden(&self) -> bool {
        self.hidden == Some(true)
    }

    /// The name of its column.
    pub fn column(&self) -> String {
        format!("{}__{}", self.alias, self.feature)
    }

    /// The type of its column. `None` if its view lacks the feature, or if that cannot be pooled.
    pub fn data_type(&self, view: &ViewDefinition) -> Option<DataType> {
        let (_, stored) = view.feature(self.feature.as_str())?;
        match self.pooling {
            None => Some(stored.data_type.clone()),
            Some(pooling) => pooling.result_type(&stored.data_type),
        }
    }
}

/// A column of requests and labels that is not a key, such as the amount of a payment.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct RequestColumn {
    /// The name.
    #[n(0)]
    pub name: Name,
    /// The type. Values are converted to it.
    #[n(1)]
    pub data_type: DataType,
}

/// A feature that is not stored, but computed for each request and label.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct OnDemandFeature {
    /// The name of its column.
    #[n(0)]
    pub name: Name,
    /// How it is computed, in SQL.
    #[n(1)]
    pub expression: String,
    /// The type of its values.
    #[n(2)]
    pub data_type: DataType,
    /// The columns that the expression uses: those of the request, and `alias__feature`. Since level 11 also earlier on-demand features,
    /// and [`Self::AS_OF`].
    #[n(3)]
    pub inputs: Vec<String>,
    /// `Some(true)` if only later on-demand features read it. Never `Some(false)`. Since level 11.
    #[n(4)]
    pub hidden: Option<bool>,
}

impl OnDemandFeature {
    /// The input with the time of the label or the lookup. No column can have this name.
    pub const AS_OF: &str = "as_of()";

    /// Whether the service does not return it.
    pub fn is_hidden(&self) -> bool {
        self.hidden == Some(true)
    }

    /// Whether the expression itself uses a column.
    pub fn uses(&self, column: &str) -> bool {
        self.inputs.iter().any(|input| input == column)
    }
}

/// The on-demand features of a service.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct OnDemand {
    /// What requests and labels must have besides the keys. A key can be among them, if an expression uses it.
    #[n(0)]
    pub request: Vec<RequestColumn>,
    /// The features, at least one.
    #[n(1)]
    pub features: Vec<OnDemandFeature>,
}

/// One version of a feature service: a named list of features of fixed view versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct ServiceDefinition {
    /// The project.
    #[n(0)]
    pub project: Name,
    /// The name, unique in the project.
    #[n(1)]
    pub name: Name,
    /// The version, from 1.
    #[n(2)]
    pub version: u32,
    /// The features, in the order of the output columns, which lack the hidden ones. Features with the same alias share the view, its keys
    /// and their pooling.
    #[n(3)]
    pub features: Vec<ServiceFeature>,
    /// The features that are computed. Their columns follow those of the stored features.
    #[n(4)]
    pub on_demand: Option<OnDemand>,
    /// The rules by which its on-demand features are computed.
    #[n(5)]
    pub revision: Revision,
}

impl ServiceDefinition {
    /// Whether the key of a view comes from a feature of another one.
    pub fn has_key_features(&self) -> bool {
        self.features.iter().flat_map(|feature| &feature.keys).any(|key| key.from.is_some())
    }

    /// What requests and labels must have besides the keys.
    pub fn request_columns(&self) -> &[RequestColumn] {
        self.on_demand.as_ref().map_or(&[], |on_demand| &on_demand.request)
    }

    /// The features that are computed, with the hidden ones.
    pub fn on_demand_features(&self) -> &[OnDemandFeature] {
        self.on_demand.as_ref().map_or(&[], |on_demand| &on_demand.features)
    }

    /// The stored features that are not hidden.
    pub fn returned_features(&self) -> impl Iterator<Item = &ServiceFeature> {
        self.features.iter().filter(|feature| !feature.is_hidden())
    }

    /// The on-demand features that are not hidden.
    pub fn returned_on_demand(&self) -> impl Iterator<Item = &OnDemandFeature> {
        self.on_demand_features().iter().filter(|feature| !feature.is_hidden())
    }

    /// The on-demand feature with a name, followed by the earlier ones that it is computed from. Empty if there is none.
    pub fn computed_with(&self, name: &str) -> Vec<&OnDemandFeature> {
        let mut found: Vec<&OnDemandFeature> = Vec::new();
        for feature in self.on_demand_features().iter().rev() {
            if feature.name.as_str() == name || found.iter().any(|later| later.uses(feature.name.as_str())) {
                found.push(feature);
            }
        }
        found
    }

    /// Whether it has a list of keys or a hidden feature, or an expression that uses the time or another expression.
    pub fn needs_level_11(&self) -> bool {
        let computed = self.on_demand_features();
        let is_used = |column: &str| computed.iter().any(|feature| feature.uses(column));
        self.features.iter().any(|feature| feature.hidden.is_some() || feature.pooling.is_some())
            || computed.iter().any(|feature| feature.hidden.is_some() || is_used(feature.name.as_str()))
            || is_used(OnDemandFeature::AS_OF)
    }
}

impl fmt::Display for ServiceDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@v{}", self.name, self.version)
    }
}
