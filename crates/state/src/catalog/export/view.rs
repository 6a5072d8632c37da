//! Exports a view version.

use std::collections::BTreeMap;

use lineate_types::{Derived, DurationUs, EventIdentity, Name, NodeKind, Past, ViewDefinition};

use super::{Annotations, Export, aggregates::authored_aggregates, is_implied};
use crate::catalog::{
    authored::{self, CreatedTime, Identity, NaiveTimes},
    watches::Acceptor,
};

impl Export<'_> {
    /// A view version, with the settings that belong to all versions of its view, such as its rules and its source.
    pub fn view(&self, view: &ViewDefinition) -> authored::View {
        let ViewDefinition { project, name, .. } = view;
        let catalog = self.catalog;
        let Annotations { owner, description, tags, columns } =
            self.texts.annotations(NodeKind::View, project, name);
        let WrittenColumns { event_time, created_time, naive_times, from, features } = match view.computation
        {
            None => written_columns(&view.as_written(), &columns),
            Some(_) => WrittenColumns::default(),
        };
        let has_implied_entity = catalog.find_entity(project, &view.entity).is_some_and(is_implied);
        let windows = view.aggregates().map(|aggregates| (aggregates, self.read_view(aggregates.events)));
        let schedule = view.derived().and_then(|derived| derived.schedule);
        let watch = catalog.view_watch(view);
        let text = |duration: Option<DurationUs>| duration.map(|duration| duration.to_string());

        // Each field is named, so that a new setting does not compile until it is exported.
        authored::View {
            name: name.clone(),
            entity: (!has_implied_entity).then(|| view.entity.clone()),
            event_time,
            // A view keeps its `past` when it loses its created time, but a file can then only state `restate`.
            past: catalog.past_of(view).filter(|past| {
                view.created_time.is_some() || (*past == Past::Restate && !view.is_timeless())
            }),
            counts_from: catalog.counts_from_of(view).filter(|_| !view.is_timeless()),
            created_time,
            ttl: text(view.ttl),
            retention: text(view.retention),
            naive_times,
            from,
            features,
            owner,
            description,
            tags,
            identity: view.identity.as_ref().map(|identity| authored_identity(identity, view)),
            unique_ids: catalog.has_unique_ids(view).then_some(true),
            events: windows.map(|(_, events)| self.view_reference(events)),
            aggregates: windows.map(|(aggregates, events)| {
                authored_aggregates(&view.features, aggregates, events, &columns)
            }),
            sql: view.derived().map(|derived| derived.sql.clone()),
            inputs: view.derived().map(|derived| self.earlier_inputs(derived)).unwrap_or_default(),
            refresh: schedule.map(|schedule| authored::Refresh {
                every: schedule.every.to_string(),
                since: schedule.since.map(|since| since.to_string()),
                until: schedule.until.map(|until| until.to_string()),
            }),
            files: view.files.clone().map(Into::into),
            rules: watch.map(|watch| watch.rules.clone()).unwrap_or_default(),
            fresh: text(watch.and_then(|watch| watch.fresh)),
            source: catalog.source(project, name).map(Into::into),
            accept: self.accepted(project, Acceptor::View, name),
            query_plan: None,
        }
    }

    /// The inputs of a query that its names would not find any more, because their views have got later versions.
    fn earlier_inputs(&self, derived: &Derived) -> Vec<String> {
        // A query can read several versions of a view. They are sorted, and only the last one can be that of the plain name.
        let inputs = derived.inputs.iter().map(|input| self.read_view(input.view));
        let by_name: BTreeMap<&Name, &ViewDefinition> = inputs.map(|input| (&input.name, input)).collect();
        by_name.into_values().filter(|input| !self.is_found_by_name(input)).map(ToString::to_string).collect()
    }
}

/// What only a view with written rows says about its columns. Those of a computed view follow from its inputs.
#[derive(Default)]
struct WrittenColumns {
    event_time: Option<Name>,
    created_time: Option<CreatedTime>,
    naive_times: Option<NaiveTimes>,
    from: BTreeMap<Name, String>,
    features: Option<Vec<authored::Feature>>,
}

fn written_columns(view: &ViewDefinition, descriptions: &BTreeMap<String, String>) -> WrittenColumns {
    // The catalog has one map of all names in the data. What a file states in another place is taken out of it.
    let mut from = view.sources.clone().unwrap_or_default();
    let mut features = Vec::with_capacity(view.features.len());
    for feature in &view.features {
        features.push(authored::Feature {
            from: from.remove(&feature.name),
            description: descriptions.get(feature.name.as_str()).cloned(),
            ..authored::Feature::new(feature.name.clone(), &feature.data_type.to_string())
        });
    }
    let event_time = if view.is_timeless() && view.event_time == authored::View::unnamed_event_time() {
        from.remove(&view.event_time);
        None
    } else {
        Some(view.event_time.clone())
    };
    let created_time = view.created_time.as_ref().and_then(|column| match view.known_after() {
        Some(_) if !view.states_created_time() => {
            from.remove(column);
            None
        }
        Some(known_after) if column.as_str() == CreatedTime::KNOWN_AT => {
            from.remove(column);
            Some(CreatedTime::After(view.event_time.clone(), known_after))
        }
        _ => Some(CreatedTime::Column(column.clone())),
    });
    let naive_times = view.naive_times_are_utc.then_some(NaiveTimes::Utc);
    WrittenColumns { event_time, created_time, naive_times, from, features: Some(features) }
}

fn authored_identity(identity: &EventIdentity, view: &ViewDefinition) -> Identity {
    match identity {
        EventIdentity::Row => Identity::Row,
        EventIdentity::Columns(_) => {
            Identity::Features(view.id_features().into_iter().flatten().cloned().collect())
        }
    }
}
