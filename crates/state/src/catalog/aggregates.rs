//! Resolves what is written about events: their identity, and the features of an aggregate.

use lineate_types::{
    Action, Aggregate, AggregateFunction, BucketValue, DataType, DurationUs, EventExpression, EventIdentity,
    Feature, Name, Phrase, Problem, ViewDefinition, WindowBounds, Zone, limits, phrase,
};

use super::{
    authored::{self, Fraction, Identity},
    on_demand::{CheckExpression, CheckedExpression},
};
use crate::Error;

/// The value of `count` that counts all events.
pub(super) const ALL_EVENTS: &str = "*";
/// The window without a start.
const LIFETIME: &str = "all";

/// A window with an offset.
struct Window {
    /// The end of the name of its features: `7d_before_28d`.
    suffix: String,
    /// `None` if it has no start.
    length: Option<DurationUs>,
    /// Not zero.
    offset: Option<DurationUs>,
}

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
    authored.over.len().saturating_mul(authored.offset.len().max(1)).saturating_mul(buckets.unwrap_or(1))
}

/// Returns the features of an aggregate: one for each bucket, window and offset. `zone` is that of the events, if steps follow it.
///
/// # Errors
/// The aggregate is invalid for these events.
pub(super) fn features(
    authored: &authored::Aggregate,
    events: &ViewDefinition,
    zone: Option<Zone>,
    check: &CheckExpression<'_>,
) -> Result<Vec<(Feature, Aggregate)>, Error> {
    let resolve = || -> Result<_, Phrase> {
        let (function, text) = function(authored)?;
        let is_all = authored.count.is_some() && text.trim() == ALL_EVENTS;
        let value = (!is_all).then(|| expression(text, events, check)).transpose()?;
        let of_events = if function.half_life().is_some() { DataType::Float64 } else { DataType::Int64 };
        let of_function = value.as_ref().map_or(Ok(of_events), |value| result_type(function, value))?;
        let filter = authored.filter.as_ref().map(|text| filter(text, events, check)).transpose()?;
        let windows = windows(authored, function)?;
        let step = authored.step.as_ref().map(|text| step(text, &windows)).transpose()?;
        let step_zone = step.zip(zone).and_then(|(step, zone)| WindowBounds::zone_of_step(step, zone));
        let keeps_nulls = keeps_nulls(authored, function)?.then_some(true);
        let by =
            authored.by.as_ref().map(|text| grouping(text, function, &windows, events, check)).transpose()?;
        let data_type = if by.is_some() { DataType::Map(Box::new(of_function)) } else { of_function };
        let mut features = Vec::new();
        for bucket in buckets(authored, events)? {
            for Window { suffix, length, offset } in &windows {
                let name = feature_name(&authored.name, &bucket, suffix)?;
                let aggregate = Aggregate {
                    function,
                    value: value.clone(),
                    filter: filter.clone(),
                    bucket: bucket.clone(),
                    window: length.unwrap_or(DurationUs(i64::MAX)),
                    offset: *offset,
                    over_all: length.is_none().then_some(true),
                    step,
                    keeps_nulls,
                    by: by.clone(),
                    step_zone,
                };
                check_half_lives(&aggregate)?;
                features.push((Feature::new(name, data_type.clone()), aggregate));
            }
        }
        Ok(features)
    };
    resolve().map_err(|why| Problem::invalid(why).within(&format!("aggregate `{}`", authored.name)).into())
}

