//! Records the events that describe a dataset or a job, and have no run.
//!
//! Each is a source that keeps the event. It is neither a run nor a version, so it changes no lineage. Only a dataset, or a version of one,
//! that no event has reported before gets its first version from such an event.

use lineate_node::api::{ForeignName, Imported, SourceRequest};
use lineate_service::Result;
use lineate_types::Name;

use super::{
    event::{Dataset, Event, Job},
    record::{DatasetNames, Recorder, event_name},
};
use crate::{
    datasets::{self, DatasetId, aliases},
    foreign_name::name_like,
};

/// The most datasets by which one event of a job is found, and that get facets from it.
const DATASETS: usize = 1_024;

/// The name of all events of datasets.
pub(crate) fn of_datasets() -> ForeignName {
    ForeignName::new("descriptions of datasets", [])
}

/// The name of all events of jobs.
pub(crate) fn of_jobs() -> ForeignName {
    ForeignName::new("descriptions of jobs", [])
}

/// The name of the events that describe a dataset. Those of jobs can be among them.
pub(crate) fn of_dataset(dataset: &DatasetId) -> ForeignName {
    ForeignName::new("description of dataset", [datasets::location(dataset).as_str()])
}

/// The name of the events that are about a dataset alone.
pub(crate) fn only_of_dataset(dataset: &DatasetId) -> ForeignName {
    ForeignName::new("description only of dataset", [datasets::location(dataset).as_str()])
}

/// The name of the events of jobs that have a dataset as an input or an output.
pub(crate) fn of_jobs_with(dataset: &DatasetId) -> ForeignName {
    ForeignName::new("description of job with dataset", [datasets::location(dataset).as_str()])
}

/// The name of the events of a job.
pub(crate) fn of_job(project: &Name, job: &Name) -> ForeignName {
    ForeignName::new("description of job", [project.as_str(), job.as_str()])
}

impl Recorder<'_> {
    /// Records an event of a dataset, unless that was done before.
    pub(super) async fn record_dataset_event(&self, bytes: &[u8], dataset: &Dataset<'_>) -> Result<()> {
        let Dataset { namespace, name, .. } = dataset;
        let (version, event) = (dataset.version(), event_name(bytes));
        let names = vec![of_datasets(), of_dataset(&dataset.id()), only_of_dataset(&dataset.id())];
        let aliases = aliases::of(&self.reading, namespace, name).await?;
        let versions = datasets::imported(self.app, &aliases, version.as_deref()).await?;
        if versions.is_empty() && self.app.records().imported(&event).await?.is_empty() {
            let (once, shared) = DatasetNames::new(namespace, name, version.as_deref()).divided();
            let names = [shared, names.clone(), vec![event.clone()]].concat();
            self.import(once, names, Imported::Source(self.source(namespace, name, None, Some(bytes))))
                .await?;
        }
        // This adds nothing if the event has become the first version.
        self.import(event, names, self.description("dataset", namespace, name, bytes)).await.map(drop)
    }

    /// Records an event of a job, unless that was done before.
    pub(super) async fn record_job_event(
        &self,
        bytes: &[u8],
        event: &Event<'_>,
        job: &Job<'_>,
    ) -> Result<()> {
        let described = event.datasets().filter(|dataset| dataset.has_facets()).take(DATASETS);
        let mut names = vec![of_jobs(), of_job(&self.project_name()?, &name_like(&job.name))];
        names.extend(described.map(|dataset| of_dataset(&dataset.id())));
        names.extend(event.datasets().take(DATASETS).map(|dataset| of_jobs_with(&dataset.id())));
        let description = self.description("job", &job.namespace, &job.name, bytes);
        self.import(event_name(bytes), names, description).await.map(drop)
    }

    fn description(&self, kind: &str, namespace: &str, name: &str, bytes: &[u8]) -> Imported {
        let source = self.source(namespace, name, None, Some(bytes));
        let location = format!("description of the {kind} {}", source.location);
        Imported::Source(SourceRequest { location, ..source })
    }
}
