//! The settings `where` and `deleted` of a source, as a file has them.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::catalog::sources::FieldCondition;

/// The most fields in one setting.
const MOST_FIELDS: usize = 32;
/// The most constants for one field.
const MOST_CONSTANTS: usize = 256;
/// The most bytes of a path or a constant.
const MOST_BYTES: usize = 1_024;

/// For the path of each field: a constant, a list of them, or either inside of `{not: ...}`.
pub(super) type WrittenConditions = BTreeMap<String, Value>;

/// Checks the conditions of a setting.
pub(super) fn resolve(setting: &str, written: &WrittenConditions) -> Result<Vec<FieldCondition>, String> {
    if !(1..=MOST_FIELDS).contains(&written.len()) {
        return Err(format!("`{setting}` names 1 to {MOST_FIELDS} fields, as in `{{type: order_paid}}`"));
    }
    written
        .iter()
        .map(|(path, wanted)| condition(path, wanted).map_err(|why| format!("{setting}: {why}")))
        .collect()
}

/// The setting that resolves to some conditions.
pub(super) fn written(conditions: &[FieldCondition]) -> WrittenConditions {
    conditions.iter().map(|condition| (condition.path.clone(), condition.written())).collect()
}

fn condition(path: &str, wanted: &Value) -> Result<FieldCondition, String> {
    if path.is_empty() || path.len() > MOST_BYTES || path.contains(char::is_control) {
        return Err(format!("the path of a field has 1 to {MOST_BYTES} bytes, and no control characters"));
    }
    let negated = wanted.as_object().filter(|map| map.len() == 1).and_then(|map| map.get("not"));
    let constants = match negated.unwrap_or(wanted) {
        Value::Array(constants) => constants.as_slice(),
        constant => std::slice::from_ref(constant),
    };
    if constants.iter().any(|constant| constant.is_array() || constant.is_object()) {
        return Err(format!(
            "compare `{path}` with a constant, a list of constants, or `{{not: ...}}`; for a nested field, write a path such as \
             `{path}.kind`"
        ));
    }
    let values: Vec<String> = constants.iter().map(Value::to_string).collect();
    if !(1..=MOST_CONSTANTS).contains(&values.len()) || values.iter().any(|value| value.len() > MOST_BYTES) {
        return Err(format!(
            "`{path}` needs 1 to {MOST_CONSTANTS} constants, each of at most {MOST_BYTES} bytes"
        ));
    }
    Ok(FieldCondition { path: path.to_owned(), values, is_negated: negated.is_some() })
}
