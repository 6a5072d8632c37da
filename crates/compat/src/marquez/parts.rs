//! The part of the catalog that is about one job or one dataset. No records of unrelated ones are read for it.
//!
//! Nothing here is for async tasks: it reads from disk.

use std::collections::BTreeSet;

use lineate_service::{App, Result, lineage::readers};
use lineate_types::{Hash, Name, NodeKind, NodeRef, VersionedName};
use tokio::runtime::Handle;

use super::{Catalog, JobId, descriptions::jobs_of, newest_runs};
use crate::{
    datasets::{self, DatasetId, aliases::Aliases},
    openlineage::descriptions,
};

/// Returns `None` if no job can have these names.
pub(super) fn job_id(namespace: &str, name: &str) -> Option<JobId> {
    Name::new(namespace).ok().zip(Name::new(name).ok())
}

impl Catalog {
    /// # Errors
    /// This node does not lead, or a record is lost or damaged.
    pub(super) fn of_job(app: &App, job: &JobId) -> Result<Self> {
        let name = VersionedName { name: job.1.clone(), version: None };
        let newest = NodeRef::Named { kind: NodeKind::Run, project: Some(job.0.clone()), name };
        let run = app.records().resolve(&newest).ok().filter(|run| app.may_see(run));
        let mut catalog = Self::of_runs(app, run.map(|run| (job.clone(), run.id)).into_iter().collect())?;
        catalog.add_described(app, &[], std::slice::from_ref(job))?;
        Ok(catalog)
    }

    /// A dataset of OpenLineage, and the jobs that have it under any of its names.
    ///
    /// # Errors
    /// This node does not lead, or a record is lost or damaged.
    pub(super) fn of_dataset(app: &App, dataset: &DatasetId) -> Result<Self> {
        let (aliases, records) = (Aliases::of(app, dataset.clone())?, app.records());
        let mut using: BTreeSet<Hash> = BTreeSet::new();
        for version in Handle::current().block_on(datasets::versions_of(app, &aliases))? {
            let readers = readers::newest(app, version, usize::MAX).into_iter();
            let runs = readers.filter_map(|reader| records.run_of(reader)).chain(records.writer(version));
            using.extend(runs.map(|run| run.id));
        }
        let (mut jobs, mut seen) = (Vec::new(), BTreeSet::new());
        for name in &aliases.names {
            jobs.extend(jobs_of(app, &descriptions::of_jobs_with(name), &mut seen)?);
        }
        let described: BTreeSet<&JobId> = jobs.iter().collect();
        let mut runs = newest_runs(app);
        runs.retain(|job, run| using.contains(run) || described.contains(job));
        let mut catalog = Self::of_runs(app, runs)?;
        let events: Vec<_> = aliases.names.iter().map(descriptions::only_of_dataset).collect();
        catalog.add_described(app, &events, &jobs)?;
        Ok(catalog)
    }
}
