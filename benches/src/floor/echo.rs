//! The loopback floor of lookups: a tonic server that answers `GetFeatures` with bytes prepared before.
//!
//! It is a process of its own, called by the same client with the same requests, and its replies are replies of the
//! real server; so what it takes is what gRPC, the loopback device and the client take. It is no strict floor: it
//! encodes replies with the codec of tonic, which is slower for their event times than that of the real server.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::Command,
};

use bytes::Bytes;
use futures::stream::Empty;
use lineate_harness::Server;
use lineate_proto::v1::{
    GetBatchEvent, GetBatchRequest, GetFeaturesReply, GetFeaturesRequest, Piece,
    admin_server::AdminServer,
    entity_column::Values,
    get_features_request::Entities,
    online_server::{Online, OnlineServer},
};
use prost::Message;
use tokio::net::TcpListener;
use tonic::{
    Request, Response, Status, Streaming,
    transport::{self, server::TcpIncoming},
};

use super::health::OnlyHealth;
use crate::{Error, Result};

/// What the echo server knows: a reply for each number of entities.
#[derive(Debug, Clone)]
struct Echo(Vec<GetFeaturesReply>);

/// Starts the server as a process of this program, which serves until it is dropped.
///
/// # Errors
/// It cannot be started.
pub fn start(program: &Path, directory: &Path, replies: &[GetFeaturesReply]) -> Result<Server> {
    let mut command = Command::new(program);
    command.arg("echo");
    for reply in replies {
        let path = directory.join(format!("reply-{}", reply.entities));
        fs::write(&path, reply.encode_to_vec()).map_err(Error::file(&path))?;
        command.arg(path);
    }
    Ok(Server::start(&mut command, &directory.join("echo.log"))?)
}

/// Serves the replies in these files on a free port, which it prints as the first line, until the process ends.
///
/// # Errors
/// A file holds no reply, or the port cannot be had.
pub async fn serve(files: &[PathBuf]) -> Result<()> {
    let reply = |path: &PathBuf| {
        let bytes = fs::read(path).map_err(Error::file(path))?;
        GetFeaturesReply::decode(bytes.as_slice())
            .map_err(|cause| Error::Wrong(format!("{} is not a reply: {cause}", path.display())))
    };
    let echo = Echo(files.iter().map(reply).collect::<Result<_>>()?);
    let refused = |source| Error::Connection { peer: "the loopback device", source };
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    writeln!(io::stdout(), "{{\"address\": \"{address}\"}}").map_err(refused)?;
    // The builder's own setting is not for listeners brought along. Without it, half of a reply waits 40 ms for an
    // acknowledgement.
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    let services = transport::Server::builder()
        .add_service(OnlineServer::new(echo))
        .add_service(AdminServer::new(OnlyHealth));
    services.serve_with_incoming(incoming).await?;
    Ok(())
}

#[tonic::async_trait]
impl Online for Echo {
    type GetFeaturesInPiecesStream = Empty<std::result::Result<Piece, Status>>;
    type GetBatchStream = Empty<std::result::Result<GetBatchEvent, Status>>;

    async fn get_features_in_pieces(
        &self,
        _: Request<Streaming<Piece>>,
    ) -> std::result::Result<Response<Self::GetFeaturesInPiecesStream>, Status> {
        Err(Status::unimplemented("the floor only answers `GetFeatures`"))
    }

    async fn get_batch(
        &self,
        _: Request<GetBatchRequest>,
    ) -> std::result::Result<Response<Self::GetBatchStream>, Status> {
        Err(Status::unimplemented("the floor only answers `GetFeatures`"))
    }

    async fn get_features(
        &self,
        request: Request<GetFeaturesRequest>,
    ) -> std::result::Result<Response<GetFeaturesReply>, Status> {
        let reply = match asked(request.get_ref()) {
            Some(asked) => self.0.iter().find(|reply| reply.entities as usize == asked),
            // Only the largest lookups have their keys as an Arrow stream, which would have to be decoded to count them.
            None => self.0.iter().max_by_key(|reply| reply.entities),
        };
        let mut reply = reply.cloned().ok_or_else(|| Status::invalid_argument("no reply for so many"))?;
        if request.get_ref().known_schema == reply.schema_id {
            reply.features = without_schema(&reply.features);
        }
        Ok(Response::new(reply))
    }
}

/// An Arrow stream without its first message: a marker, a length, and as many bytes.
fn without_schema(stream: &Bytes) -> Bytes {
    let length = stream.get(4..8).and_then(|length| length.first_chunk());
    let end = 8 + length.map_or(0, |length| u32::from_le_bytes(*length) as usize);
    stream.slice(end.min(stream.len())..)
}

/// The entities of a request. `None` if their keys are an Arrow stream.
fn asked(request: &GetFeaturesRequest) -> Option<usize> {
    let Some(Entities::Columns(entities)) = &request.entities else { return None };
    match entities.columns.first()?.values.as_ref()? {
        Values::Texts(texts) => Some(texts.values.len()),
        Values::Integers(integers) => Some(integers.values.len()),
        Values::Blobs(blobs) => Some(blobs.values.len()),
    }
}
