//! What the query of a derived view can read: some views of its project.

use lineate_node::sql::Derivation;
use lineate_types::{VersionedName, ViewDefinition};

use super::{Shows, TableName};
use crate::{
    Error, Result,
    protocol::{Qualified, TableRef, Time},
};

/// Checks that a table is a view or a history of the project.
///
/// # Errors
/// It is anything else, whose rows could not be limited to those that were visible at a time.
pub(super) fn check(wanted: &TableRef, project: &str) -> Result<()> {
    let only_views = |what: &str| {
        Err(Error::Invalid(format!(
            "a derived view reads only the views of its project `{project}` and their `__events` and `__history` tables, not {what}"
        )))
    };
    match wanted {
        TableRef::Joined { .. } => only_views("`training_set`"),
        TableRef::Earlier { time: Time::Snapshot(_), .. } => only_views("the snapshot of a training set"),
        TableRef::Named(table) | TableRef::Earlier { table, .. } => {
            let Qualified { schema, name } = table;
            match schema != project || name.parse::<TableName>()?.shows == Shows::Dataset {
                true => only_views(&format!("`{schema}.{name}`")),
                false => Ok(()),
            }
        }
    }
}

/// Finds an input, and notes that the query reads it.
///
/// # Errors
/// There is none with this name.
pub(super) fn find<'d>(derivation: &'d Derivation, wanted: &VersionedName) -> Result<&'d ViewDefinition> {
    let mut found = derivation.found();
    found.named.insert(wanted.name.clone());
    let is_wanted = |view: &&ViewDefinition| {
        view.name == wanted.name && wanted.version.is_none_or(|version| version == view.version)
    };
    let view =
        derivation.views.iter().filter(is_wanted).max_by_key(|view| view.version).ok_or_else(|| {
            Error::NotFound(format!("there is no view `{wanted}` in the project; `SHOW TABLES` lists them"))
        })?;
    found.opened.insert(view.id);
    Ok(view)
}
