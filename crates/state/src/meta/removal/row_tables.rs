//! Records the row tables of histories (`docs/design/erasure-and-backup.md#row-tables`).
//!
//! Invariant: once a history has a table, each command that takes rows from it replaces the table. So no page covers a row that is gone.

use std::{collections::BTreeSet, ops::RangeInclusive};

use lineate_ledger::{
    Record,
    graph::{At, Direction},
    record::{Assertion, Erasure, Kind, Role},
    row_table::{PlaceSpans, ROW_TABLE},
};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, HistoryId, Name, TimestampUs};

use crate::{
    Position, Refusal, Result, RunNumber, codec,
    command::{OldHashesErasure, RowTable, RowTableChange, RunKey},
    level::Level,
    meta::{Meta, layout, ledger::ledger_state::erasable},
    rows::RowErasure,
    scan::scan_kind,
};

/// A load or sealed run of a history.
#[derive(Debug, Clone)]
pub struct RowArrival {
    /// Its record.
    pub record: Hash,
    /// The place by which a row table knows it.
    pub place: u64,
    /// From its first commit time to one that is not before its last.
    pub commits: RangeInclusive<TimestampUs>,
}

impl Meta {
    /// The row table of a history.
    pub fn row_table(&self, history: HistoryId) -> Option<&RowTable> {
        self.row_tables.get(&history)
    }

    /// The place by which a row table knows a record.
    pub fn place_in_row_table(&self, record: &Hash) -> Option<u64> {
        let first_records = self.ledger.entries().take_while(|entry| entry.kind == Kind::Genesis).count();
        self.ledger.entry(record)?.seq.checked_sub(first_records as u64)
    }

    /// The loads and sealed runs of a history, in the order of the ledger.
    pub fn row_arrivals(&self, history: HistoryId) -> Vec<RowArrival> {
        let loads =
            self.loads_of(history).map(|(_, load)| (load.record, load.commit_time..=load.commit_time));
        let seals = self.sealed_runs_of(history).map(|(record, first)| {
            let recorded = self.ledger.entry(record).map(|entry| entry.commit_time);
            (*record, *first..=recorded.max(self.ledger.upgraded_until()).unwrap_or(TimestampUs::MAX))
        });
        let arrivals = loads.chain(seals).filter_map(|(record, commits)| {
            Some(RowArrival { record, place: self.place_in_row_table(&record)?, commits })
        });
        let mut arrivals: Vec<RowArrival> = arrivals.collect();
        arrivals.sort_by_key(|arrival| arrival.place);
        arrivals
    }

    /// The record and the first commit time of each sealed run of a history.
    pub(super) fn sealed_runs_of(&self, history: HistoryId) -> impl Iterator<Item = &(Hash, TimestampUs)> {
        let key = |run: u64| RunKey { history, run: RunNumber(run) };
        self.seals.range(key(0)..=key(u64::MAX)).map(|(_, seal)| seal)
    }

    /// Whether a load, a sealed run or a training set has lost rows in an erasure.
    pub fn has_erased_rows(&self, record: &Hash) -> bool {
        self.erased_rows(record) > 0
            || self.table_and_place(record).is_some_and(|(table, place)| table.erased.contains(place))
    }

    /// The row table that has replaced the hash of a load or sealed run.
    pub fn row_table_listing(&self, record: &Hash) -> Option<&RowTable> {
        let (table, place) = self.table_and_place(record)?;
        table.listed.contains(place).then_some(table)
    }

    /// The record of the view version that a load or sealed run was written to.
    pub fn view_written_by(&self, record: &Hash) -> Option<Hash> {
        let mut edges = self.ledger.graph().edges(*record, Direction::Up, At::Newest);
        edges.find(|edge| edge.role == Role::SpecializationOf).map(|edge| edge.target)
    }

    /// The history of the view version with a record.
    pub fn history_of_view_record(&self, record: &Hash) -> Option<HistoryId> {
        let node = self.ledger.graph().node(*record)?;
        let versions = self.catalog.versions_of_view(node.project.as_ref()?, node.name.as_ref()?);
        versions.iter().find(|view| self.view_record(view.id) == Some(*record)).map(|view| view.history)
    }

    /// Whether a page is needed to check the rows that a training set has read. A removed view has no rows to check.
    pub fn needs_row_table_page(&self, dataset: Hash, page: &Assertion) -> bool {
        let history = self.history_of_view_record(&page.about);
        let read = self.rows_read_by(dataset);
        let views: BTreeSet<Hash> = read.iter().filter_map(|record| self.view_written_by(record)).collect();
        self.catalog.views().any(|view| Some(view.history) == history)
            && views.iter().any(|view| self.history_of_view_record(view) == history)
    }

