//! Describes events and their aggregates as messages.

use lineate_proto::v1::view;
use lineate_types::{Aggregate, AggregateFunction, EventIdentity, ViewDefinition};

/// The identity of a view, if its rows are events.
pub(super) fn identity(view: &ViewDefinition) -> Option<view::Identity> {
    let is_row = *view.identity.as_ref()? == EventIdentity::Row;
    let features = view.id_features().into_iter().flatten().map(ToString::to_string);
    Some(view::Identity { is_row, features: features.collect() })
}

/// How each feature of a view is computed. Empty if it has no aggregates.
pub(super) fn aggregates(view: &ViewDefinition) -> Vec<view::Aggregate> {
    view.aggregates().into_iter().flat_map(|aggregates| &aggregates.features).map(aggregate).collect()
}

fn aggregate(aggregate: &Aggregate) -> view::Aggregate {
    let Aggregate { function, value, filter, bucket, window } = aggregate;
    let (at, k) = match *function {
        AggregateFunction::Percentile { millionths } => (Some(f64::from(millionths) / 1e6), None),
        AggregateFunction::LastK { k } => (None, Some(k)),
        _ => (None, None),
    };
    view::Aggregate {
        function: function.as_str().to_owned(),
        value: value.as_ref().map_or("*", |value| &value.text).to_owned(),
        window_us: window.0,
        filter: filter.as_ref().map(|filter| filter.text.clone()).unwrap_or_default(),
        bucket: bucket.iter().map(|bucket| (bucket.column.to_string(), bucket.value.clone())).collect(),
        at,
        k,
        summary: aggregate.to_string(),
    }
}
