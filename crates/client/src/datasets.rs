//! Training sets. Their rows, and those of views, come over Arrow Flight.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use arrow::{
    array::{RecordBatch, StringArray},
    compute::{filter_record_batch, kernels::cmp},
    datatypes::SchemaRef,
};
use arrow_flight::{FlightDescriptor, FlightEndpoint, FlightInfo};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use lineate_proto::v1::{
    CreateDatasetRequest, Dataset, DatasetListing, FindLeaksRequest, LeakReport, ListDatasetsRequest,
    Progress, ShowDatasetRequest, SpineFile, VerifyDatasetRequest, VerifyReport,
};
use lineate_types::SPLIT_COLUMN;
use tokio::task::{JoinHandle, coop};

use crate::{
    Client, DatasetFile, Error, Result, Uploaded,
    change::Change,
    connect::service,
    download::{Part, flight},
    work::{follow, follow_again},
};

/// The rows of a training set, in spine order, of a view, or of the result of a query.
pub struct DatasetRows {
    /// The columns.
    pub schema: SchemaRef,
    /// The number of rows, if the server returned it.
    pub rows: Option<u64>,
    /// What a query reads, for [`Client::record_query`]. Empty for other rows.
    pub inputs: Vec<lineate_proto::v1::RunInput>,
    pub(crate) warnings: Vec<String>,
    batches: Pin<Box<dyn Stream<Item = Result<RecordBatch>> + Send>>,
}

impl DatasetRows {
    pub(crate) fn new(
        schema: SchemaRef,
        rows: Option<u64>,
        batches: impl Stream<Item = Result<RecordBatch>> + Send + 'static,
    ) -> Self {
        Self { schema, rows, inputs: Vec::new(), warnings: Vec::new(), batches: Box::pin(batches) }
    }

    /// Why the result of a query may not be what its author means.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Only the rows in one part of a training set that is split: `train`, `validation` or `test`.
    #[must_use]
    pub fn of_split(self, part: &str) -> Self {
        let part = StringArray::new_scalar(part);
        let batches = self.batches.map(move |batch| {
            let batch = batch?;
            let parts = batch.column_by_name(SPLIT_COLUMN).ok_or_else(|| Error::answer("it is not split"))?;
            cmp::eq(parts, &part).and_then(|is_in| filter_record_batch(&batch, &is_in)).map_err(Error::answer)
        });
        Self::new(self.schema, None, batches)
    }
}

impl Client {
    /// Creates a new version of a training set. Fills in the spine and the position of the request.
    ///
    /// # Errors
    /// The spine does not fit the service, or the server is unavailable.
    pub async fn create_dataset(
        &self,
        request: CreateDatasetRequest,
        spine: Uploaded,
        on_progress: impl FnMut(Progress),
    ) -> Result<Dataset> {
        self.create_dataset_of_files(request, vec![spine], on_progress).await
    }

    /// As [`Self::create_dataset`], for labels in one or more files, which are read as one table.
    ///
    /// # Errors
    /// Those of [`Self::create_dataset`].
    pub async fn create_dataset_of_files(
        &self,
        mut request: CreateDatasetRequest,
        mut spine: Vec<Uploaded>,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Dataset> {
        // If either name has a project, it applies to both.
        if !request.name.contains('/') {
            request.service = self.reference(&request.service);
        }
        request.run = self.run(&request.run);
        name_spine(&mut request, &spine, |file| &file.hash);
        let mut change = Change::new(self, "create", &request)?.streamed();
        loop {
            request.position = change.position().await?;
            name_spine(&mut request, &spine, |file| &file.upload_id);
            match self.create(request.clone(), &mut on_progress).await {
                Ok(dataset) => return Ok(dataset),
                Err(error) => change.again(error, &mut spine).await?,
            }
        }
    }

    async fn create(
        &self,
        request: CreateDatasetRequest,
        on_progress: impl FnMut(Progress),
    ) -> Result<Dataset> {
        follow(service!(self, datasets_client::DatasetsClient).create(request), on_progress).await
    }

    /// Lists the training sets of a project, or of all projects if `project` is empty.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn list_datasets(&self, project: &str, all_versions: bool) -> Result<DatasetListing> {
        self.retry()
            .read(|attempt| {
                let mut datasets = service!(attempt, datasets_client::DatasetsClient);
                let request = ListDatasetsRequest { project: self.listed(project), all_versions };
                async move { datasets.list(request).await }
            })
            .await
    }

