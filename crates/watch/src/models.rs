//! What models were trained on, and which live ones depend on what a check reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};

use lineate_ledger::{Record, record::InputRole};
use lineate_node::{
    Node,
    impact::{self, Impact, Origin},
};
use lineate_state::meta::{DatasetState, Meta, ModelState};
use lineate_types::{Hash, Name, Phrase, VersionedName, ViewDefinition};

use crate::{CheckResult, State};

/// The most models that a result names.
const NAMED: usize = 100;

/// The live models that may depend on what a check reads.
#[derive(Clone, Default)]
pub(crate) struct AtRisk {
    models: Vec<String>,
    /// Why the list is not complete.
    gaps: Vec<String>,
}

impl AtRisk {
    /// Adds them to a result that has its summary.
    pub(crate) fn add_to(self, result: &mut CheckResult) {
        result.models = self.models;
        if result.summary.state != State::Passed && !self.gaps.is_empty() {
            let mut parts: Vec<Phrase> = self.gaps.into_iter().map(Phrase::from).collect();
            // A cause is shown behind the detail, so the words that it explains must stay last.
            let place = if result.summary.cause.is_some() { parts.len() } else { 0 };
            if let Some(detail) = result.summary.detail.take() {
                parts.insert(place, detail);
            }
            result.summary.detail = Some(Phrase::join(parts, "; "));
        }
    }
}

/// The models at risk of views, which are kept until the ledger grows or an alias changes. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct AtRiskOfViews(Arc<Mutex<KeptRisks>>);

#[derive(Default)]
struct KeptRisks {
    /// The size of the ledger, and the records of the live models.
    found_for: (u64, Vec<Hash>),
    /// By project and view.
    of_views: BTreeMap<(Name, Name), AtRisk>,
}

impl AtRiskOfViews {
    /// Like [`at_risk`] for one view. Blocks.
    pub(crate) fn get(&self, node: &Node, project: &Name, view: &Name) -> AtRisk {
        let found_for: (u64, Vec<Hash>) = {
            let meta = node.meta().read();
            let live = meta.models().filter(|model| !model.aliases.is_empty());
            (meta.ledger().size(), live.map(|model| model.record).collect())
        };
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.found_for != found_for {
            *kept = KeptRisks { found_for, of_views: BTreeMap::new() };
        }
        let find = || at_risk(node, project, &BTreeSet::from([view.clone()]), &[]);
        kept.of_views.entry((project.clone(), view.clone())).or_insert_with(find).clone()
    }
}

/// The records of the training sets of a model: those that it was registered with, and those that its run used.
pub fn training_sets(meta: &Meta, model: &ModelState) -> BTreeSet<Hash> {
    let facts = match meta.ledger().record(&model.record) {
        Ok(Some(Record::Model(recorded))) => meta.run_facts(recorded.run).ok().flatten(),
        _ => None,
    };
    let inputs = facts.into_iter().flat_map(|facts| facts.inputs);
    let used = inputs.filter(|input| input.role == InputRole::Training).map(|input| input.record);
    used.chain(model.draft.datasets.iter().copied()).collect()
}

/// The view versions that a training set has read.
pub fn views_of<'m>(meta: &'m Meta, dataset: &DatasetState) -> Vec<&'m ViewDefinition> {
    let (draft, catalog) = (&dataset.draft, meta.catalog());
    let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
    let features =
        catalog.service(&draft.project, &service).into_iter().flat_map(|service| &service.features);
    let views: BTreeSet<_> = features.map(|feature| feature.view).collect();
    views.into_iter().filter_map(|view| catalog.view_by_id(view)).collect()
}

/// The training set with a record, unless it was removed.
pub(crate) fn dataset<'m>(meta: &'m Meta, record: &Hash) -> Option<&'m DatasetState> {
    meta.datasets().find(|dataset| dataset.record == *record)
}

pub(crate) fn title(model: &ModelState) -> String {
    format!("{}@v{}", model.draft.name, model.version)
}

/// The models with an alias that may depend on some views or training sets of a project. Those of other projects are not named, because
/// all readers of this one see the result. Blocks.
pub(crate) fn at_risk(node: &Node, project: &Name, views: &BTreeSet<Name>, datasets: &[Hash]) -> AtRisk {
    let live: Vec<ModelState> =
        node.meta().read().models().filter(|model| !model.aliases.is_empty()).cloned().collect();
    if live.is_empty() {
        return AtRisk::default();
    }
    let newest = |name: &Name| node.meta().read().catalog().view_versions(project, name).pop().cloned();
    let walk =
        |view: ViewDefinition| impact::downstream(node.meta(), Origin::View { view: &view, feature: None });
    let mut impacts: Vec<_> = views.iter().filter_map(newest).map(walk).collect();
    impacts.push(impact::downstream(node.meta(), Origin::Records(datasets)));
    let reads = |model: &&ModelState| impacts.iter().any(|impact| impact.may_affect(&model.record));
    let (own, others): (Vec<&ModelState>, Vec<&ModelState>) =
        live.iter().filter(reads).partition(|model| model.draft.project == *project);
    let cut = (own.len() > NAMED)
        .then(|| format!("only the first {NAMED} of {} models at risk are named", own.len()));
    let doubt = impacts.iter().find_map(Impact::incomplete);
    let hidden = match doubt {
        Some(doubt) => Some(format!("all live models count as at risk, because {doubt}")),
        None => (!others.is_empty()).then(|| "live models of other projects are at risk".to_owned()),
    };
    AtRisk {
        models: own.into_iter().take(NAMED).map(title).collect(),
        gaps: cut.into_iter().chain(hidden).collect(),
    }
}
