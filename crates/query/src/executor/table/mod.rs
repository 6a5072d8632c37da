//! Any table of the store, for the query engine. The host has its rows.

mod filter;
mod labels;
mod scan;
mod source;
mod statistics;

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::{
    catalog::{Session as EngineSession, TableProvider},
    error::Result as EngineResult,
    logical_expr::{Expr, LogicalPlan, TableProviderFilterPushDown, TableType},
    physical_plan::ExecutionPlan,
};
use filter::RowFilter;
use futures::{FutureExt, future::BoxFuture};
use labels::Labels;
use lineate_types::ViewDefinition;
pub(super) use scan::ScanExec;
use source::Source;

use super::{host::unexpected, session::Session};
use crate::{
    Result,
    error::passed_on,
    protocol::{Averages, Call, Narrowed, Reply, ScanInfo, ScanRequest, TableInfo, TableKind, TableRef},
};

/// A table that the host has opened.
#[derive(Debug)]
pub(super) struct Table {
    session: Arc<Session>,
    info: TableInfo,
    schema: SchemaRef,
    /// Only a join has them.
    labels: Option<LogicalPlan>,
}

impl Table {
    /// Blocks.
    ///
    /// # Errors
    /// It does not exist, or the caller may not read it.
    pub(super) fn open(session: &Arc<Session>, table: TableRef) -> Result<Arc<Self>> {
        let (info, schema) = session.open(table)?;
        Ok(Arc::new(Self { session: session.clone(), info, schema, labels: None }))
    }

    /// Opens a join of labels with a service. Blocks.
    ///
    /// # Errors
    /// The service does not exist, the caller may not read it, or the labels lack a key or the time.
    pub(super) fn joined(session: &Arc<Session>, table: TableRef, labels: LogicalPlan) -> Result<Self> {
        let (info, schema) = session.open_with(table, Some(labels::schema_of(&labels)))?;
        Ok(Self { session: session.clone(), info, schema, labels: Some(labels) })
    }

    /// The number by which the host knows it.
    pub(super) const fn number(&self) -> usize {
        self.info.number
    }

    pub(super) const fn labels(&self) -> Option<&LogicalPlan> {
        self.labels.as_ref()
    }

    pub(super) const fn averages(&self) -> &Averages {
        &self.info.averages
    }

    pub(super) fn is_view(&self) -> bool {
        matches!(self.info.kind, TableKind::View(_))
    }

    /// `None` if it is not a view or a history.
    pub(super) const fn view(&self) -> Option<&ViewDefinition> {
        let TableKind::View(view) = &self.info.kind else { return None };
        Some(view)
    }

    /// `None` if conditions do not narrow what is read of this table.
    fn filter(&self) -> Option<RowFilter<'_>> {
        let TableKind::View(view) = &self.info.kind else { return None };
        Some(RowFilter::new(view))
    }

    fn plan<'a>(
        &'a self,
        engine: &'a dyn EngineSession,
        columns: Vec<usize>,
        conditions: &'a [Expr],
        limit: Option<usize>,
    ) -> BoxFuture<'a, EngineResult<Arc<dyn ExecutionPlan>>> {
        let planning = async move {
            let labels = match (&self.labels, &self.info.kind) {
                (Some(labels), TableKind::Joined(at_once)) => {
                    Some(Labels::plan(engine, labels, &self.schema, *at_once).await?)
                }
                _ => None,
            };
            let schema = Arc::new(self.schema.project(&columns)?);
            // With a condition, fewer rows may be left than are read.
            let limit = limit.filter(|_| conditions.is_empty());
            let info = self.ask(engine, columns, conditions, limit).map_err(passed_on)?;
            let source = Source::new(self.session.clone(), info, schema, labels);
            Ok(Arc::new(ScanExec::new(source, limit)) as Arc<dyn ExecutionPlan>)
        };
        planning.boxed()
    }

    /// Lets the host plan a scan. Blocks.
    fn ask(
        &self,
        engine: &dyn EngineSession,
        columns: Vec<usize>,
        conditions: &[Expr],
        limit: Option<usize>,
    ) -> Result<ScanInfo> {
        let narrowed = self.filter().filter(|_| !conditions.is_empty()).map(|mut filter| {
            for condition in conditions {
                filter.add(condition);
            }
            let Narrowed { keys, event_times } = filter.wanted();
            Narrowed { keys: keys.filter(|keys| self.session.has_room_for(keys)), event_times }
        });
        let (most_parts, wants_statistics) =
            (engine.config().target_partitions(), engine.config().collect_statistics());
        let request =
            ScanRequest { table: self.info.number, columns, narrowed, limit, most_parts, wants_statistics };
        match self.session.host.call(Call::Plan(request), None)? {
            (Reply::Scan(info), _) => Ok(info),
            _ => Err(unexpected()),
        }
    }
}

impl TableProvider for Table {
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
        let usable = conditions.iter().map(|condition| {
            match self.filter().is_some_and(|mut filter| filter.add(condition)) {
                true => TableProviderFilterPushDown::Inexact,
                false => TableProviderFilterPushDown::Unsupported,
            }
        });
        Ok(usable.collect())
    }

    // `async_trait` would make the future under these bounds on lifetimes. There, the compiler cannot reuse what it knows about types,
    // and needs seconds to find out that an `Expr` may be sent between threads.
    fn scan<'a, 'b, 'c, 'd, 'e>(
        &'a self,
        engine: &'b dyn EngineSession,
        columns: Option<&'c [usize]>,
        conditions: &'d [Expr],
        limit: Option<usize>,
    ) -> BoxFuture<'e, EngineResult<Arc<dyn ExecutionPlan>>>
    where
        'a: 'e,
        'b: 'e,
        'c: 'e,
        'd: 'e,
    {
        let columns = columns.map_or_else(|| (0..self.schema.fields().len()).collect(), <[usize]>::to_vec);
        self.plan(engine, columns, conditions, limit)
    }
}
