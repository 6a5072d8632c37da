//! Previews of definitions that are not applied.

use std::{
    io,
    sync::{Arc, OnceLock},
};

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::stream;
use lineate_proto::v1::{
    Notice, PreviewEvent, PreviewRequest, Progress,
    preview_event::{Event, Header},
    preview_request::LabelFile,
};
use lineate_types::limits;
use prost::Message;
use tokio::{fs::File, io::AsyncReadExt};

use crate::{
    Client, DatasetRows, Error, Result, UploadSource, check_input,
    connect::service,
    ipc,
    live::Live,
    pieces::{self, Joiner},
};

/// The rows that a training set would have after some definitions were applied.
pub struct Preview {
    /// The number of features. They are the last columns.
    pub features: usize,
    /// Rows with a later commit time are ignored.
    pub as_of_us: i64,
    /// The columns of the labels, then the targets, then the features.
    pub rows: DatasetRows,
    /// How labels were converted, and which values are missing. It is set when all rows have been read.
    pub notices: Arc<OnceLock<Vec<Notice>>>,
}

/// The events after the header.
struct Answers {
    events: Live<PreviewEvent>,
    joiner: Joiner,
    notices: Arc<OnceLock<Vec<Notice>>>,
}

impl Client {
    /// Joins labels with definitions without applying them. Fills in the labels of the request. Needs only the role `read`.
    ///
    /// # Errors
    /// The labels cannot be read, have more than 64 MiB or do not fit, a definition is invalid or needs rows that the store lacks, or the
    /// server is unavailable.
    pub async fn preview(
        &self,
        mut request: PreviewRequest,
        labels: &[UploadSource],
        mut on_progress: impl FnMut(Progress),
    ) -> Result<Preview> {
        // Definitions name their project.
        if request.definitions.is_empty() {
            request.service = self.reference(&request.service);
        }
        let mut room = limits::PREVIEW_BYTES;
        for source in labels {
            let content = read(source, room).await?;
            room = room.saturating_sub(content.len());
            request.labels.push(LabelFile { name: source.name(), content });
        }
        let (request, retry) = (Bytes::from(request.encode_to_vec()), self.retry());
        let mut failures = retry.begin();
        let (Header { schema, features, as_of_us, .. }, events) = loop {
            match self.begin_preview(request.clone(), &mut on_progress).await {
                Ok(begun) => break begun,
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        };
        let notices = Arc::new(OnceLock::new());
        let answers = Answers { events, joiner: Joiner::default(), notices: notices.clone() };
        let batches = stream::try_unfold(answers, |mut answers| async move {
            let next = answers.next().await?;
            Ok::<_, Error>(next.map(|batch| (batch, answers)))
        });
        let rows = DatasetRows::new(ipc::decode(&schema)?.schema(), None, batches);
        Ok(Preview { features: features as usize, as_of_us, rows, notices })
    }

    async fn begin_preview(
        &self,
        request: Bytes,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<(Header, Live<PreviewEvent>)> {
        let mut datasets = service!(self, datasets_client::DatasetsClient);
        let sent: Vec<_> = pieces::cut(request).collect();
        let mut events = Live::begin(datasets.preview(stream::iter(sent))).await?;
        loop {
            match events.next().await?.and_then(|message| message.event) {
                Some(Event::Progress(progress)) => on_progress(progress),
                Some(Event::Header(header)) => return Ok((header, events)),
                _ => return Err(Error::answer("the preview has no header")),
            }
        }
    }
}

impl Answers {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            match self.events.next().await?.and_then(|message| message.event) {
                Some(Event::Rows(piece)) => {
                    if let Some(rows) = self.joiner.add(&piece)? {
                        return ipc::decode(&rows).map(Some);
                    }
                }
                Some(Event::End(end)) => {
                    self.notices.get_or_init(|| end.notices);
                    return self.joiner.finish().map(|()| None);
                }
                _ => return Err(Error::answer("the preview ended before its last rows")),
            }
        }
    }
}

/// Reads labels. A file may have `room` bytes.
async fn read(source: &UploadSource, room: usize) -> Result<Bytes> {
    let path = match source {
        UploadSource::Bytes { bytes, .. } => return Ok(bytes.clone()),
        UploadSource::File(path) | UploadSource::NamedFile { path, .. } => path,
    };
    check_input(path)?;
    let unreadable = |cause: io::Error| Error::File { path: source.name().into(), source: cause };
    let mut content = Vec::new();
    let mut file = File::open(path).await.map_err(unreadable)?.take(room as u64 + 1);
    if file.read_to_end(&mut content).await.map_err(unreadable)? > room {
        let why = format!(
            "the labels of a preview have at most {} MiB; take a sample",
            limits::PREVIEW_BYTES >> 20
        );
        return Err(unreadable(io::Error::new(io::ErrorKind::InvalidInput, why)));
    }
    Ok(content.into())
}
