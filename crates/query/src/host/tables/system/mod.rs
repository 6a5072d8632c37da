//! Tables about the store itself: its definitions, sources, loads, segments, training sets, models, lineage, nodes and running work.
//! Each has a module of its name.
//!
//! They show the newest state, and only the projects that the caller may read. `grants` and `reads` show those that it audits.

mod datasets;
mod erasures;
mod features;
mod grants;
mod lineage_edges;
mod lineage_nodes;
mod loads;
mod model_columns;
mod model_metrics;
mod models;
mod nodes;
mod reads;
mod segments;
mod services;
mod sources;
mod values;
mod views;
mod work;

use std::{fmt, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{Field, Schema, SchemaRef},
};
use lineate_node::{Node, sql::SYSTEM};
use values::{ColumnType, Row, batch_of};

use super::{Source, Table, Take};
use crate::{
    Error, Result,
    host::session::Session,
    protocol::{Part, ScanRequest, ScanSize},
};

const TABLES: [&SystemTable; 16] = [
    &datasets::DATASETS,
    &erasures::ERASURES,
    &features::FEATURES,
    &grants::GRANTS,
    &lineage_edges::LINEAGE_EDGES,
    &lineage_nodes::LINEAGE_NODES,
    &loads::LOADS,
    &model_columns::MODEL_COLUMNS,
    &model_metrics::MODEL_METRICS,
    &models::MODELS,
    &nodes::NODES,
    &segments::SEGMENTS,
    &services::SERVICES,
    &sources::SOURCES,
    &views::VIEWS,
    &work::WORK,
];

/// Rows after which a page ends. The state is locked while a page is made.
const PAGE_ROWS: usize = 8_192;

/// A table about the store.
struct SystemTable {
    name: &'static str,
    columns: &'static [(&'static str, ColumnType)],
    /// Returns the first rows.
    read: fn(&Session, &Node) -> Page,
}

/// Some rows of a table.
struct Page {
    rows: Result<Vec<Row>>,
    /// Returns the next ones. `None` if these are the last.
    next: Option<ReadPage>,
}

type ReadPage = Box<dyn FnOnce(&Session, &Node) -> Page + Send>;

impl Page {
    /// All rows of a table.
    fn all(rows: impl Iterator<Item = Row>) -> Self {
        Self { rows: Ok(rows.collect()), next: None }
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
        Self { rows: Ok(rows), next }
    }
}

impl SystemTable {
    fn schema(&self) -> SchemaRef {
        let fields = self.columns.iter().map(|(name, column)| Field::new(*name, column.data_type(), true));
        Arc::new(Schema::new(fields.collect::<Vec<_>>()))
    }
}

/// A table about the store, as one query reads it.
struct ReadSystemTable {
    session: Arc<Session>,
    table: &'static SystemTable,
}

/// Some columns of a table about the store.
struct SystemSource {
    session: Arc<Session>,
    table: &'static SystemTable,
    columns: Vec<usize>,
}

pub(super) fn names() -> Vec<String> {
    let mut names: Vec<String> = TABLES.iter().map(|table| table.name.to_owned()).collect();
    names.push(reads::NAME.to_owned());
    names.sort();
    names
}

/// # Errors
/// There is no such table.
pub(super) fn open(session: &Arc<Session>, name: &str) -> Result<Box<dyn Table>> {
    if name == reads::NAME {
        return Ok(Box::new(reads::ReadsTable(session.clone())));
    }
    let Some(table) = TABLES.into_iter().find(|table| table.name == name) else {
        let hint = "tables of projects are named `project.table`; `SHOW TABLES` lists them";
        return Err(Error::NotFound(format!("there is no table `{SYSTEM}.{name}`; {hint}")));
    };
    Ok(Box::new(ReadSystemTable { session: session.clone(), table }))
}

impl Table for ReadSystemTable {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn scan(&self, ScanRequest { columns, .. }: ScanRequest) -> Result<(Arc<dyn Source>, ScanSize)> {
        // An empty table would say that nothing was granted.
        if self.table.name == grants::GRANTS.name {
            self.session.check_auditor()?;
        }
        let source = SystemSource { session: self.session.clone(), table: self.table, columns };
        Ok((Arc::new(source), ScanSize::of_rows(None)))
    }
}

impl Source for SystemSource {
    fn read(&self, part: &Part, _: Option<RecordBatch>, take: &mut Take<'_>) -> Result<()> {
        let mut left = part.limit.unwrap_or(usize::MAX);
        let mut next: Option<ReadPage> = Some(Box::new(self.table.read));
        while let Some(read) = next.filter(|_| left > 0) {
            let session = self.session.clone();
            let page = self.session.served.run(move |node| read(&session, node))?;
            let mut all = page.rows?;
            all.truncate(left);
            left -= all.len();
            for rows in values::parts(&all, &self.columns) {
                take(batch_of(self.table.columns, &self.columns, rows)?)?;
            }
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
