//! Finds the definitions of features that a model version must be evaluated on.

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    record::{InputRole, Kind},
};
use lineate_node::{Node, impact::upstream};
use lineate_state::meta::{DatasetState, Meta, ModelState};
use lineate_types::{Hash, ServiceDefinition, VersionedName};

use crate::{models, monitor::redefined_in};

/// The definitions of a version, compared with those of a gate's test set.
pub(super) struct OwnDefinitions {
    /// Another set can stand in for the test set if it was made with one of these.
    services: Vec<ServiceDefinition>,
    /// Which features the test set defines in another way, with advice.
    pub(super) redefined: Option<String>,
    /// A warning if only some of the version's sets agree with the test set.
    pub(super) ambiguity: Option<String>,
}

impl OwnDefinitions {
    /// `by` says in the advice who must evaluate. Blocks.
    pub(super) fn of(node: &Node, model: &ModelState, test: &DatasetState, by: &str) -> Self {
        // A run that reads the test set has it among its inputs, and the test set always agrees with itself.
        let mut sets = sets_behind(node, model, test.record);
        let has_test_set = sets.remove(&test.record);
        let is_assumed = sets.is_empty() && !has_test_set;
        let mut services = if is_assumed {
            // Such a version is served by naming a service, which gives the newest version.
            Vec::from_iter(newer_service(&node.meta().read(), test))
        } else {
            services_of(&node.meta().read(), sets)
        };

        let title = models::title(model);
        let tested = super::test_rows::title(test, None);
        if let Some((service, features)) = redefined_in(node, test, &services) {
            let origin =
                if is_assumed { "records no training set, so it counts as trained" } else { "was trained" };
            let register = if is_assumed { ", or register it with its training set" } else { "" };
            let advice = format!(
                "{title} {origin} on {service}, and {tested} has another definition of {features}; create a training set with the \
                 labels, split and time mode of {tested} and the service {service}, and evaluate it on that{by}{register}, or give \
                 the gate a new test set"
            );
            return Self { services, redefined: Some(advice), ambiguity: None };
        }

        let differing = services.chunks(1).find_map(|service| redefined_in(node, test, service));
        let ambiguity = differing.map(|(service, features)| {
            format!(
                "{title} also has a set of {service}, which defines {features} differently than {tested}; serve it with the service \
                 that it was evaluated on"
            )
        });
        if has_test_set {
            services.extend(services_of(&node.meta().read(), [test.record]));
        }
        Self { services, redefined: None, ambiguity }
    }

    /// Whether a set was made with one of the version's services.
    pub(super) fn has_service_of(&self, set: &DatasetState) -> bool {
        let of_set = (&set.draft.project, &set.draft.service, set.draft.service_version);
        self.services.iter().any(|service| (&service.project, &service.name, service.version) == of_set)
    }
}

/// The records of the sets that a version may have learned from. Blocks.
fn sets_behind(node: &Node, model: &ModelState, test: Hash) -> BTreeSet<Hash> {
    let mut named = models::training_sets(&node.meta().read(), model);
    named.retain(|id| node.meta().read().ledger().entry(id).is_some_and(|entry| entry.kind == Kind::Dataset));
    if named.iter().any(|set| *set != test) {
        return named;
    }

    // Its rows can have come through a query, a link, or an input with another role.
    let lineage = upstream(node.meta(), model.record);
    let mut sets: BTreeSet<Hash> = lineage.of_kind(Kind::Dataset).iter().map(|set| set.node.id).collect();
    sets.extend(&named);
    if !sets.contains(&test) {
        return sets;
    }

    // It may really have learned from the test set. Sets that are in its lineage for another reason say nothing against that.
    if lineage.of_kind(Kind::Model).iter().any(|base| base.node.id != model.record) {
        return BTreeSet::from([test]);
    }
    for behind_test in upstream(node.meta(), test).of_kind(Kind::Dataset) {
        sets.remove(&behind_test.node.id);
    }
    if named.contains(&test) {
        let unlearned = inputs_in_other_roles(&node.meta().read(), model);
        sets.retain(|set| !unlearned.contains(set));
    }
    sets.insert(test);
    sets
}

/// What the run of a version has used for something else than training.
fn inputs_in_other_roles(meta: &Meta, model: &ModelState) -> BTreeSet<Hash> {
    let Ok(Some(Record::Model(recorded))) = meta.ledger().record(&model.record) else {
        return BTreeSet::new();
    };
    let inputs = meta.run_facts(recorded.run).ok().flatten().into_iter().flat_map(|facts| facts.inputs);
    inputs.filter(|input| input.role != InputRole::Training).map(|input| input.record).collect()
}

/// The services of some sets. The ledger also has those of removed sets.
fn services_of(meta: &Meta, sets: impl IntoIterator<Item = Hash>) -> Vec<ServiceDefinition> {
    let name_of_service = |set: Hash| {
        let Record::Dataset(recorded) = meta.ledger().record(&set).ok()?? else { return None };
        let service = meta.ledger().graph().node(recorded.service)?;
        Some((service.project?, service.name?, service.version?))
    };
    let names: BTreeSet<_> = sets.into_iter().filter_map(name_of_service).collect();
    let is_named = |service: &&ServiceDefinition| {
        names.contains(&(service.project.clone(), service.name.clone(), service.version))
    };
    meta.catalog().every_service().filter(is_named).cloned().collect()
}

/// The newest version of the service of a set, unless the set was made with it.
fn newer_service(meta: &Meta, set: &DatasetState) -> Option<ServiceDefinition> {
    let name = VersionedName { name: set.draft.service.clone(), version: None };
    let newest = meta.catalog().service(&set.draft.project, &name).ok()?;
    (newest.version > set.draft.service_version).then(|| newest.clone())
}
