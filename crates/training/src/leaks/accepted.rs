//! Adds findings to a report, as open ones or as those that a view or the service accepts.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::ServicePlan;
use lineate_state::{
    catalog::watches::{AcceptedLeak, Acceptor, LeakKind},
    meta::Meta,
};
use lineate_types::{Name, Phrase, TimestampUs, phrase};

use super::{
    Certainty, Leak, LeakFinding, LeakSearch,
    read_view::{ReadFeature, ReadView},
    report::listed,
};

/// What a service and its views accept at present.
pub(super) struct Acceptances {
    of_service: Vec<Acceptance>,
    /// By the alias of the view.
    of_views: BTreeMap<Name, Vec<Acceptance>>,
    /// What the events of a view of aggregates accept, by the alias of that view.
    of_events: BTreeMap<Name, Vec<Acceptance>>,
}

struct Acceptance {
    leak: AcceptedLeak,
    /// When it was applied with its present reason.
    commit_time: TimestampUs,
}

/// A cause, before its findings are divided into open and accepted ones.
pub(super) struct LeakCause<'a> {
    pub(super) kind: LeakKind,
    pub(super) certainty: Certainty,
    /// Says what is wrong, given the hits that the message is about. It has no full stop.
    pub(super) problem: &'a dyn Fn(&[&RuleHit<'_>]) -> String,
    /// Whole sentences.
    pub(super) cure: Phrase,
}

/// What a rule has found for one feature, or for the split.
pub(super) struct RuleHit<'a> {
    pub(super) subject: HitSubject<'a>,
    /// See [`LeakFinding::column`].
    pub(super) column: Option<String>,
    pub(super) labels: u64,
    /// For `restated`: the commit time of the last write that has caused it. An earlier acceptance does not cover it.
    pub(super) written_at: Option<TimestampUs>,
}

#[derive(Clone, Copy)]
pub(super) enum HitSubject<'a> {
    /// A feature of a view, and all columns of the training set that follow from it.
    Input(&'a ReadView<'a>, &'a ReadFeature),
    /// One column of the training set. A stored one has the alias of its view, and its name there.
    Output(&'a str, Option<(&'a Name, &'a Name)>),
    Split,
}

impl Acceptances {
    pub(super) fn of(meta: &Meta, plan: &ServicePlan) -> Self {
        let consumer = &plan.service.project;
        let accepted_by = |project: &Name, acceptor: Acceptor, name: &Name| -> Vec<Acceptance> {
            let accepted = meta.catalog().accepted_leaks(project, acceptor, name);
            let acceptance = |(leak, record): (&AcceptedLeak, _)| {
                let mut leak = leak.clone();
                // The reason of another project can name what it does not share.
                if project != consumer {
                    leak.why = format!("project `{project}` accepts it");
                }
                Some(Acceptance { leak, commit_time: meta.ledger().entry(&record)?.commit_time })
            };
            accepted.filter_map(acceptance).collect()
        };

        let (mut of_views, mut of_events) = (BTreeMap::new(), BTreeMap::new());
        for read in &plan.views {
            let view = &read.view;
            of_views.insert(read.alias.clone(), accepted_by(&view.project, Acceptor::View, &view.name));
            let events = view.aggregates().and_then(|windows| meta.catalog().view_by_id(windows.events));
            if let Some(events) = events {
                of_events
                    .insert(read.alias.clone(), accepted_by(&view.project, Acceptor::View, &events.name));
            }
        }
        Self { of_service: accepted_by(consumer, Acceptor::Service, &plan.service.name), of_views, of_events }
    }

    /// Returns why a hit is accepted for one of its columns in the training set, if it is.
    pub(super) fn reason(&self, kind: LeakKind, hit: &RuleHit<'_>, output: Option<&str>) -> Option<&str> {
        // The names under which the service, the view and its events know the feature.
        let mut in_service: Vec<&str> = output.into_iter().collect();
        let mut candidates: Vec<(Option<&Vec<Acceptance>>, Vec<&str>)> = Vec::new();
        match hit.subject {
            HitSubject::Input(view, feature) => {
                let alias = &view.plan.alias;
                in_service.push(&feature.column);
                candidates.push((self.of_views.get(alias), vec![feature.name.as_str()]));
                let inputs = feature.inputs.iter().map(Name::as_str);
                // Of the columns that an aggregate reads, only the one that shows the leak counts.
                let shown =
                    inputs.filter(|input| kind != LeakKind::Restated || hit.column.as_deref() == Some(input));
                candidates.push((self.of_events.get(alias), shown.collect()));
            }
            HitSubject::Output(_, Some((alias, feature))) => {
                candidates.push((self.of_views.get(alias), vec![feature.as_str()]));
            }
            HitSubject::Output(_, None) | HitSubject::Split => {}
        }
        candidates.insert(0, (Some(&self.of_service), in_service));

        candidates.into_iter().find_map(|(acceptances, names)| {
            let covers = |Acceptance { leak, commit_time }: &&Acceptance| {
                leak.kind == kind
                    && leak.feature.as_deref().is_none_or(|feature| names.contains(&feature))
                    && hit.written_at.is_none_or(|written| written <= *commit_time)
            };
            acceptances?.iter().find(covers).map(|acceptance| acceptance.leak.why.as_str())
        })
    }

    /// Whether a kind is accepted for all features of a view, or for the split.
    pub(super) fn cover_all<'a>(
        &self,
        kind: LeakKind,
        mut subjects: impl Iterator<Item = HitSubject<'a>>,
    ) -> bool {
        subjects.all(|subject| self.reason(kind, &RuleHit::new(subject, None, 0), None).is_some())
    }
}

