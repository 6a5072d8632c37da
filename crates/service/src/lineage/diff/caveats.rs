//! Finds where two sides may have got other data although they name the same records.
//!
//! Invariant: if the data differs, then a load, seal, source or training set is on one side only, or there is a caveat. Training sets with
//! the same name or in the same place are compared by the hashes of their values, or have a caveat.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Record,
    graph::{Diff, Direction, Node, counted},
    record::{Kind, Role},
};
use lineate_node::impact::{Period, Read, Reads};
use lineate_types::{Hash, HistoryId, TimestampUs};

use super::may_read;
use crate::App;

/// The columns that a caveat names. More are only counted.
const NAMED_COLUMNS: usize = 10;
const HIDDEN: &str = "it is in a project that you cannot read, so it was not compared";

/// The caveats of a comparison.
pub(super) struct Caveats<'a> {
    app: &'a App,
    size: u64,
    found: BTreeSet<(Hash, String)>,
    pub(super) is_cut_off: bool,
}

impl<'a> Caveats<'a> {
    /// Those about what the records of one side have read. A compared or paired record counts even if the other side was made from it.
    pub(super) fn of_reads(app: &'a App, size: u64, diff: &Diff) -> Self {
        let [left_end, right_end] = [&diff.a, &diff.b].map(|node| {
            let meta = app.node().meta().read();
            let last_event =
                meta.ledger().last_of_run(&node.id).and_then(|id| meta.ledger().graph().node(id));
            last_event.unwrap_or_else(|| node.clone())
        });
        let [of_left, of_right] =
            [&left_end, &right_end].map(|node| (left_end.id != right_end.id).then_some(node));
        let left: Vec<&Node> =
            diff.only_a.iter().chain(diff.changed.iter().map(|pair| &pair.0)).chain(of_left).collect();
        let right: Vec<&Node> =
            diff.only_b.iter().chain(diff.changed.iter().map(|pair| &pair.1)).chain(of_right).collect();
        let own: BTreeSet<Hash> = left.iter().chain(&right).map(|node| node.id).collect();
        let [left, right] = [(&diff.a, left), (&diff.b, right)].map(|(compared, nodes)| {
            let is_step = |node: &Node| matches!(node.kind, Some(Kind::Run | Kind::RunEvent));
            // Other runs count for what was made in them, and collections for what lists them.
            let readers = nodes.into_iter().filter(|node| match node.kind {
                Some(Kind::Collection | Kind::View | Kind::Service | Kind::Source | Kind::Seal) => false,
                _ => !is_step(node) || is_step(compared),
            });
            Reads::of(app.node().meta(), size, readers)
        });
        let is_cut_off = left.is_cut_off || right.is_cut_off;
        let mut caveats = Self { app, size, found: BTreeSet::new(), is_cut_off };
        for query in left.queries.union(&right.queries).filter(|query| own.contains(query)) {
            caveats.add(
                *query,
                "a query records neither its statement nor its result, so the result was not compared",
            );
        }
        for named in left.named.union(&right.named) {
            caveats.add(*named, "a run or link names it as an input, but not the rows that it read");
        }
        for (id, read) in &left.records {
            if let Some(other) = right.records.get(id) {
                caveats.add_of_record(*id, read.and(*other));
            }
        }
        for (history, (view, read)) in &left.histories {
            if let Some((_, other)) = right.histories.get(history) {
                caveats.add_of_history(*history, *view, read.and(*other));
            }
        }
        caveats
    }

    /// Adds those about the pairs of `diff`, and about two training sets that only have their place in common.
    pub(super) fn compare_values(&mut self, diff: &Diff) {
        let is_set = |node: &&Node| node.kind == Some(Kind::Dataset);
        for (left, right) in &diff.changed {
            for node in [left, right] {
                if !may_read(self.app, node) {
                    self.add(node.id, HIDDEN);
                } else if is_set(&node) {
                    self.values(node);
                }
            }
        }
        let unpaired = |compared: &Node, nodes: &[Node]| {
            let sets: Vec<&Node> = nodes.iter().filter(is_set).collect();
            sets.iter().find(|set| set.id == compared.id || sets.len() == 1).map(|set| Node::clone(set))
        };
        let have_one_name = diff.a.project == diff.b.project && diff.a.name == diff.b.name;
        // One of the compared sets is shared if the other one took its labels from it.
        let sets = if [&diff.a, &diff.b].iter().all(is_set) && !have_one_name {
            Some((diff.a.clone(), diff.b.clone()))
        } else {
            unpaired(&diff.a, &diff.only_a).zip(unpaired(&diff.b, &diff.only_b))
        };
        let Some((left, right)) = sets else { return };
        let (Some(of_left), Some(of_right)) = (self.values(&left), self.values(&right)) else { return };
        let names: BTreeSet<&String> = of_left.keys().chain(of_right.keys()).collect();
        let differing = names.into_iter().filter(|name| of_left.get(*name) != of_right.get(*name));
        let mut differing: Vec<String> = differing.cloned().collect();
        let others = differing.split_off(differing.len().min(NAMED_COLUMNS)).len();
        differing.extend((others > 0).then(|| format!("and {others} more")));
        if !differing.is_empty() {
            self.add(
                right.id,
                &format!("its values differ from {} in {}", left.title(), differing.join(", ")),
            );
        }
    }

