//! Taking rows back.

use lineate_proto::v1::{Progress, WithdrawRequest, WithdrawalReport};

use crate::{Client, Result, connect::service, work::follow};

impl Client {
    /// Withdraws a load, or rows that were pushed to a view. With `plan`, only reports what that would do. A retry changes nothing.
    ///
    /// # Errors
    /// There are no such rows, or the server is unavailable.
    pub async fn withdraw(
        &self,
        request: WithdrawRequest,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<WithdrawalReport> {
        let request = WithdrawRequest { node: self.node(&request.node), ..request };
        // Not `follow_again`, whose future is not `Send`: a load waits for this one.
        let retry = self.retry().patient();
        let mut failures = retry.begin();
        loop {
            let mut store = service!(self, store_client::StoreClient);
            match follow(store.withdraw(request.clone()), &mut on_progress).await {
                Ok(report) => return Ok(report),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }
}
