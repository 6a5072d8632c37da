//! Requests to an object store. They are waited for on blocking threads, and end when the node stops.
//!
//! A file is stored in parts, each of which is one object (`docs/formats/objects.md`). So an upload is never larger than a part, and what an
//! interrupted one leaves behind can be listed.
//!
//! Invariant: no error contains credentials. The errors of the client can have them in addresses, and in what the object store answered.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind},
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use lineate_state::command::ObjectName;
use object_store::{
    Error as ObjectError, GetOptions, GetRange, ObjectStore, PutMode, UpdateVersion, path::Path,
};
use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{Error, Result, api::ObjectOptions, blobs::copies::block_on};

/// The size of a part. The last one of a file can be smaller.
pub(super) const PART_BYTES: u64 = 8 * 1024 * 1024;
/// How long a request may take, including retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a deletion may take. It must have ended before another server can take over ([`ObjectOptions::takeover`]).
const DELETING: Duration = Duration::from_secs(20);
/// How long it may take to list all objects.
const LISTING: Duration = Duration::from_secs(600);
/// How often a server renews its claim.
const RENEWED: Duration = Duration::from_secs(15);
/// How often another server may renew its claim while this one waits. A leader that was replaced can do so once.
const RENEWALS: u32 = 3;
/// After a failure, reads fail fast for this long. Otherwise all threads would wait for an object store that cannot be reached.
const AVOIDED: Duration = Duration::from_secs(5);
/// The maximum length of a reason in an error.
const REASON_CHARACTERS: usize = 200;
/// The name of the object that says which server changes the others.
const OWNER: &str = "owner";

/// Threads for requests, because these are also waited for on the threads of other runtimes.
static THREADS: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread().worker_threads(2).thread_name("objects").enable_all().build()
});

/// The place of a store in an object store.
pub(super) struct Bucket {
    store: Arc<dyn ObjectStore>,
    /// The prefix of all object names.
    prefix: Path,
    takeover: Duration,
    claim: Mutex<Claim>,
    /// When a read failed last.
    failed: Mutex<Option<Instant>>,
    stop: CancellationToken,
}

/// The claim of this server to change the objects of a store. Comparing a number in the object store with one in the state would not do,
/// because a copy of the store has the same state.
struct Claim {
    /// Identifies this server.
    holder: Uuid,
    renewals: u64,
    renewed: Option<Instant>,
    /// The claim of another server.
    other: Option<OtherClaim>,
}

struct OtherClaim {
    text: Bytes,
    /// When it last changed.
    since: Instant,
    /// How often it has changed while this server waited.
    renewals: u32,
}

impl Claim {
    /// Whether this server may replace the claim that it has found. `None` if another one renews it again and again.
    fn may_replace(&mut self, found: &Bytes, takeover: Duration) -> Option<bool> {
        if found.starts_with(self.holder.to_string().as_bytes()) {
            return Some(true);
        }
        let renewals = match &self.other {
            Some(other) if other.text == *found => return Some(other.since.elapsed() >= takeover),
            Some(other) => other.renewals + 1,
            None => 0,
        };
        self.other = Some(OtherClaim { text: found.clone(), since: Instant::now(), renewals });
        if renewals > RENEWALS { None } else { Some(takeover.is_zero()) }
    }
}

impl Bucket {
    pub(super) fn new(options: &ObjectOptions, stop: CancellationToken) -> Self {
        let claim = Claim { holder: Uuid::new_v4(), renewals: 0, renewed: None, other: None };
        Self {
            store: options.store.clone(),
            prefix: options.prefix.clone(),
            takeover: options.takeover,
            claim: Mutex::new(claim),
            failed: Mutex::default(),
            stop,
        }
    }

