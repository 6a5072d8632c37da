//! Collects rows in JSON, and hands them to the sink in batches of bounded size.

use std::{
    mem,
    time::{Duration, Instant},
};

use bytes::Bytes;
use lineate_sources::reader::{Content, Envelope, Failure, Messages, Request, Sink};
use lineate_types::limits::INTAKE_LINE_BYTES;

/// So that a slow statement does not look like a stalled reader.
const OLDEST: Duration = Duration::from_secs(10);

pub(super) struct Batch<'a> {
    request: &'a Request,
    envelopes: Vec<Envelope>,
    rows: Vec<Bytes>,
    bytes: usize,
    since: Instant,
}

impl<'a> Batch<'a> {
    pub(super) fn new(request: &'a Request) -> Self {
        Self { request, envelopes: Vec::new(), rows: Vec::new(), bytes: 0, since: Instant::now() }
    }

    pub(super) fn push(&mut self, envelope: Envelope, json: &str, sink: &mut Sink) -> Result<(), Failure> {
        if json.len() > INTAKE_LINE_BYTES {
            self.flush(sink)?;
            let why = format!("the row takes more than {INTAKE_LINE_BYTES} bytes as JSON");
            return sink.rows(Messages {
                envelopes: vec![envelope],
                content: Content::Unreadable(vec![(why, None)]),
            });
        }
        self.envelopes.push(envelope);
        self.rows.push(Bytes::copy_from_slice(json.as_bytes()));
        self.bytes += json.len();
        let is_full = self.rows.len() >= self.request.most_messages || self.bytes >= self.request.most_bytes;
        if is_full || self.since.elapsed() > OLDEST { self.flush(sink) } else { Ok(()) }
    }

    pub(super) fn flush(&mut self, sink: &mut Sink) -> Result<(), Failure> {
        if !self.rows.is_empty() {
            let content = Content::Json(mem::take(&mut self.rows));
            sink.rows(Messages { envelopes: mem::take(&mut self.envelopes), content })?;
        }
        (self.bytes, self.since) = (0, Instant::now());
        Ok(())
    }
}
