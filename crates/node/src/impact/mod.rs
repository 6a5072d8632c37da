//! The impact analysis: what depends on some rows or a feature, and what a record depends on (`docs/design/impact.md`).
//!
//! `dependencies` lists the edges of a record, `columns` maps features across an edge, `origin` finds the first records, and `walk`
//! decides what each edge passes on. `withdrawn` combines the walks of all withdrawals, and `searched` says where that of an erasure ends.
//! The ledger's `Walker` pages through a trace or a comparison, and asks `walk` at each record where to go on. `reads` says when the
//! records of one side of a comparison have read their inputs. `streamed` finds the seals that the offsets of a topic stand for.
//! `model_columns` follows the same edges up from a model, column by column, and `logs` leads it through logs of predictions.
//! `timed_datasets` spares the training sets whose labels could not read a load.
//!
//! Invariants:
//! - edges are matched without a wildcard, so a new kind does not compile until it has a rule in both directions;
//! - a walk that was cut off never answers [`Verdict::NotAffected`].
//!
//! All functions block, and lock the state for one record at a time. The caller must not hold that lock. No rows are read.

mod answers;
mod columns;
mod dependencies;
mod logs;
mod model_columns;
mod origin;
mod reads;
mod searched;
mod streamed;
mod timed_datasets;
mod walk;
mod withdrawn;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use lineate_ledger::{graph::Node, record::Kind};
use lineate_replica::Shared;
use lineate_state::{
    command::WithdrawnRows,
    meta::{LoadState, Meta},
};
use lineate_types::{Hash, ViewId};

pub use answers::upstream_of_rows;
pub use dependencies::{Dependencies, load_of};
pub use model_columns::{ColumnsBehind, ModelColumns, columns_parameter};
pub use origin::Origin;
pub use reads::{Period, Read, Reads};
pub use searched::views_keeping_keys_apart;
pub use streamed::{StreamedRows, streamed_from};
use walk::Walk;
pub use withdrawn::{WithdrawalImpact, WithdrawnInput, computed_from_withdrawn, withdrawals_behind};

/// Whether a record depends on the origin of a walk. A path has the least verdict of its edges, and a record the greatest of its paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// No path leads to it.
    NotAffected,
    /// The records do not settle it.
    Possibly(Doubt),
    /// The origin is among its recorded inputs, at some depth, and within the times that were read.
    Affected,
}

/// Why a record is only possibly affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Doubt {
    CutOff,
    ManyWithdrawals,
    Damaged,
    UnrecordedWrite,
    UnrecordedRead,
    UnknownColumns,
    LaterInput,
    SameRun,
    OnlyTested,
    Held,
    NotRecomputed,
    NotSearched,
}

/// The result of a walk.
#[derive(Debug, Default)]
pub struct Impact {
    reached: BTreeMap<Hash, Reached>,
    views: BTreeMap<ViewId, BTreeSet<String>>,
    readers: BTreeSet<Hash>,
    computed_loads: BTreeSet<Hash>,
    written_views: BTreeMap<ViewId, Verdict>,
    /// Whether the walk has followed definitions, so that all loads of the reached views count as reached.
    has_all_rows_of_views: bool,
    incomplete: Option<Doubt>,
}

/// A record that a walk has reached.
#[derive(Debug, Clone)]
pub struct Reached {
    /// The record.
    pub node: Node,
    /// Never [`Verdict::NotAffected`].
    pub verdict: Verdict,
    /// The least number of edges from the origin.
    pub depth: u32,
}

/// What a column of a view depends on.
#[derive(Debug)]
pub struct ColumnTrace {
    /// The links that definitions and fills state, nearest first.
    pub steps: Vec<ColumnStep>,
    /// The views that it may depend on by any of their columns, oldest first.
    pub possible: Vec<(Node, Doubt)>,
    /// Why some may be missing, if they may.
    pub incomplete: Option<Doubt>,
}

/// A column of a view depends on a column of another one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColumnStep {
    /// The view.
    pub view: ViewId,
    /// Its column.
    pub column: String,
    /// The other view.
    pub source_view: ViewId,
    /// The column there.
    pub source: String,
}

/// Finds what depends on an origin.
pub fn downstream(meta: &Shared<Meta>, origin: Origin<'_>) -> Impact {
    let size = meta.read().ledger().size();
    Walk::down(meta, &mut Dependencies::at(size), origin)
}

/// Finds what a record depends on. A view or service depends on all its rows, and a run on all that it has reported.
/// The result lacks the loads and seals that have only files behind them, and these files, but has their views.
pub fn upstream(meta: &Shared<Meta>, record: Hash) -> Impact {
    let size = meta.read().ledger().size();
    Walk::up(meta, &mut Dependencies::at(size), record)
}

/// Finds what a key or feature of the view with this record depends on.
pub fn upstream_of_column(meta: &Shared<Meta>, view: Hash, column: &str) -> ColumnTrace {
    let size = meta.read().ledger().size();
    Walk::up_from_column(meta, &mut Dependencies::at(size), view, column)
}

