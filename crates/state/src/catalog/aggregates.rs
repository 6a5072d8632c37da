//! Resolves what is written about events: their identity, and the features of an aggregate.

use lineate_types::{
    Aggregate, AggregateFunction, BucketValue, DataType, DurationUs, EventExpression, EventIdentity, Feature,
    Name, ViewDefinition, limits,
};

use super::{
    authored::{self, Fraction, Identity},
    on_demand::{CheckExpression, CheckedExpression},
};
use crate::Error;

/// The value of `count` that counts all events.
const ALL_EVENTS: &str = "*";

/// Resolves the identity of a view whose features have their stored columns.
///
/// # Errors
/// It names something else than distinct features of simple types.
pub(super) fn identity(
    authored: Option<&Identity>,
    view: &ViewDefinition,
) -> Result<Option<EventIdentity>, Error> {
    let names = match authored {
        None => return Ok(None),
        Some(Identity::Row) => return Ok(Some(EventIdentity::Row)),
        Some(Identity::Features(names)) => names,
    };
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        let why = match view.feature(name.as_str()) {
            Some((_, feature)) if columns.contains(&feature.column) => format!("`{name}` occurs twice"),
            Some((_, feature)) if AggregateFunction::Distinct.result_type(&feature.data_type).is_none() => {
                format!(
                    "`{name}` has type {}; an id is a single value, such as a text or an integer",
                    feature.data_type
                )
            }
            Some((_, feature)) => {
                columns.push(feature.column.clone());
                continue;
            }
            None if view.stored_column(name.as_str()).is_some() => {
                format!(
                    "`{name}` is a key or a time; leave it out, since keys and the event time always identify an event"
                )
            }
            None => no_column(view, name.as_str()),
        };
        return Err(Error::Invalid(format!("identity: {why}")));
    }
    Ok(Some(EventIdentity::Columns(columns)))
}

/// How many features an aggregate has. Too many buckets count as one, because [`features`] has a better error for them.
pub(super) fn feature_count(authored: &authored::Aggregate) -> usize {
    let buckets = Some(bucket_count(authored)).filter(|count| *count <= limits::AGGREGATE_BUCKETS);
    authored.over.len().saturating_mul(buckets.unwrap_or(1))
}

/// Returns the features of an aggregate: one for each bucket and window.
///
/// # Errors
/// The aggregate is invalid for these events.
pub(super) fn features(
    authored: &authored::Aggregate,
    events: &ViewDefinition,
    check: &CheckExpression<'_>,
) -> Result<Vec<(Feature, Aggregate)>, Error> {
    let resolve = || -> Result<_, String> {
        let (function, text) = function(authored)?;
        let is_all = function == AggregateFunction::Count && text.trim() == ALL_EVENTS;
        let value = (!is_all).then(|| expression(text, events, check)).transpose()?;
        let data_type = value.as_ref().map_or(Ok(DataType::Int64), |value| result_type(function, value))?;
        let filter = authored.filter.as_ref().map(|text| filter(text, events, check)).transpose()?;
        let windows = windows(&authored.over)?;
        let mut features = Vec::new();
        for bucket in buckets(authored, events)? {
            for (written, window) in &windows {
                let name = feature_name(&authored.name, &bucket, written)?;
                let (value, filter, bucket) = (value.clone(), filter.clone(), bucket.clone());
                let aggregate = Aggregate { function, value, filter, bucket, window: *window };
                features.push((Feature::new(name, data_type.clone()), aggregate));
            }
        }
        Ok(features)
    };
    resolve().map_err(|why| Error::Invalid(format!("aggregate `{}`: {why}", authored.name)))
}

