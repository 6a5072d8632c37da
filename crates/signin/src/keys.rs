//! Keeps the keys of a provider current, and keeps them while they cannot be read.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use lineate_types::{Hash, Name, TimestampUs};
use parking_lot::RwLock;
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use crate::{
    Refusal,
    fetch::{DOCUMENT_BYTES, Endpoints, Fetcher},
    key_set::KeySet,
};

/// The least time between two fetches, whatever tokens arrive.
const FETCH_PAUSE: Duration = Duration::from_secs(60);
/// The same while the provider has not answered since the server started.
const FIRST_FETCH_PAUSE: Duration = Duration::from_secs(5);
/// How often keys are fetched without a token that asks for it. A key that was removed works for this long at most.
const ROUTINE_PAUSE: Duration = Duration::from_secs(300);
/// How long a request waits for keys. The fetch goes on without it.
const WAIT_TIMEOUT: Duration = Duration::from_secs(3);

/// Where keys come from.
pub(crate) enum Source {
    Discovery(Arc<Fetcher>),
    File(PathBuf),
}

/// The newest keys of a provider.
pub(crate) struct Keys {
    provider: Name,
    source: Source,
    current: RwLock<Option<Arc<KeySet>>>,
    endpoints: RwLock<Option<Arc<Endpoints>>>,
    /// Locked during an attempt, so there is one at a time.
    last: Arc<Mutex<Attempt>>,
}

#[derive(Default)]
struct Attempt {
    began: Option<TimestampUs>,
    failure: Option<String>,
}

impl Keys {
    /// Reads a file at once, so that a wrong setting stops the server. A provider that is down does not.
    pub(crate) fn new(provider: Name, source: Source) -> Result<Self, String> {
        let current = match &source {
            Source::Discovery(_) => None,
            Source::File(path) => {
                let wrong = |why: &str| format!("`keys_file` {} {why}", path.display());
                let keys = KeySet::parse(&read(path)?).map_err(|why| wrong(&why))?;
                if keys.count() == 0 {
                    return Err(wrong("has no public key for RS256 (2,048 bits or more) or ES256"));
                }
                Some(Arc::new(keys))
            }
        };
        Ok(Self {
            provider,
            source,
            current: RwLock::new(current),
            endpoints: RwLock::new(None),
            last: Arc::default(),
        })
    }

    pub(crate) fn current(&self) -> Option<Arc<KeySet>> {
        self.current.read().clone()
    }

    pub(crate) fn endpoints(&self) -> Option<Arc<Endpoints>> {
        self.endpoints.read().clone()
    }

    /// Begins to read the keys again, if that is due.
    pub(crate) fn refresh(self: &Arc<Self>, now: TimestampUs) -> Option<JoinHandle<()>> {
        let last = self.last.clone().try_lock_owned().ok()?;
        let pause = match self.source {
            Source::File(_) => Duration::ZERO,
            Source::Discovery(_) if last.failure.is_some() => FETCH_PAUSE,
            Source::Discovery(_) => ROUTINE_PAUSE,
        };
        last.is_as_old_as(pause, now).then(|| tokio::spawn(self.clone().attempt(last, now)))
    }

    /// Reads the keys again for a request that the known ones do not serve, unless they were fetched a short time ago.
    pub(crate) async fn renew(self: &Arc<Self>, now: TimestampUs) -> Result<Arc<KeySet>, Refusal> {
        let renewing = async {
            let last = self.last.clone().lock_owned().await;
            let pause = match self.source {
                Source::File(_) => Duration::ZERO,
                Source::Discovery(_) if self.current().is_none() => FIRST_FETCH_PAUSE,
                Source::Discovery(_) => FETCH_PAUSE,
            };
            if last.is_as_old_as(pause, now) {
                // In a task, so that a caller that disconnects does not use up the fetch of this minute.
                let _ = tokio::spawn(self.clone().attempt(last, now)).await;
            }
        };
        let renewed = timeout(WAIT_TIMEOUT, renewing).await;
        renewed.ok().and_then(|()| self.current()).ok_or_else(|| {
            Refusal::Unavailable(format!(
                "the keys of the provider `{}` could not be fetched yet; retry later, or see the log of the server",
                self.provider
            ))
        })
    }

    async fn attempt(self: Arc<Self>, mut last: OwnedMutexGuard<Attempt>, now: TimestampUs) {
        last.began = Some(now);
        let failure = self.update().await.err();
        match &failure {
            Some(why) if failure != last.failure => {
                tracing::warn!(provider = %self.provider, %why, "the keys of a provider cannot be read, the known ones are kept");
            }
            None if last.failure.is_some() => {
                tracing::info!(provider = %self.provider, "the keys of a provider can be read again");
            }
            _ => {}
        }
        last.failure = failure;
    }

    async fn update(&self) -> Result<(), String> {
        let (place, document) = match &self.source {
            Source::File(path) => {
                let own = path.clone();
                let reading = spawn_blocking(move || read(&own));
                (path.display().to_string(), reading.await.map_err(|cause| cause.to_string())??)
            }
            Source::Discovery(fetcher) => {
                let endpoints = Arc::new(fetcher.discover().await?);
                let document = fetcher.get(endpoints.keys.as_str()).await?;
                let place = endpoints.keys.to_string();
                *self.endpoints.write() = Some(endpoints);
                (place, document)
            }
        };
        if self.current().is_some_and(|known| known.document == Hash::of(&document)) {
            return Ok(());
        }
        let keys = KeySet::parse(&document).map_err(|why| format!("{place} {why}"))?;
        tracing::info!(provider = %self.provider, usable = keys.count(), "read the keys of a provider");
        let replaced = self.current.write().replace(Arc::new(keys));
        if let Some(replaced) = replaced {
            replaced.validity.end();
        }
        Ok(())
    }
}

impl Attempt {
    /// Also true if the clock has stepped back by this much.
    fn is_as_old_as(&self, age: Duration, now: TimestampUs) -> bool {
        self.began.is_none_or(|began| Duration::from_micros(now.0.abs_diff(began.0)) >= age)
    }
}

/// Reads a small file that a setting names. Blocks.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(DOCUMENT_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|cause| format!("cannot read {}: {cause}", path.display()))?;
    if bytes.len() > DOCUMENT_BYTES {
        return Err(format!("{} has more than {DOCUMENT_BYTES} bytes", path.display()));
    }
    Ok(bytes)
}