/// Returns the only function of an aggregate, and its argument.
fn function(authored: &authored::Aggregate) -> Result<(AggregateFunction, &str), Phrase> {
    use AggregateFunction::{
        Avg, Count, Distinct, Histogram, LastK, Max, Min, Mode, Percentile, Sum, TopK, Variance,
    };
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
        (TopK { k: k.unwrap_or(0) }, &authored.top_k),
        (Mode, &authored.mode),
        (Histogram { k: k.unwrap_or(0) }, &authored.histogram),
    ];
    let mut given = all.iter().filter_map(|(function, text)| Some((*function, text.as_deref()?)));
    let (function, text) = match (given.next(), given.next()) {
        (Some(only), None) => only,
        (Some((one, _)), Some((other, _))) => {
            return Err(phrase!(
                "it has `{}` and `{}`; make one aggregate of each",
                one.as_str(),
                other.as_str()
            ));
        }
        (None, _) => {
            let names = all.map(|(function, _)| function.as_str()).join(", ");
            return Err(phrase!(
                "it has no function; write `sum: amount` or `count: \"*\"`, for example (there are {names})"
            ));
        }
    };
    match (function, at, function.k(), k) {
        (Percentile { .. }, None, ..) => {
            Err(phrase!("say which percentile it is, such as {at}"; at = Action::define("at", "0.95")))
        }
        (_, _, Some(_), None) => {
            Err(phrase!("say how many values it has, such as {k}"; k = Action::define("k", 3)))
        }
        (_, None, Some(k), _) if !(1..=limits::LAST_VALUES).contains(&k) => {
            Err(phrase!("`k` is {k}, but must be from 1 to {}", limits::LAST_VALUES))
        }
        (Percentile { .. }, _, _, None) | (_, None, Some(_), _) | (_, None, _, None) => {
            Ok((with_options(function, authored)?, text))
        }
        _ => Err(
            "`at` is only for `percentile`, and `k` only for `last_k`, `top_k` and `histogram`; remove it"
                .into(),
        ),
    }
}

/// Applies `unique` and `half_life` to a function.
fn with_options(
    function: AggregateFunction,
    authored: &authored::Aggregate,
) -> Result<AggregateFunction, Phrase> {
    use AggregateFunction::{Count, DecayedCount, DecayedSum, LastK, LastUnique, Sum};
    let function = match (function, authored.unique) {
        (_, false) => function,
        (LastK { k }, true) => LastUnique { k },
        (_, true) => {
            return Err(
                "`unique` is only for `last_k`; remove it, or count different values with `distinct`".into(),
            );
        }
    };
    let Some(text) = &authored.half_life else { return Ok(function) };
    let half_life: DurationUs = text.parse().map_err(|cause| format!("half_life: {cause}"))?;
    match function {
        Sum | Count if half_life.0 == 0 => Err(phrase!(
            "half_life: it is zero; write {half_life}, for example";
            half_life = Action::define("half_life", "14d")
        )),
        Sum => Ok(DecayedSum { half_life }),
        Count => Ok(DecayedCount { half_life }),
        _ => Err("`half_life` is only for `sum` and `count`; remove it. For a decayed mean, divide the two in an on-demand feature"
            .into()),
    }
}

