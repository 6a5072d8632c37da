//! Copies the whole store, for a backup.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use lineate_proto::v1::{
    CopiedPart, CopyReply, CopyRequest, CopyStart, ErasedParts, ListErasedRequest, copy_reply::Reply,
    copy_request::Wanted,
};
use lineate_types::{Hash, TimestampUs};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::{Client, Error, Result, connect::service, live::Live};

/// What was ever erased from a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Erased {
    /// The commitments to texts.
    pub texts: BTreeSet<Hash>,
    /// The tags of the entity keys whose rows were erased, with the times of their last erasures.
    pub keys: BTreeMap<Hash, TimestampUs>,
}

/// The store at one position of its log. While this exists, the server keeps the files that belong to it.
///
/// Ask for one part at a time ([`StoreCopy::log_from`], [`StoreCopy::file`]), and then read it with [`StoreCopy::next`]. After an error,
/// begin a new copy: the server may be gone, or may have removed something.
pub struct StoreCopy {
    /// The first reply, which describes the copy.
    pub start: CopyStart,
    requests: mpsc::Sender<CopyRequest>,
    replies: Live<CopyReply>,
    /// The bytes of the current part that have not arrived yet.
    left: u64,
}

impl Client {
    /// Begins to copy the store. The copy has everything that was acknowledged before.
    ///
    /// # Errors
    /// The caller may not back up the store, or no server is available.
    pub async fn copy_store(&self) -> Result<StoreCopy> {
        let mut failures = self.retry().begin();
        loop {
            match StoreCopy::begin(self).await {
                Ok(copy) => return Ok(copy),
                Err(error) => self.retry().pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    /// Returns what was ever erased from the store. Then follow, as the manifest of a backup lists them: the second keys by which events
    /// were found, the keys that wait for a sweep, and those erased for good.
    ///
    /// # Errors
    /// The caller may not back up the store, or no server is available.
    pub async fn erased(&self) -> Result<(Erased, Vec<String>, Vec<String>, Vec<String>)> {
        let list = || async {
            let request = ListErasedRequest { knows_waiting_keys: true, knows_exclusions: true };
            service!(self, backups_client::BackupsClient).list_erased(request).await
        };
        let mut parts = self.retry().stream(list).await?;
        let (mut erased, mut all_second_keys) = (Erased::default(), Vec::new());
        let (mut all_waiting_keys, mut all_exclusions) = (Vec::new(), Vec::new());
        while let Some(ErasedParts { texts, keys, erased_at_us, second_keys, waiting_keys, exclusions }) =
            parts.next().await?
        {
            all_waiting_keys.extend(waiting_keys);
            all_exclusions.extend(exclusions);
            all_second_keys.extend(second_keys);
            erased.texts.extend(hashes(&texts)?);
            let keys = hashes(&keys)?;
            if keys.len() != erased_at_us.len() {
                return Err(Error::answer("every erased key needs a time"));
            }
            erased.keys.extend(keys.into_iter().zip(erased_at_us.into_iter().map(TimestampUs)));
        }
        Ok((erased, all_second_keys, all_waiting_keys, all_exclusions))
    }
}

fn hashes(bytes: &[u8]) -> Result<Vec<Hash>> {
    let (hashes, rest) = bytes.as_chunks::<32>();
    match rest {
        [] => Ok(hashes.iter().copied().map(Hash::from_bytes).collect()),
        _ => Err(Error::answer("a hash has 32 bytes")),
    }
}

impl StoreCopy {
    async fn begin(client: &Client) -> Result<Self> {
        let (requests, receiver) = mpsc::channel(1);
        let mut backups = service!(client, backups_client::BackupsClient);
        let mut replies = Live::begin(backups.copy(ReceiverStream::new(receiver))).await?;
        match reply(&mut replies).await? {
            Reply::Start(start) => Ok(Self { start, requests, replies, left: 0 }),
            Reply::Part(_) | Reply::Data(_) => Err(Error::answer("a copy must begin with its description")),
        }
    }

    /// Asks for the entries of the log from an index on, up to the end of a part.
    ///
    /// # Errors
    /// There is no such entry, or the copy has ended.
    pub async fn log_from(&mut self, index: u64) -> Result<()> {
        self.ask(Wanted::LogFrom(index)).await.map(|_| ())
    }

    /// Asks for the hash of the part that [`StoreCopy::log_from`] returns. Returns `None` if the server runs a release that cannot tell.
    ///
    /// # Errors
    /// Those of [`StoreCopy::log_from`].
    pub async fn hash_of_log_from(&mut self, index: u64) -> Result<Option<Hash>> {
        if !self.start.hashes_log {
            return Ok(None);
        }
        let CopiedPart { hash, .. } = self.ask(Wanted::HashOfLogFrom(index)).await?;
        Ok(hashes(&hash)?.first().copied())
    }

    /// Asks for a file. Returns whether there is one. If not, the store did not refer to it any more at the end of the log.
    ///
    /// # Errors
    /// The file is lost, or the copy has ended.
    pub async fn file(&mut self, file: &Hash) -> Result<bool> {
        let file = Bytes::copy_from_slice(file.as_bytes());
        Ok(!self.ask(Wanted::File(file)).await?.is_gone)
    }

    /// Like [`StoreCopy::file`], but only if the store still referred to the file at the end of the log.
    ///
    /// # Errors
    /// Those of [`StoreCopy::file`].
    pub async fn file_in_use(&mut self, file: &Hash) -> Result<bool> {
        let file = Bytes::copy_from_slice(file.as_bytes());
        Ok(!self.ask(Wanted::FileInUse(file)).await?.is_gone)
    }

    /// Asks the server to read a whole file. Returns why that is not possible, or `None` if it is.
    ///
    /// # Errors
    /// The copy has ended, or the server runs a release that does not support this request.
    pub async fn problem_of(&mut self, file: &Hash) -> Result<Option<String>> {
        let file = Bytes::copy_from_slice(file.as_bytes());
        let CopiedPart { problem, .. } = self.ask(Wanted::ProblemOf(file)).await?;
        Ok(Some(problem).filter(|problem| !problem.is_empty()))
    }

    /// Asks the server to sign the hash of a manifest with the key in [`CopyStart::verifier`]. Returns the signature, or why the server
    /// cannot sign.
    ///
    /// # Errors
    /// The copy has ended, or has no verifier.
    pub async fn signature_of(&mut self, manifest: &Hash) -> Result<std::result::Result<Bytes, String>> {
        let manifest = Bytes::copy_from_slice(manifest.as_bytes());
        let CopiedPart { signature, problem, .. } = self.ask(Wanted::SignatureOf(manifest)).await?;
        Ok(if problem.is_empty() { Ok(signature) } else { Err(problem) })
    }

    /// Tells the server that the backup is complete, so that it drops what it kept for it, and keeps what the next one needs.
    ///
    /// # Errors
    /// The copy has ended.
    pub async fn finish(mut self) -> Result<()> {
        if self.start.keeps_for_next {
            self.ask(Wanted::Finished(true)).await?;
        }
        Ok(())
    }

    /// Like [`StoreCopy::finish`], but the server keeps what other targets need. `previous_end` is the last log index of the backup before
    /// this one in the same target, or 0.
    pub async fn finish_after(mut self, previous_end: u64) -> Result<()> {
        if self.start.keeps_for_next {
            let wanted = Some(Wanted::Finished(true));
            self.send(CopyRequest { wanted, previous_end_index: Some(previous_end) }).await?;
        }
        Ok(())
    }

    /// Returns the next bytes of the part that was asked for, or `None` at its end.
    ///
    /// # Errors
    /// The copy has ended.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.left == 0 {
            return Ok(None);
        }
        match reply(&mut self.replies).await? {
            Reply::Data(data) if !data.is_empty() && data.len() as u64 <= self.left => {
                self.left -= data.len() as u64;
                Ok(Some(data))
            }
            _ => Err(Error::answer(format!("{} further bytes of a part were expected", self.left))),
        }
    }

    async fn ask(&mut self, wanted: Wanted) -> Result<CopiedPart> {
        self.send(CopyRequest { wanted: Some(wanted), previous_end_index: None }).await
    }

    async fn send(&mut self, request: CopyRequest) -> Result<CopiedPart> {
        // If the stream broke, its response contains the reason.
        drop(self.requests.send(request).await);
        match reply(&mut self.replies).await? {
            Reply::Part(part) => {
                self.left = part.bytes;
                Ok(part)
            }
            Reply::Start(_) | Reply::Data(_) => Err(Error::answer("a part must begin with its size")),
        }
    }
}

async fn reply(replies: &mut Live<CopyReply>) -> Result<Reply> {
    let reply = replies.next().await?.ok_or_else(|| Error::lost("the server ended the copy"))?;
    reply.reply.ok_or_else(|| Error::answer("a reply of the copy is empty"))
}
