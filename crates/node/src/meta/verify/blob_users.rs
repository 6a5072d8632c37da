//! Finds out what a damaged blob contains, and which training sets and models were made with it.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Record, record::Kind};
use lineate_replica::Replica;
use lineate_state::rows::SealedRun;
use lineate_types::Hash;

/// The content of a blob, and what was made with it.
pub(super) struct BlobUsers {
    /// What the blob contains, such as `segment` or `model file`.
    pub(super) what: &'static str,
    /// The titles of the training sets and models, oldest first.
    pub(super) titles: Vec<String>,
}

/// Looks up a referenced blob that does not contain erasable texts. Locks the state only for one node of the graph at a
/// time, so that commands can be applied in between.
pub(super) fn users_of(replica: &Replica, blob: &Hash) -> BlobUsers {
    let (what, records) = match segment(replica, blob) {
        Some(sealed) if sealed.segment.key_index == *blob => ("key index", bringing(replica, &sealed)),
        Some(sealed) => ("segment", bringing(replica, &sealed)),
        None => keeping(replica, blob),
    };
    BlobUsers { what, titles: made_with(replica, records) }
}

/// The segment that the blob belongs to.
fn segment(replica: &Replica, blob: &Hash) -> Option<SealedRun> {
    let rows = replica.rows();
    let mut sealed = rows.histories().flat_map(|(_, history)| history.sealed.values());
    sealed.find(|sealed| [sealed.segment.segment, sealed.segment.key_index].contains(blob)).cloned()
}

/// The records of the loads and sealed runs whose rows are in a segment. For a compacted segment only the range of
/// commit times is known, so this returns all records of its history in this range.
fn bringing(replica: &Replica, sealed: &SealedRun) -> Vec<Hash> {
    let meta = replica.meta();
    if let Some(load) = sealed.load.and_then(|load| meta.load(load)) {
        return vec![load.record];
    }
    let Some(times) = sealed.segment.commit_times() else { return Vec::new() };
    // The events of a copy are recorded for its original.
    let copy = meta.catalog().every_copy().find(|copy| copy.history == sealed.segment.history);
    let history = copy.map_or(sealed.segment.history, |copy| copy.recorded_history());
    let loads = meta.loads().map(|(_, load)| load);
    let loads = loads.filter(|load| load.history == history);
    let loads = loads.filter(|load| times.min <= load.commit_time && load.commit_time <= times.max);
    let views = meta.catalog().views().filter(|view| view.history == history);
    let views: BTreeSet<Hash> = views.filter_map(|view| meta.view_record(view.id)).collect();
    let is_in = |record: &Record| match record {
        Record::Seal(seal) => {
            views.contains(&seal.view) && seal.first_commit <= times.max && times.min <= seal.last_commit
        }
        _ => false,
    };
    let seals = meta.ledger().entries_of(Kind::Seal).map(|entry| entry.record);
    // A seal that cannot be read is reported separately.
    let seals =
        seals.filter(|seal| meta.ledger().record(seal).ok().flatten().is_some_and(|seal| is_in(&seal)));
    loads.map(|load| load.record).chain(seals).collect()
}

/// The records of the training sets and models that contain a blob, or those in a ledger file.
fn keeping(replica: &Replica, blob: &Hash) -> (&'static str, Vec<Hash>) {
    let meta = replica.meta();
    if let Some(records) = meta.ledger().records_in_file(blob) {
        return ("ledger file", records);
    }
    let datasets = meta.datasets().filter(|dataset| dataset.files().any(|file| file == *blob));
    let datasets: Vec<Hash> = datasets.map(|dataset| dataset.record).collect();
    let models = meta.models().filter(|model| model.files().any(|file| file == *blob));
    let models: Vec<Hash> = models.map(|model| model.record).collect();
    match (datasets.is_empty(), models.is_empty()) {
        (false, _) => ("file of a training set", [datasets, models].concat()),
        (true, false) => ("model file", models),
        (true, true) => ("checkpoint of the Raft log", Vec::new()),
    }
}

/// The titles of all training sets and models among some records and their descendants, oldest first.
pub(crate) fn made_with(replica: &Replica, records: Vec<Hash>) -> Vec<String> {
    let (mut seen, mut next, mut titles) = (BTreeSet::new(), records, BTreeMap::new());
    while let Some(id) = next.pop() {
        if !seen.insert(id) {
            continue;
        }
        let meta = replica.meta();
        let graph = meta.ledger().graph();
        if let Some(node) = graph.node(id)
            && matches!(node.kind, Some(Kind::Dataset | Kind::Model))
        {
            titles.insert(node.seq, node.title());
        }
        next.extend(graph.made_from(id));
    }
    titles.into_values().collect()
}
