//! The archive of an explanation: the evidence of its model, the records behind its values, and a record that commits to it
//! (`docs/formats/evidence.md`).
//!
//! An explanation is personal data, so the store keeps only a hash of it. The salt of that hash is in the archive alone.

use std::collections::{BTreeMap, BTreeSet};

use lineate_evidence::archive::{EXPLANATION, EXPLANATION_SALT, File};
use lineate_ledger::{
    graph::{At, Direction},
    record::Role,
};
use lineate_node::impact;
use lineate_proto::v1::{EvidencePart, ExplainRequest};
use lineate_types::{Hash, NodeRef};
use serde_json::json;
use uuid::Uuid;

use super::{Explanation, Origins};
use crate::{
    App, Result, blocking,
    ledger::{self, evidence},
    messages::parse,
    streams::Events,
};

/// The BLAKE3 context of the hash of an explanation.
const DOMAIN: &str = "lineate 2026 explanation v1";
/// An archive has the newest so many withdrawals that have reached its values.
const WITHDRAWALS: usize = 1_000;

/// Records the hash of an explanation, and streams the files of its archive.
///
/// # Errors
/// Those of [`super::of_request`], the caller is no auditor of the project, the model does not exist, or
/// there are too many heavy requests.
pub async fn archive(app: &App, request: &ExplainRequest) -> Result<Events<EvidencePart>> {
    archive_of_row(app, request, None).await
}

/// Like [`archive`], optionally for one of several rows with the id.
pub(crate) async fn archive_of_row(
    app: &App,
    request: &ExplainRequest,
    row: Option<&crate::predictions::RowPosition>,
) -> Result<Events<EvidencePart>> {
    let project = super::project_of(app, request)?;
    app.require_audit(&project)?;
    let mut explanation = match row {
        Some(_) => super::prediction_at(app, &project, &request.prediction_id, "", row).await?,
        None => super::of_request(app, request).await?,
    };
    // With a key from a feature, it can be the value of another person, which the model never got.
    explanation.features.iter_mut().for_each(|feature| feature.repeated = None);
    let wanted = app.own_node(&parse::node(&format!("model:{}", explanation.model))?)?;
    let model = app.records().resolve(&wanted)?;
    model.project.iter().try_for_each(|project| app.require_audit(project))?;
    let permit = app.heavy_permit_for(Some(explanation.project.clone()))?;
    let (asking, mut document) = (app.clone(), explanation.to_json());
    let (records, is_cut) = blocking(move || Ok(records_behind(&asking, &explanation))).await?;
    // The proof would also hold without one of these records. So the explanation, which the ledger commits to, lists them.
    if let Some(fields) = document.as_object_mut() {
        let ids: Vec<String> = records.values().map(ToString::to_string).collect();
        fields.insert("records".to_owned(), json!(ids));
        fields.insert("lacks_records".to_owned(), json!(is_cut));
    }
    let content = format!("{document:#}\n").into_bytes();
    let salt = [Uuid::new_v4(), Uuid::new_v4()].map(Uuid::into_bytes).concat();
    let hash = Hash::in_domain(DOMAIN, &[salt.as_slice(), content.as_slice()].concat());
    let record = app.node().records().record_explanation(app.principal(), model.id, hash).await?;
    let files = vec![
        File { name: EXPLANATION.to_owned(), content },
        File { name: EXPLANATION_SALT.to_owned(), content: format!("{}\n", hex::encode(salt)).into_bytes() },
    ];
    let (model, record) =
        (ledger::entry(app, &NodeRef::Id(model.id))?, ledger::entry(app, &NodeRef::Id(record))?);
    evidence::with_record(app, permit, model, record, records.into_keys().collect(), request.fold, files)
        .await
}

/// The ids of the loads, seals, files and withdrawals behind the values, by their sequence numbers. Also says whether some may be
/// missing, because they are too many, the caller cannot read their project, or the rows behind a value are not known. Blocks.
fn records_behind(app: &App, explanation: &Explanation) -> (BTreeMap<u64, Hash>, bool) {
    let mut origins =
        explanation.features.iter().map(|one| &one.origins).fold(Origins::default(), Origins::and);
    // The prediction itself can have been withdrawn from its log.
    if let Some(row) = explanation.rows.rows.iter().find(|row| row.counts && row.is_withdrawn) {
        let at = app.node().meta().read().withdrawn(row.history).at(row.written);
        origins.withdrawal_times.extend(at);
        origins.lacks_records |= at.is_none();
    }
    let withdrawals = withdrawals_of(app, &origins);
    let mut is_cut = origins.left_out > 0 || origins.lacks_records || withdrawals.len() > WITHDRAWALS;
    is_cut |= explanation.features.iter().any(|one| one.matches != Some(true) || !one.unknown.is_empty());
    let loads = origins.loads.keys().chain(origins.input_loads.keys()).chain(origins.possible_loads.keys());
    let id_at = |seq: &u64| app.node().meta().read().ledger().entry_at(*seq).map(|entry| entry.record);
    let mut left: BTreeSet<Hash> = loads.chain(&origins.records).filter_map(id_at).collect();
    left.extend(origins.files.values());
    left.extend(withdrawals.into_iter().rev().take(WITHDRAWALS));
    let mut records = BTreeMap::new();
    // A withdrawal brings its load, and a load its view. A view brings nothing, so this ends.
    while let Some(id) = left.pop_first() {
        let Some(node) = app.records().node(id).filter(|node| app.may_see(node)) else {
            is_cut = true;
            continue;
        };
        if records.insert(node.seq, id).is_none() {
            let meta = app.node().meta().read();
            let edges = meta.ledger().graph().edges(id, Direction::Up, At::Newest);
            let named = edges.filter(|edge| matches!(edge.role, Role::About | Role::SpecializationOf));
            left.extend(named.map(|edge| edge.target));
        }
    }
    (records, is_cut)
}

/// The records of the withdrawals that have reached some rows, or may have. Oldest first.
fn withdrawals_of(app: &App, origins: &Origins) -> Vec<Hash> {
    if origins.withdrawn_rows.is_empty() && origins.withdrawal_times.is_empty() {
        return Vec::new();
    }
    let meta = app.node().meta().read();
    let (ledger, mut records) = (meta.ledger(), Vec::new());
    for withdrawal in meta.withdrawals() {
        let has_reached = origins.withdrawal_times.contains(&withdrawal.at)
            || origins.withdrawn_rows.contains(&impact::title_of_rows(&meta, &withdrawal.rows));
        let Some(last) = withdrawal.record.filter(|_| has_reached).and_then(|id| ledger.entry(&id)) else {
            continue;
        };
        // A withdrawal has consecutive records, one for each of its histories.
        let entries = (0..=last.seq).rev().take(withdrawal.spans.len());
        records.extend(entries.filter_map(|seq| ledger.entry_at(seq)).map(|entry| entry.record));
    }
    records
}
