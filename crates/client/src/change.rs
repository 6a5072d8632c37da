//! Changes as numbered requests of a session, so that a change that is retried after a lost answer takes effect once.
//!
//! A session is an ordered stream, so each change borrows one for itself and returns it afterwards, even if it failed.
//! The next change continues the numbering. The server may still expect the previous number: that request may have
//! been rejected before it reached the log, had nothing to do, or was abandoned. Then the session is reopened. Its new
//! epoch starts at 1, and late requests of the old epoch are rejected.

use std::{
    mem,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
    time::Instant,
};

use bytes::Bytes;
use lineate_proto::v1::{RequestPosition, Session, error_detail::Remedy};
use lineate_types::{ErrorKind, Fingerprint, HasKind};
use prost::Message;
use tonic::{Response, Status};

use crate::{
    Client, Error, Result, Uploaded,
    retry::{Attempt, Failures},
};

/// How many idle sessions a client keeps for reuse. It drops others, and the server evicts the least recently used
/// ones.
const IDLE_SESSIONS: usize = 8;
/// How often files are uploaded again with no other failure in between.
const UPLOADS_IN_A_ROW: u32 = 8;

/// The idle sessions of a client, and the secret for its fingerprints.
#[derive(Default)]
pub(crate) struct Sessions {
    idle: Mutex<Vec<Next>>,
    /// Known only to this client, so that fingerprints in the log reveal nothing about the requests.
    secret: OnceLock<[u8; 32]>,
}

/// A session and its next request number.
#[derive(Debug, Clone, Copy)]
struct Next {
    session: Session,
    sequence: u64,
}

/// A change that is being sent.
pub(crate) struct Change<'a> {
    client: &'a Client,
    fingerprint: Bytes,
    /// `None` until it is sent.
    next: Option<Next>,
    failures: Failures,
    /// How often its files were uploaded again since the last other failure.
    uploads_in_a_row: u32,
    /// Whether it was sent and may have taken effect.
    is_open: bool,
    is_idempotent: bool,
    /// Whether it only asks what it would do.
    is_plan: bool,
}

