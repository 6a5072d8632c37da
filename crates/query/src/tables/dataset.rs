//! The rows of a training set, in their order.

use std::{fmt, sync::Arc};

use arrow::datatypes::SchemaRef;
use datafusion::{
    catalog::{Session as EngineSession, TableProvider},
    error::Result as EngineResult,
    logical_expr::{Expr, TableType},
    physical_plan::ExecutionPlan,
};
use lineate_state::meta::DatasetState;
use lineate_training::DatasetRows;
use lineate_types::{Name, VersionedName};

use crate::{
    Result,
    scan::{ScanExec, Source, Take},
    session::Session,
};

/// A training set.
#[derive(Debug)]
pub(crate) struct DatasetTable {
    session: Arc<Session>,
    dataset: Arc<DatasetState>,
    schema: SchemaRef,
}

impl DatasetTable {
    /// Finds a training set and reads its columns.
    ///
    /// # Errors
    /// It does not exist, or its rows cannot be read.
    pub(crate) async fn open(session: &Arc<Session>, project: &Name, name: &VersionedName) -> Result<Self> {
        let (project, name) = (project.clone(), name.clone());
        let find = move |node: &lineate_node::Node| -> Result<(Arc<DatasetState>, SchemaRef)> {
            let dataset = node.dataset(&project, &name)?;
            let schema = DatasetRows::new(node, &dataset)?.schema().clone();
            Ok((Arc::new(dataset), schema))
        };
        let (dataset, schema) = session.served.run(find).await??;
        Ok(Self { session: session.clone(), dataset, schema })
    }

    async fn plan(
        &self,
        _: &dyn EngineSession,
        columns: Vec<usize>,
        _: &[Expr],
        limit: Option<usize>,
    ) -> EngineResult<ScanExec> {
        let schema = Arc::new(self.schema.project(&columns)?);
        let rows = Some(self.dataset.draft.rows);
        self.session.scanned.plan(rows.filter(|_| limit.is_none()));
        let source = DatasetSource { session: self.session.clone(), dataset: self.dataset.clone(), columns };
        Ok(ScanExec::new(Arc::new(source), schema, 1, rows, limit))
    }
}

impl TableProvider for DatasetTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    scan_with_plan!(DatasetTable);
}

/// Some columns of a training set.
#[derive(Debug)]
struct DatasetSource {
    session: Arc<Session>,
    dataset: Arc<DatasetState>,
    columns: Vec<usize>,
}

impl Source for DatasetSource {
    fn read(&self, _: usize, limit: Option<usize>, take: &mut Take<'_>) -> Result<()> {
        let mut left = limit.unwrap_or(usize::MAX);
        let rows = DatasetRows::new(&self.session.served.node, &self.dataset)?;
        let mut batches = rows.select(self.columns.clone())?;
        while left > 0
            && let Some(batch) = batches.next()
        {
            let batch = batch?;
            let batch = batch.slice(0, batch.num_rows().min(left));
            left -= batch.num_rows();
            self.session.scanned.add(batch.num_rows());
            take(batch)?;
        }
        Ok(())
    }
}

/// What `EXPLAIN` shows: `flights/delays@v2, training set`.
impl fmt::Display for DatasetSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DatasetState { version, draft, .. } = self.dataset.as_ref();
        write!(f, "{}/{}@v{version}, training set", draft.project, draft.name)
    }
}
