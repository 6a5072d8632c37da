//! Lookups whose request or reply does not fit into one message.

use bytes::Bytes;
use futures::stream;
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest};
use lineate_types::{ErrorKind, HasKind};
use prost::Message;
use tonic::Code;

use crate::{
    Client, Error, Result,
    connect::service,
    live::Live,
    pieces::{self, Joiner},
};

/// Whether a lookup was refused because of the size of a message. gRPC has no details for this.
pub(crate) fn is_too_large(error: &Error) -> bool {
    error.kind() == ErrorKind::ResourceExhausted && error.to_string().contains("too large")
}

impl Client {
    /// Returns the replies for consecutive parts of the entities, which all have the same time. `None` if the server is too old for this.
    pub(crate) async fn replies_in_pieces(
        &self,
        request: &GetFeaturesRequest,
    ) -> Result<Option<Vec<GetFeaturesReply>>> {
        let (request, retry) = (Bytes::from(request.encode_to_vec()), self.retry_lookup());
        let mut failures = retry.begin();
        loop {
            match self.attempt_in_pieces(request.clone()).await {
                Ok(replies) => return Ok(replies),
                Err(error) => retry.pause_or_fail(&mut failures, error).await?,
            }
        }
    }

    async fn attempt_in_pieces(&self, request: Bytes) -> Result<Option<Vec<GetFeaturesReply>>> {
        let mut online = service!(self, online_client::OnlineClient);
        let mut is_unknown = false;
        let beginning = async {
            let sent: Vec<_> = pieces::cut(request).collect();
            let response = online.get_features_in_pieces(stream::iter(sent)).await;
            is_unknown = matches!(&response, Err(status) if status.code() == Code::Unimplemented);
            response
        };
        let answers = Live::begin(beginning).await;
        if is_unknown {
            return Ok(None);
        }
        let (mut answers, mut joiner, mut replies) = (answers?, Joiner::default(), Vec::new());
        while let Some(piece) = answers.next().await? {
            if let Some(reply) = joiner.add(&piece)? {
                replies.push(GetFeaturesReply::decode(reply).map_err(Error::answer)?);
            }
        }
        joiner.finish().map(|()| Some(replies))
    }
}
