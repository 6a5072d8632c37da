//! Sessions, in which a retried request takes effect once. Writers are the sessions of clients of format 2, which
//! expect another encoding of acknowledgements.
//!
//! The id of a writer is that of its session, with one more bit. So every node knows how to answer a push, also after a restart, and the
//! log holds an ordinary session.

use lineate_proto::v1::{
    OpenSessionRequest, OpenWriterRequest, PushAck, Session, Writer, WriterAck, writer_ack::ShardResult,
};
use lineate_types::SessionId;
use prost::Message;

use crate::{App, Error, Result};

/// Marks the id of a writer. Sessions are counted from 1 and never get there, and programs that read JSON numbers as floats keep every digit.
const WRITER_BIT: u64 = 1 << 52;

/// How the batches of a session are acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckLayout {
    /// As [`PushAck`].
    Session,
    /// As [`WriterAck`].
    Writer,
}

/// Opens a session, or starts the next epoch of one.
///
/// # Errors
/// The session is unknown, or belongs to another principal.
pub async fn open_session(app: &App, request: OpenSessionRequest) -> Result<Session> {
    let resume = request.session_id.map(SessionId);
    let (SessionId(session_id), epoch) = app.node().writes().open_session(app.principal(), resume).await?;
    Ok(Session { session_id, epoch })
}

/// Opens a writer, or starts the next epoch of one.
///
/// # Errors
/// The writer is unknown, or belongs to another principal.
pub async fn open_writer(app: &App, request: OpenWriterRequest) -> Result<Writer> {
    let resume = match request.writer_id.map(session_of) {
        None => None,
        Some((session, AckLayout::Writer)) => Some(SessionId(session)),
        // Such as a writer from before an upgrade of the store. A session of another program may have its number now.
        Some((id, AckLayout::Session)) => {
            return Err(Error::Node(lineate_node::Error::NotFound(format!(
                "writer {id} does not exist; open a new one"
            ))));
        }
    };
    let (SessionId(session), epoch) = app.node().writes().open_session(app.principal(), resume).await?;
    Ok(Writer { writer_id: session | WRITER_BIT, epoch })
}

/// The session behind the id of a session or a writer, and how its batches are acknowledged.
pub fn session_of(id: u64) -> (u64, AckLayout) {
    (id & !WRITER_BIT, if id & WRITER_BIT == 0 { AckLayout::Session } else { AckLayout::Writer })
}

impl AckLayout {
    /// Encodes an acknowledgement.
    pub(crate) fn encode(self, ack: &PushAck) -> Vec<u8> {
        let PushAck { sequence, rows, duplicate, commit_time_us, .. } = *ack;
        match self {
            Self::Session => ack.encode_to_vec(),
            Self::Writer => {
                let all = (rows > 0).then_some(ShardResult { shard: 0, rows, commit_time_us, error: None });
                WriterAck { sequence, rows, duplicate, shards: all.into_iter().collect() }.encode_to_vec()
            }
        }
    }
}