    /// The commit times at which erasures have replaced the row table of a history, each with the number of rows.
    pub fn erasures_in_row_table(&self, history: HistoryId) -> Vec<(TimestampUs, u64)> {
        let views = self.catalog.every_view_in(history).filter_map(|view| self.view_record(view.id));
        let erasures = views.flat_map(|view| self.ledger.erasures_of_view(&view));
        erasures.filter_map(|(record, rows)| Some((self.ledger.entry(record)?.commit_time, *rows))).collect()
    }

    fn table_and_place(&self, record: &Hash) -> Option<(&RowTable, u64)> {
        if self.row_tables.is_empty() {
            return None;
        }
        let history = self.history_of_view_record(&self.view_written_by(record)?)?;
        self.row_table(history).zip(self.place_in_row_table(record))
    }

    /// The record of the first view version of a history. All later ones commit to it, so their evidence has it.
    fn first_view_of(&self, history: HistoryId) -> Result<Hash> {
        let first = self.catalog.every_view_in(history).min_by_key(|view| view.version);
        self.recorded_view(first.ok_or(Refusal::SegmentsReplaced { history })?.id)
    }

    /// Records the pages of a new table, and drops those of the old one. A command without a table must find none.
    ///
    /// # Errors
    /// The table or its blobs have changed since they were read. Then nothing is changed.
    pub(crate) fn replace_row_table(
        &mut self,
        at: Position,
        agent: Hash,
        history: HistoryId,
        change: Option<&RowTableChange>,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let current = self.row_table(history).map(|table| table.pages.as_slice());
        let expected = change.map(|change| change.replaced.as_slice());
        if current.is_some() && current != expected {
            return Err(Refusal::SegmentsReplaced { history }.into());
        }
        let Some(RowTableChange { table, replaced, rewritten }) = change else { return Ok(()) };
        self.check_level(Level::AGEING, "a row table")?;
        let about = self.first_view_of(history)?;
        let project = self.project_of(&about)?;
        let gone: BTreeSet<Hash> = replaced.iter().copied().collect();
        self.texts.check(rewritten, &gone)?;

        for page in &table.pages {
            let record = Record::Assertion(Assertion {
                project: project.clone(),
                about,
                predicate: Name::new(ROW_TABLE).expect("invariant: the predicate is a name"),
                value: Some(erasable(*page)),
                // Evidence would need the whole chain.
                replaces: None,
                principal: erasable(agent),
                foreign: None,
                review: None,
            });
            self.ledger.append(&record, at.commit_time, batch)?;
        }
        self.texts.rewrite(rewritten, &gone, batch)?;
        for page in gone {
            self.ledger.note_replaced_page(erasable(page));
            batch.put(layout::replaced_page(&page), codec::encode(&history));
        }

        batch.put(layout::row_table(history), codec::encode(&(history, table)));
        self.row_tables.insert(history, table.clone());
        Ok(())
    }

    /// Erases hashes of loads and sealed runs that a row table has replaced.
    ///
    /// # Errors
    /// The table or the blobs with the hashes have changed since they were read. Then nothing is changed.
    pub(crate) fn erase_old_hashes(
        &mut self,
        at: Position,
        erasure: &RowErasure,
        step: &OldHashesErasure,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let history = step.history;
        if self.row_table(history).is_none_or(|table| table.pages != step.pages) {
            return Err(Refusal::SegmentsReplaced { history }.into());
        }
        self.texts.check(&step.rewritten, &step.texts)?;
        if !step.texts.is_empty() {
            let about = self.first_view_of(history)?;
            let record = Record::Erasure(Erasure {
                project: self.project_of(&about)?,
                about,
                texts: step.texts.iter().copied().map(erasable).collect(),
                principal: erasable(erasure.agent),
                order: Some(erasable(erasure.order)),
                rows: None,
            });
            self.ledger.append(&record, at.commit_time, batch)?;
        }
        self.texts.rewrite(&step.rewritten, &step.texts, batch)?;
        if step.is_last
            && let Some(table) = self.row_tables.get_mut(&history)
        {
            table.with_old_hashes = PlaceSpans::default();
            batch.put(layout::row_table(history), codec::encode(&(history, &*table)));
        }
        Ok(())
    }

    /// Restores the tables. The ledger must be restored first.
    pub(in crate::meta) fn restore_row_tables(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::ROW_TABLE, |_, value| {
            let (history, table) = codec::decode("row table", value)?;
            self.row_tables.insert(history, table);
            Ok(())
        })?;
        scan_kind(kv, tree, layout::REPLACED_PAGE, |key, _| {
            self.ledger.note_replaced_page(erasable(layout::read_hash(key)?));
            Ok(())
        })
    }
}
