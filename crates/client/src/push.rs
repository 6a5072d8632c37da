//! Streams rows as numbered requests of a session, so that a retry after a lost connection writes nothing twice.

use std::{collections::VecDeque, io, pin::Pin};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use lineate_proto::v1::{
    Notice, PushAck, PushBatch, PushOpen, PushRequest, Session, push_batch, push_request::Request,
};
use lineate_types::{Fingerprint, limits};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    Client, Error, IntoView, Result, connect::service, live::Live, retry::Failures, silence::Silence,
};

/// The maximum number of batches in flight.
const WINDOW: usize = 16;

/// A batch of rows, which is written atomically.
#[derive(Debug, Clone)]
pub struct Rows {
    /// The rows.
    pub payload: RowsPayload,
    /// The number of the first row in the caller's input, from 1, for error messages.
    pub first_row: u64,
}

/// Encoded rows.
#[derive(Debug, Clone)]
pub enum RowsPayload {
    /// JSON objects, one per line.
    Ndjson(Bytes),
    /// An Arrow IPC stream.
    ArrowIpc(Bytes),
}

/// The result of a push.
#[derive(Debug, Clone, PartialEq)]
pub struct PushSummary {
    /// The session it used.
    pub session: Session,
    /// Batches acknowledged.
    pub batches: u64,
    /// Rows acknowledged.
    pub rows: u64,
    /// Batches that an earlier attempt had already committed.
    pub duplicates: u64,
    /// The last commit time in microseconds, if any row was written.
    pub last_commit_us: Option<i64>,
    /// What was left out, renamed or converted, each once, with the rows of all batches.
    pub notices: Vec<Notice>,
}

impl PushSummary {
    /// Adds a notice, or adds its rows to an equal one.
    fn add_notice(&mut self, notice: &Notice) {
        let is_same = |known: &&mut Notice| {
            (&known.code, &known.file, &known.column, &known.message)
                == (&notice.code, &notice.file, &notice.column, &notice.message)
        };
        let has_room = self.notices.len() < limits::NOTICES;
        if let Some(known) = self.notices.iter_mut().find(is_same) {
            known.rows += notice.rows;
        } else if has_room {
            self.notices.push(notice.clone());
        }
    }
}

impl Client {
    /// Writes batches of rows in a new session until the stream ends. Calls `on_ack` for each answer.
    ///
    /// If the connection is lost, it reconnects and resends unanswered batches with the same positions.
    ///
    /// # Errors
    /// Rows do not fit the view or cannot be read, or the server stays unavailable. Acknowledged batches stay written.
    pub async fn push(
        &self,
        into: impl Into<IntoView>,
        batches: impl Stream<Item = io::Result<Rows>>,
        on_ack: impl FnMut(&PushAck),
    ) -> Result<PushSummary> {
        let IntoView { view, columns, strict } = into.into();
        self.push_with(PushOpen { view, columns, strict, ..PushOpen::default() }, batches, on_ack).await
    }

    /// As [`Self::push`], with all that its first message can say, such as [`PushOpen::with_past`]. Fills in the session.
    ///
    /// # Errors
    /// Those of [`Self::push`].
    pub async fn push_with(
        &self,
        open: PushOpen,
        batches: impl Stream<Item = io::Result<Rows>>,
        on_ack: impl FnMut(&PushAck),
    ) -> Result<PushSummary> {
        let session = self.open_session(None).await?;
        let summary = PushSummary {
            session,
            batches: 0,
            rows: 0,
            duplicates: 0,
            last_commit_us: None,
            notices: Vec::new(),
        };
        let mut push = Push {
            client: self,
            open: PushOpen { view: self.reference(&open.view), session: Some(session), ..open },
            unanswered: VecDeque::new(),
            next_sequence: 1,
            secret: self.sessions().secret()?,
            failures: self.retry().begin(),
            summary,
            on_ack,
        };
        push.run(std::pin::pin!(batches)).await?;
        Ok(push.summary)
    }
}

struct Push<'a, OnAck> {
    client: &'a Client,
    open: PushOpen,
    /// Unanswered batches, oldest first; at most [`WINDOW`].
    unanswered: VecDeque<PushBatch>,
    next_sequence: u64,
    secret: [u8; 32],
    /// Failures since the last answer.
    failures: Failures,
    summary: PushSummary,
    on_ack: OnAck,
}

/// One stream to the server. Its queue has room for `WINDOW` batches and the opening message.
struct Connection<'a> {
    /// `None` once everything was sent. The server then answers the remaining batches and ends the stream.
    requests: Option<mpsc::Sender<PushRequest>>,
    acks: Live<PushAck>,
    /// Completes when the server does not answer any more.
    silence: Silence<'a>,
}

