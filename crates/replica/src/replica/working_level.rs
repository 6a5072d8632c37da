//! Keeps a node from working while its store is below [`Level::LOWEST_WORKING`] (`docs/design/cluster.md#levels`).
//!
//! Invariant: below that level, a node proposes only what raising the level needs. So no other code asks for an earlier level.

use std::sync::Arc;

use lineate_state::{command::Command, level::Level, meta::Meta};
use parking_lot::Mutex;
use tokio::{sync::SetOnce, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::{Error, Result, replica::Observers};

/// Whether the store has reached the lowest level at which a node works. It never falls again. Clones share it.
#[derive(Clone, Default)]
pub struct WorkingLevel {
    reached: Arc<SetOnce<()>>,
    /// What to do about the nodes that hold the level back, if some are known to.
    remedy: Arc<Mutex<Option<String>>>,
}

impl WorkingLevel {
    /// As in this state, which must not change before it is observed.
    pub(super) fn new(meta: &Meta) -> Self {
        let level = Self::default();
        level.follow(meta);
        level
    }

    /// Adds itself to the observers of the state.
    pub(super) fn observe(&self, observers: Observers) -> Observers {
        let (level, others) = (self.clone(), observers.meta);
        let meta = Box::new(move |meta: &Meta| {
            others(meta);
            level.follow(meta);
        });
        Observers { meta, ..observers }
    }

    fn follow(&self, meta: &Meta) {
        if meta.level() >= Level::LOWEST_WORKING {
            // It is set already for all later commands.
            let _ = self.reached.set(());
        }
    }

    /// Whether the node may work. Never waits.
    #[inline]
    pub fn is_reached(&self) -> bool {
        self.reached.initialized()
    }

    /// Checks that the node may work. Never waits.
    ///
    /// # Errors
    /// The level is too low. The message names the nodes that hold it back.
    #[inline]
    pub fn check(&self) -> Result<()> {
        if self.is_reached() { Ok(()) } else { Err(self.refusal()) }
    }

    /// Like [`Self::check`], but lets the commands pass without which the level could not rise: the first record, the agent that raises it,
    /// and the correction of a clock that stops all commits. They mean the same at every level.
    pub(super) fn check_command(&self, command: &Command) -> Result<()> {
        match command {
            Command::RaiseLevel(_)
            | Command::CreateGenesis { .. }
            | Command::RegisterAgent { .. }
            | Command::CorrectClock { .. } => Ok(()),
            _ => self.check(),
        }
    }

    /// Starts a task that begins some background work once the level is reached, and not at all if the node stops before that.
    pub fn spawn(
        &self,
        work: impl Future<Output = ()> + Send + 'static,
        stop: &CancellationToken,
    ) -> JoinHandle<()> {
        let (level, stop, work) = (self.clone(), stop.clone(), Box::pin(work));
        tokio::spawn(async move {
            stop.run_until_cancelled(level.reached()).await;
            if level.is_reached() {
                work.await;
            }
        })
    }

    pub(super) async fn reached(&self) {
        self.reached.wait().await;
    }

    /// Whether some nodes are known to hold the level back.
    pub(super) fn is_held_back(&self) -> bool {
        self.remedy.lock().is_some()
    }

    pub(super) fn set_remedy(&self, remedy: Option<String>) {
        *self.remedy.lock() = remedy;
    }

    #[cold]
    fn refusal(&self) -> Error {
        let otherwise =
            "that takes a moment after a cluster was founded or upgraded, or a node was added; retry";
        let remedy = self.remedy.lock().clone().unwrap_or_else(|| otherwise.to_owned());
        Error::BelowWorkingLevel { remedy }
    }
}
