//! Training sets in parts, whose files the caller keeps.

use bytes::Bytes;
use futures::stream;
use lineate_proto::v1::{PartListing, Progress, ShowDatasetRequest, VerifyPartRequest, VerifyReport};
use prost::Message;

use crate::{Client, Result, connect::service, pieces, work::follow_again};

impl Client {
    /// Lists the parts of a training set.
    ///
    /// # Errors
    /// The training set does not exist or is not in parts, or the server is unavailable.
    pub async fn list_parts(&self, dataset: &str) -> Result<PartListing> {
        self.retry()
            .read(|attempt| {
                let mut parts = service!(attempt, parts_client::PartsClient);
                let request = ShowDatasetRequest { dataset: self.reference(dataset) };
                async move { parts.list(request).await }
            })
            .await
    }

    /// Sends the file of the part at a position of [`Self::list_parts`]. The server joins its labels again, and compares the results.
    ///
    /// # Errors
    /// The part does not exist, rows that it was made from are gone, or the server is unavailable. Differences are not errors; they are in
    /// the report.
    pub async fn verify_part(&self, dataset: &str, part: u32, content: Bytes) -> Result<VerifyReport> {
        let request = VerifyPartRequest { dataset: self.reference(dataset), part, content }.encode_to_vec();
        let request = Bytes::from(request);
        let verify = || {
            let mut parts = service!(self, parts_client::PartsClient);
            let sent: Vec<_> = pieces::cut(request.clone()).collect();
            async move { parts.verify(stream::iter(sent)).await }
        };
        // A set has thousands of parts, and a failure ends the check of all of them.
        follow_again(&self.retry().patient(), verify, |_: Progress| ()).await
    }
}
