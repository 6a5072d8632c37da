//! Earlier versions of a view whose history is not shared, and that a service still reads: they keep receiving the rows that
//! are written to the view (`docs/design/definitions.md#versions-and-histories`).

pub(super) use lineate_bulk::calendar_of;
use lineate_intake::Reading;
use lineate_replica::Replica;
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::Catalog;
use lineate_types::{ErrorKind, EventIdentity, HasKind, Name, VersionedName, ViewDefinition};

use crate::{Error, Result};

/// A view version that gets the rows written to its view.
#[derive(Debug, Clone)]
pub struct Receiver {
    /// The version that gets the rows.
    pub view: ViewDefinition,
    /// `None` for the version that the caller named.
    pub earlier: Option<EarlierVersion>,
    /// The keys of the copies of its events.
    pub second_keys: Vec<Name>,
}

/// A version that gets rows without having been asked for.
#[derive(Debug, Clone)]
pub struct EarlierVersion {
    view: String,
    /// The name without the version, which stands for the newest one.
    name: String,
    read_by: String,
}

/// The view versions that get the rows written to a view: the one that was asked for, then earlier ones in use. One that never
/// had a row is not in use: definitions are often changed until the first rows come.
///
/// # Errors
/// There is no such view; the message suggests the nearest name.
pub fn receivers(replica: &Replica, project: Option<&Name>, view: &VersionedName) -> Result<Vec<Receiver>> {
    let mut receivers: Vec<Receiver> = {
        let meta = replica.meta();
        let receivers = meta.catalog().receivers(&meta.catalog().project(project)?, view)?;
        let receiver = |receiver: lineate_state::catalog::Receiver<'_>| Receiver {
            earlier: receiver.read_by.map(|service| EarlierVersion {
                view: receiver.view.to_string(),
                name: receiver.view.name.to_string(),
                read_by: Catalog::service_title(service, &receiver.view.project),
            }),
            view: with_rules_of_aggregates(meta.catalog(), receiver.view),
            second_keys: second_keys(meta.catalog(), receiver.view),
        };
        receivers.into_iter().map(receiver).collect()
    };
    if receivers.len() > 1 {
        let rows = replica.rows();
        receivers
            .retain(|receiver| receiver.earlier.is_none() || rows.history(receiver.view.history).is_some());
    }
    Ok(receivers)
}

fn second_keys(catalog: &Catalog, view: &ViewDefinition) -> Vec<Name> {
    catalog
        .copies_of(view.history)
        .into_iter()
        // In a copy with an identity, a deletion finds its event without the key.
        .filter(|copy| copy.copy_identity().is_none())
        .flat_map(|copy| &copy.keys)
        .map(|key| key.name.clone())
        .collect()
}

/// Returns a view version with the identity whose rules its rows must follow. Aggregates may read them through another version of the
/// history, where a deletion without an id, or a file that is loaded again, would give wrong values.
fn with_rules_of_aggregates(catalog: &Catalog, view: &ViewDefinition) -> ViewDefinition {
    let aggregates = catalog.views().filter_map(ViewDefinition::aggregates);
    let of_history = aggregates.filter(|aggregates| aggregates.events_history == view.history);
    let read = of_history.filter_map(|aggregates| catalog.view_by_id(aggregates.events)?.identity.as_ref());
    let identities = view.identity.iter().chain(read);
    let strictest = identities.min_by_key(|identity| **identity != EventIdentity::Row);
    ViewDefinition { identity: strictest.cloned(), ..view.clone() }
}

impl EarlierVersion {
    /// How columns are matched in data that is meant for the newest version: an earlier one leaves out what it does not have.
    pub(super) fn reading(earlier: Option<&Self>, view: &ViewDefinition, reading: &Reading) -> Reading {
        let mut reading = reading.clone();
        if earlier.is_some() {
            let schema = ViewSchema::of(view);
            reading.columns.retain(|column, _| schema.arrow().field_with_name(column).is_ok());
            reading.is_strict = false;
        }
        reading
    }

    /// Adds the reason why rows must fit this version to an error.
    pub fn explain(earlier: Option<&Self>, error: Error) -> Error {
        match earlier {
            Some(Self { view, name, read_by }) if error.kind() == ErrorKind::Invalid => {
                Error::EarlierVersion {
                    view: view.clone(),
                    name: name.clone(),
                    read_by: read_by.clone(),
                    source: Box::new(error),
                }
            }
            _ => error,
        }
    }
}
