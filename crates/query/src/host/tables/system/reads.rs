//! `system.reads`: who has read the governed projects that the caller audits. Unlike the other tables, it is read from segments.

use std::{fmt, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_node::{read_log::RecordedReads, sql::SYSTEM};

use super::{Source, Table, Take};
use crate::{
    Result,
    host::session::Session,
    protocol::{Part, ScanRequest, ScanSize},
};

pub(super) const NAME: &str = "reads";

/// The table, as one query reads it.
pub(super) struct ReadsTable(pub(super) Arc<Session>);

/// Some of its columns.
struct ReadsSource {
    session: Arc<Session>,
    columns: Vec<usize>,
}

impl Table for ReadsTable {
    fn schema(&self) -> SchemaRef {
        RecordedReads::schema()
    }

    fn scan(&self, ScanRequest { columns, .. }: ScanRequest) -> Result<(Arc<dyn Source>, ScanSize)> {
        // An empty table would say that nothing was read.
        self.0.check_auditor()?;
        Ok((Arc::new(ReadsSource { session: self.0.clone(), columns }), ScanSize::of_rows(None)))
    }
}

impl Source for ReadsSource {
    fn read(&self, part: &Part, _: Option<RecordBatch>, take: &mut Take<'_>) -> Result<()> {
        let Self { session, columns } = self;
        let recorder = session.served.node.read_recorder().clone();
        let (projects, recorded) = session.served.wait(async move {
            let recorded = recorder.recorded().await;
            (recorder.projects(), recorded)
        })?;
        let (recorded, mut left) = (recorded?, part.limit);
        for project in projects.iter().filter(|project| session.may_audit(Some(*project))) {
            recorded.read(project, left, &mut |batch| {
                left = left.map(|left| left.saturating_sub(batch.num_rows()));
                session.scanned.add(batch.num_rows());
                take(batch.project(columns)?)
            })?;
        }
        Ok(())
    }
}

impl fmt::Display for ReadsSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SYSTEM}/{NAME}")
    }
}
