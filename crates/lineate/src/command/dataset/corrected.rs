//! Finds the columns of a service that DataFusion could compute otherwise without the store's corrections, as `leaks.py` runs it.

use std::collections::{BTreeMap, BTreeSet};

use lineate_client::{
    Client,
    v1::{View, definition::Definition},
};
use lineate_evidence::certificate::Obstacle;
use lineate_types::{DataType, Name, OnDemandFeature, Revision};

use crate::error::Error;

/// An expression to which a correction applies.
pub(super) struct Corrected<'a> {
    pub(super) text: &'a str,
    /// The names of the columns that it can use.
    pub(super) inputs: Vec<&'a str>,
    pub(super) origin: Origin<'a>,
}

impl<'a> Corrected<'a> {
    fn new(text: &'a str, inputs: &'a [(String, DataType)], origin: Origin<'a>) -> Self {
        Self { text, inputs: inputs.iter().map(|(name, _)| name.as_str()).collect(), origin }
    }
}

/// What an expression belongs to.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The on-demand feature with this column, in a service of this revision.
    OnDemand { revision: u32, column: &'a str },
    /// The same, if it is hidden or uses a hidden feature or `as_of()`. The training set lacks that column, so only a join can compute it.
    Joined(&'a str),
    /// Aggregates of this revision, over the rows of a view.
    Aggregates { revision: u32, events: &'a View },
}

/// Whether the correction of an expression counts.
pub(super) type Counts<'a> = &'a (dyn Fn(&Corrected<'_>) -> bool + Sync);

/// Returns these columns in the order of the service, as far as their corrections count.
pub(super) async fn columns(
    client: &Client,
    project: &str,
    service: &str,
    counts: Counts<'_>,
) -> Result<Vec<String>, Error> {
    let described = client.describe(&format!("service:{project}/{service}")).await?.definition;
    let Some(Definition::Service(service)) = described else { return Ok(Vec::new()) };
    check_known(&format!("service {}", service.name), service.revision)?;
    // Hidden features are first, and each precedes those that use it.
    let all = || service.hidden.iter().chain(&service.features);
    let stored = || all().filter(|feature| feature.expression.is_empty());
    let views: BTreeMap<&str, &str> =
        stored().map(|feature| (feature.alias.as_str(), feature.view.as_str())).collect();
    // As a key from a feature is written: `alias.feature`.
    let mut aggregates = BTreeSet::new();
    for (alias, name) in views {
        let view = view(client, project, name).await?;
        if !view.events.is_empty() && corrects_sql(view.revision) {
            let events = self::view(client, &view.project, &view.events).await?;
            aggregates.extend(
                of_aggregates(&view, &events, counts).iter().map(|feature| format!("{alias}.{feature}")),
            );
        }
    }
    let sent = service.request.iter().map(|column| (&column.name, column.r#type.as_str()));
    let mut inputs = typed(sent.chain(all().map(|feature| (&feature.column, feature.r#type.as_str()))));
    inputs.push((OnDemandFeature::AS_OF.to_owned(), DataType::Timestamp));
    // The checker computes hidden features for the expressions that use them. Corrections can reach them from aggregates, or from
    // on-demand expressions.
    let hidden: Vec<&str> = service.hidden.iter().map(|feature| feature.column.as_str()).collect();
    let (mut from_aggregates, mut from_expressions): (Vec<&str>, Vec<&str>) = Default::default();
    let mut columns = Vec::new();
    for (position, feature) in all().enumerate() {
        let (text, column) = (feature.expression.as_str(), feature.column.as_str());
        let is_hidden = position < hidden.len();
        let has_other_aggregates = match text {
            "" => {
                aggregates.contains(&format!("{}.{}", feature.alias, feature.feature))
                    || feature.key_columns.iter().any(|key| aggregates.contains(key))
            }
            _ => mentions(text, &from_aggregates),
        };
        let origin = match is_hidden || mentions(text, &hidden) || calls_as_of(text) {
            true => Origin::Joined(column),
            false => Origin::OnDemand { revision: service.revision, column },
        };
        let may_differ = has_other_aggregates
            || (!text.is_empty()
                && corrects_sql(service.revision)
                && (mentions(text, &from_expressions) || is_corrected(text, &inputs))
                && counts(&Corrected::new(text, &inputs, origin)));
        match (may_differ, is_hidden) {
            (false, _) => {}
            (true, false) => columns.push(column.to_owned()),
            (true, true) if has_other_aggregates => from_aggregates.push(column),
            (true, true) => from_expressions.push(column),
        }
    }
    Ok(columns)
}

/// Describes a view version.
pub(super) async fn view(client: &Client, project: &str, name: &str) -> Result<View, Error> {
    // A shared view is named with its own project.
    let (project, name) = name.split_once('/').unwrap_or((project, name));
    match client.describe(&format!("view:{project}/{name}")).await?.definition {
        Some(Definition::View(view)) => check_known(&format!("view {name}"), view.revision).map(|()| view),
        _ => Err(lineate_client::Error::Answer(format!("{name} is not described as a view")).into()),
    }
}

/// Whether a described definition has [corrected SQL](Revision::corrects_sql).
pub(super) fn corrects_sql(revision: u32) -> bool {
    Revision::new(revision).is_some_and(Revision::corrects_sql)
}

/// Refuses a definition that the checker of this program would not know.
fn check_known(title: &str, revision: u32) -> Result<(), Error> {
    match Revision::new(revision).is_some() {
        true => Ok(()),
        false => Err(Error::Usage(Obstacle::TooNew(format!("the revision of {title}")).to_string())),
    }
}

pub(super) fn of_aggregates<'v>(view: &'v View, events: &View, counts: Counts<'_>) -> Vec<&'v str> {
    let times = [&events.event_time].into_iter().chain(&events.created_time).map(|time| (time, "timestamp"));
    let columns =
        events.keys.iter().chain(&events.features).map(|column| (&column.name, column.r#type.as_str()));
    let inputs = typed(columns.chain(times));
    let mut texts: BTreeSet<&str> =
        view.aggregates.iter().flat_map(|one| [one.value.as_str(), &one.filter, &one.by]).collect();
    let origin = Origin::Aggregates { revision: view.revision, events };
    texts.retain(|text| {
        !["", "*"].contains(text) && Name::new(*text).is_err() && is_affected(text, &inputs, origin, counts)
    });
    // The values of each list order the events of all lists.
    let has_other_order =
        view.aggregates.iter().any(|one| one.function == "last_k" && texts.contains(one.value.as_str()));
    let affected = view.features.iter().zip(&view.aggregates).filter(|(_, one)| {
        texts.contains(one.value.as_str())
            || texts.contains(one.filter.as_str())
            || texts.contains(one.by.as_str())
            || (one.function == "last_k" && has_other_order)
    });
    affected.map(|(feature, _)| feature.name.as_str()).collect()
}

fn is_affected(text: &str, inputs: &[(String, DataType)], origin: Origin<'_>, counts: Counts<'_>) -> bool {
    is_corrected(text, inputs) && counts(&Corrected::new(text, inputs, origin))
}

fn mentions(expression: &str, columns: &[&str]) -> bool {
    let text = expression.to_lowercase();
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .any(|word| columns.contains(&word))
}

fn calls_as_of(expression: &str) -> bool {
    expression.to_lowercase().replace(char::is_whitespace, "").contains(OnDemandFeature::AS_OF)
}

fn typed<'a>(columns: impl Iterator<Item = (&'a String, &'a str)>) -> Vec<(String, DataType)> {
    columns.filter_map(|(name, data_type)| Some((name.clone(), data_type.parse().ok()?))).collect()
}

#[cfg(feature = "sql")]
fn is_corrected(expression: &str, inputs: &[(String, DataType)]) -> bool {
    lineate_node::expressions::review(Some(lineate_query::PLUGIN.compile), expression, inputs).is_corrected
}

/// A program without SQL cannot rule it out.
#[cfg(not(feature = "sql"))]
fn is_corrected(_: &str, _: &[(String, DataType)]) -> bool {
    true
}
