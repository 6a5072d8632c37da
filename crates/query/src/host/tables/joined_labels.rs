//! Labels from a query, joined with the features of a service. The executor computes the labels, and sends some of them with each read.

use std::{fmt, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_node::{ServicePlan, sql::QueryInput};
use lineate_segment::segment::ReadCounts;
use lineate_training::{LabelJoin, joined_schema, labels_at_once};

use super::{Source, Table, Take, versioned};
use crate::{
    Result, expression,
    host::session::Session,
    once::Once,
    protocol::{Averages, Part, Qualified, ScanRequest, ScanSize, TableKind, required},
};

/// Labels with their features.
#[derive(Clone)]
pub(super) struct JoinedLabels {
    session: Arc<Session>,
    service: Arc<ServicePlan>,
    time_column: String,
    schema: SchemaRef,
}

/// Some columns of labels with their features.
struct JoinedSource {
    table: JoinedLabels,
    columns: Vec<usize>,
    join: Once<LabelJoin>,
    reads: Arc<ReadCounts>,
}

impl JoinedLabels {
    /// Resolves the service and the columns.
    ///
    /// # Errors
    /// The service does not exist, the caller may not read it, or the labels lack a key or the time.
    pub(super) fn open(
        session: &Arc<Session>,
        service: &Qualified,
        labels: &SchemaRef,
        time_column: &str,
    ) -> Result<Self> {
        let (project, wanted) = (session.project_of(service)?, versioned(service)?);
        let service = session.catalog.live_service(&project, &wanted)?;
        session.served.node.definitions().check_revision(service, &wanted)?;
        let service = Arc::new(ServicePlan::of(&session.catalog, service, Some(expression::compile))?);
        let schema = joined_schema(&service, labels, time_column)?;
        Ok(Self { session: session.clone(), service, time_column: time_column.to_owned(), schema })
    }
}

impl Table for JoinedLabels {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn kind(&self) -> TableKind {
        TableKind::Joined(labels_at_once(&self.service))
    }

    fn averages(&self) -> Averages {
        super::averages_of(&self.session, &self.service.service)
    }

    fn input(&self) -> Option<QueryInput> {
        let service = &self.service.service;
        Some(QueryInput {
            node: format!("service:{}/{service}", service.project),
            up_to: Some(self.session.up_to),
            columns: Vec::new(),
        })
    }

    fn scan(&self, ScanRequest { columns, .. }: ScanRequest) -> Result<(Arc<dyn Source>, ScanSize)> {
        let source =
            JoinedSource { table: self.clone(), columns, join: Once::default(), reads: Arc::default() };
        Ok((Arc::new(source), ScanSize::of_rows(None)))
    }
}

impl Source for JoinedSource {
    fn read(&self, part: &Part, labels: Option<RecordBatch>, take: &mut Take<'_>) -> Result<()> {
        let join = self.join.get(|| {
            let JoinedLabels { session, service, time_column, .. } = self.table.clone();
            let (node, up_to, reads) = (session.served.node.clone(), session.up_to, self.reads.clone());
            let opening = async move { LabelJoin::open(&node, service, &time_column, up_to, &reads).await };
            Ok(session.served.wait(opening)??)
        })?;
        Ok(join.join(&required(labels)?, part.first_label, &self.columns, &mut |rows| Ok(take(rows)?))?)
    }

    fn reads(&self) -> Option<&ReadCounts> {
        Some(&self.reads)
    }
}

/// What `EXPLAIN` shows: `flights/delays@v2, joined with labels`.
impl fmt::Display for JoinedSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.table.service.service;
        write!(f, "{}/{service}, joined with labels", service.project)
    }
}
