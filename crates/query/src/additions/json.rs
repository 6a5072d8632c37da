//! Reads fields of JSON texts. A value keeps the text that it has in its document, so no number loses a digit.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, Int64Array, StringArray},
    datatypes::{DataType, Int64Type},
};
use datafusion::{
    common::{exec_datafusion_err, utils::take_function_args},
    error::{DataFusionError, Result as EngineResult},
};
use serde_json::value::RawValue;

use super::function::{Function, Parameter};

/// Each step of a path can read most of the document again.
const MOST_STEPS: usize = 64;

const OF_OPERATOR: &[Parameter] =
    &[Parameter::Text, Parameter::Key(|text| steps_of_operator(text).map(drop))];
const OF_FUNCTION: &[Parameter] =
    &[Parameter::Text, Parameter::Key(|text| steps_of_function(text).map(drop))];

pub(super) const FUNCTIONS: &[Function] = &[
    Function {
        name: "json_field",
        usage: "`->` takes JSON or a text, and a key or an index, as in `doc -> 'items' -> 0`",
        parameters: OF_OPERATOR,
        result: |_| DataType::Utf8,
        compute: |arguments| extract(arguments, steps_of_operator, Output::Json),
    },
    Function {
        name: "json_field_string",
        usage: "`->>` takes JSON or a text, and a key or an index, as in `doc -> 'items' ->> 0`",
        parameters: OF_OPERATOR,
        result: |_| DataType::Utf8,
        compute: |arguments| extract(arguments, steps_of_operator, Output::Text),
    },
    Function {
        name: "json_extract",
        usage: "`json_extract` takes JSON or a text, and a path such as '$.items[0]'",
        parameters: OF_FUNCTION,
        result: |_| DataType::Utf8,
        compute: |arguments| extract(arguments, steps_of_function, Output::Json),
    },
    Function {
        name: "json_extract_string",
        usage: "`json_extract_string` takes JSON or a text, and a path such as '$.items[0]'",
        parameters: OF_FUNCTION,
        result: |_| DataType::Utf8,
        compute: |arguments| extract(arguments, steps_of_function, Output::Text),
    },
    Function {
        name: "json_items",
        usage: "`json_array_length` takes JSON or a text",
        parameters: &[Parameter::Text],
        result: |_| DataType::Int64,
        compute: count_items,
    },
    Function {
        name: "json_valid",
        usage: "`json_valid` takes a text",
        parameters: &[Parameter::Text],
        result: |_| DataType::Boolean,
        compute: are_valid,
    },
];

#[derive(Clone, Copy)]
enum Step<'p> {
    Key(&'p str),
    /// From 0, or from the end if it is negative.
    Index(i64),
}

#[derive(Clone, Copy)]
enum Output {
    Json,
    /// A string loses its quotes and escapes, and `null` is null.
    Text,
}

/// After an arrow, only what begins like a path is one. So `$ref` and `/usr` are keys, as in PostgreSQL.
fn steps_of_operator(text: &str) -> EngineResult<Vec<Step<'_>>> {
    match text == "$" || text.starts_with("$.") || text.starts_with("$[") {
        true => steps_of_path(text),
        false => Ok(vec![Step::Key(text)]),
    }
}

/// In a function, DuckDB reads a JSON pointer as a path. That is refused instead of being taken for a key.
fn steps_of_function(text: &str) -> EngineResult<Vec<Step<'_>>> {
    match text.is_empty() || text.starts_with(['$', '/']) {
        true => steps_of_path(text),
        false => Ok(vec![Step::Key(text)]),
    }
}

fn steps_of_path(text: &str) -> EngineResult<Vec<Step<'_>>> {
    let wrong = || {
        exec_datafusion_err!(
            "a JSON path is written like '$.items[0].\"unit price\"', without wildcards or escapes, and has at most {MOST_STEPS} steps"
        )
    };
    let (mut rest, mut steps) = (text.strip_prefix('$').ok_or_else(wrong)?, Vec::new());
    while !rest.is_empty() {
        let (step, after) = first_step(rest).filter(|_| steps.len() < MOST_STEPS).ok_or_else(wrong)?;
        steps.push(step);
        rest = after;
    }
    Ok(steps)
}

