//! A view as a file has it. Which of its fields it needs depends on where its rows come from.

use std::collections::BTreeMap;

use lineate_types::{CountsFrom, FileOptions, KnownAfter, Name, Past, ViewDefinition};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Accept, Aggregate, Feature, Files, Identity, QueryPlan, Refresh, Source};
use crate::{Error, catalog::watches::Rule};

/// The event time of a view that names none.
const EVENT_TIME: &str = "event_time";

/// A feature view. It has `features` if you write its rows, `events` and `aggregates` if it computes windows,
/// or `sql` if it is derived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct View {
    /// The name.
    #[cfg_attr(test, schemars(with = "super::schema::Name"))]
    pub name: Name,
    /// The entity that its rows describe. Without one, every lookup and label gets the same values.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<super::schema::Name>"))]
    pub entity: Option<Name>,
    /// The column that says when a row happened. Leave it out for a table without times, such as products.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<super::schema::Name>"))]
    pub event_time: Option<Name>,
    /// When a row became known: a column, or the event time plus a delay, such as `date + 1d`. Default: its event time.
    /// Once the view is live, no row counts before it arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_time: Option<CreatedTime>,
    /// With `own_time`, every row counts from its created time, and the view never becomes live. With `arrival`, the view is live at
    /// once. Default: it becomes live with the first row that happened after its first write. Changing `counts_from` makes no new
    /// version, and a file that omits it leaves it as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<super::schema::CountsFrom>"))]
    pub counts_from: Option<CountsFrom>,
    /// From when a correction or deletion counts if it leaves its created time alone. With `keep`, it counts from when it is
    /// written. With `restate`, it replaces the old row for earlier labels too. This concerns pushes and loads that do not choose
    /// themselves; a source always keeps the past. Default: `keep`. Changing `past` makes no new version,
    /// and a file that omits it leaves it as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<super::schema::Past>"))]
    pub past: Option<Past>,
    /// How long after its event time a row is returned, such as `90d`. Default: for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// How long after its event time a row is stored, such as `400d`; at least the `ttl`. Default: for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<String>,
    /// `utc` reads times without a zone as UTC. Without it, they are refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub naive_times: Option<NaiveTimes>,
    /// Keys and times that have another name or a path in the data, such as `{customer_id: Customer}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, String>"))]
    pub from: BTreeMap<Name, String>,
    /// The feature columns, in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub features: Option<Vec<Feature>>,
    /// Who is responsible for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Any other metadata, such as `{source: till}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, serde_json::Value>"))]
    pub tags: BTreeMap<String, String>,
    /// Makes the rows events, and names the features that tell events of one key and time apart, such as `[sale_id]`. With `[]`, a key
    /// has one event at a time. With `row`, every row is an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
    /// `true` declares that an id of `identity` occurs once for each key, so that an event whose time is corrected counts once.
    /// Changing `unique_ids` makes no new version, and a file that omits it leaves it as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique_ids: Option<bool>,
    /// The view whose events are aggregated. It needs an `identity`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<String>,
    /// What is computed from `events`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aggregates: Option<Vec<Aggregate>>,
    /// The query of a derived view. It returns one row for each key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sql: Option<String>,
    /// Earlier versions of the views that `sql` reads, such as `[sales@v1]`. Default: the newest version of each view.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// When a server runs `sql`. Without it, only `lineate refresh` does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refresh: Option<Refresh>,
    /// How its files are read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Files>,
    /// Conditions that each new row must meet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<super::schema::Rule>"))]
    pub rules: Vec<Rule>,
    /// Adds a check that fails if no row has an event time within so long, such as `2h`. A mirror of states also passes if it was
    /// compared with its source in that time, unless the newest file or table version is older.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fresh: Option<String>,
    /// Where a server reads its rows: files, a topic or a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// Findings of `lineate dataset leaks` that are no leaks in any service. Changing them makes no new version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<Accept>,
    /// What a query engine says about `sql`. [`Catalog::plan_queries`](crate::catalog::Catalog::plan_queries) sets it.
    #[serde(skip)]
    pub query_plan: Option<QueryPlan>,
}

/// Where the rows of a view come from.
#[derive(Debug, Clone, Copy)]
pub enum ViewKind<'a> {
    /// Callers or a source write them.
    Written,
    /// It has none. Its features are computed over windows of events.
    Aggregates {
        /// The view with the events. `@vN` selects a version other than the newest.
        events: &'a str,
        /// The aggregates, in order.
        aggregates: &'a [Aggregate],
    },
    /// They are the result of a query over other views.
    Derived {
        /// The query.
        sql: &'a str,
    },
}

/// How timestamps without a time zone are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", rename_all = "lowercase")]
pub enum NaiveTimes {
    /// As UTC.
    Utc,
}

