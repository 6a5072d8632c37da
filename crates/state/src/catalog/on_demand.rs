//! Resolves on-demand features: expressions over the data and the time of a request, stored features and earlier expressions.
//!
//! Only a query engine knows the type of an expression. This crate links none, so the caller passes a check.

use std::collections::BTreeSet;

use lineate_types::{
    DataType, KeyMapping, KeyType, Name, OnDemand, OnDemandFeature, RequestColumn, ServiceDefinition,
    ServiceFeature, ViewDefinition, limits,
};

use super::{
    Catalog, authored,
    plan::{check_limit, check_unique},
};
use crate::Error;

/// What is known about a valid expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedExpression {
    /// The type of its values.
    pub data_type: DataType,
    /// The columns that it uses.
    pub inputs: Vec<String>,
}

/// Checks an expression over columns, which are given by name and type. Says what is wrong with it.
pub type CheckExpression<'c> =
    dyn Fn(&str, &[(String, DataType)]) -> std::result::Result<CheckedExpression, String> + 'c;

/// The check of a program without a query engine.
pub(super) fn refuse(_: &str, _: &[(String, DataType)]) -> std::result::Result<CheckedExpression, String> {
    Err("this program cannot compute on-demand features".to_owned())
}

/// Resolves the on-demand features of a service with these stored features.
///
/// # Errors
/// A name or type is wrong, an expression is invalid, or a column of the request or a hidden expression is not used.
pub(super) fn resolve(
    catalog: &Catalog,
    authored: &authored::Service,
    stored: &[ServiceFeature],
    check: &CheckExpression<'_>,
) -> Result<Option<OnDemand>, Error> {
    let authored::Service { request, on_demand, .. } = authored;
    if request.is_empty() && on_demand.is_empty() {
        return Ok(None);
    }
    check_limit("request columns", request.len(), limits::ON_DEMAND_FEATURES)?;
    check_limit("on-demand features", on_demand.len(), limits::ON_DEMAND_FEATURES)?;
    let mut request = request
        .iter()
        .map(|column| request_column(catalog, column, stored))
        .collect::<Result<Vec<_>, _>>()?;
    check_unique("request column", request.iter().map(|column| &column.name))?;
    let is_key = |name: &Name| {
        stored.iter().flat_map(|feature| &feature.keys).any(|key| key.sent_column() == Some(name))
    };
    if let Some(feature) = on_demand.iter().find(|feature| is_key(&feature.name)) {
        let name = &feature.name;
        return Err(Error::Invalid(format!(
            "on-demand feature `{name}` cannot be a key, because it is computed after the views are read; send the key with the \
             request, or take it from a stored feature; if it is not meant as the key, rename it"
        )));
    }
    let is_sent = |name: &Name| request.iter().any(|column| column.name == *name);
    if let Some(feature) = on_demand.iter().find(|feature| is_sent(&feature.name)) {
        let name = &feature.name;
        return Err(Error::Invalid(format!(
            "`{name}` is an on-demand feature and a column of requests; rename one of them"
        )));
    }
    check_unique("on-demand feature", on_demand.iter().map(|feature| &feature.name))?;
    let mut keys = sent_keys(catalog, stored);
    keys.retain(|key| request.iter().all(|column| column.name != key.name));
    let mut columns = inputs(catalog, request.iter().chain(&keys), stored);
    let mut features: Vec<OnDemandFeature> = Vec::new();
    for (position, feature) in on_demand.iter().enumerate() {
        let check = |expression: &str, columns: &[(String, DataType)]| {
            check(expression, columns)
                .map_err(|why| instead_of_event_time(catalog, stored, &why).unwrap_or(why))
        };
        let resolved =
            resolve_feature(feature, on_demand.get(position + 1..).unwrap_or_default(), &columns, &check)?;
        columns.push((resolved.name.to_string(), resolved.data_type.clone()));
        features.push(resolved);
    }
    let is_used = |name: &Name| features.iter().any(|feature| feature.uses(name.as_str()));
    if let Some(unused) = request.iter().find(|column| !is_used(&column.name)) {
        return Err(Error::Invalid(format!(
            "request column `{}` is not used by any on-demand feature; remove it, so that callers need not send it",
            unused.name
        )));
    }
    if let Some(unused) = features.iter().find(|feature| feature.is_hidden() && !is_used(&feature.name)) {
        return Err(Error::Invalid(format!(
            "on-demand feature `{}` is hidden, and no later one uses it; remove it, or remove `hidden`",
            unused.name
        )));
    }
    // A key reaches an expression as a column of the request.
    request.extend(keys.into_iter().filter(|key| is_used(&key.name)));
    Ok(Some(OnDemand { request, features }))
}

