//! Commits rows that were copied from a view, such as those of a fill. They are loads without files.

use lineate_ledger::document::ContentHashes;
use lineate_replica::{ErasedKeys, Error, Replica, Result};
use lineate_segment::segment::SegmentInfo;
use lineate_state::command::{Command, CopiedRows, FilledFrom, Load, Reply};
use lineate_storage::blob::Lease;
use lineate_types::{Feature, Hash, Principal, TimestampUs, ViewDefinition, ViewId};

use crate::SideRows;

/// The written rows of a view version, and those of a second view.
pub struct CopiedLoad {
    /// The view version.
    pub view: ViewId,
    /// Where the rows are from.
    pub from: FilledFrom,
    /// Their segments.
    pub segments: Vec<SegmentInfo>,
    /// Their copies by other keys.
    pub copies: Vec<CopiedRows>,
    /// Their logical hash.
    pub logical: Hash,
    /// The rows of the second view.
    pub side: Option<SideRows>,
}

/// Commits all rows with one command. Returns their commit time, and the record of those of the view version.
///
/// # Errors
/// The command is refused, or the disk is full.
pub async fn commit(
    replica: &Replica,
    principal: &Principal,
    lease: &Lease,
    erased: &ErasedKeys,
    load: CopiedLoad,
) -> Result<(TimestampUs, Hash)> {
    commit_as(replica, principal, lease, erased, load, |command| command).await
}

/// Like [`commit`], but proposes what `wrap` makes of the command.
///
/// # Errors
/// Those of [`commit`].
pub async fn commit_as(
    replica: &Replica,
    principal: &Principal,
    lease: &Lease,
    erased: &ErasedKeys,
    load: CopiedLoad,
    wrap: impl FnOnce(Command) -> Command,
) -> Result<(TimestampUs, Hash)> {
    let CopiedLoad { view, from, segments, copies, logical, side } = load;
    let own = Load {
        copies: Some(copies).filter(|copies| !copies.is_empty()),
        ..without_files(view, from, segments, logical)
    };
    let side = side.map(|side| without_files(side.view, from, side.segments, side.logical));
    let mut loads: Vec<Load> = [own].into_iter().chain(side).collect();
    let segments: Vec<SegmentInfo> = loads.iter().flat_map(Load::all_segments).cloned().collect();
    replica.written.add_new(&segments);
    replica.commands.copy_files(lease, &segments).await?;
    let hashes: Vec<Vec<u8>> = loads.iter().map(|load| ContentHashes::new([load.hashes]).encode()).collect();
    let texts = replica
        .commands
        .store_texts(principal, &hashes.iter().map(Vec::as_slice).collect::<Vec<_>>())
        .await?;
    // The log has only the commitments to the hashes.
    loads.iter_mut().zip(texts.commitments()).for_each(|(load, commitment)| load.hashes = *commitment);
    let texts = texts.knowing(erased.erasures().begun()).with(lease);
    match replica.commands.propose_with_texts(texts, None, wrap(command_of(loads))).await?.reply {
        Reply::Loaded { commit_time, record, .. } => Ok((commit_time, record)),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}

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