    /// Shows one training set.
    ///
    /// # Errors
    /// The training set does not exist, or the server is unavailable.
    pub async fn show_dataset(&self, dataset: &str) -> Result<Dataset> {
        self.retry()
            .read(|attempt| {
                let mut datasets = service!(attempt, datasets_client::DatasetsClient);
                let request = ShowDatasetRequest { dataset: self.reference(dataset) };
                async move { datasets.show(request).await }
            })
            .await
    }

    /// Repeats the join of a training set on the stored history and compares the results.
    ///
    /// # Errors
    /// The training set does not exist, or the server is unavailable. Differences are not errors; they are in the
    /// report.
    pub async fn verify_dataset(
        &self,
        dataset: &str,
        on_progress: impl FnMut(Progress),
    ) -> Result<VerifyReport> {
        self.verify_dataset_with(dataset, false, on_progress).await
    }

    /// Like [`Self::verify_dataset`], and can ask for [`VerifyReport::equal_without_corrections`].
    ///
    /// # Errors
    /// Those of [`Self::verify_dataset`].
    pub async fn verify_dataset_with(
        &self,
        dataset: &str,
        without_corrections: bool,
        on_progress: impl FnMut(Progress),
    ) -> Result<VerifyReport> {
        let request = VerifyDatasetRequest {
            dataset: self.reference(dataset),
            without_corrections,
            with_additions: without_corrections,
        };
        let verify = || {
            let (mut datasets, request) = (service!(self, datasets_client::DatasetsClient), request.clone());
            async move { datasets.verify(request).await }
        };
        follow_again(&self.retry(), verify, on_progress).await
    }

    /// Searches a training set for leaks. `label` is the column that a model is to predict; `None` means the only target of the set.
    ///
    /// # Errors
    /// The training set or the column does not exist, or the server is unavailable. Leaks are not errors; they are in the report.
    pub async fn find_leaks(
        &self,
        dataset: &str,
        label: Option<&str>,
        on_progress: impl FnMut(Progress),
    ) -> Result<LeakReport> {
        let request = FindLeaksRequest {
            dataset: self.reference(dataset),
            label: label.unwrap_or_default().to_owned(),
        };
        let find = || {
            let (mut leaks, request) = (service!(self, leaks_client::LeaksClient), request.clone());
            async move { leaks.find(request).await }
        };
        follow_again(&self.retry(), find, on_progress).await
    }

    /// Downloads a training set as one Parquet file. This is much faster than [`Self::pull_dataset`], because nothing
    /// decodes the rows.
    ///
    /// # Errors
    /// The training set does not exist, or the server is unavailable.
    pub async fn download_dataset(&self, dataset: &str) -> Result<DatasetFile> {
        DatasetFile::open(self, &self.reference(dataset)).await
    }

    /// Opens the rows of a training set. They come in order, although several parts are read at the same time.
    ///
    /// # Errors
    /// The training set does not exist, or the server is unavailable.
    pub async fn pull_dataset(&self, dataset: &str) -> Result<DatasetRows> {
        let (schema, info) = self.parts("dataset", dataset).await?;
        let client = self.clone();
        let parts = stream::iter(info.endpoint)
            .map(move |endpoint| Reading(tokio::spawn(read_ahead(client.clone(), endpoint))).finish());
        let batches = parts.buffered(PARTS_AT_ONCE).map_ok(|(batches, rest)| {
            let rest = stream::iter(rest).flat_map(Part::into_stream);
            stream::iter(batches).map(Ok).chain(rest)
        });
        let rows = u64::try_from(info.total_records).ok();
        Ok(DatasetRows::new(schema, rows, at_most(rows, batches.try_flatten())))
    }

    /// Opens all rows of a view that are committed by now, with their times. They are sorted by key.
    ///
    /// # Errors
    /// The view does not exist, or the server is unavailable.
    pub async fn pull_view(&self, view: &str) -> Result<DatasetRows> {
        self.pull_rows("view", view).await
    }

    /// As [`Self::pull_view`], in the columns to which the ledger commits, with the number of the load that brought each row.
    ///
    /// # Errors
    /// As [`Self::pull_view`].
    pub async fn pull_recorded_view(&self, view: &str) -> Result<DatasetRows> {
        self.pull_rows("recorded_view", view).await
    }

    async fn pull_rows(&self, kind: &str, view: &str) -> Result<DatasetRows> {
        let (schema, info) = self.parts(kind, view).await?;
        let client = self.clone();
        // One after the other: each part takes the server some work, and it gives up on one that is not read for a while.
        let batches = stream::iter(info.endpoint)
            .then(move |endpoint| {
                let client = client.clone();
                async move { Ok::<_, Error>(open(client, endpoint).await?.into_stream()) }
            })
            .try_flatten();
        Ok(DatasetRows::new(schema, u64::try_from(info.total_records).ok(), batches))
    }