/// The key columns that callers send, each once.
fn sent_keys(catalog: &Catalog, stored: &[ServiceFeature]) -> Vec<RequestColumn> {
    let names: BTreeSet<&Name> =
        stored.iter().flat_map(|feature| &feature.keys).filter_map(KeyMapping::sent_column).collect();
    let column = |name: &Name| {
        Some(RequestColumn { name: name.clone(), data_type: key_type(catalog, stored, name)?.data_type() })
    };
    names.into_iter().filter_map(column).collect()
}

fn request_column(
    catalog: &Catalog,
    authored: &authored::TypedName,
    stored: &[ServiceFeature],
) -> Result<RequestColumn, Error> {
    let authored::TypedName { name, data_type, .. } = authored;
    let data_type: DataType =
        data_type.parse().map_err(|cause| Error::Invalid(format!("request column `{name}`: {cause}")))?;
    // Requests have one value for each column.
    match key_type(catalog, stored, name).filter(|key_type| key_type.data_type() != data_type) {
        Some(key_type) => Err(Error::Invalid(format!(
            "request column `{name}` has type {data_type}, but it is also a key of type {key_type}; use the same type, or another name"
        ))),
        None => Ok(RequestColumn { name: name.clone(), data_type }),
    }
}

/// The type of a key column of a service.
fn key_type(catalog: &Catalog, stored: &[ServiceFeature], column: &Name) -> Option<KeyType> {
    stored.iter().find_map(|feature| {
        let position = feature.keys.iter().position(|key| key.sent_column() == Some(column))?;
        Some(catalog.view_by_id(feature.view)?.keys.get(position)?.key_type)
    })
}

/// The columns that the expressions of a service use, and others.
pub(super) fn columns(catalog: &Catalog, service: &ServiceDefinition) -> Vec<(String, DataType)> {
    let mut columns = inputs(catalog, service.request_columns().iter(), &service.features);
    let computed = service.on_demand_features().iter();
    columns.extend(computed.map(|feature| (feature.name.to_string(), feature.data_type.clone())));
    columns
}

/// The columns that the first expression can use. No two have the same name, and no expression has one of their names.
fn inputs<'r>(
    catalog: &Catalog,
    request: impl Iterator<Item = &'r RequestColumn>,
    stored: &[ServiceFeature],
) -> Vec<(String, DataType)> {
    let of_request = request.map(|column| (column.name.to_string(), column.data_type.clone()));
    let typed = |feature: &ServiceFeature| {
        Some((feature.column(), feature.data_type(catalog.view_by_id(feature.view)?)?))
    };
    let time = (OnDemandFeature::AS_OF.to_owned(), DataType::Timestamp);
    of_request.chain(stored.iter().filter_map(typed)).chain([time]).collect()
}

fn resolve_feature(
    authored: &authored::OnDemandFeature,
    later: &[authored::OnDemandFeature],
    columns: &[(String, DataType)],
    check: &CheckExpression<'_>,
) -> Result<OnDemandFeature, Error> {
    let authored::OnDemandFeature { name, expression, hidden, .. } = authored;
    let invalid = |why: String| Error::Invalid(format!("on-demand feature `{name}`: {why}"));
    if expression.len() > limits::EXPRESSION_BYTES {
        let (bytes, most) = (expression.len(), limits::EXPRESSION_BYTES);
        return Err(invalid(format!("its expression has {bytes} bytes; at most {most} are allowed")));
    }
    let expression = expression.trim().to_owned();
    let CheckedExpression { data_type, inputs } = check(&expression, columns).map_err(|why| {
        let words = || expression.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        match later.iter().find(|other| words().any(|word| word == other.name.as_str())) {
            Some(other) => invalid(format!("{why}; to use `{}`, define it before `{name}`", other.name)),
            None if why.contains("No field named event_timestamp") => {
                invalid(format!("{why}; for the time of the label or the lookup, write `as_of()`"))
            }
            None => invalid(why),
        }
    })?;
    Ok(OnDemandFeature { name: name.clone(), expression, data_type, inputs, hidden: hidden.then_some(true) })
}

/// A better error for an expression that asks for the event time of one of the service's views, as a column or with `event_time(view)`.
fn instead_of_event_time(catalog: &Catalog, stored: &[ServiceFeature], why: &str) -> Option<String> {
    if why.contains("Invalid function 'event_time'") {
        return Some(
            "there is no function `event_time`; aggregate the event time of the view with `min` or `max` and `over: [all]`, and use \
             that feature"
                .to_owned(),
        );
    }
    let (_, rest) = why.split_once("No field named ")?;
    let missing = rest.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').next()?;
    stored.iter().find_map(|feature| {
        let view = catalog.view_by_id(feature.view)?;
        let advice = event_time_advice(view)
            .filter(|_| missing == format!("{}__{}", feature.alias, view.event_time))?;
        Some(format!("there is no column `{missing}`; {advice}"))
    })
}