impl<'a, OnAck: FnMut(&PushAck)> Push<'a, OnAck> {
    async fn run<Batches>(&mut self, mut batches: Pin<&mut Batches>) -> Result<()>
    where
        Batches: Stream<Item = io::Result<Rows>>,
    {
        let mut connection: Option<Connection<'a>> = None;
        let mut exhausted = false;
        while !(exhausted && self.is_answered() && self.summary.batches > 0) {
            let Some(open) = connection.as_mut() else {
                match self.connect(exhausted).await {
                    Ok(opened) => connection = Some(opened),
                    Err(error) => self.pause_or_fail(error).await?,
                }
                continue;
            };
            let answer = tokio::select! {
                biased;
                ack = open.acks.next() => ack.transpose(),
                () = &mut open.silence => Some(Err(Error::lost("the server does not answer"))),
                rows = batches.next(), if !exhausted && self.unanswered.len() < WINDOW => {
                    match rows.transpose().map_err(Error::Rows)? {
                        // If the stream broke, its response contains the reason.
                        Some(rows) => {
                            let batch = self.enqueue(rows);
                            if let Some(requests) = &open.requests {
                                drop(requests.send(request(batch)).await);
                            }
                        }
                        None => {
                            exhausted = true;
                            open.requests = None;
                        }
                    }
                    continue;
                }
            };
            let answered = match answer {
                Some(Ok(ack)) => self.answered(&ack),
                Some(Err(error)) => Err(error),
                // The end of a stream without rows. The server accepted the view and the session.
                None if exhausted && self.is_answered() => break,
                None => Err(Error::lost("the server ended the push")),
            };
            if let Err(error) = answered {
                connection = None;
                self.pause_or_fail(error).await?;
            }
        }
        Ok(())
    }

    /// Waits before the next attempt. There are more of them while the server answers, since it may only lack the memory for now.
    async fn pause_or_fail(&mut self, error: Error) -> Result<()> {
        let usual = self.client.retry();
        let retry = if matches!(error, Error::Refused(_)) { usual.patient() } else { usual };
        retry.pause_or_fail(&mut self.failures, error).await
    }

    fn is_answered(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Opens a stream and resends unanswered batches. Ends the stream if no more batches will follow.
    async fn connect(&self, exhausted: bool) -> Result<Connection<'a>> {
        let (requests, receiver) = mpsc::channel(WINDOW + 1);
        let opening = std::iter::once(PushRequest { request: Some(Request::Open(self.open.clone())) });
        for message in opening.chain(self.unanswered.iter().cloned().map(request)) {
            requests.try_send(message).map_err(|_| Error::answer("the queue of a push overflowed"))?;
        }
        let client: &'a Client = self.client;
        let bulk = client.bulk();
        let mut silence = client.silence(bulk.choice);
        let mut store = service!(bulk, store_client::StoreClient);
        let opened = tokio::select! {
            opened = Live::begin(store.push(ReceiverStream::new(receiver))) => opened?,
            () = &mut silence => return Err(Error::lost("the server does not answer")),
        };
        Ok(Connection { requests: (!exhausted).then_some(requests), acks: opened, silence })
    }

    fn enqueue(&mut self, rows: Rows) -> PushBatch {
        let payload = match rows.payload {
            RowsPayload::Ndjson(bytes) => push_batch::Rows::Ndjson(bytes),
            RowsPayload::ArrowIpc(bytes) => push_batch::Rows::ArrowIpc(bytes),
        };
        let bytes = match &payload {
            push_batch::Rows::Ndjson(bytes) | push_batch::Rows::ArrowIpc(bytes) => bytes,
        };
        let fingerprint = Bytes::copy_from_slice(&Fingerprint::of(&self.secret, bytes).0);
        let (sequence, first_row) = (self.next_sequence, rows.first_row);
        let batch = PushBatch { sequence, rows: Some(payload), first_row, fingerprint };
        self.next_sequence += 1;
        self.unanswered.push_back(batch.clone());
        batch
    }

    /// Handles the answer to the oldest batch.
    fn answered(&mut self, ack: &PushAck) -> Result<()> {
        let expected = self.unanswered.front().map(|batch| batch.sequence);
        if expected != Some(ack.sequence) {
            return Err(Error::answer(format!(
                "batch {} was answered while {expected:?} was the next",
                ack.sequence
            )));
        }
        self.unanswered.pop_front();
        self.failures.forget();
        self.summary.batches += 1;
        self.summary.rows += ack.rows;
        self.summary.duplicates += u64::from(ack.duplicate);
        if ack.rows > 0 {
            self.summary.last_commit_us = self.summary.last_commit_us.max(Some(ack.commit_time_us));
        }
        ack.notices.iter().for_each(|notice| self.summary.add_notice(notice));
        (self.on_ack)(ack);
        Ok(())
    }
}

fn request(batch: PushBatch) -> PushRequest {
    PushRequest { request: Some(Request::Batch(batch)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_notice_about_several_batches_has_all_their_rows() {
        let mut summary = PushSummary {
            session: Session::default(),
            batches: 0,
            rows: 0,
            duplicates: 0,
            last_commit_us: None,
            notices: Vec::new(),
        };
        let notice = |message: &str, rows| Notice { message: message.into(), rows, ..Notice::default() };
        for (message, rows) in
            [("left out", 1), ("converted", 0), ("left out", 1), ("converted", 0), ("left out", 5)]
        {
            summary.add_notice(&notice(message, rows));
        }
        assert_eq!(summary.notices, [notice("left out", 7), notice("converted", 0)]);
    }
}