/// Like [`downstream`] for each of some records, in their order.
pub fn downstream_of_each(meta: &Shared<Meta>, records: Vec<Hash>) -> impl Iterator<Item = (Hash, Impact)> {
    let mut dependencies = Dependencies::at(meta.read().ledger().size());
    records
        .into_iter()
        .map(move |record| (record, Walk::down(meta, &mut dependencies, Origin::Records(&[record]))))
}

/// The other loads that stand for the rows of a load, and at which its withdrawal starts too: those of the same command, with held rows or
/// for other versions of the view, and a refresh and its copy. For the offsets of a topic, the other seals with rows of the same writes.
pub fn loads_beside(meta: &Meta, record: Hash) -> Vec<Hash> {
    if let Ok(Some(streamed)) = streamed_from(meta, record) {
        return streamed.others;
    }
    let Some((id, _)) = load_of(meta, record) else { return Vec::new() };
    let id = meta.load_or_copy(id);
    let of_command = meta.loads_with(id).into_iter().flatten().map(|(_, load)| load);
    let original = meta.copied_refresh(id).and_then(|original| meta.load(original));
    of_command.chain(original).map(|load| load.record).filter(|other| *other != record).collect()
}

/// Names some rows, such as `load:flights/l2` or `pushes to view:flights/weather`.
pub fn title_of_rows(meta: &Meta, rows: &WithdrawnRows) -> String {
    match rows {
        WithdrawnRows::Load(id) => {
            let node = meta.load(*id).and_then(|load| meta.ledger().graph().node(load.record));
            node.map_or_else(|| format!("load:l{}", id.0), |node| node.title())
        }
        WithdrawnRows::Rewritten { .. } => "rows that a replay has rewritten".to_owned(),
        WithdrawnRows::Pushed { views, .. } => {
            let node = views.first().and_then(|view| meta.ledger().graph().node(meta.view_record(*view)?));
            let view = node.and_then(|node| Some(format!("view:{}/{}", node.project?, node.name?)));
            format!("pushes to {}", view.as_deref().unwrap_or("a removed view"))
        }
    }
}

impl Impact {
    /// The answer for one record.
    pub fn verdict(&self, record: &Hash) -> Verdict {
        let unreached = self.incomplete.map_or(Verdict::NotAffected, Verdict::Possibly);
        self.reached.get(record).map_or(unreached, |reached| reached.verdict)
    }

    /// Whether a record is affected, or possibly so.
    pub fn may_affect(&self, record: &Hash) -> bool {
        self.verdict(record) != Verdict::NotAffected
    }

    /// Whether a training set or a load has itself read a reached load or seal, and not only the result of a query or run.
    pub fn has_read_rows(&self, record: &Hash) -> bool {
        self.readers.contains(record)
    }

    /// Whether the walk has reached a load. A walk from a view does not list the loads of the views that it reaches.
    pub fn has_load(&self, load: &LoadState) -> bool {
        self.reached.contains_key(&load.record)
            || (self.has_all_rows_of_views && self.views.contains_key(&load.view))
    }

    /// Whether a load was computed from reached rows. Those that an erasure starts at only have the rows themselves.
    pub fn is_computed_load(&self, record: &Hash) -> bool {
        self.computed_loads.contains(record)
    }

    /// Why records may be missing, if they may.
    pub fn incomplete(&self) -> Option<Doubt> {
        self.incomplete
    }

    /// The reached records of a kind, including removed ones, oldest first.
    pub fn of_kind(&self, kind: Kind) -> Vec<&Reached> {
        let mut found: Vec<&Reached> =
            self.reached.values().filter(|one| one.node.kind == Some(kind)).collect();
        found.sort_by_key(|one| one.node.seq);
        found
    }

    /// The reached view versions, with the names of their reached features. These are all, unless the origin is a feature.
    pub fn views(&self) -> &BTreeMap<ViewId, BTreeSet<String>> {
        &self.views
    }
}

impl Verdict {
    /// The reason, if the record is only possibly affected.
    pub fn doubt(self) -> Option<Doubt> {
        match self {
            Self::Possibly(doubt) => Some(doubt),
            Self::NotAffected | Self::Affected => None,
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CutOff => "the lineage is too large to follow to its end",
            Self::ManyWithdrawals => "only the first withdrawals that reach a record are followed",
            Self::Damaged => "a lineage record is damaged, which `lineate verify` reports",
            Self::UnrecordedWrite => {
                "a run or link names a view as its output, but not the rows that it wrote"
            }
            Self::UnrecordedRead => {
                "a run or link names a view or service as an input, but not the rows that it read"
            }
            Self::UnknownColumns => "a query or run does not record which columns it read",
            Self::LaterInput => "a run reported its inputs only after it had registered the model",
            Self::SameRun => "a training set was made in a run that had read another one",
            Self::OnlyTested => "a run used the rows only as a test set",
            Self::Held => "held rows only count once they are released",
            Self::NotRecomputed => "a refresh, fill, query or run read the view before these rows arrived",
            Self::NotSearched => "the result of a query or run cannot be searched for the key",
        })
    }
}
