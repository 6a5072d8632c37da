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
    let Aggregate { function, value, filter, bucket, window, offset, .. } = aggregate;
    let at = match *function {
        AggregateFunction::Percentile { millionths } => Some(f64::from(millionths) / 1e6),
        _ => None,
    };
    view::Aggregate {
        // A client that does not know `by` must not take this for the plain function, and apply that.
        function: format!("{}{}", function.as_str(), if aggregate.by.is_some() { "_by" } else { "" }),
        value: value.as_ref().map_or("*", |value| &value.text).to_owned(),
        window_us: window.0,
        filter: filter.as_ref().map(|filter| filter.text.clone()).unwrap_or_default(),
        bucket: bucket.iter().map(|bucket| (bucket.column.to_string(), bucket.value.clone())).collect(),
        at,
        k: function.k(),
        summary: aggregate.to_string(),
        offset_us: offset.map_or(0, |offset| offset.0),
        over_all: aggregate.is_lifetime(),
        unique: matches!(function, AggregateFunction::LastUnique { .. }),
        half_life_us: function.half_life().map(|half_life| half_life.0),
        step_us: aggregate.step.map(|step| step.0),
        keeps_nulls: aggregate.keeps_nulls.is_some(),
        by: aggregate.by.as_ref().map(|by| by.text.clone()).unwrap_or_default(),
    }
}