/// The first step of a path without its `$`, and the rest.
fn first_step(path: &str) -> Option<(Step<'_>, &str)> {
    if let Some(quoted) = path.strip_prefix(".\"") {
        let (key, rest) = quoted.split_once('"')?;
        return (!key.contains('\\')).then_some((Step::Key(key), rest));
    }
    if let Some(plain) = path.strip_prefix('.') {
        let (key, rest) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
        return (!key.is_empty() && !key.starts_with('*')).then_some((Step::Key(key), rest));
    }
    let (digits, rest) = path.strip_prefix('[')?.split_once(']')?;
    let index = match digits.strip_prefix('#') {
        Some(from_end) => from_end.parse::<i64>().ok().filter(|index| *index < 0)?,
        None => digits.parse().ok()?,
    };
    Some((Step::Index(index), rest))
}

fn extract(
    arguments: &[ArrayRef],
    steps_of: fn(&str) -> EngineResult<Vec<Step<'_>>>,
    output: Output,
) -> EngineResult<ArrayRef> {
    let [documents, keys] = take_function_args("json_extract", arguments)?;
    let value = |(row, document): (usize, Option<&str>)| -> EngineResult<Option<String>> {
        let Some(document) = document.filter(|_| keys.is_valid(row)) else { return Ok(None) };
        let steps = match keys.as_string_opt::<i32>() {
            Some(texts) => steps_of(texts.value(row))?,
            None => vec![Step::Index(keys.as_primitive::<Int64Type>().value(row))],
        };
        match (find(document, &steps).map_err(not_json)?, output) {
            (Some("null"), Output::Text) => Ok(None),
            (Some(quoted), Output::Text) if quoted.starts_with('"') => {
                serde_json::from_str::<String>(quoted).map(Some).map_err(not_json)
            }
            (found, _) => Ok(found.map(str::to_owned)),
        }
    };
    let values = documents.as_string::<i32>().iter().enumerate().map(value);
    Ok(Arc::new(values.collect::<EngineResult<StringArray>>()?))
}

/// The text of the value at the end of a path. Of several equal keys, the last one counts.
fn find<'d>(document: &'d str, steps: &[Step<'_>]) -> serde_json::Result<Option<&'d str>> {
    let mut text = serde_json::from_str::<&RawValue>(document)?.get();
    for step in steps {
        let inner = match *step {
            Step::Key(key) if text.starts_with('{') => {
                serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?.remove(key)
            }
            Step::Key(_) => None,
            Step::Index(index) => {
                let items = items_of(text)?;
                let from_start = if index < 0 { items.len() as i64 + index } else { index };
                usize::try_from(from_start).ok().and_then(|position| items.get(position).copied())
            }
        };
        let Some(inner) = inner else { return Ok(None) };
        text = inner.get();
    }
    Ok(Some(text))
}

/// The items of a value. Only an array has any.
fn items_of(text: &str) -> serde_json::Result<Vec<&RawValue>> {
    if text.starts_with('[') { serde_json::from_str(text) } else { Ok(Vec::new()) }
}

fn count_items(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [documents] = take_function_args("json_items", arguments)?;
    let count = |document: &str| -> serde_json::Result<i64> {
        Ok(items_of(serde_json::from_str::<&RawValue>(document)?.get())?.len() as i64)
    };
    let counts = documents.as_string::<i32>().iter().map(|document| document.map(count).transpose());
    Ok(Arc::new(counts.collect::<serde_json::Result<Int64Array>>().map_err(not_json)?))
}

fn are_valid(arguments: &[ArrayRef]) -> EngineResult<ArrayRef> {
    let [documents] = take_function_args("json_valid", arguments)?;
    let is_valid = |document: &str| serde_json::from_str::<&RawValue>(document).is_ok();
    let answers = documents.as_string::<i32>().iter().map(|document| document.map(is_valid));
    Ok(Arc::new(answers.collect::<BooleanArray>()))
}

fn not_json(cause: serde_json::Error) -> DataFusionError {
    exec_datafusion_err!(
        "a text is not JSON: {cause}; write `CASE WHEN json_valid(doc) THEN … END` to skip it"
    )
}
