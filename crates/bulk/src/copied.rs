//! Commits rows that were copied from a view, such as those of a fill. They are loads without files.

use lineate_segment::segment::SegmentInfo;
use lineate_state::command::{Command, FilledFrom, Load};
use lineate_types::{Feature, Hash, ViewDefinition, ViewId};

/// A load of copied rows.
pub fn without_files(view: ViewId, from: FilledFrom, segments: Vec<SegmentInfo>, hashes: Hash) -> Load {
    Load {
        view,
        sources: Vec::new(),
        again: false,
        hashes,
        segments,
        run: None,
        filled_from: Some(from),
        restates: None,
        kind: None,
        copies: None,
    }
}

/// The command for some loads, the first of which was asked for.
pub fn command_of(loads: Vec<Load>) -> Command {
    <[Load; 1]>::try_from(loads).map_or_else(Command::LoadAll, |[load]| Command::Load(load))
}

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
