//! Earlier versions of a view whose history is not shared, and that a service still reads: they keep receiving the rows that
//! are written to the view (`docs/design/definitions.md#versions-and-histories`).

use lineate_intake::Reading;
use lineate_replica::Replica;
use lineate_segment::schema::ViewSchema;
use lineate_types::{ErrorKind, HasKind, Name, VersionedName, ViewDefinition};

use crate::{Error, Result};

/// A view version that gets the rows written to its view.
#[derive(Debug, Clone)]
pub(crate) struct Receiver {
    pub(crate) view: ViewDefinition,
    /// `None` for the version that the caller named.
    pub(crate) earlier: Option<EarlierVersion>,
}

/// A version that gets rows without having been asked for.
#[derive(Debug, Clone)]
pub(crate) struct EarlierVersion {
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
pub(crate) fn receivers(
    replica: &Replica,
    project: Option<&Name>,
    view: &VersionedName,
) -> Result<Vec<Receiver>> {
    let mut receivers: Vec<Receiver> = {
        let meta = replica.meta();
        let receivers = meta.catalog().receivers(&meta.catalog().project(project)?, view)?;
        let receiver = |receiver: lineate_state::catalog::Receiver<'_>| Receiver {
            earlier: receiver.read_by.map(|service| EarlierVersion {
                view: receiver.view.to_string(),
                name: receiver.view.name.to_string(),
                read_by: service.to_string(),
            }),
            view: receiver.view.clone(),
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
    pub(super) fn explain(earlier: Option<&Self>, error: Error) -> Error {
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
