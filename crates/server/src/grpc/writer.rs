//! Writers: the sessions of clients of format 2, which expect another encoding of acknowledgements.
//!
//! The id of a writer is that of its session, with one more bit. So every node knows how to answer a push, also after a restart, and the
//! log holds an ordinary session.

use lineate_proto::v1::{OpenWriterRequest, PushAck, Writer, WriterAck, writer_ack::ShardResult};
use lineate_types::SessionId;
use prost::Message;

use crate::{Error, Result, app::App};

/// Marks the id of a writer. Sessions are counted from 1 and never get there, and programs that read JSON numbers as floats keep every digit.
const WRITER_BIT: u64 = 1 << 52;

/// How the batches of a session are acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AckLayout {
    /// As [`PushAck`].
    Session,
    /// As [`WriterAck`].
    Writer,
}

/// Opens a writer, or starts the next epoch of one.
///
/// # Errors
/// The writer is unknown, or belongs to another principal.
pub(super) async fn open(app: &App, request: OpenWriterRequest) -> Result<Writer> {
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
    let (SessionId(session), epoch) = app.node().open_session(app.principal(), resume).await?;
    Ok(Writer { writer_id: session | WRITER_BIT, epoch })
}

/// The session behind the id of a session or a writer, and how its batches are acknowledged.
pub(crate) fn session_of(id: u64) -> (u64, AckLayout) {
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
