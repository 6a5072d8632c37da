//! The model behind a prediction: the version that an alias pointed to at that time, and the service that its training set
//! was made with. The server finds both for a lookup.

use std::collections::BTreeSet;

use lineate_client::{
    Client,
    v1::{NodeDetail, node_detail::Move},
};
use lineate_ledger::Record;
use lineate_types::{ErrorKind, HasKind, NodeKind, NodeRef, PastTime, TimestampUs, VersionedName};

use crate::error::Error;

/// A model with the features that it was trained on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServedModel {
    /// The version, such as `model:flights/late@v1`.
    pub(super) model: String,
    /// The version of the service, such as `flights/delay_model@v2`.
    pub(super) service: String,
}

pub(super) fn is_model(wanted: &str) -> bool {
    wanted.starts_with("model:")
}

/// The version of a model in an answer, as a node.
pub(super) fn node(version: &str) -> String {
    format!("model:{version}")
}

/// Finds a model after the server has refused a lookup with it. This tells more about an alias, and its service explains what is missing.
///
/// # Errors
/// The refusal, unless it can be about a model. Those of [`find`].
pub(super) async fn after(
    refusal: Error,
    client: &Client,
    wanted: &str,
    at: Option<PastTime>,
) -> Result<ServedModel, Error> {
    match refusal.kind() {
        ErrorKind::Invalid | ErrorKind::NotFound if is_model(wanted) => {
            match find(client, wanted, at.map(|at| at.time)).await {
                // The role `serve` sees no records.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(refusal),
                found => found,
            }
        }
        _ => Err(refusal),
    }
}

/// Finds a model, and by an alias the version that had it at a time.
///
/// # Errors
/// There is no such model, the alias did not exist then, or the model was trained with no service or with several.
pub(super) async fn find(
    client: &Client,
    wanted: &str,
    at: Option<TimestampUs>,
) -> Result<ServedModel, Error> {
    let (Some(at), Ok(NodeRef::Alias { project, model, alias })) = (at, wanted.parse()) else {
        return served(&client.show_node(wanted).await?);
    };
    // Not the alias itself, which may have been removed since then.
    let name = VersionedName { name: model, version: None };
    let model = NodeRef::Named { kind: NodeKind::Model, project, name };
    let shown = client.show_node(&model.to_string()).await?;
    let then = promoted(&shown.moves, alias.as_str(), at);
    let then = then.ok_or_else(|| match shown.moves_left_out {
        0 => {
            let why = why_no_version(&shown.moves, alias.as_str(), at);
            Error::Usage(format!(
                "`{wanted}` was not a version at {at}: {why}; `{model}` is the newest version"
            ))
        }
        _ => Error::Usage(format!("`{wanted}` moved too often since {at} to say what it was")),
    })?;
    served(&client.show_node(then).await?)
}

/// The version that an alias pointed to at a time.
fn promoted<'a>(moves: &'a [Move], alias: &str, at: TimestampUs) -> Option<&'a str> {
    let moved = moves.iter().rfind(|moved| moved.alias == alias && moved.commit_time_us <= at.0)?;
    Some(moved.to.as_str()).filter(|to| !to.is_empty())
}

/// Says why an alias pointed to no version at a time.
fn why_no_version(moves: &[Move], alias: &str, at: TimestampUs) -> String {
    let mut of_alias = moves.iter().filter(|moved| moved.alias == alias).peekable();
    let existed = of_alias.peek().is_some();
    match of_alias.find(|moved| moved.commit_time_us > at.0) {
        Some(next) => format!("it is one since {}", TimestampUs(next.commit_time_us)),
        None if existed => "the alias had been removed".to_owned(),
        None => "the model never had this alias".to_owned(),
    }
}

fn served(shown: &NodeDetail) -> Result<ServedModel, Error> {
    let records = shown.related.iter().filter_map(|related| Record::decode(&related.record).ok());
    let services = records.filter_map(|record| match record {
        Record::Dataset(dataset) => Some(dataset.service.to_string()),
        _ => None,
    });
    let title = |service: String| {
        let node = shown.named.iter().find(|node| node.id == service);
        node.map_or(service, |node| node.title.trim_start_matches("service:").to_owned())
    };
    let services: BTreeSet<String> = services.map(title).collect();
    let model = shown.node.as_ref().map(|node| node.title.clone()).unwrap_or_default();
    let mut names = services.iter();
    match (names.next(), names.next()) {
        (Some(service), None) => Ok(ServedModel { model, service: service.clone() }),
        (None, _) => Err(Error::Usage(format!("{model} has no training set; name a service instead"))),
        _ => {
            let services = services.into_iter().collect::<Vec<_>>().join(", ");
            Err(Error::Usage(format!("{model} was trained with {services}; name one of them instead")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_means_the_version_that_had_it_then() {
        let moved = |alias: &str, to: &str, time| Move {
            alias: alias.into(),
            to: to.into(),
            commit_time_us: time,
            ..Move::default()
        };
        let removed = moved("live", "", 30);
        let moves = [moved("live", "v1", 10), moved("next", "v2", 15), moved("live", "v2", 20), removed];
        let at = |time| promoted(&moves, "live", TimestampUs(time));
        assert_eq!([9, 10, 19, 20, 30].map(at), [None, Some("v1"), Some("v1"), Some("v2"), None]);

        let why = |alias: &str, time| why_no_version(&moves, alias, TimestampUs(time));
        assert_eq!(why("live", 9), "it is one since 1970-01-01T00:00:00.000010Z");
        assert_eq!(why("live", 30), "the alias had been removed");
        assert_eq!(why("lvie", 30), "the model never had this alias");
    }
}
