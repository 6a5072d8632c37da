//! A lock in an object store: an object that is only written on the condition that it has not changed.
//!
//! It is empty while it is free. Its holder writes its id and a new random number into it every few seconds. Another process takes it over
//! after watching it stay the same for a minute, so no clocks are compared.
//!
//! An object store cannot make the change of one object depend on another one. So the holder renews the lock right before a change, which
//! gives it a minute, and again after it: if it was paused for longer in between, the change is not reported as a success.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use object_store::{ObjectStore, PutMode, path::Path as Key};
use tokio::{
    sync::Mutex,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use uuid::Uuid;

use super::{
    runtime::{Cleanup, complete, wait},
    transfer::{get, put_if},
};

/// How long a lock must stay the same until its holder counts as gone.
pub(super) const TAKEOVER: Duration = Duration::from_secs(60);
/// How long a change may take. It must end well before a takeover.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// A lock that is held. Dropping it releases it.
pub(super) struct Lock {
    holder: Arc<Holder>,
    renewing: JoinHandle<()>,
    _cleanup: Cleanup,
}

struct Holder {
    store: Arc<dyn ObjectStore>,
    key: Key,
    id: String,
    /// Keeps two writes of this holder from refusing each other.
    writing: Mutex<()>,
}

impl Lock {
    /// Takes the lock if it is free, becomes free while it is watched, or is abandoned. `None` if its holder is alive.
    pub(super) fn take(
        store: Arc<dyn ObjectStore>,
        key: Key,
        takeover: Duration,
    ) -> io::Result<Option<Self>> {
        let cleanup = Cleanup::begin()?;
        let holder = Arc::new(Holder { store, key, id: Uuid::new_v4().to_string(), writing: Mutex::new(()) });
        let Some(condition) = wait(holder.condition_to_take(takeover))? else { return Ok(None) };
        let renewing = complete(async {
            let is_taken = holder.write(holder.claim(), condition).await?;
            Ok(is_taken.then(|| tokio::spawn(keep_renewing(holder.clone()))))
        })?;
        let Some(renewing) = renewing else { return Ok(None) };
        let lock = Self { holder, renewing, _cleanup: cleanup };
        // Some object stores ignore conditions, and would give the lock to everyone.
        if complete(lock.holder.write(lock.holder.claim(), PutMode::Create))? {
            let why = "the object store ignores conditional writes, so two writers could damage each other's files; use one that \
                       supports `If-None-Match` and `If-Match`";
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        Ok(Some(lock))
    }

    /// Makes a change, and succeeds only if the lock was held all the time.
    pub(super) async fn holding<T>(&self, change: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let changing = async {
            if !self.holder.replace_claim(self.holder.claim()).await? {
                return Err(io::Error::other(
                    "another process has taken over the lock; run the command again",
                ));
            }
            change.await
        };
        let changed = timeout(CHANGE_TIMEOUT, changing).await??;
        if !self.holder.replace_claim(self.holder.claim()).await? {
            return Err(io::Error::other(
                "another process took over the lock meanwhile, so files can be missing now; verify the backups, or read the table",
            ));
        }
        Ok(changed)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the next process takes over.
        let _ = complete(async { timeout(RELEASE_TIMEOUT, self.holder.replace_claim(Bytes::new())).await? });
        self.renewing.abort();
    }
}

impl Holder {
    /// Watches the lock. Returns the condition on which it can be written, or `None` if another process has renewed it.
    async fn condition_to_take(&self, takeover: Duration) -> io::Result<Option<PutMode>> {
        let mut first = None;
        loop {
            let Some((claim, version)) = get(self.store.as_ref(), &self.key).await? else {
                return Ok(Some(PutMode::Create));
            };
            let (watched, since) = first.get_or_insert_with(|| (claim.clone(), Instant::now()));
            if !claim.is_empty() && claim != *watched {
                return Ok(None);
            }
            if claim.is_empty() || since.elapsed() >= takeover {
                return Ok(Some(PutMode::Update(version)));
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// A content that the lock never had.
    fn claim(&self) -> Bytes {
        format!("{} {}\n", self.id, Uuid::new_v4()).into()
    }

    async fn write(&self, content: Bytes, condition: PutMode) -> io::Result<bool> {
        put_if(self.store.as_ref(), &self.key, content, condition).await
    }

    /// Writes the lock if this still holds it, and returns whether it does.
    async fn replace_claim(&self, content: Bytes) -> io::Result<bool> {
        let _writing = self.writing.lock().await;
        match get(self.store.as_ref(), &self.key).await? {
            Some((claim, version)) if claim.starts_with(self.id.as_bytes()) => {
                self.write(content, PutMode::Update(version)).await
            }
            _ => Ok(false),
        }
    }
}

async fn keep_renewing(holder: Arc<Holder>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        // If the lock is lost, the next change says so.
        let _ = holder.replace_claim(holder.claim()).await;
    }
}
