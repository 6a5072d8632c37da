//! Sharing features between projects.

use lineate_proto::v1::{
    ListSharesRequest, ShareListing, ShareRequest, SharedView, UnshareReply, UnshareRequest,
};

use crate::{Client, Result, change::Change, connect::service};

impl Client {
    /// Lets the services of another project select some features of a view, beside those that are shared already.
    ///
    /// # Errors
    /// This client lacks the role `operate` in the project of the view, a feature does not exist, or the server is unavailable.
    pub async fn share(&self, view: &str, consumer: &str, features: &[String]) -> Result<SharedView> {
        let request = ShareRequest {
            view: self.reference(view),
            consumer: consumer.to_owned(),
            features: features.to_vec(),
            position: None,
        };
        let change = Change::new(self, "share", &request)?;
        change
            .send(|attempt, position| {
                let mut shares = service!(attempt, shares_client::SharesClient);
                let request = ShareRequest { position, ..request.clone() };
                async move { shares.share(request).await }
            })
            .await
    }

    /// Revokes some shared features of a view, or all if `features` is empty.
    ///
    /// # Errors
    /// Those of [`Self::share`], or the features are not shared.
    pub async fn unshare(&self, view: &str, consumer: &str, features: &[String]) -> Result<UnshareReply> {
        let request = self.unshare_request(view, consumer, features);
        let change = Change::new(self, "unshare", &request)?;
        change
            .send(|attempt, position| {
                let mut shares = service!(attempt, shares_client::SharesClient);
                let request = UnshareRequest { position, ..request.clone() };
                async move { shares.unshare(request).await }
            })
            .await
    }

    /// Says what [`Self::unshare`] would affect, and changes nothing.
    ///
    /// # Errors
    /// Those of [`Self::unshare`].
    pub async fn plan_unshare(
        &self,
        view: &str,
        consumer: &str,
        features: &[String],
    ) -> Result<UnshareReply> {
        let request = self.unshare_request(view, consumer, features);
        self.retry()
            .read(|attempt| {
                let mut shares = service!(attempt, shares_client::SharesClient);
                let request = UnshareRequest { plan_only: true, ..request.clone() };
                async move { shares.unshare(request).await }
            })
            .await
    }

    /// Lists the shares from and to the projects that this client may read.
    ///
    /// # Errors
    /// The server is unavailable.
    pub async fn list_shares(&self) -> Result<ShareListing> {
        self.retry()
            .read(|attempt| {
                let mut shares = service!(attempt, shares_client::SharesClient);
                async move { shares.list(ListSharesRequest {}).await }
            })
            .await
    }

    fn unshare_request(&self, view: &str, consumer: &str, features: &[String]) -> UnshareRequest {
        UnshareRequest {
            view: self.reference(view),
            consumer: consumer.to_owned(),
            features: features.to_vec(),
            plan_only: false,
            position: None,
        }
    }
}
