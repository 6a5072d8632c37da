//! Copies the whole store for backups.

use std::time::Duration;

use bytes::Bytes;
use lineate_evidence::note::Verifier;
use lineate_node::{Error as NodeError, SecondKey, StoreCopy, peers::BackupStep};
use lineate_proto::v1::{
    CopiedPart, CopyReply, CopyRequest, CopyStart, ErasedParts, ListErasedRequest, copy_reply::Reply,
    copy_request::Wanted,
};
use lineate_types::{Hash, TimestampUs, limits};
use tokio::{runtime::Handle, time::sleep};
use tonic::Streaming;

use crate::{
    App, Error, Result, messages,
    streams::{Events, read_ahead},
};

/// How long a client may take from one request to the next. It writes what it got to its disk.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The number of erased texts or keys in one message.
const ERASED_AT_ONCE: usize = 32 * 1024;
/// The number of second keys in one message.
const SECOND_KEYS_AT_ONCE: usize = 256;
/// The number of waiting keys in one message.
const WAITING_KEYS_AT_ONCE: usize = 4_096;

/// Sends the parts of a consistent copy that the client asks for.
///
/// # Errors
/// Too much is being read, or this node cannot catch up with its cluster.
pub async fn copy(app: &App, mut requests: Streaming<CopyRequest>) -> Result<Events<CopyReply>> {
    let permit = app.stream_permit()?;
    app.node().read_recorder().record_backup(app.principal()).await;
    app.node().exports().announce_backup(BackupStep::Begun).await;
    let copy = app.node().exports().copy_store().await?;
    let verifier = app.verifier_of_backups();
    let start = start(app, &copy, verifier.as_ref());
    let (reader, runtime) = (app.clone(), Handle::current());
    Ok(read_ahead(app, permit, move |send| {
        let mut send = |reply| send(CopyReply { reply: Some(reply) });
        send(Reply::Start(start))?;
        let mut lacks_files = false;
        while let Some((wanted, previous_end)) = runtime.block_on(next(&reader, &mut requests))? {
            if wanted == Wanted::Finished(true) {
                let as_of_us = (!lacks_files).then_some(copy.as_of().0);
                let finished = BackupStep::Finished { end: copy.end(), previous_end, as_of_us };
                drop(copy);
                runtime.block_on(reader.node().exports().announce_backup(finished));
                return Ok(send(Reply::Part(CopiedPart::default()))?);
            }
            // The client leaves out a file that has a problem.
            let asks_for_problem = matches!(wanted, Wanted::ProblemOf(_));
            answer(&reader, &copy, verifier.as_ref(), wanted, &mut |reply: Reply| {
                lacks_files |=
                    asks_for_problem && matches!(&reply, Reply::Part(part) if !part.problem.is_empty());
                send(reply)
            })?;
        }
        Ok(())
    }))
}

fn start(app: &App, copy: &StoreCopy, verifier: Option<&Verifier>) -> CopyStart {
    let (beginning, (size, root)) = (copy.beginning(), copy.head());
    CopyStart {
        store_id: app.node().store_id().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        as_of_us: copy.as_of().0,
        end_index: copy.end(),
        cut_index: beginning.cut().index,
        cut_term: beginning.cut().term,
        log_record: beginning.record(),
        head: Some(messages::checkpoint(size, root)),
        verifier: verifier.map(Verifier::to_string).unwrap_or_default(),
        hashes_log: true,
        keeps_for_next: true,
    }
}

/// Returns the next request with its `previous_end_index`, or `None` if the client has everything or is gone.
async fn next(app: &App, requests: &mut Streaming<CopyRequest>) -> Result<Option<(Wanted, Option<u64>)>> {
    let request = tokio::select! {
        request = requests.message() => request,
        () = app.stop().cancelled() => return Err(Error::Stopping),
        () = sleep(REQUEST_TIMEOUT) => {
            let seconds = REQUEST_TIMEOUT.as_secs();
            return Err(Error::Busy(format!("the client asked for nothing for {seconds} s; begin the copy again")));
        }
    };
    match request {
        Ok(Some(CopyRequest { wanted: Some(wanted), previous_end_index })) => {
            Ok(Some((wanted, previous_end_index)))
        }
        Ok(Some(CopyRequest { wanted: None, .. })) => {
            Err(Error::Invalid("a request must say which part of the copy it wants".into()))
        }
        Ok(None) | Err(_) => Ok(None),
    }
}