impl<'a> RuleHit<'a> {
    pub(super) fn new(subject: HitSubject<'a>, column: Option<&str>, labels: u64) -> Self {
        Self { subject, column: column.map(str::to_owned), labels, written_at: None }
    }

    /// The greatest number of labels that one of some hits has.
    pub(super) fn most_labels(hits: &[&RuleHit<'_>]) -> u64 {
        hits.iter().map(|hit| hit.labels).max().unwrap_or(0)
    }

    /// The columns of the training set that it affects. The split is one `None`.
    fn outputs(&self) -> Vec<Option<&'a str>> {
        match self.subject {
            HitSubject::Input(_, feature) => {
                feature.outputs.iter().map(|output| Some(output.as_str())).collect()
            }
            HitSubject::Output(column, _) => vec![Some(column)],
            HitSubject::Split => vec![None],
        }
    }
}

impl LeakSearch<'_> {
    /// Adds a cause with its hits, which are of one view. There may be none.
    pub(super) fn add(&mut self, cause: &LeakCause<'_>, hits: &[RuleHit<'_>]) {
        let findings = hits.iter().flat_map(|hit| hit.outputs().into_iter().map(move |output| (hit, output)));
        let findings = findings.map(|(hit, output)| {
            let why = self.acceptances.reason(cause.kind, hit, output).map(str::to_owned);
            let (feature, column) = (output.map(str::to_owned), hit.column.clone());
            (hit, LeakFinding { feature, column, labels: hit.labels, why })
        });
        let (mut open, mut accepted): (Vec<_>, Vec<_>) =
            findings.partition(|(_, finding)| finding.why.is_none());

        // A feature with several inputs has one finding, which is open if any input is.
        let mut seen = BTreeSet::new();
        open.retain(|(_, finding)| seen.insert(finding.feature.clone()));
        accepted.retain(|(_, finding)| seen.insert(finding.feature.clone()));
        self.report.leaks.extend(cause.leak(open, Some(&cause.cure)));
        self.report.accepted.extend(cause.leak(accepted, None));
    }
}

impl LeakCause<'_> {
    /// `None` without findings.
    fn leak(&self, findings: Vec<(&RuleHit<'_>, LeakFinding)>, cure: Option<&Phrase>) -> Option<Leak> {
        let (hits, findings): (Vec<&RuleHit<'_>>, Vec<LeakFinding>) = findings.into_iter().unzip();
        let (view, affected) = match hits.first()?.subject {
            HitSubject::Input(view, _) => {
                let features = listed(findings.iter().filter_map(|finding| finding.feature.as_deref()));
                (Some(&view.plan.alias), format!(" It affects {features}."))
            }
            HitSubject::Output(_, stored) => (stored.map(|(alias, _)| alias), String::new()),
            HitSubject::Split => (None, String::new()),
        };
        let problem = phrase!("{}.{affected}", (self.problem)(&hits));
        let message = Phrase::join([&problem].into_iter().chain(cure.filter(|cure| !cure.is_empty())), " ");
        Some(Leak {
            kind: self.kind,
            certainty: self.certainty,
            view: view.map(Name::to_string),
            message,
            findings,
        })
    }
}
