//! A small store that answers as it is told, served over in-memory pipes.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{Stream, StreamExt};
use lineate_client::{
    Client,
    v1::{self, access_server, push_request::Request as PushStep, store_server},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, transport::Server};

/// What the store does with the batches of its next connections; ordinary behaviour after the last.
#[derive(Debug, Clone)]
pub(crate) enum Behaviour {
    /// Writes this many batches, answers them, then breaks the stream.
    BreakAfterAnswering(usize),
    /// Writes this many batches and breaks the stream without an answer to the last of them.
    BreakAfterWriting(usize),
    /// Begins an answer and says nothing more, although it should.
    Silent,
    /// Refuses the opening.
    RefuseOpening(Box<v1::ErrorDetail>),
    /// Refuses the first batch.
    Refuse(Box<v1::ErrorDetail>),
}

/// What was written: every batch that took effect, and how often one came again.
#[derive(Debug, Default)]
pub(crate) struct Written {
    pub(crate) batches: Vec<(u64, Vec<u8>)>,
    pub(crate) repeated: usize,
    pub(crate) uploads: Vec<Vec<u8>>,
}

#[derive(Clone, Default)]
pub(crate) struct FakeStore {
    pub(crate) behaviours: Arc<Mutex<Vec<Behaviour>>>,
    pub(crate) written: Arc<Mutex<Written>>,
    /// How long clients wait for each session and each change, in milliseconds.
    pub(crate) timeouts: Arc<Mutex<Vec<u64>>>,
    /// How its next loads fail.
    pub(crate) failed_loads: Arc<Mutex<VecDeque<v1::ErrorDetail>>>,
}

impl FakeStore {
    pub(crate) fn that(behaviours: impl IntoIterator<Item = Behaviour>) -> Self {
        Self { behaviours: Arc::new(Mutex::new(behaviours.into_iter().collect())), ..Self::default() }
    }

    /// A client of this store, over pipes.
    pub(crate) fn client(&self) -> Client {
        let (pipes, incoming) = mpsc::channel::<std::io::Result<tokio::io::DuplexStream>>(8);
        let services = Server::builder()
            .add_service(store_server::StoreServer::new(self.clone()))
            .add_service(access_server::AccessServer::new(self.clone()));
        tokio::spawn(services.serve_with_incoming(ReceiverStream::new(incoming)));
        Client::over(move || {
            let pipes = pipes.clone();
            async move {
                let (ours, theirs) = tokio::io::duplex(64 * 1024);
                pipes.send(Ok(theirs)).await.map_err(std::io::Error::other)?;
                Ok(ours)
            }
        })
    }

    fn note_timeout<T>(&self, request: &Request<T>) {
        let timeout = request.metadata().get("grpc-timeout").expect("a request with one answer ends in time");
        let timeout = timeout.to_str().expect("text");
        let (number, unit) = timeout.split_at(timeout.len() - 1);
        let per_milli = match unit {
            "m" => 1,
            "u" => 1_000,
            other => panic!("a timeout in `{other}`"),
        };
        self.timeouts
            .lock()
            .expect("not poisoned")
            .push(number.parse::<u64>().expect("a number") / per_milli);
    }

    /// Writes a batch once, however often it comes.
    fn write(&self, batch: &v1::PushBatch) -> v1::PushAck {
        let Some(v1::push_batch::Rows::Ndjson(rows)) = &batch.rows else {
            return v1::PushAck::default();
        };
        let mut written = self.written.lock().expect("not poisoned");
        let known = written.batches.iter().any(|(sequence, _)| *sequence == batch.sequence);
        if known {
            written.repeated += 1;
        } else {
            written.batches.push((batch.sequence, rows.to_vec()));
        }
        let count = rows.iter().filter(|byte| **byte == b'\n').count() as u64;
        v1::PushAck {
            sequence: batch.sequence,
            rows: count,
            duplicate: known,
            commit_time_us: 1_000 + i64::try_from(batch.sequence).expect("small"),
            ..Default::default()
        }
    }
}