fn answer(
    app: &App,
    copy: &StoreCopy,
    verifier: Option<&Verifier>,
    wanted: Wanted,
    send: &mut impl FnMut(Reply) -> Result<(), NodeError>,
) -> Result<()> {
    let file = match wanted {
        Wanted::LogFrom(index) => {
            let mut part = Bytes::from(copy.log_part(index)?);
            send(Reply::Part(CopiedPart { bytes: part.len() as u64, ..CopiedPart::default() }))?;
            while !part.is_empty() {
                send(Reply::Data(part.split_to(part.len().min(limits::CHUNK_BYTES))))?;
            }
            return Ok(());
        }
        Wanted::HashOfLogFrom(index) => {
            let hash = Bytes::copy_from_slice(Hash::of(&copy.log_part(index)?).as_bytes());
            return Ok(send(Reply::Part(CopiedPart { hash, ..CopiedPart::default() }))?);
        }
        Wanted::ProblemOf(file) => {
            let problem = copy.problem_of(&hash(&file)?)?.unwrap_or_default();
            return Ok(send(Reply::Part(CopiedPart { problem, ..CopiedPart::default() }))?);
        }
        Wanted::SignatureOf(manifest) => {
            let verifier =
                verifier.ok_or_else(|| Error::Invalid("the store has no key to sign with".into()))?;
            // A backup without a signature is better than none.
            let part = match app.signer().sign_backup(verifier, &hash(&manifest)?) {
                Ok(signature) => CopiedPart { signature: signature.to_vec().into(), ..CopiedPart::default() },
                Err(error) => CopiedPart { problem: error.to_string(), ..CopiedPart::default() },
            };
            return Ok(send(Reply::Part(part))?);
        }
        Wanted::Finished(_) => return Err(Error::Invalid("`finished` must be true".into())),
        Wanted::File(file) => copy.open(&hash(&file)?)?,
        Wanted::FileInUse(file) => {
            let file = hash(&file)?;
            if copy.is_needed(&file) { copy.open(&file)? } else { None }
        }
    };
    let Some(file) = file else {
        return Ok(send(Reply::Part(CopiedPart { is_gone: true, ..CopiedPart::default() }))?);
    };
    send(Reply::Part(CopiedPart { bytes: file.len(), ..CopiedPart::default() }))?;
    let mut offset = 0;
    while offset < file.len() {
        let left = usize::try_from(file.len() - offset).unwrap_or(usize::MAX);
        let piece = file.read_at(offset, left.min(limits::CHUNK_BYTES)).map_err(NodeError::from)?;
        offset += piece.len() as u64;
        send(Reply::Data(piece))?;
    }
    Ok(())
}

fn hash(bytes: &[u8]) -> Result<Hash> {
    let bytes =
        bytes.try_into().map_err(|_| Error::Invalid("the hash of a file must have 32 bytes".into()))?;
    Ok(Hash::from_bytes(bytes))
}

/// Like [`erased`], for a backup or a restore.
///
/// # Errors
/// Keys wait for a sweep or were erased for good, and the caller would drop them.
pub fn list_erased(app: &App, request: ListErasedRequest) -> Result<Vec<ErasedParts>> {
    let parts = erased(app);
    if !request.knows_waiting_keys && parts.iter().any(|part| !part.waiting_keys.is_empty()) {
        return Err(Error::Invalid(
            "erasures wait for a sweep, and this program would lose them; use release 0.16 or later".into(),
        ));
    }
    if !request.knows_exclusions && parts.iter().any(|part| !part.exclusions.is_empty()) {
        return Err(Error::Invalid(
            "keys were erased for good, and this program would lose them; use release 0.18 or later".into(),
        ));
    }
    Ok(parts)
}

/// What was ever erased.
pub fn erased(app: &App) -> Vec<ErasedParts> {
    let bytes = |hashes: &mut dyn Iterator<Item = Hash>| -> Bytes {
        hashes.flat_map(|hash| *hash.as_bytes()).collect::<Vec<u8>>().into()
    };
    // These lists are of one moment, so a key whose sweep begins now is in at least one of them.
    let erasures = app.node().rows().read().erasures().clone();
    let keys: Vec<(Hash, TimestampUs)> = erasures.keys().map(|(tag, key)| (*tag, key.until)).collect();
    let waiting: Vec<String> = erasures.requests().waiting_keys().iter().map(ToString::to_string).collect();
    let of_waiting = waiting
        .chunks(WAITING_KEYS_AT_ONCE)
        .map(|keys| ErasedParts { waiting_keys: keys.to_vec(), ..ErasedParts::default() });
    let exclusions: Vec<String> = erasures.exclusions().map(ToString::to_string).collect();
    let of_exclusions = exclusions
        .chunks(WAITING_KEYS_AT_ONCE)
        .map(|keys| ErasedParts { exclusions: keys.to_vec(), ..ErasedParts::default() });
    let texts: Vec<Hash> = {
        let meta = app.node().meta().read();
        meta.ledger().erased().difference(meta.ledger().replaced_pages()).map(|text| text.0).collect()
    };
    let of_texts = texts
        .chunks(ERASED_AT_ONCE)
        .map(|texts| ErasedParts { texts: bytes(&mut texts.iter().copied()), ..ErasedParts::default() });
    let of_keys = keys.chunks(ERASED_AT_ONCE).map(|keys| ErasedParts {
        keys: bytes(&mut keys.iter().map(|(tag, _)| *tag)),
        erased_at_us: keys.iter().map(|(_, time)| time.0).collect(),
        ..ErasedParts::default()
    });
    // After the keys, so that it has every definition by which they were erased.
    let second_keys = match keys.is_empty() && waiting.is_empty() {
        true => Vec::new(),
        false => SecondKey::all_in(app.node().meta().read().catalog()),
    };
    let of_second_keys = second_keys.chunks(SECOND_KEYS_AT_ONCE).map(|keys| ErasedParts {
        second_keys: keys.iter().map(SecondKey::to_string).collect(),
        ..ErasedParts::default()
    });
    of_texts.chain(of_keys).chain(of_second_keys).chain(of_waiting).chain(of_exclusions).collect()
}