impl TryFrom<String> for NaiveTimes {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "utc" => Ok(Self::Utc),
            _ => Err(format!(
                "naive_times can only be `utc`, and not `{text}`; for another zone, set `time_zone` in the \
                 view's `files` instead"
            )),
        }
    }
}

/// When a row became known.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum CreatedTime {
    /// This column says it.
    Column(Name),
    /// Some time after the event time, whose column is named: `date + 1d`.
    After(Name, KnownAfter),
}

impl CreatedTime {
    /// The column of a created time that follows from the event time.
    pub(in crate::catalog) const KNOWN_AT: &str = "known_at";

    /// The column of the created time of a view that states none. It is `known_at`, with a number if the data has such a column: that
    /// can mean anything, so it does not date the rows unless the view says so.
    pub(in crate::catalog) fn default_column(view: &ViewDefinition) -> Name {
        let keys = view.keys.iter().map(|key| &key.name).chain([&view.event_time]);
        let keys = keys.chain(view.written_created_time().filter(|_| view.known_after().is_none()));
        let columns = keys.chain(view.features.iter().map(|feature| &feature.name));
        let taken: Vec<&str> =
            columns.flat_map(|name| [name.as_str(), view.source_of(name).unwrap_or_default()]).collect();
        let numbered = (2_u32..).map(|number| format!("{}_{number}", Self::KNOWN_AT));
        let mut names = std::iter::once(Self::KNOWN_AT.to_owned()).chain(numbered);
        let free = names.find(|name| !taken.contains(&name.as_str()));
        free.and_then(|name| Name::new(name).ok()).expect("invariant: few names are taken, and each is valid")
    }
}

impl Serialize for CreatedTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Column(column) => column.serialize(serializer),
            Self::After(event_time, known_after) => {
                serializer.serialize_str(&ViewDefinition::after(event_time, *known_after))
            }
        }
    }
}

impl TryFrom<String> for CreatedTime {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let name = |text: &str| Name::new(text).map_err(|cause| cause.to_string());
        match text.split_once('+') {
            None => Ok(Self::Column(name(&text)?)),
            Some((event_time, after)) => {
                let after = after.trim().parse::<KnownAfter>().map_err(|cause| cause.to_string())?;
                Ok(Self::After(name(event_time.trim())?, after))
            }
        }
    }
}

/// Reads views, and checks each one as soon as it is read, so that the parser can name its line.
pub(super) fn checked_views<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<View>, D::Error> {
    let views = Vec::<CheckedView>::deserialize(deserializer)?;
    Ok(views.into_iter().map(|CheckedView(view)| view).collect())
}

#[derive(Deserialize)]
#[serde(try_from = "View")]
struct CheckedView(View);

impl TryFrom<View> for CheckedView {
    type Error = String;

    fn try_from(view: View) -> Result<Self, String> {
        view.check_fields().map_err(|why| format!("view `{}`: {why}", view.name))?;
        Ok(Self(view))
    }
}

impl View {
    /// A view that states nothing but its name.
    pub fn named(name: Name) -> Self {
        Self {
            name,
            entity: None,
            event_time: None,
            created_time: None,
            counts_from: None,
            past: None,
            ttl: None,
            retention: None,
            naive_times: None,
            from: BTreeMap::new(),
            features: None,
            owner: None,
            description: None,
            tags: BTreeMap::new(),
            identity: None,
            unique_ids: None,
            events: None,
            aggregates: None,
            sql: None,
            inputs: Vec::new(),
            refresh: None,
            files: None,
            rules: Vec::new(),
            fresh: None,
            source: None,
            accept: Vec::new(),
            query_plan: None,
        }
    }