/// Returns the only function of an aggregate, and its argument.
fn function(authored: &authored::Aggregate) -> Result<(AggregateFunction, &str), String> {
    use AggregateFunction::{Avg, Count, Distinct, LastK, Max, Min, Percentile, Sum, Variance};
    let authored::Aggregate { at, k, .. } = authored;
    let all = [
        (Count, &authored.count),
        (Sum, &authored.sum),
        (Avg, &authored.avg),
        (Min, &authored.min),
        (Max, &authored.max),
        (Variance, &authored.variance),
        (Distinct, &authored.distinct),
        (Percentile { millionths: at.map_or(0, |Fraction(millionths)| millionths) }, &authored.percentile),
        (LastK { k: k.unwrap_or(0) }, &authored.last_k),
    ];
    let mut given = all.iter().filter_map(|(function, text)| Some((*function, text.as_deref()?)));
    let (function, text) = match (given.next(), given.next()) {
        (Some(only), None) => only,
        (Some((one, _)), Some((other, _))) => {
            return Err(format!(
                "it has `{}` and `{}`; make one aggregate of each",
                one.as_str(),
                other.as_str()
            ));
        }
        (None, _) => {
            let names = all.map(|(function, _)| function.as_str()).join(", ");
            return Err(format!(
                "it has no function; write `sum: amount` or `count: \"*\"`, for example (there are {names})"
            ));
        }
    };
    match (function, at, k) {
        (Percentile { .. }, None, _) => Err("say which percentile it is, such as `at: 0.95`".into()),
        (LastK { .. }, _, None) => Err("say how many values it has, such as `k: 3`".into()),
        (LastK { k }, None, _) if !(1..=limits::LAST_VALUES).contains(&k) => {
            Err(format!("`k` is {k}, but must be from 1 to {}", limits::LAST_VALUES))
        }
        (Percentile { .. }, _, None) | (LastK { .. }, None, _) | (_, None, None) => Ok((function, text)),
        _ => Err("`at` is only for `percentile`, and `k` only for `last_k`; remove it".into()),
    }
}

fn result_type(function: AggregateFunction, value: &EventExpression) -> Result<DataType, String> {
    let EventExpression { text, data_type, .. } = value;
    function.result_type(data_type).ok_or_else(|| {
        let name = function.as_str();
        let instead = match data_type {
            DataType::Decimal { .. } => format!("write `{name}: CAST({text} AS DOUBLE)`"),
            DataType::UInt64 => {
                format!("write `{name}: CAST({text} AS DOUBLE)`, or `AS BIGINT` if the values are below 2^63")
            }
            DataType::Duration => format!("for microseconds, write `{name}: CAST({text} AS BIGINT)`"),
            DataType::Bool => format!("to count where it is true, write `count: \"*\", where: {text}`"),
            DataType::List(_) | DataType::Map(_) | DataType::Struct(_) | DataType::Vector { .. } => {
                "write an expression that returns a single value".to_owned()
            }
            _ => "`count`, `distinct` and `last_k` take it".to_owned(),
        };
        format!("`{name}` does not take `{text}`, which has type {data_type}; {instead}")
    })
}

fn filter(
    text: &str,
    events: &ViewDefinition,
    check: &CheckExpression<'_>,
) -> Result<EventExpression, String> {
    let filter = expression(text, events, check).map_err(|why| format!("where: {why}"))?;
    match &filter.data_type {
        DataType::Bool => Ok(filter),
        other => Err(format!("where: `{text}` has type {other}; write a condition, such as `amount > 0`")),
    }
}

/// Resolves a column of the events, or an expression over them.
fn expression(
    text: &str,
    events: &ViewDefinition,
    check: &CheckExpression<'_>,
) -> Result<EventExpression, String> {
    if text.len() > limits::EXPRESSION_BYTES {
        return Err(format!(
            "an expression has {} bytes; at most {} are allowed",
            text.len(),
            limits::EXPRESSION_BYTES
        ));
    }
    let text = text.trim().to_owned();
    if let Ok(name) = Name::new(text.as_str()) {
        let (_, data_type) = events.stored_column(&text).ok_or_else(|| no_column(events, &text))?;
        return Ok(EventExpression { text, data_type, inputs: vec![name] });
    }
    let columns =
        columns(events).filter_map(|name| Some((name.to_string(), events.stored_column(name.as_str())?.1)));
    let CheckedExpression { data_type, inputs } = check(&text, &columns.collect::<Vec<_>>())?;
    let inputs =
        inputs.into_iter().map(Name::new).collect::<Result<_, _>>().map_err(|cause| cause.to_string())?;
    Ok(EventExpression { text, data_type, inputs })
}

/// Returns each window as it is written, and its length.
fn windows(over: &[String]) -> Result<Vec<(&str, DurationUs)>, String> {
    if over.is_empty() {
        return Err("it has no window; write `over: [1h, 30d]`, for example. Windows without an end are not supported".into());
    }
    let window = |text: &String| match text.parse::<DurationUs>() {
        Ok(window) if window.0 > 0 => Ok(window),
        Ok(_) => Err(format!("over: a window of {text} never has an event")),
        Err(cause) => Err(format!("over: {cause}")),
    };
    over.iter().map(|text| Ok((text.as_str(), window(text)?))).collect()
}

