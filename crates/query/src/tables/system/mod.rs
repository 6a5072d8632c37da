//! Tables about the store itself: its definitions, loads, segments, training sets, models, lineage, nodes and running work. Each
//! has a module of its name.
//!
//! They show the newest state, and only the projects that the caller may read.

mod datasets;
mod features;
mod lineage_edges;
mod lineage_nodes;
mod loads;
mod models;
mod nodes;
mod segments;
mod services;
mod values;
mod views;
mod work;

use std::{fmt, sync::Arc};

use arrow::datatypes::{Field, Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::{
    catalog::{SchemaProvider, Session as EngineSession, TableProvider},
    error::{DataFusionError, Result as EngineResult},
    logical_expr::{Expr, TableType},
    physical_plan::ExecutionPlan,
};
use lineate_node::{Node, sql::SYSTEM};
use values::{ColumnType, Row, batch_of};

use crate::{
    Error, Result,
    error::passed_on,
    functions,
    scan::{ScanExec, Source, Take},
    session::Session,
};

const TABLES: [&SystemTable; 11] = [
    &datasets::DATASETS,
    &features::FEATURES,
    &lineage_edges::LINEAGE_EDGES,
    &lineage_nodes::LINEAGE_NODES,
    &loads::LOADS,
    &models::MODELS,
    &nodes::NODES,
    &segments::SEGMENTS,
    &services::SERVICES,
    &views::VIEWS,
    &work::WORK,
];

/// Rows after which a page ends. The state is locked while a page is made.
const PAGE_ROWS: usize = 8_192;

/// A table about the store.
#[derive(Debug)]
struct SystemTable {
    name: &'static str,
    columns: &'static [(&'static str, ColumnType)],
    /// Returns the first rows.
    read: fn(&Session, &Node) -> Page,
}

/// Some rows of a table.
struct Page {
    rows: Vec<Row>,
    /// Returns the next ones. `None` if these are the last.
    next: Option<ReadPage>,
}

type ReadPage = Box<dyn FnOnce(&Session, &Node) -> Page + Send>;

impl Page {
    /// All rows of a table.
    fn all(rows: impl Iterator<Item = Row>) -> Self {
        Self { rows: rows.collect(), next: None }
    }

    /// Some rows of a table, which `read` returns in parts. `last` is what it has to know to return those behind them. `None` if there are
    /// none.
    fn part<Last: Send + 'static>(
        rows: Vec<Row>,
        last: Option<Last>,
        read: fn(&Session, &Node, Option<Last>) -> Self,
    ) -> Self {
        let next = last.map(|last| -> ReadPage {
            Box::new(move |session: &Session, node: &Node| read(session, node, Some(last)))
        });
        Self { rows, next }
    }
}

impl SystemTable {
    fn schema(&self) -> SchemaRef {
        let fields = self.columns.iter().map(|(name, column)| Field::new(*name, column.data_type(), true));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }
}

/// The schema with all of them.
#[derive(Debug)]
pub(crate) struct SystemSchema(pub(crate) Arc<Session>);

#[async_trait]
impl SchemaProvider for SystemSchema {
    fn table_names(&self) -> Vec<String> {
        TABLES.iter().map(|table| table.name.to_owned()).collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>, DataFusionError> {
        let session = self.0.clone();
        if let Some(table) = TABLES.into_iter().find(|table| table.name == name) {
            return Ok(Some(Arc::new(ReadSystemTable { session, table })));
        }
        // The names of functions are looked up as if they were tables.
        if functions::NAMES.contains(&name) {
            return Ok(None);
        }
        let hint = "tables of projects are named `project.table`; `SHOW TABLES` lists them";
        Err(passed_on(Error::NotFound(format!("there is no table `{SYSTEM}.{name}`; {hint}"))))
    }

    fn table_exist(&self, name: &str) -> bool {
        TABLES.iter().any(|table| table.name == name)
    }
}

/// A table about the store, as one query reads it.
#[derive(Debug)]
struct ReadSystemTable {
    session: Arc<Session>,
    table: &'static SystemTable,
}

impl ReadSystemTable {
    async fn plan(
        &self,
        _: &dyn EngineSession,
        columns: Vec<usize>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> EngineResult<ScanExec> {
        let schema = Arc::new(self.table.schema().project(&columns)?);
        let source = SystemSource { session: self.session.clone(), table: self.table, columns };
        Ok(ScanExec::new(Arc::new(source), schema, 1, None, limit))
    }
}

impl TableProvider for ReadSystemTable {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    scan_with_plan!(ReadSystemTable);
}

/// Some columns of a table about the store.
#[derive(Debug)]
struct SystemSource {
    session: Arc<Session>,
    table: &'static SystemTable,
    columns: Vec<usize>,
}

impl Source for SystemSource {
    fn read(&self, _: usize, limit: Option<usize>, take: &mut Take<'_>) -> Result<()> {
        let mut left = limit.unwrap_or(usize::MAX);
        let mut next: Option<ReadPage> = Some(Box::new(self.table.read));
        while let Some(read) = next.filter(|_| left > 0) {
            let (session, served) = (self.session.clone(), self.session.served.clone());
            let reading = async move { served.run(move |node| read(&session, node)).await };
            let mut page = self.session.served.wait(reading)??;
            page.rows.truncate(left);
            left -= page.rows.len();
            take(
                batch_of(self.table.columns, &self.columns, &page.rows).map_err(lineate_node::Error::from)?,
            )?;
            next = page.next;
        }
        Ok(())
    }
}

impl fmt::Display for SystemSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SYSTEM}/{}", self.table.name)
    }
}