type Acks = Pin<Box<dyn Stream<Item = Result<v1::PushAck, Status>> + Send>>;
type Events = Pin<Box<dyn Stream<Item = Result<v1::IngestEvent, Status>> + Send>>;

#[tonic::async_trait]
impl store_server::Store for FakeStore {
    type IngestStream = Events;
    type FillStream = Pin<Box<dyn Stream<Item = Result<v1::FillEvent, Status>> + Send>>;
    type IngestDifferencesStream = Self::IngestStream;
    type PlanIngestStream = Pin<Box<dyn Stream<Item = Result<v1::IngestPlanEvent, Status>> + Send>>;
    type FillValuesStream = Pin<Box<dyn Stream<Item = Result<v1::FillValuesEvent, Status>> + Send>>;
    type BackdateStream = Pin<Box<dyn Stream<Item = Result<v1::BackdateEvent, Status>> + Send>>;
    type RefreshStream = Pin<Box<dyn Stream<Item = Result<v1::RefreshEvent, Status>> + Send>>;
    type WithdrawStream = Pin<Box<dyn Stream<Item = Result<v1::WithdrawEvent, Status>> + Send>>;
    type PushStream = Acks;
    type HoldUploadsStream = Pin<Box<dyn Stream<Item = Result<v1::UploadHold, Status>> + Send>>;

    async fn hold_uploads(
        &self,
        _: Request<v1::HoldUploadsRequest>,
    ) -> Result<Response<Self::HoldUploadsStream>, Status> {
        Err(Status::unimplemented("no test holds uploads"))
    }

    async fn withdraw(
        &self,
        _: Request<v1::WithdrawRequest>,
    ) -> Result<Response<Self::WithdrawStream>, Status> {
        Err(Status::unimplemented("no test withdraws rows"))
    }

    async fn upload(
        &self,
        request: Request<Streaming<v1::UploadRequest>>,
    ) -> Result<Response<v1::UploadReply>, Status> {
        let mut chunks = request.into_inner();
        let mut bytes = Vec::new();
        while let Some(part) = chunks.next().await {
            let part = part?;
            bytes.extend_from_slice(&part.chunk);
            if part.last {
                let reply = v1::UploadReply {
                    upload_id: "u1".into(),
                    bytes: bytes.len() as u64,
                    ..Default::default()
                };
                self.written.lock().expect("not poisoned").uploads.push(bytes);
                return Ok(Response::new(reply));
            }
        }
        Err(Status::invalid_argument("the upload was interrupted"))
    }

    async fn ingest(&self, _: Request<v1::IngestRequest>) -> Result<Response<Self::IngestStream>, Status> {
        if let Some(failure) = self.failed_loads.lock().expect("not poisoned").pop_front() {
            return Err(lineate_proto::status::from_detail(failure));
        }
        let progress =
            v1::Progress { phase: "reading".into(), done: 1, total: Some(2), unit: 1, ..Default::default() };
        let report = v1::LoadReport { view: "weather@v1".into(), rows: 2, ..Default::default() };
        // The empty message only says that the server still works.
        let events = [
            Some(v1::ingest_event::Event::Progress(progress)),
            None,
            Some(v1::ingest_event::Event::Report(report)),
        ];
        let events = events.map(|event| Ok(v1::IngestEvent { event }));
        Ok(Response::new(futures::stream::iter(events).boxed()))
    }

    async fn fill(&self, _: Request<v1::FillRequest>) -> Result<Response<Self::FillStream>, Status> {
        Err(Status::unimplemented("no test fills a view"))
    }

    async fn backdate(
        &self,
        _: Request<v1::BackdateRequest>,
    ) -> Result<Response<Self::BackdateStream>, Status> {
        Err(Status::unimplemented("no test backdates rows"))
    }

    async fn ingest_differences(
        &self,
        _: Request<v1::IngestDifferencesRequest>,
    ) -> Result<Response<Self::IngestDifferencesStream>, Status> {
        Err(Status::unimplemented("no test loads differences"))
    }

    async fn plan_ingest(
        &self,
        _: Request<v1::IngestRequest>,
    ) -> Result<Response<Self::PlanIngestStream>, Status> {
        Err(Status::unimplemented("no test plans a load"))
    }