/// How to get the event time of a view as a feature. `None` if it has no times of its own to aggregate.
pub(super) fn event_time_advice(view: &ViewDefinition) -> Option<String> {
    let ViewDefinition { name, event_time, .. } = view;
    (view.computation.is_none() && !view.is_timeless()).then(|| {
        format!(
            "the event time is not a feature, so aggregate it with `min` or `max` in a view with `events: {name}`, as in \
             `{{name: first, min: {event_time}, over: [all]}}`"
        )
    })
}

/// Describes them for a plan, a line each.
pub(super) fn describe(service: &ServiceDefinition) -> impl Iterator<Item = String> {
    let request =
        service.request_columns().iter().map(|column| format!("{} {}", column.name, column.data_type));
    let request = request.collect::<Vec<_>>().join(", ");
    let features = service.on_demand_features().iter().map(describe_feature);
    let request = (!request.is_empty()).then(|| format!("requests have {request}"));
    request.into_iter().chain(features)
}

/// Those lines of [`describe`] whose features the previous version has, too.
pub(super) fn describe_kept(old: &ServiceDefinition, new: &ServiceDefinition) -> Vec<String> {
    let is_kept = |feature: &&OnDemandFeature| {
        find(old, &feature.name).is_some_and(|was| {
            (&was.expression, &was.data_type, was.hidden)
                == (&feature.expression, &feature.data_type, feature.hidden)
        })
    };
    new.on_demand_features().iter().filter(is_kept).map(describe_feature).collect()
}

fn describe_feature(feature: &OnDemandFeature) -> String {
    format!("{} {} = {}", feature.name, feature.data_type, feature.expression)
}

/// What differs between two versions of a service, a line each.
pub(super) fn differences(old: &ServiceDefinition, new: &ServiceDefinition) -> Vec<String> {
    let mut lines = Vec::new();
    for feature in new.on_demand_features() {
        match find(old, &feature.name) {
            None => lines.push(format!("+ {}", feature.name)),
            Some(was) if was.expression != feature.expression => {
                lines.push(format!("{}: {} -> {}", feature.name, was.expression, feature.expression));
            }
            Some(was) if was.data_type != feature.data_type => {
                lines.push(format!("{}: {} -> {}", feature.name, was.data_type, feature.data_type));
            }
            Some(was) if was.hidden != feature.hidden => {
                lines.push(format!(
                    "{}: hidden {} -> {}",
                    feature.name,
                    was.is_hidden(),
                    feature.is_hidden()
                ));
            }
            Some(_) => {}
        }
    }
    let removed = old.on_demand_features().iter().filter(|feature| find(new, &feature.name).is_none());
    lines.extend(removed.map(|feature| format!("- {}", feature.name)));
    lines
}

/// What callers of a service notice if a new version answers in place of the old one, a line each.
pub(super) fn changed_answers(old: &ServiceDefinition, new: &ServiceDefinition) -> Vec<String> {
    let mut lines = Vec::new();
    for was in old.on_demand_features() {
        match find(new, &was.name) {
            // The expressions that used it have changed, too.
            None if was.is_hidden() => {}
            None => lines.push(format!("{} is gone", was.name)),
            Some(is) if is.is_hidden() && !was.is_hidden() => lines.push(format!("{} is gone", was.name)),
            Some(is) if (&is.expression, &is.data_type) != (&was.expression, &was.data_type) => {
                lines.push(format!("{} is computed in another way", was.name));
            }
            Some(_) => {}
        }
    }
    let is_key = |service: &ServiceDefinition, name: &Name| {
        service.features.iter().flat_map(|feature| &feature.keys).any(|key| key.sent_column() == Some(name))
    };
    let (was, is) = (old.request_columns(), new.request_columns());
    let added = is.iter().filter(|column| !was.contains(column) && !is_key(old, &column.name));
    lines.extend(added.map(|column| format!("requests must have {} {}", column.name, column.data_type)));
    let removed = was.iter().filter(|column| is.iter().all(|other| other.name != column.name));
    let removed = removed.filter(|column| !is_key(new, &column.name));
    lines.extend(removed.map(|column| format!("requests have no {} any more", column.name)));
    lines
}

fn find<'s>(service: &'s ServiceDefinition, name: &Name) -> Option<&'s OnDemandFeature> {
    service.on_demand_features().iter().find(|feature| feature.name == *name)
}
