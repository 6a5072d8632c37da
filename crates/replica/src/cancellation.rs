//! Tells long work to stop. The work itself decides where it does.

use tokio_util::sync::CancellationToken;

use crate::{Error, Result};

/// Cancelled when the caller disconnects or the node stops.
#[derive(Debug, Clone)]
pub struct Cancellation {
    token: CancellationToken,
}

impl Cancellation {
    /// Returns an error if the work was cancelled. Long work calls this at points where it can stop.
    ///
    /// # Errors
    /// [`Error::Cancelled`].
    #[inline]
    pub fn check(&self) -> Result<()> {
        match self.token.is_cancelled() {
            true => Err(Error::Cancelled),
            false => Ok(()),
        }
    }

    /// Runs work that only waits, and drops it as soon as it is cancelled.
    ///
    /// # Errors
    /// [`Error::Cancelled`].
    pub async fn interrupt<Output>(&self, waiting: impl Future<Output = Output>) -> Result<Output> {
        self.token.run_until_cancelled(waiting).await.ok_or(Error::Cancelled)
    }
}

impl From<CancellationToken> for Cancellation {
    fn from(token: CancellationToken) -> Self {
        Self { token }
    }
}