/// Returns all combinations of the values in `for_each`. Without any, there is one bucket of all events.
fn buckets(authored: &authored::Aggregate, events: &ViewDefinition) -> Result<Vec<Vec<BucketValue>>, String> {
    let count = bucket_count(authored);
    if !(1..=limits::AGGREGATE_BUCKETS).contains(&count) {
        return Err(format!(
            "for_each: there are {count} buckets, but must be 1 to {}; for many values, make the column a key of the entity",
            limits::AGGREGATE_BUCKETS
        ));
    }
    let mut buckets = vec![Vec::new()];
    for (column, values) in &authored.for_each {
        let values = values.iter().map(|value| bucket_value(column, value, events));
        let values = values.collect::<Result<Vec<_>, _>>().map_err(|why| format!("for_each: {why}"))?;
        let with =
            |bucket: &[BucketValue], value: &BucketValue| [bucket, std::slice::from_ref(value)].concat();
        buckets = buckets.iter().flat_map(|bucket| values.iter().map(|value| with(bucket, value))).collect();
    }
    Ok(buckets)
}

fn bucket_count(authored: &authored::Aggregate) -> usize {
    authored.for_each.values().map(Vec::len).fold(1, usize::saturating_mul)
}

fn bucket_value(
    column: &Name,
    value: &authored::BucketValue,
    events: &ViewDefinition,
) -> Result<BucketValue, String> {
    use authored::BucketValue::{Bool, Integer, Text};
    let (_, data_type) =
        events.stored_column(column.as_str()).ok_or_else(|| no_column(events, column.as_str()))?;
    let value = match (&data_type, value) {
        (_, Text(text)) if text.len() > limits::KEY_BYTES => {
            return Err(format!("a value of `{column}` has more than {} bytes", limits::KEY_BYTES));
        }
        (DataType::String, Text(text)) => text.clone(),
        (DataType::Int64, Integer(number)) => number.to_string(),
        (DataType::Int32, Integer(number)) if i32::try_from(*number).is_ok() => number.to_string(),
        (DataType::UInt64, _) => return Err(format!("`{column}` has type uint64; use `where`")),
        (DataType::Bool, Bool(value)) => value.to_string(),
        // YAML reads `no` and `007` as other types, so their text is lost.
        (DataType::String, _) => return Err(format!("`{column}` has text; put its values in quotes")),
        (DataType::Int64 | DataType::Int32 | DataType::Bool, _) => {
            return Err(format!("a value of `{column}` is not of its type, {data_type}"));
        }
        _ => {
            return Err(format!(
                "`{column}` has type {data_type}, and not text, integers or booleans; use `where`"
            ));
        }
    };
    Ok(BucketValue { column: column.clone(), value })
}

/// `paid_web_1d`. A value keeps its letters and digits, and a minus sign becomes `minus`.
fn feature_name(aggregate: &Name, bucket: &[BucketValue], window: &str) -> Result<Name, String> {
    let mut name = aggregate.as_str().trim_end_matches('_').to_owned();
    for BucketValue { value, .. } in bucket {
        let lowered = value.to_ascii_lowercase();
        let sign = value.parse::<i64>().is_ok_and(i64::is_negative).then_some("minus");
        let words = lowered.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let words: Vec<&str> = sign.into_iter().chain(words).collect();
        if words.is_empty() {
            return Err(format!(
                "for_each: {value:?} has no letters a to z or digits for a name; use `where` for this value"
            ));
        }
        name = format!("{name}_{}", words.join("_"));
    }
    Name::new(format!("{name}_{}", window.to_ascii_lowercase()))
        .map_err(|cause| format!("the feature {cause}"))
}

/// The keys, times and features of a view.
fn columns(view: &ViewDefinition) -> impl Iterator<Item = &Name> {
    let keys = view.keys.iter().map(|key| &key.name);
    keys.chain([&view.event_time])
        .chain(&view.created_time)
        .chain(view.features.iter().map(|feature| &feature.name))
}

fn no_column(view: &ViewDefinition, name: &str) -> String {
    let names = || columns(view).map(Name::as_str);
    let hint = match Name::nearest(name, names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its columns are {}", names().collect::<Vec<_>>().join(", ")),
    };
    format!("`{name}` is not a column of `{}`; {hint}", view.name)
}
