//! Warns of services that read events in ways that give surprising values.

use std::collections::BTreeMap;

use lineate_types::{
    Aggregate, AggregateFunction, HistoryId, Notice, Pooling, ServiceDefinition, ServiceFeature,
};

use super::doubt;
use crate::catalog::Catalog;

/// The most lists of one expression that are compared with each other.
const COMPARED_LISTS: usize = 32;

/// A `last_k` without `unique`.
#[derive(Clone, Copy)]
struct EventList<'a> {
    /// A feature of its view in the service, which has the alias and the keys.
    used: &'a ServiceFeature,
    name: &'a str,
    aggregate: &'a Aggregate,
    history: HistoryId,
    can_skip_events: bool,
}

/// Returns a warning for each on-demand feature that combines lists of the same events, which skip different ones.
pub(super) fn misaligned_lists(catalog: &Catalog, service: &ServiceDefinition) -> Vec<Notice> {
    // For each column, the lists that it is computed from.
    let mut lists_of: BTreeMap<String, Vec<EventList<'_>>> = BTreeMap::new();
    for feature in &service.features {
        lists_of
            .extend(EventList::behind(catalog, service, feature).map(|list| (feature.column(), vec![list])));
    }
    let mut warnings = Vec::new();
    for computed in service.on_demand_features() {
        let of_inputs = computed.inputs.iter().filter_map(|input| lists_of.get(input));
        let lists: Vec<EventList<'_>> = of_inputs.flatten().copied().take(COMPARED_LISTS).collect();
        let pair = lists
            .iter()
            .find_map(|one| lists.iter().find(|other| one.slips_against(other)).map(|other| (*one, *other)));
        if let Some((one, other)) = pair {
            // Later expressions do not inherit these lists, so the pair is reported only here.
            warnings.push(format!(
                "`{}` combines `{}.{}` and `{}.{}`, but `last_k` skips nulls, so one position can belong to different events; give \
                 both `nulls: keep`",
                computed.name, one.used.alias, one.name, other.used.alias, other.name
            ));
        } else {
            lists_of.insert(computed.name.to_string(), lists);
        }
    }
    warnings.into_iter().map(doubt).collect()
}

impl<'a> EventList<'a> {
    /// The list whose positions a feature has: the feature itself, or its list of keys.
    fn behind(
        catalog: &'a Catalog,
        service: &'a ServiceDefinition,
        feature: &'a ServiceFeature,
    ) -> Option<Self> {
        match feature.pooling {
            None => Self::of(catalog, feature, feature.feature.as_str()),
            Some(Pooling::List) => feature.keys.iter().find_map(|key| {
                let from = key.from.as_ref()?;
                let supplier = service.features.iter().find(|other| other.alias == from.alias)?;
                Self::of(catalog, supplier, from.feature.as_str())
            }),
            Some(_) => None,
        }
    }

    fn of(catalog: &'a Catalog, used: &'a ServiceFeature, name: &'a str) -> Option<Self> {
        let view = catalog.view_by_id(used.view)?;
        let aggregate =
            view.aggregate(name).filter(|found| matches!(found.function, AggregateFunction::LastK { .. }))?;
        let events = catalog.view_by_id(view.aggregates()?.events)?;
        let value = aggregate.value.as_ref()?;
        // Keys and event times are never null, and `coalesce` of one column replaces its nulls.
        let mut required = events.keys.iter().map(|key| &key.name).chain([&events.event_time]);
        let has_all_values = required.any(|column| value.column() == Some(column))
            || (value.inputs.len() == 1 && value.text.to_ascii_lowercase().starts_with("coalesce("));
        let can_skip_events = aggregate.keeps_nulls.is_none() && !has_all_values;
        Some(Self { used, name, aggregate, history: view.read_history(), can_skip_events })
    }

    /// Whether it can skip an event that another list of the same events has.
    fn slips_against(&self, other: &Self) -> bool {
        let has_same_events = self.history == other.history
            && self.used.keys == other.used.keys
            && self.aggregate.filter == other.aggregate.filter
            && self.aggregate.bucket == other.aggregate.bucket
            && self.aggregate.offset == other.aggregate.offset;
        let skips_same_events = other.can_skip_events && self.aggregate.value == other.aggregate.value;
        has_same_events && self.can_skip_events && !skips_same_events
    }
}
