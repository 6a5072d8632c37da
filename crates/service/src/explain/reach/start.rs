//! The rows that a recall names.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use lineate_node::impact;
use lineate_proto::v1::{RecallPredictionsRequest, RecallRequest};
use lineate_state::{
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_training::Corrections;
use lineate_types::{Hash, HistoryId, TimestampUs, ViewDefinition, WithdrawnSpan};

use crate::{App, Error, Result, lineage};

/// The most nodes that one request can name.
const MOST_NODES: usize = 1_000;

/// Where the walk of a recall starts.
#[derive(Clone)]
pub(super) struct Start {
    /// Loads and seals.
    pub(super) records: BTreeSet<Hash>,
    /// Why each of the loads is among the records.
    pub(super) causes: BTreeMap<Hash, Cause>,
    pub(super) pushes: Vec<PushedRows>,
    /// The first commit time of all the rows.
    pub(super) first: TimestampUs,
}

/// Why a load is left out. If several causes apply, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// It is withdrawn, and the request does not name it.
    Withdrawn,
    /// The request names its view and a period. It stays if it replaces another load of that period.
    InPeriod,
    Named,
}

/// The rows that were pushed to some histories with some commit times.
#[derive(Clone)]
pub(super) struct PushedRows {
    pub(super) histories: BTreeSet<HistoryId>,
    pub(super) commits: RangeInclusive<TimestampUs>,
}

/// The nodes that a request names. There is at least one, which is empty if the request names none.
pub(in crate::explain) fn nodes_of(request: &RecallPredictionsRequest) -> Vec<&String> {
    let single = Some(&request.node).filter(|node| !node.is_empty() || request.nodes.is_empty());
    single.into_iter().chain(&request.nodes).collect()
}

impl Start {
    pub(super) fn of_request(
        app: &App,
        request: &RecallPredictionsRequest,
        now: TimestampUs,
    ) -> Result<Self> {
        let nodes = nodes_of(request);
        if nodes.len() > MOST_NODES {
            return Err(Error::Invalid(format!(
                "a recall takes at most {MOST_NODES} loads; name their view and a time instead"
            )));
        }
        let mut start = Self {
            records: BTreeSet::new(),
            causes: BTreeMap::new(),
            pushes: Vec::new(),
            first: TimestampUs::MAX,
        };
        for node in nodes {
            let request = RecallRequest { node: node.clone(), since_us: request.since_us };
            let (corrections, named) = lineage::recall::corrections(app, &request, now)?;
            start.add_node(&app.node().meta().read(), &corrections, &named)?;
        }
        Ok(start)
    }

    /// `named` are the records that the node stands for. There are none for a view.
    fn add_node(&mut self, meta: &Meta, corrections: &Corrections, named: &[Hash]) -> Result<()> {
        let Corrections { project, view, after, up_to } = corrections;
        let commits = TimestampUs(after.0.saturating_add(1))..=*up_to;
        self.first = self.first.min(*commits.start());
        self.records.extend(named);
        if let Some(load) = named.last().filter(|record| impact::load_of(meta, **record).is_some()) {
            for record in named.iter().copied().chain(impact::loads_beside(meta, *load)) {
                self.add_load(record, Cause::Named);
            }
            return Ok(());
        }

        // One write feeds all versions of a view, and the view with its held rows.
        let is_fed = |other: &&ViewDefinition| {
            other.project == *project && (other.name == *view || holds_rows_of(other) == Some(view.as_str()))
        };
        let histories: BTreeSet<HistoryId> =
            meta.catalog().every_view().filter(is_fed).map(|fed| fed.history).collect();
        for (_, load) in meta.loads().filter(|_| named.is_empty()) {
            if histories.contains(&load.history) && commits.contains(&load.commit_time) {
                self.add_load(load.record, Cause::InPeriod);
            }
        }
        self.add_pushes(meta, PushedRows { histories, commits })
    }

    pub(super) fn add_load(&mut self, record: Hash, cause: Cause) {
        self.records.insert(record);
        let known = self.causes.entry(record).or_insert(cause);
        *known = cause.max(*known);
    }

    pub(super) fn add_pushes(&mut self, meta: &Meta, pushed: PushedRows) -> Result<()> {
        let (first, last) = (*pushed.commits.start(), *pushed.commits.end());
        self.records.extend(meta.records_withdrawn_by(&Withdrawal {
            at: TimestampUs::MAX,
            rows: WithdrawnRows::Pushed { views: Vec::new(), first, last },
            spans: pushed.histories.iter().map(|history| (*history, Vec::new())).collect(),
            record: None,
            kind: None,
        })?);
        self.first = self.first.min(first);
        self.pushes.push(pushed);
        Ok(())
    }

    /// The first commit time from which the pushed rows of a history are meant, if some are.
    pub(super) fn first_push_to(&self, history: HistoryId) -> Option<TimestampUs> {
        let pushes = self.pushes.iter().filter(|pushed| pushed.histories.contains(&history));
        pushes.map(|pushed| *pushed.commits.start()).min()
    }
}

impl PushedRows {
    /// The pushed rows that have no record yet, as a planned withdrawal. `None` if there are none.
    pub(super) fn unsealed_rows(&self, app: &App) -> Option<Withdrawal> {
        let at = TimestampUs::MAX;
        let mut spans: BTreeMap<HistoryId, Vec<WithdrawnSpan>> = BTreeMap::new();
        let stored = app.node().rows().read();
        for history in &self.histories {
            let Some(runs) = stored.history(*history) else { continue };
            for (_, run) in runs.unsealed() {
                let first = run.summary.first_commit.max(*self.commits.start());
                let last = run.summary.last_commit.min(*self.commits.end());
                if first <= last {
                    spans.entry(*history).or_default().push(WithdrawnSpan { first, last, at });
                }
            }
        }
        let first = spans.values().flatten().map(|span| span.first).min()?;
        let rows = WithdrawnRows::Pushed { views: Vec::new(), first, last: *self.commits.end() };
        Some(Withdrawal { at, rows, spans, record: None, kind: None })
    }
}