    /// The columns and the parts of a training set or a view.
    async fn parts(&self, kind: &str, name: &str) -> Result<(SchemaRef, FlightInfo)> {
        let descriptor = FlightDescriptor::new_path(vec![kind.to_owned(), self.reference(name)]);
        let info: FlightInfo = self
            .retry()
            .read(|attempt| {
                let (mut flight, descriptor) = (flight(attempt.channel()), descriptor.clone());
                async move { flight.get_flight_info(descriptor).await }
            })
            .await?;
        let schema = info.clone().try_decode_schema().map_err(|cause| Error::answer(cause.to_string()))?;
        Ok((SchemaRef::new(schema), info))
    }
}

/// Puts the files of the labels into a request. `id` returns what stands for an upload.
fn name_spine(request: &mut CreateDatasetRequest, spine: &[Uploaded], id: impl Fn(&Uploaded) -> &String) {
    let mut files =
        spine.iter().map(|file| SpineFile { upload_id: id(file).clone(), name: file.source.name() });
    let first = files.next().unwrap_or_default();
    (request.spine_upload_id, request.spine_name) = (first.upload_id, first.name);
    request.further_spines = files.collect();
}

/// Parts of a training set that are read at the same time.
const PARTS_AT_ONCE: usize = 3;
/// The memory for the rows of each of them.
const PART_BYTES: usize = 64 * 1024 * 1024;

/// A part that is being read. Dropping it cancels the read.
struct Reading<T>(JoinHandle<Result<T>>);

impl<T> Reading<T> {
    async fn finish(mut self) -> Result<T> {
        (&mut self.0).await.map_err(|cause| Error::answer(cause.to_string()))?
    }
}

impl<T> Drop for Reading<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Fails as soon as there are more rows than this. A node of an early release sends a whole file for each of its parts.
fn at_most(
    rows: Option<u64>,
    batches: impl Stream<Item = Result<RecordBatch>>,
) -> impl Stream<Item = Result<RecordBatch>> {
    let mut left = rows.unwrap_or(u64::MAX);
    batches.map(move |batch| {
        let batch = batch?;
        let beyond =
            || Error::answer("it has too many rows; if the cluster is being upgraded, repeat this later");
        left = left.checked_sub(batch.num_rows() as u64).ok_or_else(beyond)?;
        Ok::<_, Error>(batch)
    })
}

async fn open(client: Client, endpoint: FlightEndpoint) -> Result<Part> {
    let ticket = endpoint.ticket.ok_or_else(|| Error::answer("an endpoint has no ticket"))?;
    Part::open(client, ticket).await
}

async fn read_ahead(client: Client, endpoint: FlightEndpoint) -> Result<(Vec<RecordBatch>, Option<Part>)> {
    open(client, endpoint).await?.read_ahead(PART_BYTES).await
}

impl Stream for DatasetRows {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // Yields now and then, so that the task notices an interrupt even if the next batch is always there.
        let turn = ready!(coop::poll_proceed(context));
        let batch = ready!(self.batches.as_mut().poll_next(context));
        turn.made_progress();
        Poll::Ready(batch)
    }
}

#[cfg(test)]
mod tests {
    use std::{future, sync::Arc, time::Duration};

    use arrow::{
        array::{ArrayRef, Int64Array},
        datatypes::Schema,
    };

    use super::*;

    #[tokio::test]
    async fn rows_that_come_again_are_no_part_of_a_training_set() {
        let column: ArrayRef = Arc::new(Int64Array::from(vec![1, 2]));
        let two = RecordBatch::try_from_iter([("n", column)]).expect("a column");
        let read = |rows| at_most(rows, stream::iter([Ok(two.clone()), Ok(two.clone())])).collect::<Vec<_>>();
        assert!(read(Some(4)).await.iter().all(Result::is_ok));
        assert!(read(None).await.iter().all(Result::is_ok));
        assert!(matches!(&read(Some(2)).await[..], [Ok(_), Err(Error::Answer(_))]));
    }

    #[tokio::test]
    async fn rows_that_never_make_wait_can_be_interrupted() {
        let schema = Arc::new(Schema::empty());
        let batch = RecordBatch::new_empty(schema.clone());
        let endless = DatasetRows::new(schema, None, stream::repeat_with(move || Ok(batch.clone())));
        let read = endless.for_each(|_| future::ready(()));
        tokio::time::timeout(Duration::from_millis(10), read).await.expect_err("it is endless");
    }
}
