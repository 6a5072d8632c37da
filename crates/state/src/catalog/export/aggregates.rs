//! Exports the aggregates of a view.
//!
//! The catalog has a feature for each bucket, window and offset of an aggregate. They are joined again: the sums `spent_web_1d` and
//! `spent_web_1w` become `{name: spent, over: [1d, 1w], for_each: {channel: [web]}}`.

use std::collections::BTreeMap;

use lineate_types::{
    Aggregate, AggregateFunction, Aggregates, DataType, Feature, Name, ViewDefinition, limits,
};

use crate::catalog::{
    aggregates::{ALL_EVENTS, words_in_name},
    authored::{self, BucketValue, Fraction},
};

/// The offset of the features whose names have none.
const NO_OFFSET: &str = "0d";

/// One stored feature, as far as a file says it.
struct FeatureParts {
    /// What all features of its aggregate share. It has no windows, offsets and buckets.
    shared: authored::Aggregate,
    bucket: Vec<(Name, BucketValue)>,
    window: String,
    offset: String,
}

/// The aggregates that resolve to some features, in their order.
pub(super) fn authored_aggregates(
    features: &[Feature],
    aggregates: &Aggregates,
    events: &ViewDefinition,
    descriptions: &BTreeMap<String, String>,
) -> Vec<authored::Aggregate> {
    let parts = features.iter().zip(&aggregates.features).map(|(feature, aggregate)| {
        take_apart(&feature.name, aggregate, events, descriptions.get(feature.name.as_str()).cloned())
    });
    let parts: Vec<FeatureParts> = parts.collect();

    let mut listed = Vec::new();
    for group in parts.chunk_by(|one, next| one.shared == next.shared) {
        let joined = join(group);
        if resolves_to(&joined, group) {
            listed.push(joined);
        } else {
            // The file had several aggregates with one name, which together lack some combinations.
            listed.extend(group.chunks(1).map(join));
        }
    }
    listed
}

fn take_apart(
    feature: &Name,
    aggregate: &Aggregate,
    events: &ViewDefinition,
    description: Option<String>,
) -> FeatureParts {
    // Only the name of the feature says whether its window was written `1w` or `7d`. It is `NAME[_VALUES]_WINDOW[_before_OFFSET]`, and
    // no duration has an underscore.
    let mut words: Vec<&str> = feature.as_str().split('_').collect();
    let mut take_word =
        || words.pop().expect("invariant: the name of a feature ends with its window and offset");
    let mut offset = NO_OFFSET;
    if aggregate.offset.is_some() {
        offset = take_word();
        // This is the word `before`.
        take_word();
    }
    let window = take_word();
    let words_of_values: usize =
        aggregate.bucket.iter().map(|bucket| words_in_name(&bucket.value).len()).sum();
    words.truncate(words.len().saturating_sub(words_of_values));
    let name = Name::new(words.join("_"))
        .expect("invariant: the name of a feature begins with that of its aggregate");

    let bucket = aggregate.bucket.iter().map(|bucket| (bucket.column.clone(), typed_value(bucket, events)));
    FeatureParts {
        shared: without_windows(name, aggregate, description),
        bucket: bucket.collect(),
        window: window.to_owned(),
        offset: offset.to_owned(),
    }
}

fn without_windows(name: Name, aggregate: &Aggregate, description: Option<String>) -> authored::Aggregate {
    use AggregateFunction::{
        Avg, Count, DecayedCount, DecayedSum, Distinct, Histogram, LastK, LastUnique, Max, Min, Mode,
        Percentile, Sum, TopK, Variance,
    };
    let function = aggregate.function;
    let value = aggregate.value.as_ref().map_or(ALL_EVENTS, |value| value.text.as_str());
    let value_if = |is_function: bool| is_function.then(|| value.to_owned());
    authored::Aggregate {
        name,
        count: value_if(matches!(function, Count | DecayedCount { .. })),
        sum: value_if(matches!(function, Sum | DecayedSum { .. })),
        avg: value_if(function == Avg),
        min: value_if(function == Min),
        max: value_if(function == Max),
        variance: value_if(function == Variance),
        distinct: value_if(function == Distinct),
        percentile: value_if(matches!(function, Percentile { .. })),
        last_k: value_if(matches!(function, LastK { .. } | LastUnique { .. })),
        top_k: value_if(matches!(function, TopK { .. })),
        mode: value_if(function == Mode),
        histogram: value_if(matches!(function, Histogram { .. })),
        by: aggregate.by.as_ref().map(|by| by.text.clone()),
        at: if let Percentile { millionths } = function { Some(Fraction(millionths)) } else { None },
        k: function.k(),
        unique: matches!(function, LastUnique { .. }),
        nulls: aggregate.keeps_nulls.map(|_| "keep".to_owned()),
        half_life: function.half_life().map(|half_life| half_life.to_string()),
        over: Vec::new(),
        offset: Vec::new(),
        step: aggregate.step.map(|step| step.to_string()),
        filter: aggregate.filter.as_ref().map(|filter| filter.text.clone()),
        for_each: BTreeMap::new(),
        description,
    }
}

/// The catalog has the values of buckets as text. A file must write them with the type of their column.
fn typed_value(bucket: &lineate_types::BucketValue, events: &ViewDefinition) -> BucketValue {
    let text = bucket.value.as_str();
    match (events.stored_column(bucket.column.as_str()), text.parse::<i64>()) {
        (Some((_, DataType::Bool)), _) => BucketValue::Bool(text == "true"),
        (Some((_, DataType::Int32 | DataType::Int64)), Ok(number)) => BucketValue::Integer(number),
        _ => BucketValue::Text(text.to_owned()),
    }
}

/// The aggregate with all windows, offsets and values of some features. There is at least one feature, and they share the rest.
fn join(group: &[FeatureParts]) -> authored::Aggregate {
    let mut joined = group[0].shared.clone();
    for part in group {
        push_if_new(&mut joined.over, &part.window);
        push_if_new(&mut joined.offset, &part.offset);
        for (column, value) in &part.bucket {
            push_if_new(joined.for_each.entry(column.clone()).or_default(), value);
        }
    }
    if joined.offset == [NO_OFFSET] {
        joined.offset.clear();
    }
    joined
}

/// Whether an aggregate has exactly these features, in their order: by bucket, then by window, then by offset.
fn resolves_to(aggregate: &authored::Aggregate, group: &[FeatureParts]) -> bool {
    let mut buckets: Vec<Vec<(Name, BucketValue)>> = vec![Vec::new()];
    for (column, values) in &aggregate.for_each {
        if buckets.len() * values.len() > limits::AGGREGATE_BUCKETS {
            return false;
        }
        let mut longer = Vec::new();
        for bucket in &buckets {
            for value in values {
                longer.push([bucket.clone(), vec![(column.clone(), value.clone())]].concat());
            }
        }
        buckets = longer;
    }

    let no_offset = [NO_OFFSET.to_owned()];
    let offsets =
        if aggregate.offset.is_empty() { no_offset.as_slice() } else { aggregate.offset.as_slice() };
    let mut parts = group.iter();
    for bucket in &buckets {
        for window in &aggregate.over {
            for offset in offsets {
                let next = parts.next().map(|part| (&part.bucket, &part.window, &part.offset));
                if next != Some((bucket, window, offset)) {
                    return false;
                }
            }
        }
    }
    parts.next().is_none()
}

fn push_if_new<T: Clone + PartialEq>(items: &mut Vec<T>, item: &T) {
    if !items.contains(item) {
        items.push(item.clone());
    }
}