    async fn fill_values(
        &self,
        _: Request<v1::FillValuesRequest>,
    ) -> Result<Response<Self::FillValuesStream>, Status> {
        Err(Status::unimplemented("no test fills values"))
    }

    async fn refresh(&self, _: Request<v1::RefreshRequest>) -> Result<Response<Self::RefreshStream>, Status> {
        Err(Status::unimplemented("no test refreshes a view"))
    }

    async fn count_rows(&self, _: Request<v1::CountRowsRequest>) -> Result<Response<v1::RowCounts>, Status> {
        Err(Status::unimplemented("no test counts rows"))
    }

    async fn link_delta_table(
        &self,
        _: Request<v1::LinkDeltaTableRequest>,
    ) -> Result<Response<v1::LinkedDeltaTable>, Status> {
        Err(Status::unimplemented("no test links tables"))
    }

    async fn check_file_options(
        &self,
        _: Request<v1::FileOptions>,
    ) -> Result<Response<v1::CheckFileOptionsReply>, Status> {
        Err(Status::unimplemented("no test checks options"))
    }

    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::Session>, Status> {
        self.note_timeout(&request);
        // Long enough that the client has noticeably less time for what it needs the session for.
        tokio::time::sleep(Duration::from_millis(5)).await;
        Ok(Response::new(v1::Session { session_id: 7, epoch: 1 }))
    }

    async fn push(
        &self,
        request: Request<Streaming<v1::PushRequest>>,
    ) -> Result<Response<Self::PushStream>, Status> {
        let behaviour = {
            let mut behaviours = self.behaviours.lock().expect("not poisoned");
            (!behaviours.is_empty()).then(|| behaviours.remove(0))
        };
        if let Some(Behaviour::RefuseOpening(detail)) = behaviour {
            // Late, as a server under load is: the client is done with its side of the stream by then.
            let refusal = async move {
                tokio::time::sleep(Duration::from_millis(50)).await;
                Err(lineate_proto::status::from_detail(*detail))
            };
            return Ok(Response::new(futures::stream::once(refusal).boxed()));
        }
        if let Some(Behaviour::Silent) = behaviour {
            let mut silent: Response<Acks> = Response::new(futures::stream::pending().boxed());
            silent.metadata_mut().insert(lineate_proto::KEEP_ALIVE, "0".parse().expect("a number"));
            return Ok(silent);
        }
        let store = self.clone();
        let batches = request.into_inner().filter_map(|step| async {
            match step.ok()?.request? {
                PushStep::Open(_) => None,
                PushStep::Batch(batch) => Some(batch),
            }
        });
        let acks = batches.enumerate().map(move |(position, batch)| match &behaviour {
            Some(Behaviour::BreakAfterAnswering(count)) if position >= *count => {
                Err(Status::unavailable("restarting"))
            }
            Some(Behaviour::BreakAfterWriting(count)) if position + 1 >= *count => {
                store.write(&batch);
                Err(Status::unavailable("restarting"))
            }
            Some(Behaviour::Refuse(detail)) => Err(lineate_proto::status::from_detail((**detail).clone())),
            _ => Ok(store.write(&batch)),
        });
        Ok(Response::new(acks.boxed()))
    }
}

#[tonic::async_trait]
impl access_server::Access for FakeStore {
    async fn grant(
        &self,
        _: Request<v1::GrantAccessRequest>,
    ) -> Result<Response<v1::GrantAccessReply>, Status> {
        Err(Status::unimplemented("no test grants access"))
    }

    async fn list(&self, _: Request<v1::ListCallersRequest>) -> Result<Response<v1::CallerListing>, Status> {
        Err(Status::unimplemented("no test lists callers"))
    }

    async fn revoke(
        &self,
        request: Request<v1::RevokeAccessRequest>,
    ) -> Result<Response<v1::RevokeAccessReply>, Status> {
        self.note_timeout(&request);
        Ok(Response::new(v1::RevokeAccessReply::default()))
    }
}