    /// Where its rows come from.
    pub fn kind(&self) -> ViewKind<'_> {
        match (&self.sql, &self.events, &self.aggregates) {
            (Some(sql), _, _) => ViewKind::Derived { sql },
            (None, Some(events), Some(aggregates)) => ViewKind::Aggregates { events, aggregates },
            _ => ViewKind::Written,
        }
    }

    /// Whether callers or a source write its rows.
    pub fn is_written(&self) -> bool {
        matches!(self.kind(), ViewKind::Written)
    }

    /// The features that it lists. A computed view lists none.
    pub fn features(&self) -> &[Feature] {
        self.features.as_deref().unwrap_or_default()
    }

    /// The column of its event time. The store sets it if the view names none.
    pub fn event_time_column(&self) -> Name {
        self.event_time.clone().unwrap_or_else(Self::unnamed_event_time)
    }

    /// The column of the event time of a view that names none.
    pub(in crate::catalog) fn unnamed_event_time() -> Name {
        Name::new(EVENT_TIME).expect("invariant: lower-case letters and `_` are a name")
    }

    /// How its files are read. `None` if it states no option.
    ///
    /// # Errors
    /// An option is invalid.
    pub fn file_options(&self) -> Result<Option<FileOptions>, Error> {
        let options = self.files.as_ref().map(Files::options).transpose().map_err(Error::Invalid)?;
        Ok(options.filter(|options| !options.is_empty()))
    }

    /// Checks that the view has the fields of one kind of view.
    fn check_fields(&self) -> Result<(), String> {
        if self.sql.is_some() {
            return self.check_derived();
        }
        if self.refresh.is_some() {
            return Err("`refresh` says when the query in `sql` runs; add one, or remove `refresh`".into());
        }
        if !self.inputs.is_empty() {
            return Err(
                "`inputs` says which versions the query in `sql` reads; add one, or remove `inputs`".into()
            );
        }
        match (&self.events, &self.aggregates) {
            (None, None) if self.features.is_none() => Err("missing field `features`".into()),
            (None, None) => {
                self.check_timeless()?;
                self.files.as_ref().map(Files::options).transpose().map(drop)
            }
            (Some(_), None) => {
                Err("missing field `aggregates`, which says what is computed from `events`".into())
            }
            (None, Some(_)) => Err("missing field `events`, which names the view that is aggregated".into()),
            (Some(events), Some(_)) => match self.field_of_rows() {
                Some(field) => Err(format!(
                    "a view of aggregates has no rows of its own, and so no `{field}`; remove it, or move it to `{events}`"
                )),
                None => Ok(()),
            },
        }
    }

    /// Checks that a view without an event time has no field that needs one.
    fn check_timeless(&self) -> Result<(), String> {
        let is_write_time =
            |time: &Name| self.from.get(time).is_some_and(|from| from == ViewDefinition::WRITE_TIME);
        if !self.event_time.as_ref().is_none_or(is_write_time) {
            return Ok(());
        }
        if self.source.is_some() {
            return Err("missing field `event_time`; if the data of its source has no times, take one from `__timestamp` (docs/mirrors.md)".into());
        }
        let names_time =
            self.event_time.is_none() && self.from.keys().any(|name| name.as_str() == EVENT_TIME);
        let fields = [
            ("created_time", self.created_time.is_some()),
            ("counts_from", self.counts_from.is_some()),
            ("ttl", self.ttl.is_some()),
            ("retention", self.retention.is_some()),
            ("identity", self.identity.is_some()),
            ("fresh", self.fresh.is_some()),
            ("from", names_time),
        ];
        match fields.into_iter().find(|(_, is_given)| *is_given) {
            Some((field, _)) => Err(format!(
                "`{field}` needs an `event_time`; name the column that says when a row happened, or remove `{field}`"
            )),
            None => Ok(()),
        }
    }

    /// Checks that a derived view has no field that follows from its query.
    fn check_derived(&self) -> Result<(), String> {
        if !self.rules.is_empty() {
            return Err(
                "`rules` are for rows that are written; for those of a query, add one of `checks`".into()
            );
        }
        let fields = [
            ("features", self.features.is_some()),
            ("event_time", self.event_time.is_some()),
            ("created_time", self.created_time.is_some()),
            ("naive_times", self.naive_times.is_some()),
            ("from", !self.from.is_empty()),
            ("identity", self.identity.is_some()),
            ("past", self.past.is_some()),
            ("unique_ids", self.unique_ids.is_some()),
            ("files", self.files.is_some()),
            ("source", self.source.is_some()),
            ("events", self.events.is_some()),
            ("aggregates", self.aggregates.is_some()),
        ];
        match fields.into_iter().find(|(_, is_given)| *is_given) {
            Some((field, _)) => Err(format!(
                "a view with `sql` gets its features from the query, and one row for each key from each refresh; remove `{field}`"
            )),
            None => Ok(()),
        }
    }

    /// The first field that describes rows.
    fn field_of_rows(&self) -> Option<&'static str> {
        let fields = [
            ("event_time", self.event_time.is_some()),
            ("created_time", self.created_time.is_some()),
            ("ttl", self.ttl.is_some()),
            ("retention", self.retention.is_some()),
            ("naive_times", self.naive_times.is_some()),
            ("from", !self.from.is_empty()),
            ("files", self.files.is_some()),
            ("features", self.features.is_some()),
            ("identity", self.identity.is_some()),
            ("past", self.past.is_some()),
            ("counts_from", self.counts_from.is_some()),
            ("unique_ids", self.unique_ids.is_some()),
            ("rules", !self.rules.is_empty()),
            ("fresh", self.fresh.is_some()),
            ("source", self.source.is_some()),
        ];
        fields.into_iter().find(|(_, is_given)| *is_given).map(|(field, _)| field)
    }
}