fn result_type(function: AggregateFunction, value: &EventExpression) -> Result<DataType, Phrase> {
    let EventExpression { text, data_type, .. } = value;
    function.result_type(data_type).ok_or_else(|| {
        let name = function.as_str();
        let counts_values = matches!(
            function,
            AggregateFunction::TopK { .. } | AggregateFunction::Mode | AggregateFunction::Histogram { .. }
        );
        let is_single = AggregateFunction::Distinct.result_type(data_type).is_some();
        let instead = match data_type {
            _ if counts_values && is_single => {
                phrase!("it takes text, integers, decimals and booleans, so write `{name}: CAST({text} AS VARCHAR)`")
            }
            DataType::UInt64 => {
                phrase!("write `{name}: CAST({text} AS DOUBLE)`, or `AS BIGINT` if the values are below 2^63")
            }
            DataType::Duration => phrase!("for microseconds, write `{name}: CAST({text} AS BIGINT)`"),
            DataType::String | DataType::Json => {
                phrase!("`count`, `distinct` and `last_k` take it, and for numbers, write `{name}: CAST({text} AS DOUBLE)`")
            }
            DataType::Bool if name == "avg" => {
                phrase!("for the share of true values, write `avg: CAST({text} AS INT)`")
            }
            DataType::Bool => {
                phrase!("to count where it is true, write {count}"; count = Action::count_where(text))
            }
            DataType::List(_) | DataType::Map(_) | DataType::Struct(_) | DataType::Vector { .. } => {
                "write an expression that returns a single value".into()
            }
            _ => "`count`, `distinct` and `last_k` take it".into(),
        };
        let how = if function.half_life().is_some() { " with `half_life`" } else { "" };
        phrase!("`{name}`{how} does not take `{text}`, which has type {data_type}; {instead}"; instead = instead)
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

/// Resolves `by`, and checks that the function and the windows can have it.
fn grouping(
    text: &str,
    function: AggregateFunction,
    windows: &[Window],
    events: &ViewDefinition,
    check: &CheckExpression<'_>,
) -> Result<EventExpression, Phrase> {
    if function.half_life().is_some() {
        return Err("`by` does not work with `half_life`; remove one of them".into());
    }
    if !function.takes_groups() {
        return Err("`by` is only for `count`, `sum`, `avg`, `min` and `max`; remove it, or list the values in `for_each`".into());
    }
    if windows.iter().any(|window| window.length.is_none()) {
        return Err("`by` cannot be over `all`, since its memory would grow without end; give the window a length, such as `365d`".into());
    }
    let by = expression(text, events, check).map_err(|why| format!("by: {why}"))?;
    if AggregateFunction::Mode.result_type(&by.data_type).is_none() {
        let instead = match by.data_type {
            DataType::Timestamp => {
                let by = Action::define("by", format!("CAST(date({text}) AS VARCHAR)"));
                phrase!("for a group for each day in UTC, write {by}"; by = by)
            }
            _ => phrase!("write {by}"; by = Action::define("by", format!("CAST({text} AS VARCHAR)"))),
        };
        return Err(phrase!(
            "by: `{text}` has type {}, and not text, integers, decimals or booleans; {instead}",
            by.data_type;
            instead = instead
        ));
    }
    Ok(by)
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
    let CheckedExpression { data_type, inputs } = check(&text, &columns.collect::<Vec<_>>())
        .map_err(|why| instead_of_lag(&why, events).unwrap_or(why))?;
    let inputs =
        inputs.into_iter().map(Name::new).collect::<Result<_, _>>().map_err(|cause| cause.to_string())?;
    Ok(EventExpression { text, data_type, inputs })
}

/// A better error for `lag` and `lead`, which the engine takes for misspelt functions.
fn instead_of_lag(why: &str, events: &ViewDefinition) -> Option<String> {
    let name =
        ["lag", "lead"].into_iter().find(|name| why.contains(&format!("Invalid function '{name}'")))?;
    Some(format!(
        "`{name}` needs other events, but an expression sees only one; for the gaps between events, define \
         `{{name: times, last_k: {}, k: {}, over: [30d]}}`, and use it in an on-demand feature such as \
         `array_avg(array_gaps(VIEW__times_30d))`",
        events.event_time,
        limits::LAST_VALUES
    ))
}

/// Returns each window with each offset.
fn windows(authored: &authored::Aggregate, function: AggregateFunction) -> Result<Vec<Window>, Phrase> {
    if authored.over.is_empty() {
        return Err(phrase!(
            "it has no window; write {some} or {all}, for example";
            some = Action::define("over", "[1h, 30d]"),
            all = Action::define("over", "[all]")
        ));
    }
    let mut windows = Vec::new();
    for written in &authored.over {
        let length = window_length(written, function).map_err(|why| phrase!("over: {why}"; why = why))?;
        let plain = || Window { suffix: written.clone(), length, offset: None };
        if authored.offset.is_empty() {
            windows.push(plain());
        }
        for text in &authored.offset {
            let offset: DurationUs = text.parse().map_err(|cause| format!("offset: {cause}"))?;
            if length.is_some_and(|length| length.0.checked_add(offset.0).is_none()) {
                return Err(phrase!(
                    "offset: {text} and a window of {written} are longer than 64 bits of microseconds; shorten them"
                ));
            }
            windows.push(match offset.0 {
                0 => plain(),
                _ => Window { suffix: format!("{written}_before_{text}"), length, offset: Some(offset) },
            });
        }
    }
    Ok(windows)
}

/// Returns a step that all windows are multiples of.
fn step(text: &str, windows: &[Window]) -> Result<DurationUs, Phrase> {
    let step: DurationUs = text.parse().map_err(|cause| format!("step: {cause}"))?;
    if step.0 <= 0 {
        return Err(phrase!(
            "step: it is zero; write {step}, for example, or leave it out";
            step = Action::define("step", "1d")
        ));
    }
    match windows.iter().filter_map(|window| window.length).find(|length| length.0 % step.0 != 0) {
        Some(length) => Err(phrase!(
            "step: a window of {length} is not a multiple of {step}; change one of them, or give this window an aggregate of its own"
        )),
        None => Ok(step),
    }
}

/// Checks that a window has few enough half-lives also when a change of the clocks lengthens it.
fn check_half_lives(aggregate: &Aggregate) -> Result<(), String> {
    let Some(half_life) = aggregate.function.half_life() else { return Ok(()) };
    let longest = aggregate.window.0.saturating_add(aggregate.bounds().leeway().0);
    if longest <= half_life.0.saturating_mul(AggregateFunction::HALF_LIVES) {
        return Ok(());
    }
    Err(format!(
        "over: {} and a day for changes of the clocks are more than {} half-lives; shorten the window, or raise `half_life`",
        aggregate.window,
        AggregateFunction::HALF_LIVES
    ))
}

/// Whether an aggregate has `nulls: keep`.
fn keeps_nulls(authored: &authored::Aggregate, function: AggregateFunction) -> Result<bool, String> {
    match (authored.nulls.as_deref(), function) {
        (None | Some("skip"), _) => Ok(false),
        (Some("keep"), AggregateFunction::LastK { .. }) => Ok(true),
        (Some("keep"), AggregateFunction::LastUnique { .. }) => {
            Err("`nulls: keep` gives every event a place, but `unique` leaves events out; remove one of them"
                .into())
        }
        (Some("keep"), _) => {
            Err("`nulls: keep` is only for `last_k`; remove it, or replace nulls with `coalesce`".into())
        }
        (Some(other), _) => Err(format!("nulls: `{other}` is unknown; write `keep` or `skip`")),
    }
}

/// Returns the length of a window that a function can have. `None` if it has no start.
fn window_length(text: &str, function: AggregateFunction) -> Result<Option<DurationUs>, Phrase> {
    let length = match text.eq_ignore_ascii_case(LIFETIME) {
        true => None,
        false => Some(text.parse::<DurationUs>().map_err(|cause| cause.to_string())?),
    };
    let longest =
        function.half_life().map(|half_life| half_life.0.saturating_mul(AggregateFunction::HALF_LIVES));
    match (length, longest) {
        (Some(DurationUs(0)), _) => Err(phrase!("a window of {text} never has an event")),
        (_, Some(longest)) if length.is_none_or(|length| length.0 > longest) => Err(phrase!(
            "{text} is more than {} half-lives; write at most {over}. Older events weigh next to nothing",
            AggregateFunction::HALF_LIVES;
            over = Action::define("over", format!("[{}]", DurationUs(longest)))
        )),
        (None, _) if !function.takes_lifetime() => Err(phrase!(
            "`{}` cannot be over `all`, since its memory would grow without end; give it a length, such as `365d`. `all` is \
             for `count`, `sum`, `avg`, `variance`, `min`, `max` and `last_k`",
            function.as_str()
        )),
        _ => Ok(length),
    }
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

/// `paid_web_1d`. The export of an aggregate takes this name apart again.
fn feature_name(aggregate: &Name, bucket: &[BucketValue], window: &str) -> Result<Name, String> {
    let mut name = aggregate.as_str().trim_end_matches('_').to_owned();
    for BucketValue { value, .. } in bucket {
        let words = words_in_name(value);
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

/// The words for a value of `for_each` in the name of a feature. It keeps its letters and digits, and a minus sign becomes `minus`.
pub(super) fn words_in_name(value: &str) -> Vec<String> {
    let sign = value.parse::<i64>().is_ok_and(i64::is_negative).then_some("minus");
    let words = value.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    sign.into_iter().chain(words).map(str::to_ascii_lowercase).collect()
}

/// The keys, times and features of a view.
fn columns(view: &ViewDefinition) -> impl Iterator<Item = &Name> {
    let keys = view.keys.iter().map(|key| &key.name);
    keys.chain(view.times()).chain(view.features.iter().map(|feature| &feature.name))
}

fn no_column(view: &ViewDefinition, name: &str) -> String {
    let names = || columns(view).map(Name::as_str);
    let hint = match Name::nearest(name, names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("its columns are {}", names().collect::<Vec<_>>().join(", ")),
    };
    format!("`{name}` is not a column of `{}`; {hint}", view.name)
}
