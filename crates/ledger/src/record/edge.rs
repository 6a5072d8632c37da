//! The edges of records: the inputs that a record refers to, with relations of W3C PROV.

use std::collections::BTreeSet;

use lineate_types::Hash;

use super::{
    Assertion, Collection, Dataset, Erasure, Evaluation, Kind, Link, Load, Model, Promotion, Record, Run,
    RunEvent, Seal, Service, SigningKey, Source, View,
};
use crate::canonical::words;

/// The relation of a record to an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The activity read the target.
    Used,
    /// The record was created by the target, an activity.
    WasGeneratedBy,
    /// The activity created the target.
    Generated,
    /// The activity is a part of the target.
    PartOf,
    /// The record contains data of the target.
    WasDerivedFrom,
    /// The record is the next version of the target.
    WasRevisionOf,
    /// The target is a member of the record.
    HadMember,
    /// The record was created according to the target, a definition.
    HadPlan,
    /// The record contains some of the rows of the target.
    SpecializationOf,
    /// The record describes the target.
    About,
    /// The record ended the use of the target.
    Invalidated,
    /// The target, an agent, is responsible for this entity.
    WasAttributedTo,
    /// The target, an agent, carried out this activity.
    WasAssociatedWith,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 13] = [
        Self::Used,
        Self::WasGeneratedBy,
        Self::Generated,
        Self::PartOf,
        Self::WasDerivedFrom,
        Self::WasRevisionOf,
        Self::HadMember,
        Self::HadPlan,
        Self::SpecializationOf,
        Self::About,
        Self::Invalidated,
        Self::WasAttributedTo,
        Self::WasAssociatedWith,
    ];

    /// Returns the name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Used => "used",
            Self::WasGeneratedBy => "was_generated_by",
            Self::Generated => "generated",
            Self::PartOf => "part_of",
            Self::WasDerivedFrom => "was_derived_from",
            Self::WasRevisionOf => "was_revision_of",
            Self::HadMember => "had_member",
            Self::HadPlan => "had_plan",
            Self::SpecializationOf => "specialization_of",
            Self::About => "about",
            Self::Invalidated => "invalidated",
            Self::WasAttributedTo => "was_attributed_to",
            Self::WasAssociatedWith => "was_associated_with",
        }
    }

    /// Returns true if the target is an agent, identified by the commitment to its name.
    pub const fn is_agency(self) -> bool {
        matches!(self, Self::WasAttributedTo | Self::WasAssociatedWith)
    }

    /// Returns true if the target is an ancestor of the record. Some targets had no influence on the record: the
    /// promotion that it replaced, the outputs of a run, and the parent of a run.
    pub const fn is_ancestry(self) -> bool {
        !self.is_agency() && !matches!(self, Self::Invalidated | Self::Generated | Self::PartOf)
    }
}

words!(Role, "relation");

/// An edge from a record to an earlier one or to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Edge {
    /// The relation.
    pub role: Role,
    /// The id of a record, or the commitment to the name of an agent.
    pub target: Hash,
}

/// Returns the kinds of records that `kind` may refer to in this role; `None` means any kind. Agents are not records.
pub(crate) const fn allowed(kind: Kind, role: Role) -> Option<&'static [Kind]> {
    match (kind, role) {
        (Kind::View, Role::WasRevisionOf | Role::WasDerivedFrom) => Some(&[Kind::View]),
        (Kind::Service, Role::HadMember) => Some(&[Kind::View]),
        (Kind::Load | Kind::Seal, Role::SpecializationOf) => Some(&[Kind::View]),
        (Kind::Source | Kind::Load | Kind::Dataset | Kind::Model, Role::WasGeneratedBy) => {
            Some(&[Kind::Run, Kind::RunEvent])
        }
        (Kind::Seal, Role::WasDerivedFrom) => Some(&[Kind::Source]),
        (Kind::Dataset, Role::HadPlan) => Some(&[Kind::Service, Kind::View]),
        (Kind::Load | Kind::Dataset, Role::WasDerivedFrom) => {
            Some(&[Kind::Source, Kind::Load, Kind::Seal, Kind::Collection])
        }
        (Kind::Run | Kind::RunEvent, Role::PartOf) | (Kind::RunEvent, Role::About) => Some(&[Kind::Run]),
        (Kind::RunEvent, Role::WasRevisionOf) => Some(&[Kind::RunEvent]),
        (Kind::Evaluation, Role::Used) => Some(&[Kind::Model, Kind::Dataset]),
        (Kind::Promotion, Role::Used) => Some(&[Kind::Model]),
        (Kind::Promotion, Role::Invalidated) => Some(&[Kind::Promotion]),
        (Kind::Assertion, Role::WasRevisionOf) => Some(&[Kind::Assertion]),
        (Kind::Collection, Role::HadMember) => Some(&[Kind::Load, Kind::Seal, Kind::Collection]),
        (Kind::SigningKey, Role::WasRevisionOf) => Some(&[Kind::Genesis, Kind::SigningKey]),
        _ => None,
    }
}

