//! What `was` means if the present version of a view has both the old and the new name of a feature.
//!
//! A definition does not store `was`, and a file keeps it after the rename. So the stored columns must tell whether the rename has
//! been made (`docs/design/definitions.md#renames`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Name, ViewDefinition};

use super::{Catalog, authored};
use crate::Error;

/// The renames of a file to names that the present version has already.
#[derive(Debug, Default)]
pub(super) struct Takeovers<'a> {
    /// The features that give up their own values for those of their old name.
    pub(super) followed: BTreeSet<&'a Name>,
    /// Why a `was` cannot be followed, if an earlier release may have created the view with it. Only an unchanged file is accepted then.
    pub(super) blocked: Option<String>,
    /// The same about a `was` that has been followed before, if the file removes a later feature with the old name.
    pub(super) repeated: Option<String>,
}

impl<'a> Takeovers<'a> {
    /// Follows each `was` whose values no other feature keeps.
    ///
    /// # Errors
    /// Features swap their names.
    pub(super) fn of(
        catalog: &Catalog,
        present: &ViewDefinition,
        authored: &'a authored::View,
    ) -> Result<Self, Error> {
        let versions = catalog.view_versions(&present.project, &present.name);
        let in_file: BTreeSet<&Name> = authored.features().iter().map(|feature| &feature.name).collect();
        let (swaps, mut takeovers) = (Swaps::of(authored), Self::default());

        // Find the renames that have not been made yet.
        let mut open = Vec::new();
        for feature in authored.features() {
            let name = &feature.name;
            let Some(was) = feature.was.as_ref().filter(|was| *was != name) else { continue };
            let (Some(column), Some(_)) = (column_of(present, name), column_of(present, was)) else {
                continue;
            };
            if column == was || versions.iter().any(|version| column_of(version, was) == Some(column)) {
                if !in_file.contains(was) {
                    takeovers.repeated = Some(not_followed(present, name, was));
                }
            } else if swaps.0.contains_key(name) {
                return Err(Error::Invalid(format!(
                    "`{name}` and `{was}` cannot swap their names in one step; rename `{was}` to an unused name and apply that, \
                     then rename the rest"
                )));
            } else {
                open.push((name, was));
            }
        }

        // A feature that takes other values frees its own for the next one.
        while let Some(position) =
            open.iter().position(|(_, was)| !in_file.contains(was) || takeovers.followed.contains(was))
        {
            takeovers.followed.insert(open.swap_remove(position).0);
        }
        takeovers.blocked = open.first().map(|(name, was)| not_followed(present, name, was));
        Ok(takeovers)
    }
}

/// The features of a file that swap their names with each other, two or more in a circle, each with its old name.
struct Swaps<'a>(BTreeMap<&'a Name, &'a Name>);

impl<'a> Swaps<'a> {
    fn of(authored: &'a authored::View) -> Self {
        let renames =
            authored.features().iter().filter_map(|feature| Some((&feature.name, feature.was.as_ref()?)));
        let mut unvisited: BTreeMap<&Name, &Name> = renames.collect();
        let mut swaps = BTreeMap::new();
        while let Some(first) = unvisited.pop_first() {
            // Follow the old names until they end, or lead back to a feature on the way.
            let (mut way, (_, mut oldest)) = (vec![first], first);
            while let Some(was) = unvisited.remove(oldest) {
                way.push((oldest, was));
                oldest = was;
            }
            swaps.extend(way.into_iter().skip_while(|(name, _)| *name != oldest));
        }
        Self(swaps)
    }
}

fn column_of<'a>(view: &'a ViewDefinition, name: &Name) -> Option<&'a Name> {
    view.feature(name.as_str()).map(|(_, feature)| &feature.column)
}

fn not_followed(present: &ViewDefinition, name: &Name, was: &Name) -> String {
    format!(
        "`was: {was}` is not followed, since {present} has both `{name}` and `{was}`; if `{name}` has the right values, remove \
         `was`; to replace them, first rename `{was}` to an unused name and apply that"
    )
}