    /// Makes sure that no other server changes the objects of a store. It can only be one with a copy of the store, or a leader that was
    /// replaced. Returns false if that is not known yet. `has_objects` says whether the store refers to some.
    ///
    /// # Errors
    /// Another server changes them, they are elsewhere, or the object store cannot be used.
    pub(super) fn claim(&self, store: Uuid, has_objects: bool) -> Result<bool> {
        let mut claim = self.claim.lock().unwrap_or_else(PoisonError::into_inner);
        if claim.renewed.is_some_and(|renewed| renewed.elapsed() < RENEWED) {
            return Ok(true);
        }
        claim.renewed = None;
        let owner = self.place_of(store).join(OWNER);
        let mode = match self.read_claim(owner.clone()) {
            Ok((found, version)) => match claim.may_replace(&found, self.takeover) {
                Some(true) => PutMode::Update(version),
                Some(false) => return Ok(false),
                None => {
                    let why = "another server with a copy of this store uses the same objects; give it another place for them";
                    return Err(Error::ObjectStore(why.to_owned()));
                }
            },
            Err(error) if error.kind() == ErrorKind::NotFound && !has_objects => PutMode::Create,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let why = format!(
                    "there is no {owner}, so the objects of this store are not here; look at the settings"
                );
                return Err(Error::ObjectStore(why));
            }
            Err(error) => return Err(failed(&error)),
        };
        // From before the request, because it may have taken long.
        let now = Instant::now();
        claim.renewals += 1;
        let text = format!("{} {}\n", claim.holder, claim.renewals);
        match self.put_as(owner, text.into(), mode) {
            Ok(()) => {
                (claim.renewed, claim.other) = (Some(now), None);
                Ok(true)
            }
            // Another server was faster, or the answer to an earlier attempt was lost. The next call finds out.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(failed(&error)),
        }
    }

    fn read_claim(&self, owner: Path) -> io::Result<(Bytes, UpdateVersion)> {
        let store = self.store.clone();
        self.wait(REQUEST_TIMEOUT, async move {
            let found = store.get_opts(&owner, GetOptions::default()).await?;
            let version =
                UpdateVersion { e_tag: found.meta.e_tag.clone(), version: found.meta.version.clone() };
            Ok((found.bytes().await?, version))
        })
    }

    /// Uploads a part of a file.
    ///
    /// # Errors
    /// The object store cannot be used. Then the part may be there.
    pub(super) fn put(&self, store: Uuid, name: &ObjectName, part: u64, bytes: Bytes) -> Result<()> {
        let path = self.part(store, name, part);
        self.put_as(path, bytes, PutMode::Overwrite).map_err(|error| failed(&error))
    }

    fn put_as(&self, path: Path, bytes: Bytes, mode: PutMode) -> io::Result<()> {
        let store = self.store.clone();
        self.wait(
            REQUEST_TIMEOUT,
            async move { store.put_opts(&path, bytes.into(), mode.into()).await.map(drop) },
        )
    }

    /// Reads a range of a file. It must be within one part.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the object is not there, and others if the object store cannot be used.
    pub(super) fn read(&self, store: Uuid, name: &ObjectName, offset: u64, length: u64) -> io::Result<Bytes> {
        if self.failed().is_some_and(|failed| failed.elapsed() < AVOIDED) {
            return Err(io::Error::other("the last request failed; retrying in a few seconds"));
        }
        let path = self.part(store, name, offset / PART_BYTES);
        let (client, start) = (self.store.clone(), offset % PART_BYTES);
        let range = Some(GetRange::Bounded(start..start + length));
        let read = self.wait(REQUEST_TIMEOUT, async move {
            let options = GetOptions { range, ..GetOptions::default() };
            client.get_opts(&path, options).await?.bytes().await
        });
        match read {
            Ok(bytes) if bytes.len() as u64 == length => Ok(bytes),
            Ok(bytes) => Err(io::Error::new(
                ErrorKind::InvalidData,
                format!("{} bytes were returned instead of {length}", bytes.len()),
            )),
            Err(error) => {
                if error.kind() != ErrorKind::NotFound {
                    *self.failed() = Some(Instant::now());
                }
                Err(error)
            }
        }
    }

    /// Deletes an object with all its parts. Does nothing if it is not there. The deletion has no condition, because not all object stores
    /// support one.
    ///
    /// # Errors
    /// The object store cannot be used. Then some parts may be left.
    pub(super) fn delete(&self, store: Uuid, name: &ObjectName) -> Result<()> {
        let (client, object) = (self.store.clone(), self.object(store, name));
        let deleted = self.wait(DELETING, async move {
            // The listing ends first. Its `NotFound` means that the bucket is missing, and must not pass for a part that is gone.
            let parts: Vec<Path> =
                client.list(Some(&object)).map_ok(|part| part.location).try_collect().await?;
            let mut deleted = client.delete_stream(stream::iter(parts).map(Ok).boxed());
            while let Some(part) = deleted.next().await {
                match part {
                    Ok(_) | Err(ObjectError::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        });
        deleted.map_err(|error| failed(&error))
    }

    /// Returns the objects of a store that are there, with their sizes in bytes.
    ///
    /// # Errors
    /// The object store cannot be used.
    pub(super) fn list(&self, store: Uuid) -> Result<BTreeMap<ObjectName, u64>> {
        let (client, place) = (self.store.clone(), self.place_of(store));
        let listed = self.wait(LISTING, async move {
            let (mut parts, mut objects) = (client.list(Some(&place)), BTreeMap::new());
            while let Some(part) = parts.try_next().await? {
                if let Some(name) = name_in(part.location.as_ref()) {
                    *objects.entry(name).or_default() += part.size;
                }
            }
            Ok(objects)
        });
        listed.map_err(|error| failed(&error))
    }

    fn place_of(&self, store: Uuid) -> Path {
        self.prefix.clone().join(store.to_string())
    }

    fn object(&self, store: Uuid, name: &ObjectName) -> Path {
        self.place_of(store).join(name.to_string())
    }

    fn part(&self, store: Uuid, name: &ObjectName, part: u64) -> Path {
        self.object(store, name).join(format!("{part:08x}"))
    }

    /// Waits for a request, but not for longer than `limit`.
    fn wait<T: Send + 'static>(
        &self,
        limit: Duration,
        request: impl Future<Output = std::result::Result<T, ObjectError>> + Send + 'static,
    ) -> io::Result<T> {
        let threads =
            THREADS.as_ref().map_err(|error| io::Error::other(format!("cannot start threads: {error}")))?;
        let stop = self.stop.clone();
        let running = threads.spawn(async move { stop.run_until_cancelled(timeout(limit, request)).await });
        match block_on(running) {
            Ok(Some(Ok(answer))) => answer.map_err(|error| described(&error)),
            Ok(Some(Err(_))) => {
                let seconds = limit.as_secs();
                Err(io::Error::new(ErrorKind::TimedOut, format!("it did not answer within {seconds} s")))
            }
            Ok(None) => Err(io::Error::new(ErrorKind::Interrupted, "the node is stopping")),
            Err(_) => Err(io::Error::other("the request ended without an answer")),
        }
    }

    fn failed(&self) -> MutexGuard<'_, Option<Instant>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn failed(error: &io::Error) -> Error {
    Error::ObjectStore(error.to_string())
}

/// The object to which a part belongs. `None` if the path is not that of a part.
fn name_in(path: &str) -> Option<ObjectName> {
    let (object, part) = path.rsplit_once('/')?;
    let (_, object) = object.rsplit_once('/')?;
    let (term, id) = object.split_once('-')?;
    if part.len() != 8 || term.len() != 16 || id.len() != 32 {
        return None;
    }
    let id = Uuid::try_parse(id).ok()?.into_bytes();
    Some(ObjectName { term: u64::from_str_radix(term, 16).ok()?, id })
}

/// Says what is wrong, without addresses and without what the object store answered.
fn described(error: &ObjectError) -> io::Error {
    let (kind, why) = match error {
        ObjectError::NotFound { .. } => (ErrorKind::NotFound, "the bucket or the object does not exist"),
        ObjectError::AlreadyExists { .. } | ObjectError::Precondition { .. } => {
            (ErrorKind::AlreadyExists, "another server has changed the object")
        }
        ObjectError::PermissionDenied { .. } | ObjectError::Unauthenticated { .. } => {
            (ErrorKind::PermissionDenied, "the credentials are refused, or do not allow this")
        }
        other => return io::Error::other(reason(&other.to_string())),
    };
    io::Error::new(kind, why)
}

/// The end of an error of the client, which says for example `Server returned non-2xx status code: 507 Insufficient Storage`. What is left
/// out can contain credentials.
fn reason(error: &str) -> String {
    let reason = error.split_once(" - ").map_or(error, |(_, reason)| reason);
    let end = reason.find(['<', '{', '?', '\n']).unwrap_or(reason.len());
    let reason = reason.get(..end).unwrap_or(reason).trim_end_matches([':', ' ']);
    reason.chars().take(REASON_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_what_is_wrong_and_contain_no_credentials() {
        for (error, expected) in [
            (
                "Generic S3 error: Error performing PUT https://b.example/x?sig=secret in 1.2s, after 3 retries, \
                 max_retries: 3, retry_timeout: 20s  - Server returned non-2xx status code: 507 Insufficient Storage: \
                 <?xml version=\"1.0\"?><Message>No - room</Message><AWSAccessKeyId>secret</AWSAccessKeyId>",
                "Server returned non-2xx status code: 507 Insufficient Storage",
            ),
            (
                "Generic MicrosoftAzure error: Error performing GET https://a.example/c/x?sv=1&sig=secret in 5s - \
                 HTTP error: error sending request",
                "HTTP error: error sending request",
            ),
            ("Generic S3 error: missing region", "Generic S3 error: missing region"),
            ("token refused {\"client_secret\": \"secret\"}", "token refused"),
        ] {
            assert_eq!(reason(error), expected);
        }
    }

    #[test]
    fn objects_are_found_by_the_paths_of_their_parts() {
        let name = ObjectName { term: 26, id: [0xab; 16] };
        let path = format!("a/b/00000000-0000/{:016x}-{}/00000003", 26, "ab".repeat(16));
        assert_eq!(name_in(&path), Some(name));
        for other in ["a/b/00000000-0000/owner", "owner", "a/x-y/00000003"] {
            assert_eq!(name_in(other), None, "{other}");
        }
    }

    #[test]
    fn a_claim_is_taken_over_only_if_it_is_not_renewed() {
        let mut claim = Claim { holder: Uuid::new_v4(), renewals: 0, renewed: None, other: None };
        let own = Bytes::from(format!("{} 7\n", claim.holder));
        let (long, none) = (Duration::from_secs(3_600), Duration::ZERO);
        assert_eq!(claim.may_replace(&own, long), Some(true));
        let found = |renewal: u32| Bytes::from(format!("another {renewal}\n"));
        assert_eq!(
            [long, long, none].map(|takeover| claim.may_replace(&found(0), takeover)),
            [Some(false), Some(false), Some(true)]
        );
        let renewed = (1..=RENEWALS + 1).map(|renewal| claim.may_replace(&found(renewal), long));
        assert!(renewed.eq([Some(false), Some(false), Some(false), None]), "it is in use");
    }
}