impl Sessions {
    /// The secret that keys all fingerprints.
    ///
    /// # Errors
    /// The operating system returns no random bytes.
    pub(crate) fn secret(&self) -> Result<[u8; 32]> {
        if let Some(secret) = self.secret.get() {
            return Ok(*secret);
        }
        let mut secret = [0; 32];
        getrandom::fill(&mut secret).map_err(|cause| Error::Random(cause.to_string()))?;
        Ok(*self.secret.get_or_init(|| secret))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Next>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'a> Change<'a> {
    /// A change that has not been sent yet. `asked` is the request without anything that differs between attempts, so
    /// it names files by their hashes.
    ///
    /// # Errors
    /// The operating system returns no random bytes.
    pub(crate) fn new(client: &'a Client, what: &str, asked: &impl Message) -> Result<Self> {
        let request = [what.as_bytes(), &asked.encode_to_vec()].concat();
        let fingerprint = Fingerprint::of(&client.sessions().secret()?, &request);
        let fingerprint = Bytes::copy_from_slice(&fingerprint.0);
        let failures = client.retry().begin_in_time();
        Ok(Self {
            client,
            fingerprint,
            next: None,
            failures,
            uploads_in_a_row: 0,
            is_open: false,
            is_idempotent: false,
            is_plan: false,
        })
    }

    /// Marks the change as one with a stream of answers, which can take any time.
    pub(crate) fn streamed(mut self) -> Self {
        self.failures = self.client.retry().begin();
        self
    }

    /// Marks the change as idempotent.
    pub(crate) fn idempotent(mut self) -> Self {
        self.is_idempotent = true;
        self
    }

    /// Makes it a plan, which changes nothing and needs no session, if `is_plan` is set.
    pub(crate) fn planned(mut self, is_plan: bool) -> Self {
        self.is_plan = is_plan;
        self
    }

    /// Sends the change until it has an answer. `call` gets the position to send it with. All attempts together take no longer than one
    /// request may.
    ///
    /// # Errors
    /// The server refuses the change, or is unavailable.
    pub(crate) async fn send<T, Call, Calling>(mut self, call: Call) -> Result<T>
    where
        Call: Fn(Attempt, Option<RequestPosition>) -> Calling,
        Calling: Future<Output = std::result::Result<Response<T>, Status>>,
    {
        loop {
            let position = self.position().await?;
            match self.send_once(|attempt| call(attempt, position)).await {
                Ok(answer) => return Ok(answer),
                Err(error) => self.again(error, &mut []).await?,
            }
        }
    }

    /// Sends the change once, in the time that is left.
    pub(crate) async fn send_once<T, Calling>(&mut self, call: impl FnOnce(Attempt) -> Calling) -> Result<T>
    where
        Calling: Future<Output = std::result::Result<Response<T>, Status>>,
    {
        self.client.retry().send(&mut self.failures, call).await
    }

    /// The position to send it with. It is the same for each attempt, unless the session has to be replaced. `None` for a plan, and if
    /// the server has no room for a session and the change is idempotent, so that erasing works on a full disk.
    ///
    /// # Errors
    /// No session can be opened.
    pub(crate) async fn position(&mut self) -> Result<Option<RequestPosition>> {
        if self.is_plan {
            return Ok(None);
        }
        let idle = || self.client.sessions().idle().pop();
        let next = match self.next.or_else(idle) {
            Some(next) => next,
            None => match self.open(None).await {
                Err(error) if self.is_idempotent && error.kind() == ErrorKind::ResourceExhausted => {
                    return Ok(None);
                }
                opened => opened?,
            },
        };
        self.next = Some(next);
        let Next { session: Session { session_id, epoch }, sequence } = next;
        Ok(Some(RequestPosition { session_id, epoch, sequence, fingerprint: self.fingerprint.clone() }))
    }

    /// Prepares a retry after a failure: replaces a lost session or upload, or waits.
    ///
    /// # Errors
    /// Returns the given error if a retry would not help, or if there were too many.
    pub(crate) async fn again(&mut self, error: Error, uploads: &mut [Uploaded]) -> Result<()> {
        let retry = self.client.retry().patient();
        let uploads_in_a_row = mem::take(&mut self.uploads_in_a_row);
        match error.detail().remedy() {
            // This uses up no attempt. An upload is lost with the attempt before, whose error is the one to report.
            Remedy::Upload if !uploads.is_empty() && uploads_in_a_row < UPLOADS_IN_A_ROW => {
                self.uploads_in_a_row = uploads_in_a_row + 1;
                self.upload(uploads).await
            }
            Remedy::NewEpoch => {
                retry.count(&mut self.failures, error)?;
                let session = self.next.take().map(|next| next.session.session_id);
                self.next = Some(self.open(session).await?);
                self.is_open = false;
                Ok(())
            }
            Remedy::NewSession => {
                self.next = None;
                if self.is_open && !self.is_idempotent {
                    return Err(error);
                }
                retry.count(&mut self.failures, error)?;
                self.next = Some(self.open(None).await?);
                Ok(())
            }
            Remedy::Upload | Remedy::Unspecified => {
                let is_passing = match error.kind() {
                    ErrorKind::Unavailable => true,
                    // This failure does not tell whether the earlier attempt took effect.
                    ErrorKind::ResourceExhausted => self.is_open,
                    _ => false,
                };
                if !is_passing {
                    return Err(error);
                }
                self.is_open = true;
                retry.wait(&mut self.failures, error).await
            }
        }
    }

    async fn open(&self, resume: Option<u64>) -> Result<Next> {
        let retry = self.client.retry().within(&self.failures);
        Ok(Next { session: self.client.open_session_by(&retry, resume).await?, sequence: 1 })
    }

    /// Uploads all files again.
    async fn upload(&mut self, uploads: &mut [Uploaded]) -> Result<()> {
        let began = Instant::now();
        for upload in uploads {
            let sent = self.client.upload(upload.source.clone(), |_| ()).await?;
            if sent.hash != upload.hash {
                return Err(Error::OtherFile { name: upload.source.name() });
            }
            *upload = sent;
        }
        self.failures.leave_out(began);
        Ok(())
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        let mut idle = self.client.sessions().idle();
        if let Some(Next { session, sequence }) = self.next
            && idle.len() < IDLE_SESSIONS
        {
            idle.push(Next { session, sequence: sequence + 1 });
        }
    }
}
