//! The link to one other node: a stream for messages of the Raft log, and a connection for everything else.
//!
//! Invariant: messages arrive in the order in which they were sent, or not at all. When the stream breaks, what is queued is
//! dropped; the Raft log sends again what is missing.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use lineate_proto::peer::{Frame, peers_client::PeersClient};
use lineate_tls::Connector;
use lineate_types::{PeerId, limits};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tonic::{
    Request, Status,
    transport::{Channel, Endpoint},
};

use super::{dial::Dial, identity::Envelope};

/// Messages that wait to be sent to a node. Further ones are dropped, as a network does.
const QUEUED: usize = 4_096;
/// Their total size in bytes.
const QUEUED_BYTES: usize = 64 * 1024 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How soon a dead connection is detected. Half of what an election takes, so that the new leader is reached at once.
const KEEPALIVE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(1));
/// Pauses between attempts to connect.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The link to another node.
pub(in crate::cluster) struct Link {
    /// Where it listens for other nodes.
    pub(in crate::cluster) address: String,
    /// The peer that messages of the Raft log are for. Another one if the node's disk was replaced.
    to: watch::Sender<Option<PeerId>>,
    frames: mpsc::Sender<Bytes>,
    queued_bytes: Arc<AtomicUsize>,
    channel: Channel,
}

/// The queue of a link, for its task.
pub(in crate::cluster) struct Queue {
    to: watch::Receiver<Option<PeerId>>,
    frames: mpsc::Receiver<Bytes>,
    queued_bytes: Arc<AtomicUsize>,
    dial: Dial,
}

impl Link {
    /// A link that connects when it is used. With TLS, the node must have a certificate for this name. Must be called within a
    /// runtime.
    ///
    /// # Errors
    /// The address is not a `HOST:PORT`.
    pub(in crate::cluster) fn new(
        address: &str,
        tls: Option<(Connector, String)>,
    ) -> Result<(Self, Queue), tonic::transport::Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE.0)
            .keep_alive_timeout(KEEPALIVE.1)
            .keep_alive_while_idle(true)
            // Answers that are passed on to slow clients must not hold up those for others.
            .initial_stream_window_size(limits::UNREAD_LOCAL_BYTES)
            .initial_connection_window_size(limits::UNREAD_FORWARDED_BYTES)
            .max_frame_size(limits::HTTP2_FRAME_BYTES)
            .http2_max_header_list_size(limits::HEADER_BYTES)
            .tcp_nodelay(true);
        let (frames, queue) = mpsc::channel(QUEUED);
        let (to, addressee) = watch::channel(None);
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        let dial = Dial { endpoint, tls };
        let channel = dial.connect_lazily();
        let counted = queued_bytes.clone();
        let link = Self { address: address.to_owned(), to, frames, queued_bytes: counted, channel };
        Ok((link, Queue { to: addressee, frames: queue, queued_bytes, dial }))
    }

    /// Queues a message of the Raft log, or drops it. Never waits.
    pub(in crate::cluster) fn send(&self, to: PeerId, frame: Bytes) {
        self.to.send_if_modified(|known| known.replace(to) != Some(to));
        let bytes = frame.len();
        let queued = self.queued_bytes.fetch_add(bytes, Ordering::AcqRel);
        let has_room = queued == 0 || queued + bytes <= QUEUED_BYTES;
        if !has_room || self.frames.try_send(frame).is_err() {
            self.queued_bytes.fetch_sub(bytes, Ordering::AcqRel);
            tracing::debug!(to = %self.address, "dropped a message to another node, too many are queued");
        }
    }

    /// The connection for everything but messages of the Raft log.
    pub(in crate::cluster) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// A client of the node's services.
    pub(in crate::cluster) fn client(&self) -> PeersClient<Channel> {
        bounded(PeersClient::new(self.channel()))
    }
}

fn bounded(client: PeersClient<Channel>) -> PeersClient<Channel> {
    client
        .max_decoding_message_size(limits::PEER_MESSAGE_BYTES + limits::CHUNK_BYTES)
        .max_encoding_message_size(limits::PEER_MESSAGE_BYTES + limits::CHUNK_BYTES)
}

impl Queue {
    /// Sends what is queued, until the link is dropped. `envelope` is that for a peer.
    pub(in crate::cluster) async fn run(self, envelope: impl Fn(PeerId) -> Option<Envelope>) {
        let Self { mut to, frames, queued_bytes, dial } = self;
        let frames = Arc::new(tokio::sync::Mutex::new(frames));
        let mut pause = PAUSES.0;
        let mut is_reachable = true;
        loop {
            let Ok(addressee) = to.wait_for(Option::is_some).await.map(|to| *to) else { return };
            if let Some(envelope) = addressee.and_then(&envelope) {
                let node = envelope.to.node();
                let frames = sending(frames.clone(), queued_bytes.clone());
                let replicated = replicate(&dial, &envelope, frames, || {
                    pause = PAUSES.0;
                    if !std::mem::replace(&mut is_reachable, true) {
                        tracing::info!(node, "reached another node again");
                    }
                });
                let outcome = tokio::select! {
                    outcome = replicated => outcome,
                    // What follows is for another peer.
                    _ = to.changed() => Ok(()),
                };
                if let Err(error) = outcome
                    && std::mem::replace(&mut is_reachable, false)
                {
                    tracing::warn!(node, error = reason(&error), "lost the connection to another node");
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSES.1);
            // What is queued is out of date.
            let mut queue = frames.lock().await;
            loop {
                match queue.try_recv() {
                    Ok(frame) => drop(queued_bytes.fetch_sub(frame.len(), Ordering::AcqRel)),
                    Err(mpsc::error::TryRecvError::Empty) => break,
                    Err(mpsc::error::TryRecvError::Disconnected) => return,
                }
            }
        }
    }
}

/// Sends messages over one stream until it breaks.
async fn replicate(
    dial: &Dial,
    envelope: &Envelope,
    frames: impl Stream<Item = Frame> + Send + 'static,
    on_accepted: impl FnOnce(),
) -> Result<(), Status> {
    let channel = dial.connect().await.map_err(|error| Status::from_error(error.into()))?;
    let mut request = Request::new(frames);
    envelope.write(request.metadata_mut());
    let mut replies = bounded(PeersClient::new(channel)).replicate(request).await?.into_inner();
    if replies.message().await?.is_some() {
        on_accepted();
    }
    while replies.message().await?.is_some() {}
    Ok(())
}

/// The queued messages. Each stream of a link has exclusive use of the queue.
fn sending(
    frames: Arc<tokio::sync::Mutex<mpsc::Receiver<Bytes>>>,
    queued_bytes: Arc<AtomicUsize>,
) -> impl Stream<Item = Frame> + Send + 'static {
    let queue = stream::once(frames.lock_owned());
    queue.flat_map(move |queue| {
        let queued_bytes = queued_bytes.clone();
        stream::unfold(queue, move |mut queue| {
            let queued_bytes = queued_bytes.clone();
            async move {
                let message = queue.recv().await?;
                queued_bytes.fetch_sub(message.len(), Ordering::AcqRel);
                Some((Frame { message }, queue))
            }
        })
    })
}

/// What a status says, with its cause.
pub(in crate::cluster) fn reason(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        let inner = error.to_string();
        if !text.contains(&inner) {
            text = format!("{text}: {inner}");
        }
        cause = error.source();
    }
    text
}
