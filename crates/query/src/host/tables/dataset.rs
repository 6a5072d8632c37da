//! The rows of a training set, in their order.

use std::{fmt, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_node::sql::QueryInput;
use lineate_state::meta::DatasetState;
use lineate_training::DatasetRows;
use lineate_types::{Name, VersionedName};

use super::{Source, Table, Take};
use crate::{
    Result,
    host::session::Session,
    protocol::{Averages, Part, ScanRequest, ScanSize},
};

/// A training set.
pub(super) struct DatasetTable {
    session: Arc<Session>,
    dataset: Arc<DatasetState>,
    schema: SchemaRef,
}

/// The training sets of a project whose rows can be read.
pub(super) fn names(session: &Session, project: &Name) -> Vec<Name> {
    let meta = session.served.node.meta();
    let meta = meta.read();
    let drafts = meta.datasets().map(|dataset| &dataset.draft);
    let stored = drafts.filter(|draft| draft.project == *project);
    // A name stands for its newest version, which cannot be read if it is in parts or has no files.
    let newest: std::collections::BTreeMap<&Name, bool> =
        stored.map(|draft| (&draft.name, draft.parts.is_none() && !draft.files.is_empty())).collect();
    newest.into_iter().filter(|(_, has_rows)| *has_rows).map(|(name, _)| name.clone()).collect()
}

impl DatasetTable {
    /// Finds a training set and reads its columns.
    ///
    /// # Errors
    /// It does not exist, or its rows cannot be read.
    pub(super) fn open(session: &Arc<Session>, project: &Name, name: &VersionedName) -> Result<Self> {
        let dataset = Arc::new(session.served.node.records().dataset(project, name)?);
        let schema = DatasetRows::new(&session.served.node, &dataset)?.schema().clone();
        Ok(Self { session: session.clone(), dataset, schema })
    }
}

impl Table for DatasetTable {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn averages(&self) -> Averages {
        let (catalog, draft) = (&self.session.catalog, &self.dataset.draft);
        let name = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        catalog
            .service(&draft.project, &name)
            .map(|service| super::averages_of(&self.session, service))
            .unwrap_or_default()
    }

    fn input(&self) -> Option<QueryInput> {
        let DatasetState { version, draft, .. } = self.dataset.as_ref();
        let node = format!("dataset:{}/{}@v{version}", draft.project, draft.name);
        Some(QueryInput { node, up_to: None, columns: Vec::new() })
    }

    fn scan(&self, ScanRequest { columns, limit, .. }: ScanRequest) -> Result<(Arc<dyn Source>, ScanSize)> {
        let rows = Some(self.dataset.draft.rows);
        self.session.scanned.plan(rows.filter(|_| limit.is_none()));
        let source = DatasetSource { session: self.session.clone(), dataset: self.dataset.clone(), columns };
        Ok((Arc::new(source), ScanSize::of_rows(rows)))
    }
}

/// Some columns of a training set.
struct DatasetSource {
    session: Arc<Session>,
    dataset: Arc<DatasetState>,
    columns: Vec<usize>,
}

impl Source for DatasetSource {
    fn read(&self, part: &Part, _: Option<RecordBatch>, take: &mut Take<'_>) -> Result<()> {
        let mut left = part.limit.unwrap_or(usize::MAX);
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
