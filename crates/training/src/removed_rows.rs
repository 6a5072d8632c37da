//! Training sets whose rows were removed. They cannot be searched, so an erasure assumes that they had its keys.

use std::collections::BTreeMap;

use lineate_ledger::{Commitment, record::Erasure};
use lineate_node::Node;
use lineate_state::meta::DatasetState;
use lineate_types::Name;

use crate::{Error, Result, label_search::LabelSearch, row_erasure::title};

/// The most training sets that a warning names.
const NAMED_SETS: usize = 10;

/// Refuses such a training set, for a caller that needs its rows.
pub(crate) fn refuse(dataset: &DatasetState) -> Result<()> {
    dataset.rows_removed.map_or(Ok(()), |_| Err(Error::WithoutRows(title(dataset))))
}

/// Erases the hashes of those that may have had the keys of an erasure, because they would confirm a guess of the erased rows.
///
/// # Errors
/// A record is damaged, the disk is full, or this node does not lead any more.
pub(crate) async fn erase_hashes(node: &Node, erasure: u64, search: &LabelSearch) -> Result<()> {
    let mut with_hashes: Vec<DatasetState> = Vec::new();
    {
        let meta = node.meta().read();
        for set in meta.datasets().filter(|set| set.rows_removed.is_some()) {
            if !meta.ledger().erased().contains(&Commitment(set.draft.hashes)) {
                with_hashes.push(set.clone());
            }
        }
    }
    for set in with_hashes {
        if search.may_have_had_keys(&set)? {
            let hashes = node.meta().read().hashes_of_rows(&set.record)?;
            node.erasures().row_eraser().erase_texts(erasure, set.record, &hashes).await?;
        }
    }
    Ok(())
}

/// Whether a record is one of [`erase_hashes`].
pub(crate) fn is_erasure_of_hashes(node: &Node, erased: &Erasure) -> bool {
    let meta = node.meta().read();
    meta.datasets()
        .any(|set| set.record == erased.about && erased.texts.contains(&Commitment(set.draft.hashes)))
}

/// For each project, says which of some training sets were not searched because their rows are gone.
pub(crate) fn warnings<'s>(sets: impl Iterator<Item = &'s DatasetState>) -> Vec<(Option<Name>, String)> {
    let mut of_projects: BTreeMap<&Name, Vec<String>> = BTreeMap::new();
    for set in sets.filter(|set| set.rows_removed.is_some() && set.draft.parts.is_none()) {
        of_projects.entry(&set.draft.project).or_default().push(title(set));
    }
    let warnings = of_projects.into_iter().map(|(project, mut titles)| {
        let others = titles.split_off(titles.len().min(NAMED_SETS)).len();
        titles.extend((others > 0).then(|| format!("and {others} more")));
        let message = format!(
            "training sets whose rows were removed may have had these keys, so their models are named: {}",
            titles.join(", ")
        );
        (Some(project.clone()), message)
    });
    warnings.collect()
}
