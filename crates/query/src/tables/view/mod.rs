//! The rows of a view: those that lookups return, now or at another time, or all versions of them.

mod filter;
mod one_key;
mod source;
mod statistics;

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use datafusion::{
    catalog::{Session as EngineSession, TableProvider},
    error::Result as EngineResult,
    logical_expr::{Expr, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
};
use filter::RowFilter;
use lineate_node::{Node, WantedVersions, history_schema};
use lineate_types::{Name, TimestampUs, ViewDefinition};
pub(crate) use one_key::OneKey;
use source::ViewSource;
use tokio::task::spawn_blocking;

use crate::{
    Error, Result,
    catalog::{Shows, TableName},
    error::passed_on,
    scan::ScanExec,
    session::Session,
};

/// Rows that are worth a part of their own, which is read at the same time as others.
const PART_ROWS: u64 = 65_536;

/// The rows of a view.
#[derive(Debug)]
pub(crate) struct ViewTable {
    session: Arc<Session>,
    view: Arc<ViewDefinition>,
    versions: WantedVersions,
    /// The commit time up to which it is read.
    up_to: TimestampUs,
    schema: SchemaRef,
}

impl ViewTable {
    /// The rows that lookups return now, or all versions of all rows, with tombstones and commit times.
    ///
    /// # Errors
    /// The view does not exist, the caller may not read it, or the name is that of a training set.
    pub(crate) fn open(session: &Arc<Session>, project: &Name, name: &TableName) -> Result<Self> {
        session.check_project(project)?;
        let versions = match name.shows {
            Shows::View => WantedVersions::LatestAt(session.present()),
            Shows::History => WantedVersions::All,
            Shows::Dataset => {
                return Err(Error::Invalid(format!("`{name}` is a training set, which never changes")));
            }
        };
        let view = Arc::new(session.catalog.view(project, &name.of)?.clone());
        let schema = match versions {
            WantedVersions::All => history_schema(&view),
            WantedVersions::LatestAt(_) => {
                // The mark of tombstones and the commit time are the last columns.
                let whole = history_schema(&view);
                let shown = whole.fields().len().saturating_sub(2);
                Arc::new(Schema::new(whole.fields().iter().take(shown).cloned().collect::<Vec<_>>()))
            }
        };
        Ok(Self { session: session.clone(), view, versions, up_to: session.up_to, schema })
    }

    /// The same table as it was at a time: without what was committed later.
    ///
    /// # Errors
    /// The time is in the future.
    pub(crate) fn seen_at(self, time: TimestampUs) -> Result<Self> {
        let up_to = self.session.commit_time_at(time)?;
        Ok(self.earlier(time, up_to))
    }

    /// The same table with the rows that a training set could see. The node has applied them all, since it knows the training set.
    pub(crate) fn at_snapshot(self, snapshot: TimestampUs) -> Self {
        let time = self.session.corrections.time_of(snapshot);
        self.earlier(time, snapshot)
    }

    /// The rows whose event time had come at a time, also those that were committed later: the answers for labels of a training set.
    ///
    /// # Errors
    /// The time is in the future.
    pub(crate) fn latest_at(self, time: TimestampUs) -> Result<Self> {
        self.session.commit_time_at(time)?;
        Ok(Self { versions: WantedVersions::LatestAt(time), ..self })
    }

    /// The same table at a time of day, with the rows up to a commit time.
    fn earlier(self, time: TimestampUs, up_to: TimestampUs) -> Self {
        let versions = match self.versions {
            WantedVersions::All => WantedVersions::All,
            WantedVersions::LatestAt(_) => WantedVersions::LatestAt(time),
        };
        Self { versions, up_to, ..self }
    }

    async fn plan(
        &self,
        engine: &dyn EngineSession,
        columns: Vec<usize>,
        conditions: &[Expr],
        limit: Option<usize>,
    ) -> EngineResult<ScanExec> {
        let mut filter = RowFilter::new(&self.view);
        for condition in conditions {
            filter.add(condition);
        }
        let history = self.view.history;
        let count = move |node: &Node| {
            let rows = node.rows().read();
            let Some(history) = rows.history(history) else { return 0 };
            let sealed = history.sealed.values().map(|sealed| sealed.segment.rows).sum::<u64>();
            sealed + history.unsealed().map(|(_, run)| run.rows.rows() as u64).sum::<u64>()
        };
        let wanted = filter.wanted(self.versions);
        let rows = match (&wanted.keys, self.versions) {
            // Each key has at most one row.
            (Some(keys), WantedVersions::LatestAt(_)) => keys.len() as u64,
            _ => self.session.served.run(count).await.map_err(passed_on)?,
        };
        let most = engine.config().target_partitions();
        let parts = match &wanted.keys {
            Some(_) => 1,
            None => usize::try_from(rows / PART_ROWS).unwrap_or(most).clamp(1, most.max(1)),
        };
        let schema = Arc::new(self.schema.project(&columns)?);
        let needs_statistics = wanted.keys.is_none() && engine.config().collect_statistics();
        // With a condition, fewer rows may be left than are read.
        let limit = limit.filter(|_| conditions.is_empty());
        // Only the number of all stored rows is known, and not how many of them are the latest ones or meet a condition.
        let reads_all = self.versions == WantedVersions::All
            && self.up_to == self.session.up_to
            && conditions.is_empty()
            && limit.is_none();
        self.session.scanned.plan(reads_all.then_some(rows));
        let source = Arc::new(ViewSource::new(&self.session, &self.view, self.up_to, wanted, columns, parts));
        let scan = ScanExec::new(source.clone(), schema.clone(), parts, Some(rows), limit);
        if !needs_statistics {
            return Ok(scan);
        }
        let known = spawn_blocking(move || source.statistics()).await;
        let known = known.map_err(lineate_node::Error::from).map_err(passed_on)?.map_err(passed_on)?;
        Ok(scan.with_statistics(statistics::for_planner(&schema, &known)))
    }
}

impl TableProvider for ViewTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        conditions: &[&Expr],
    ) -> EngineResult<Vec<TableProviderFilterPushDown>> {
        // They only narrow what is read. The query engine applies them exactly.
        let usable = conditions.iter().map(|condition| match RowFilter::new(&self.view).add(condition) {
            true => TableProviderFilterPushDown::Inexact,
            false => TableProviderFilterPushDown::Unsupported,
        });
        Ok(usable.collect())
    }

    scan_with_plan!(ViewTable);
}