    /// Each with its record, newest first.
    pub(super) fn into_sorted(self) -> Vec<(Node, String)> {
        let app = self.app;
        let with_node = |(id, text): (Hash, String)| {
            let node = app.node().meta().read().ledger().graph().node(id)?;
            let text = if may_read(app, &node) { text } else { HIDDEN.to_owned() };
            Some((node, text))
        };
        let mut sorted: Vec<(Node, String)> = self.found.into_iter().filter_map(with_node).collect();
        sorted.sort_by_key(|(node, _)| std::cmp::Reverse(node.seq));
        sorted.dedup();
        sorted
    }

    fn add(&mut self, about: Hash, text: &str) {
        self.found.insert((about, text.to_owned()));
    }

    /// The hash of each column of a training set. Without them, adds a caveat.
    fn values(&mut self, set: &Node) -> Option<BTreeMap<String, Hash>> {
        let node = self.app.node();
        let (record, is_removed) = {
            let meta = node.meta().read();
            (meta.ledger().record(&set.id), meta.ledger().removed_at(&set.id).is_some())
        };
        let lacks_rows =
            node.meta().read().datasets().any(|one| one.record == set.id && one.rows_removed.is_some());
        let why = match record {
            _ if !may_read(self.app, set) => HIDDEN,
            _ if is_removed => "it was removed, so its values were not compared",
            Ok(Some(Record::Dataset(record))) if record.parts.is_some() => {
                "its rows are in parts outside the store, so its values were not compared"
            }
            _ if lacks_rows => "its rows were removed, so its values were not compared",
            Ok(Some(Record::Dataset(record))) => match node.texts().open_hashes(record.hashes) {
                Ok(Some(hashes)) => {
                    return Some(record.columns.into_iter().map(|column| column.name).zip(hashes).collect());
                }
                Ok(None) => "an erasure took its hashes, so its values were not compared",
                Err(_) => "its hashes cannot be read, so its values were not compared",
            },
            _ => "its record is damaged, so its values were not compared",
        };
        self.add(set.id, why);
        None
    }

    /// For a load, seal, training set or source that both sides have read.
    fn add_of_record(&mut self, id: Hash, read: Read) {
        let app = self.app;
        let meta = app.node().meta().read();
        let ledger = meta.ledger();
        let Some(node) = ledger.graph().node(id) else { return };
        if node.kind == Some(Kind::Source) {
            if node.file.is_none() {
                self.add(id, "the store has no hash of its content, which may have changed");
            }
            return;
        }
        // A seal is recorded after its last row.
        if node.kind == Some(Kind::Seal) && read.up_to.first < node.commit_time {
            let is_split = match ledger.record(&id) {
                Ok(Some(Record::Seal(seal))) => read.up_to.overlaps(seal.first_commit, seal.last_commit),
                _ => true,
            };
            if is_split {
                self.add(id, "one side may have read before all of its rows were pushed");
            }
        }
        // A training set can lose values without losing rows.
        if node.kind != Some(Kind::Dataset) && ledger.erased_rows(&id) == 0 {
            return;
        }
        let later = ledger.graph().relations(id, Direction::Down, self.size);
        let erasures = later.filter(|one| one.kind == Kind::Erasure && one.role == Role::About);
        let between = erasures
            .filter_map(|one| ledger.entry(&one.far))
            .filter(|one| read.at.is_split_by(one.commit_time));
        let taken = between.filter_map(|entry| match ledger.record_of(&entry) {
            Ok(Record::Erasure(erasure)) => erasure.rows,
            _ => Some(0),
        });
        if let Some(rows) = taken.reduce(u64::saturating_add) {
            let what = if rows == 0 { "values".to_owned() } else { counted(rows, "row") };
            self.add(id, &format!("an erasure took {what} from it, which only one side may have read"));
        }
    }

    /// For the rows of a view that both sides have read.
    fn add_of_history(&mut self, history: HistoryId, view: Hash, Read { up_to, at }: Read) {
        let node = self.app.node();
        let withdrawn = node.meta().read().withdrawn_by_callers(history);
        if withdrawn.spans().iter().any(|span| up_to.is_split_by(span.at)) {
            self.add(view, "rows were withdrawn from it, which only one side may have read");
        }
        let erasures = node.meta().read().erasures_in_row_table(history);
        let erased: u64 =
            erasures.iter().filter(|(time, _)| at.is_split_by(*time)).map(|(_, rows)| rows).sum();
        if erased > 0 {
            let what = counted(erased, "row");
            self.add(view, &format!("an erasure took {what} from it, which only one side may have read"));
        }
        let (removed_at, has_unsealed) = {
            let rows = node.rows().read();
            let Some(stored) = rows.history(history) else { return };
            let mut unsealed = stored.unsealed().map(|(_, run)| &run.summary);
            let has_unsealed = unsealed.any(|run| up_to.overlaps(run.first_commit, run.last_commit));
            (stored.removal.map(|removal| removal.at), has_unsealed)
        };
        if has_unsealed {
            self.add(
                view,
                "rows were pushed to it that have no record yet, which only one side may have read",
            );
        }
        if removed_at.is_some_and(|removed_at| may_have_split(at, removed_at)) {
            self.add(view, "its retention has removed rows, which only one side may have read");
        }
    }
}

/// Whether a retention can have removed rows between two reads. Only its last removal is known. Earlier ones matter if a read has no
/// known beginning, since then it is that of a run, which has no hash of what it got.
fn may_have_split(reads: Period, last_removal: TimestampUs) -> bool {
    reads.is_split_by(last_removal) || reads.first == TimestampUs::MIN
}