/// Returns the distinct edges of a record in the order of its fields.
pub(super) fn of(record: &Record) -> Vec<Edge> {
    let mut edges = Vec::new();
    let mut seen = BTreeSet::new();
    let mut add = |role, target: Hash| {
        let edge = Edge { role, target };
        if seen.insert(edge) {
            edges.push(edge);
        }
    };
    match record {
        Record::Genesis(_) => {}
        // Not even to its principal: a trace from that agent would reach it.
        Record::Access(_) => return Vec::new(),
        Record::Source(Source { run, .. }) => run.iter().for_each(|run| add(Role::WasGeneratedBy, *run)),
        Record::View(View { previous, inputs, .. }) => {
            previous.iter().for_each(|previous| add(Role::WasRevisionOf, *previous));
            inputs.iter().flatten().for_each(|input| add(Role::WasDerivedFrom, *input));
        }
        Record::Service(Service { views, .. }) => {
            views.iter().for_each(|view| add(Role::HadMember, *view));
        }
        Record::Load(Load { view, sources, run, .. }) => {
            add(Role::SpecializationOf, *view);
            sources.iter().for_each(|source| add(Role::WasDerivedFrom, *source));
            run.iter().for_each(|run| add(Role::WasGeneratedBy, *run));
        }
        Record::Seal(Seal { view, earlier_views, agents, sources, .. }) => {
            add(Role::SpecializationOf, *view);
            earlier_views.iter().for_each(|view| add(Role::SpecializationOf, *view));
            agents.keys().for_each(|agent| add(Role::WasAttributedTo, agent.0));
            sources.iter().flatten().for_each(|source| add(Role::WasDerivedFrom, *source));
        }
        Record::Dataset(Dataset { service, views, spine, inputs, run, .. }) => {
            add(Role::HadPlan, *service);
            views.iter().for_each(|view| add(Role::HadPlan, *view));
            spine.sources().chain(inputs.iter().copied()).for_each(|input| add(Role::WasDerivedFrom, input));
            run.iter().for_each(|run| add(Role::WasGeneratedBy, *run));
        }
        Record::Run(Run { parent, inputs, .. }) => {
            parent.iter().for_each(|parent| add(Role::PartOf, *parent));
            inputs.iter().for_each(|input| add(Role::Used, input.record));
        }
        Record::RunEvent(RunEvent { run, previous, inputs, outputs, parent, .. }) => {
            add(Role::About, *run);
            previous.iter().for_each(|previous| add(Role::WasRevisionOf, *previous));
            inputs.iter().for_each(|input| add(Role::Used, input.record));
            outputs.iter().for_each(|output| add(Role::Generated, *output));
            parent.iter().for_each(|parent| add(Role::PartOf, *parent));
        }
        Record::Model(Model { run, .. }) => add(Role::WasGeneratedBy, *run),
        Record::Evaluation(Evaluation { model, dataset, .. }) => {
            add(Role::Used, *model);
            dataset.iter().for_each(|dataset| add(Role::Used, *dataset));
        }
        Record::Promotion(Promotion { model, previous, .. }) => {
            add(Role::Used, *model);
            previous.iter().for_each(|previous| add(Role::Invalidated, *previous));
        }
        Record::Assertion(Assertion { about, replaces, review, .. }) => {
            add(Role::About, *about);
            replaces.iter().for_each(|replaced| add(Role::WasRevisionOf, *replaced));
            // An agent that is not in the graph could not be found to erase its name.
            let approvers = review.iter().flat_map(|review| &review.approvers);
            approvers.for_each(|approver| add(Role::WasAttributedTo, approver.0));
        }
        Record::Erasure(Erasure { about, .. }) => add(Role::About, *about),
        Record::Link(Link { from, to, .. }) => {
            add(Role::About, *from);
            add(Role::About, *to);
        }
        Record::Collection(Collection { members, .. }) => {
            members.iter().for_each(|member| add(Role::HadMember, *member));
        }
        Record::SigningKey(SigningKey { previous, .. }) => {
            previous.iter().for_each(|previous| add(Role::WasRevisionOf, *previous));
        }
    }
    if let Some(principal) = record.principal() {
        let activity = record.kind().is_activity();
        add(if activity { Role::WasAssociatedWith } else { Role::WasAttributedTo }, principal.0);
    }
    edges
}
