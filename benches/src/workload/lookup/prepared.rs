//! Lookups of one entity that are encoded beforehand, and sent several at a time. So the client needs less time than the server.

use std::io;

use lineate_client::v1::GetFeaturesRequest;
use lineate_proto::v1::get_features_request::Entities;
use prost::Message;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    sync::Mutex,
};

use super::target::{Asked, entities, turn};
use crate::{
    Error, Result,
    load::Target,
    peer::{redis::Pipeline, resp},
};

/// Lookups that a connection sends before it reads their replies.
pub(super) const DEPTH: u64 = 16;
/// Different lookups.
const LOOKUPS: u64 = 20_000;

type Connection = BufReader<TcpStream>;

/// How the lookups travel.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wire {
    /// The messages of gRPC over HTTP/1.1, as the Python package sends them. Each has the token.
    Http,
    /// The protocol of Redis. A connection sends its token once.
    Resp,
}

/// Some connections, and what they send.
pub(super) struct Prepared {
    wire: Wire,
    connections: Vec<Mutex<Connection>>,
    /// What comes before each lookup.
    head: Vec<u8>,
    lookups: Vec<Vec<u8>>,
}

impl Prepared {
    pub(super) async fn open(
        wire: Wire,
        address: &str,
        connections: usize,
        token: &str,
        service: &str,
        asked: Asked,
    ) -> Result<Self> {
        let mut opened = Vec::new();
        for _ in 0..connections {
            opened.push(Mutex::new(connect(wire, address, token).await.map_err(broken)?));
        }
        let head = match wire {
            Wire::Http => format!(
                "POST /lineate.v1.Online/GetFeatures HTTP/1.1\r\nhost: {address}\r\ncontent-type: application/grpc\r\n\
                 authorization: Bearer {token}\r\n"
            ),
            Wire::Resp => String::new(),
        };
        let lookups = (0..LOOKUPS).map(|number| encode(wire, service, asked, number)).collect();
        Ok(Self { wire, connections: opened, head: head.into_bytes(), lookups })
    }
}

impl Target for Prepared {
    /// Makes [`DEPTH`] lookups.
    async fn call(&self, number: u64) -> Result<()> {
        let mut requests = Vec::with_capacity(DEPTH as usize * (self.head.len() + 512));
        for lookup in number * DEPTH..(number + 1) * DEPTH {
            requests.extend_from_slice(&self.head);
            requests.extend_from_slice(turn(&self.lookups, lookup)?.as_slice());
        }
        let mut connection = turn(&self.connections, number)?.lock().await;
        connection.write_all(&requests).await.map_err(broken)?;
        let mut scratch = Vec::new();
        for _ in 0..DEPTH {
            let answered = match self.wire {
                Wire::Http => read_response(&mut connection, &mut scratch).await,
                Wire::Resp => resp::reply(&mut *connection).await,
            };
            if answered.map_err(broken)? == 0 {
                return Err(Error::Wrong("a lookup without a single value".into()));
            }
        }
        Ok(())
    }
}

async fn connect(wire: Wire, address: &str, token: &str) -> io::Result<Connection> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let mut connection = BufReader::with_capacity(64 * 1024, stream);
    if matches!(wire, Wire::Resp) {
        let mut command = Vec::new();
        resp::command(&mut command, &[b"AUTH", token.as_bytes()]);
        connection.write_all(&command).await?;
        resp::reply(&mut connection).await?;
    }
    Ok(connection)
}

fn encode(wire: Wire, service: &str, asked: Asked, number: u64) -> Vec<u8> {
    match wire {
        Wire::Http => {
            let request = GetFeaturesRequest {
                service: service.to_owned(),
                entities: Some(Entities::Columns(entities(asked.keys(number)))),
                ..GetFeaturesRequest::default()
            };
            let message = request.encode_to_vec();
            // A message of gRPC follows a zero and its length.
            let mut bytes = format!("content-length: {}\r\n\r\n\0", message.len() + 5).into_bytes();
            bytes.extend_from_slice(&(message.len() as u32).to_be_bytes());
            bytes.extend_from_slice(&message);
            bytes
        }
        Wire::Resp => {
            let mut pipeline = Pipeline::default();
            asked.keys(number).for_each(|keys| pipeline.look_up_in(service, keys));
            pipeline.into_bytes()
        }
    }
}

/// Reads one response, and returns the bytes of its body. A reply comes in chunks, and a refusal has no body.
async fn read_response(from: &mut Connection, scratch: &mut Vec<u8>) -> io::Result<usize> {
    scratch.clear();
    while !scratch.ends_with(b"\r\n\r\n") {
        if from.read_until(b'\n', scratch).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let head = String::from_utf8_lossy(scratch).into_owned();
    if !head.starts_with("HTTP/1.1 200 ") || !head.contains("\r\ntransfer-encoding: chunked\r\n") {
        return Err(io::Error::other(head));
    }
    let mut total = 0;
    loop {
        scratch.clear();
        from.read_until(b'\n', scratch).await?;
        let size = usize::from_str_radix(String::from_utf8_lossy(scratch).trim_end(), 16)
            .map_err(io::Error::other)?;
        scratch.resize(size + 2, 0);
        from.read_exact(scratch).await?;
        total += size;
        if size == 0 {
            return Ok(total);
        }
    }
}

fn broken(source: io::Error) -> Error {
    Error::Connection { peer: "Lineate", source }
}
