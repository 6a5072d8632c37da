//! Finds a feature of one view version in another.

use lineate_types::{Feature, ViewDefinition};

/// The feature of the earlier version whose values a feature has: the one with the same stored column, so that renamed features are found.
/// Otherwise the one of the same name, unless it was renamed to another one. In another view, the one of the same name.
pub fn same_feature<'a>(
    from: &'a ViewDefinition,
    to: &ViewDefinition,
    feature: &Feature,
) -> Option<&'a Feature> {
    if from.name != to.name {
        // The stored columns of different views have nothing to do with each other.
        return from.feature(feature.name.as_str()).map(|(_, same_name)| same_name);
    }
    let same_column = from.features.iter().find(|old| old.column == feature.column);
    same_column.or_else(|| {
        let (_, same_name) = from.feature(feature.name.as_str())?;
        to.features.iter().all(|other| other.column != same_name.column).then_some(same_name)
    })
}
