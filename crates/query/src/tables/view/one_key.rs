//! The rows of one key, for statements that are not planned.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    common::ScalarValue, execution::SendableRecordBatchStream,
    physical_plan::stream::RecordBatchStreamAdapter,
};
use futures::stream;
use lineate_node::{WantedRows, WantedVersions};
use lineate_types::EntityKey;

use super::{ViewTable, filter::entity_key, source::ViewSource};
use crate::{Result, scan::ScanExec};

/// Some columns of exactly the rows of one key.
pub(crate) struct OneKey {
    table: ViewTable,
    key: EntityKey,
    /// Positions in the schema of the table.
    columns: Vec<usize>,
    schema: SchemaRef,
}

impl OneKey {
    /// Selects some columns, or all. `None` if a column is unknown, or if `key` is not one value for each key column.
    pub(crate) fn of(
        table: ViewTable,
        columns: Option<&[String]>,
        key: &[(String, ScalarValue)],
    ) -> Option<Self> {
        let key = entity_key(&table.view, key)?;
        let columns: Vec<usize> = match columns {
            Some(names) => {
                names.iter().map(|name| table.schema.index_of(name).ok()).collect::<Option<_>>()?
            }
            None => (0..table.schema.fields().len()).collect(),
        };
        let schema = Arc::new(table.schema.project(&columns).ok()?);
        Some(Self { table, key, columns, schema })
    }

    pub(crate) fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Returns the rows: from the hot table if it knows them, otherwise from a scan.
    ///
    /// # Errors
    /// The node cannot start a thread.
    pub(crate) async fn rows(self) -> Result<SendableRecordBatchStream> {
        let hot = self.hot_row().await?;
        let Self { table, key, columns, schema } = self;
        if let Some(batch) = hot {
            table.session.scanned.add(batch.num_rows());
            let batches = (batch.num_rows() > 0).then_some(batch).map(Ok);
            return Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream::iter(batches))));
        }
        let wanted = WantedRows { versions: table.versions, keys: Some(vec![key]), ..WantedRows::EVERYTHING };
        let source = ViewSource::new(&table.session, &table.view, table.up_to, wanted, columns, 1);
        Ok(ScanExec::new(Arc::new(source), schema, 1, None, None).rows(0))
    }

    /// Returns `None` if the hot table cannot answer. It only has the rows that lookups return.
    async fn hot_row(&self) -> Result<Option<RecordBatch>> {
        let (session, up_to) = (&self.table.session, self.table.up_to);
        let is_latest = self.table.versions == WantedVersions::LatestAt(session.corrections.time_of(up_to));
        if !is_latest || self.columns.is_empty() {
            return Ok(None);
        }
        let (view, key, columns) = (self.table.view.clone(), self.key.clone(), self.columns.clone());
        let found = session.served.run(move |node| node.hot_row(&view, &key, up_to, &columns)).await?;
        Ok(found?)
    }
}
