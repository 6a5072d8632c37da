//! Lookups whose request or reply does not fit into one message.

use bytes::Bytes;
use futures::stream;
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest};
use prost::Message;

use crate::{
    Client, Error, Result,
    connect::service,
    live::Live,
    pieces::{self, Joiner},
};

impl Client {
    /// Returns the replies for consecutive parts of the entities, which all have the same time.
    pub(crate) async fn replies_in_pieces(
        &self,
        request: &GetFeaturesRequest,
    ) -> Result<Vec<GetFeaturesReply>> {
        let (request, retry) = (Bytes::from(request.encode_to_vec()), self.retry_lookup());
        let mut failures = retry.begin();
        loop {
            match self.attempt_in_pieces(request.clone()).await {
                Ok(replies) => return Ok(replies),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    async fn attempt_in_pieces(&self, request: Bytes) -> Result<Vec<GetFeaturesReply>> {
        let mut online = service!(self, online_client::OnlineClient);
        let sent: Vec<_> = pieces::cut(request).collect();
        let mut answers = Live::begin(online.get_features_in_pieces(stream::iter(sent))).await?;
        let (mut joiner, mut replies) = (Joiner::default(), Vec::new());
        while let Some(piece) = answers.next().await? {
            if let Some(reply) = joiner.add(&piece)? {
                replies.push(GetFeaturesReply::decode(reply).map_err(Error::answer)?);
            }
        }
        joiner.finish().map(|()| replies)
    }
}
