//! What withdrawn rows have reached, by lineage.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{Record, record::Kind};
use lineate_state::{
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_types::{Hash, MatchMode};

use crate::{App, Result};

/// Says of loads that they are withdrawn, and of what was made from withdrawn rows, from which.
#[derive(Debug, Default)]
pub(crate) struct WithdrawalMarks {
    withdrawn: BTreeSet<Hash>,
    /// The titles of the withdrawn rows that reached each record.
    reached: BTreeMap<Hash, Vec<String>>,
}

impl WithdrawalMarks {
    /// The marks of the withdrawals that the ledger had at this size.
    ///
    /// # Errors
    /// A record is damaged.
    pub(crate) fn at(app: &App, size: u64) -> Result<Self> {
        let mut marks = Self::default();
        let withdrawals = {
            let meta = app.node().meta().read();
            let entry = |withdrawal: &Withdrawal| meta.ledger().entry(&withdrawal.record?);
            let then =
                meta.withdrawals().iter().filter(|one| entry(one).is_some_and(|entry| entry.seq < size));
            then.cloned().collect::<Vec<_>>()
        };
        for withdrawal in &withdrawals {
            let title = {
                let meta = app.node().meta().read();
                if matches!(withdrawal.rows, WithdrawnRows::Load(_)) {
                    marks.withdrawn.extend(meta.records_withdrawn_by(withdrawal)?);
                }
                title(&meta, &withdrawal.rows)
            };
            for record in reached_by(app, withdrawal)? {
                let titles = marks.reached.entry(record).or_default();
                if !titles.contains(&title) {
                    titles.push(title.clone());
                }
            }
        }
        Ok(marks)
    }

    /// Whether a record is a load that was withdrawn.
    pub(crate) fn is_withdrawn(&self, record: &Hash) -> bool {
        self.withdrawn.contains(record)
    }

    /// The mark of a record, if it has one.
    pub(crate) fn of(&self, record: &Hash) -> Option<String> {
        /// More are only counted.
        const NAMED: usize = 3;
        if self.withdrawn.contains(record) {
            return Some("withdrawn".to_owned());
        }
        let titles = self.reached.get(record)?;
        let (named, others) = titles.split_at(titles.len().min(NAMED));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        Some(format!("made from withdrawn {}{more}", named.join(", ")))
    }
}

/// Names some rows, such as `load:flights/l2` or `pushes to view:flights/weather`.
pub(crate) fn title(meta: &Meta, rows: &WithdrawnRows) -> String {
    match rows {
        WithdrawnRows::Load(id) => {
            let node = meta.load(*id).and_then(|load| meta.ledger().graph().node(load.record));
            node.map_or_else(|| format!("load:l{}", id.0), |node| node.title())
        }
        WithdrawnRows::Pushed { views, .. } => {
            let node = views.first().and_then(|view| meta.ledger().graph().node(meta.view_record(*view)?));
            let view = node.and_then(|node| Some(format!("view:{}/{}", node.project?, node.name?)));
            format!("pushes to {}", view.as_deref().unwrap_or("a removed view"))
        }
    }
}

/// Returns the loads, training sets and models that were made from the rows of a withdrawal, directly or not. The ledger is locked for one
/// record at a time.
///
/// # Errors
/// A record is damaged.
pub(crate) fn reached_by(app: &App, withdrawal: &Withdrawal) -> Result<BTreeSet<Hash>> {
    let own = app.node().meta().read().records_withdrawn_by(withdrawal)?;
    let mut seen: BTreeSet<Hash> = own.iter().copied().collect();
    // With each record, whether it has the rows themselves, and not something that was made from them.
    let mut open: Vec<(Hash, bool)> = own.into_iter().map(|record| (record, true)).collect();
    let mut reached = BTreeSet::new();
    while let Some((record, has_rows)) = open.pop() {
        let meta = app.node().meta().read();
        for made in meta.ledger().graph().made_from(record) {
            let Some(entry) = meta.ledger().entry(&made).filter(|_| !seen.contains(&made)) else { continue };
            if has_rows && !could_see(&meta, withdrawal, &made)? {
                continue;
            }
            seen.insert(made);
            open.push((made, has_rows && entry.kind == Kind::Collection));
            reached.extend(matches!(entry.kind, Kind::Load | Kind::Dataset | Kind::Model).then_some(made));
        }
    }
    Ok(reached)
}

/// Whether a record that has a sealed run among its inputs could see the withdrawn rows of that run. A withdrawn load is no input of those
/// that cannot see it.
fn could_see(meta: &Meta, withdrawal: &Withdrawal, record: &Hash) -> Result<bool> {
    let WithdrawnRows::Pushed { first, .. } = withdrawal.rows else { return Ok(true) };
    let meanwhile = first..withdrawal.at;
    Ok(match meta.ledger().record(record)? {
        Some(Record::Dataset(dataset)) if dataset.mode == Some(MatchMode::Served) => {
            first <= dataset.snapshot
        }
        Some(Record::Dataset(dataset)) => meanwhile.contains(&dataset.snapshot),
        Some(Record::Load(load)) => meanwhile.contains(&load.commit_time),
        // A query is recorded when it is planned.
        Some(Record::Run(_) | Record::RunEvent(_)) => {
            meta.ledger().entry(record).is_none_or(|entry| meanwhile.contains(&entry.commit_time))
        }
        _ => true,
    })
}
