//! The fields of a view in a file. Which of them it needs depends on where its rows come from.

use std::collections::BTreeMap;

use lineate_types::Name;
use serde::Deserialize;

use super::{Aggregate, Aggregates, Computation, CreatedTime, Feature, Identity, NaiveTimes, View};

/// The event time of a computed view that names none.
const EVENT_TIME: &str = "event_time";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ViewFields {
    name: Name,
    entity: Name,
    event_time: Option<Name>,
    created_time: Option<CreatedTime>,
    ttl: Option<String>,
    retention: Option<String>,
    naive_times: Option<NaiveTimes>,
    #[serde(default)]
    from: BTreeMap<Name, String>,
    features: Option<Vec<Feature>>,
    owner: Option<String>,
    description: Option<String>,
    #[serde(default)]
    tags: BTreeMap<String, String>,
    identity: Option<Identity>,
    events: Option<String>,
    aggregates: Option<Vec<Aggregate>>,
}

impl TryFrom<ViewFields> for View {
    type Error = String;

    fn try_from(mut fields: ViewFields) -> Result<Self, String> {
        let computation =
            fields.take_computation().map_err(|why| format!("view `{}`: {why}", fields.name))?;
        let default_time =
            || Name::new(EVENT_TIME).expect("invariant: lower-case letters and `_` are a name");
        Ok(Self {
            name: fields.name,
            entity: fields.entity,
            event_time: fields.event_time.unwrap_or_else(default_time),
            created_time: fields.created_time,
            ttl: fields.ttl,
            retention: fields.retention,
            naive_times: fields.naive_times,
            from: fields.from,
            features: fields.features.unwrap_or_default(),
            owner: fields.owner,
            description: fields.description,
            tags: fields.tags,
            identity: fields.identity,
            computation,
        })
    }
}

impl ViewFields {
    /// Checks that the view has the fields of one kind of view. Returns how its rows are computed, if they are.
    fn take_computation(&mut self) -> Result<Option<Computation>, String> {
        match (self.events.take(), self.aggregates.take()) {
            (None, None) if self.event_time.is_none() => Err("missing field `event_time`".into()),
            (None, None) if self.features.is_none() => Err("missing field `features`".into()),
            (None, None) => Ok(None),
            (Some(_), None) => {
                Err("missing field `aggregates`, which says what is computed from `events`".into())
            }
            (None, Some(_)) => Err("missing field `events`, which names the view that is aggregated".into()),
            (Some(events), Some(aggregates)) => match self.field_of_rows() {
                Some(field) => Err(format!(
                    "a view of aggregates has no rows of its own, and so no `{field}`; remove it, or move it to `{events}`"
                )),
                None => Ok(Some(Computation::Aggregates(Aggregates { events, aggregates }))),
            },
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
            ("features", self.features.is_some()),
            ("identity", self.identity.is_some()),
        ];
        fields.into_iter().find(|(_, is_given)| *is_given).map(|(field, _)| field)
    }
}
