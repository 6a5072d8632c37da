//! Answers the other nodes.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io::Write,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError, RwLock},
};

use axum::{
    Router,
    extract::{Request as HttpRequest, State},
    http::{StatusCode, Version, header::ORIGIN},
    middleware::{self, Next},
    response::{IntoResponse, Response as HttpResponse},
};
use bytes::Bytes;
use futures::{Stream, stream};
use lineate_node::{
    Node,
    peers::{BackupStep, FileUses, Inbox, LookupPart, Promise, PromisedBlob},
};
use lineate_proto::peer::{
    CancelQueryReply, CancelQueryRequest, FetchRequest, FindUsesReply, FindUsesRequest, FindVoidReply,
    FindVoidRequest, FoundReply, Founding, Frame, IdentifyRequest, Identity, KeepReply, KeepRequest,
    LookUpReply, LookUpRequest, MatchTask, NoteBackupReply, NoteBackupRequest, Piece, PromiseReply,
    PromiseRequest, ReadReply, ReadRequest, RecordReadsReply, RecordReadsRequest, ReplicateReply,
    ReportReply, ReportRequest, ShareSignInReply, ShareSignInRequest,
    peers_server::{Peers, PeersServer},
    sign_ins_server::{SignIns, SignInsServer},
};
use lineate_service::{Bounds, Error, Result, RunningQueries, admin::members};
use lineate_signin::{Providers, SharedSignIn};
use lineate_types::{Hash, HistoryId, PeerId, Principal, TimestampUs, limits};
use prometheus_client::metrics::counter::Counter;
use tokio::{runtime::Handle, sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status, Streaming, service::Routes};
use tower::ServiceExt;
use uuid::Uuid;

use super::{
    Network,
    connection::{
        certificate,
        identity::{Envelope, NOT_FOR_CLIENTS},
    },
    joins::{
        join_limiter::JoinLimiter,
        worker::{self, TaskOutput},
    },
    members::founding::Joining,
    network::{SILENCE, names, read},
    sign_ins::SignInPeers,
};
use crate::{
    grpc::grpc_service,
    listener::{Connections, Listener},
    transport::origin::Forwarded,
};

/// Listens for the other nodes.
pub(crate) struct PeerServer {
    served: Served,
    connections: Arc<Connections>,
}

/// What the other nodes reach.
#[derive(Clone)]
struct Served {
    network: Network,
    /// The stream of each peer. A new one ends the one before, so that no old message comes after a newer one.
    streams: Arc<Mutex<BTreeMap<PeerId, CancellationToken>>>,
    open: Arc<RwLock<Option<Open>>>,
    joins: JoinLimiter,
}

/// An open node, which also takes requests of clients that others pass on.
#[derive(Clone)]
struct Open {
    node: Node,
    clients: Router,
    queries: RunningQueries,
    providers: Option<Arc<Providers>>,
    /// The runtime that serves clients.
    runtime: Handle,
}

impl PeerServer {
    /// Begins to listen.
    ///
    /// # Errors
    /// The address is in use, or other machines can reach it.
    pub(crate) async fn start(network: Network, insecure: bool) -> Result<Self> {
        let address = network.shared.options.listen()?;
        let tls = network.shared.tls.as_ref().map(|tls| tls.acceptor.clone());
        if !address.ip().is_loopback() && !insecure && tls.is_none() {
            return Err(Error::Exposed(address));
        }
        let joins = JoinLimiter::new(limits::TRAINING_THREADS, limits::REMOTE_JOINS_WAITING);
        let served =
            Served { network: network.clone(), streams: Arc::default(), open: Arc::default(), joins };
        let peers = PeersServer::new(served.clone())
            .max_decoding_message_size(limits::PEER_MESSAGE_BYTES + limits::CHUNK_BYTES)
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES + limits::CHUNK_BYTES);
        let others = served.clone();
        let refused = network.shared.refused.clone();
        // The layer does not cover the fallback: an error in the answer to a client says nothing about the node that passed it on.
        let router = Routes::new(peers).add_service(SignInsServer::new(served.clone())).into_axum_router();
        let router = router.layer(middleware::from_fn_with_state(refused.clone(), count_refusal));
        let mut router = router.fallback(move |request: HttpRequest| others.clone().pass_on(request));
        if tls.is_some() {
            router = router.layer(middleware::from_fn_with_state(refused.clone(), certificate::require));
        } else {
            router = router.layer(middleware::from_fn_with_state(refused.clone(), refuse_browsers));
        }
        let connections =
            Arc::new(Connections::between_nodes(router, Bounds::default()).counting_refusals(refused));
        let (accepting, runtime) = (connections.clone(), network.shared.runtime.handle().clone());
        let listening = runtime.spawn(async move {
            let listener = Listener::bind(&address.into(), tls).await?;
            tokio::spawn(async move { accepting.accept(&listener).await });
            Ok(())
        });
        let ended = |cause: tokio::task::JoinError| Error::Stopped(cause.to_string());
        listening
            .await
            .map_err(ended)?
            .map_err(|source| Error::Listen { address: address.into(), source })?;
        Ok(Self { served, connections })
    }

    /// Takes requests of clients that other nodes pass on. `queries` are those that this node answers.
    pub(crate) fn open(
        &self,
        node: Node,
        clients: Router,
        queries: RunningQueries,
        providers: Option<Arc<Providers>>,
    ) {
        if let Some(providers) = &providers {
            let served = self.served.clone();
            let leader = move || served.open().and_then(|open| open.node.health().log().leader).map(PeerId);
            let network = self.served.network.clone();
            providers.set_cluster(Arc::new(SignInPeers { network, leader: Box::new(leader) }));
        }
        self.served.set_open(Some(Open { node, clients, queries, providers, runtime: Handle::current() }));
    }

    /// Forgets the node, which is about to be closed.
    pub(crate) fn close_node(&self) {
        self.served.set_open(None);
    }

    /// Closes the connections of the other nodes.
    pub(crate) async fn close(&self) {
        self.connections.abort().await;
    }
}

/// Refuses what a web page sends to a port without TLS, by whatever name it reaches it. Every method is a `POST`, which a browser marks with
/// its origin. Nodes can pass such a header on, but they speak HTTP/2, which browsers only do over TLS.
async fn refuse_browsers(State(refused): State<Counter>, request: HttpRequest, next: Next) -> HttpResponse {
    if request.version() < Version::HTTP_2 && request.headers().contains_key(ORIGIN) {
        refused.inc();
        return (StatusCode::FORBIDDEN, format!("{NOT_FOR_CLIENTS}\n")).into_response();
    }
    next.run(request).await
}

impl Served {
    /// Answers a request of a client that another node passed on.
    async fn pass_on(self, mut request: HttpRequest) -> Result<HttpResponse, Infallible> {
        let metadata = tonic::metadata::MetadataMap::from_headers(request.headers().clone());
        let checked = self.check(&metadata).inspect_err(|_| {
            self.network.shared.refused.inc();
        });
        let from = match checked {
            Ok(from) => from,
            // The sender believes that the peer on the previous disk of this node is the leader. The client can repeat the request.
            Err(status) if status.code() == Code::FailedPrecondition => {
                return Ok(Status::unavailable(status.message()).into_http());
            }
            Err(status) => return Ok(status.into_http()),
        };
        let Some(Open { clients, runtime, .. }) = self.open() else {
            return Ok(Status::unavailable("this node is starting; retry").into_http());
        };
        request.extensions_mut().insert(Forwarded { from });
        let answering = runtime.spawn(clients.oneshot(request));
        match answering.await {
            Ok(answer) => answer,
            // This process is about to end.
            Err(ended) if ended.is_cancelled() => {
                Ok(Status::unavailable("this node is stopping").into_http())
            }
            Err(ended) => Ok(Status::internal(ended.to_string()).into_http()),
        }
    }

    /// The peer that sends a request, if it belongs to the cluster and means this one. A node that is about to be let in may send
    /// requests already, but not one that was replaced.
    fn check(&self, metadata: &tonic::metadata::MetadataMap) -> Result<PeerId, Status> {
        let Envelope { store, from, to } = Envelope::read(metadata)?;
        let member = self.network.shared.member.borrow();
        if to.node() != member.peer.node() {
            return Err(Status::failed_precondition(format!(
                "node {} answers at the address of node {}; correct `nodes` in the settings of node {}",
                member.peer.node(),
                to.node(),
                from.node()
            )));
        }
        let Some(founding) = &member.cluster else {
            let node = member.peer.node();
            return Err(Status::failed_precondition(format!(
                "its disk is empty; `lineate cluster replace {node}` makes it a member again"
            )));
        };
        if founding.store_id != store {
            return Err(Status::permission_denied(format!(
                "it belongs to cluster {}; if it has the wrong disk, start it with an empty data directory and then run \
                 `lineate cluster replace {}`",
                founding.store_id,
                member.peer.node()
            )));
        }
        if to != member.peer {
            return Err(Status::failed_precondition(format!(
                "peer {to} is wanted, and this is {}; `lineate cluster replace {}` makes it a member again",
                member.peer,
                to.node()
            )));
        }
        drop(member);
        // Only the leader surely knows the newest members.
        let leads = self.open().is_some_and(|open| open.node.health().log().leads);
        let successor = self.network.shared.members().into_iter().find(|peer| peer.node() == from.node());
        if let Some(successor) = successor.filter(|successor| leads && *successor != from) {
            return Err(Status::permission_denied(format!("peer {from} was replaced by {successor}")));
        }
        Ok(from)
    }

    fn inbox(&self) -> Result<Inbox, Status> {
        let inbox = self.network.shared.inbox.read().unwrap_or_else(PoisonError::into_inner).clone();
        inbox.ok_or_else(|| Status::unavailable("this node is starting; retry"))
    }

    fn open(&self) -> Option<Open> {
        self.open.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set_open(&self, open: Option<Open>) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = open;
    }

    /// Ends the earlier stream of a peer.
    fn begin_stream(&self, from: PeerId) -> CancellationToken {
        let token = CancellationToken::new();
        let mut streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(earlier) = streams.insert(from, token.clone()) {
            earlier.cancel();
        }
        token
    }
}

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

grpc_service! {
    impl Peers for Served, |served, request| {
        type ReplicateStream = ReceiverStream<Result<ReplicateReply, Status>>;
        type FetchStream = Replies<Piece>;
        type MatchLabelsStream = TaskOutput;

        fn identify(IdentifyRequest) -> Identity = served.network.identity();
        fn found(Founding) -> FoundReply = {
            served.network.join(&request.into_inner(), Joining::Founding).await?;
            FoundReply {}
        };
        fn join(Founding) -> FoundReply = {
            served.network.join(&request.into_inner(), Joining::Later).await?;
            FoundReply {}
        };
        fn replicate(Streaming<Frame>) -> ReceiverStream<Result<ReplicateReply, Status>> =
            served.replicate(request)?;
        fn promise(PromiseRequest) -> PromiseReply = served.promise(request).await?;
        fn keep(Streaming<KeepRequest>) -> KeepReply = served.keep(request).await?;
        fn find_void(FindVoidRequest) -> FindVoidReply = served.find_void(request).await?;
        fn find_uses(FindUsesRequest) -> FindUsesReply = served.find_uses(request).await?;
        fn note_backup(NoteBackupRequest) -> NoteBackupReply = served.note_backup(request).await?;
        fn read(ReadRequest) -> ReadReply = served.read(request).await?;
        fn fetch(FetchRequest) -> Replies<Piece> = served.fetch(request).await?;
        fn look_up(LookUpRequest) -> LookUpReply = served.look_up(request).await?;
        fn match_labels(MatchTask) -> TaskOutput = served.match_labels(request)?;
        fn record_reads(RecordReadsRequest) -> RecordReadsReply = served.record_reads(request).await?;
        fn cancel_query(CancelQueryRequest) -> CancelQueryReply = served.cancel_query(request)?;
        fn report(ReportRequest) -> ReportReply = served.report(request).await?;
    }
}

grpc_service! {
    impl SignIns for Served, |served, request| {
        fn share_sign_in(ShareSignInRequest) -> ShareSignInReply = served.share_sign_in(request).await?;
    }
}

/// The methods that only other nodes of the cluster may call.
impl Served {
    fn replicate(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<ReceiverStream<Result<ReplicateReply, Status>>, Status> {
        let from = self.check(request.metadata())?;
        // Refused until the store is open. The other node then tries again.
        self.inbox()?;
        let (replaced, network) = (self.begin_stream(from), self.network.clone());
        let mut frames = request.into_inner();
        let (accepted, replies) = mpsc::channel(1);
        tokio::spawn(async move {
            // The receiver is there until the other node disconnects.
            drop(accepted.send(Ok(ReplicateReply {})).await);
            let reading = async {
                let status = loop {
                    match frames.message().await {
                        Ok(Some(Frame { message })) => network.deliver(from, message),
                        Ok(None) => return,
                        Err(status) => break status,
                    }
                };
                // The error of a broken connection has a source. That of a malformed or oversized frame has none.
                if std::error::Error::source(&status).is_none() {
                    network.shared.refused.inc();
                    tracing::debug!(%from, error = status.message(), "refused a frame from a peer");
                }
            };
            tokio::select! {
                biased;
                () = replaced.cancelled() => {}
                () = accepted.closed() => {}
                () = reading => {}
            }
        });
        Ok(ReceiverStream::new(replies))
    }

    async fn promise(&self, request: Request<PromiseRequest>) -> Result<PromiseReply, Status> {
        self.check(request.metadata())?;
        let (inbox, request) = (self.inbox()?, request.into_inner());
        let promised = promised(&request)?;
        let is_missing = blocking(move || match (inbox.promise(promised)?, request.whole) {
            (Promise::Made, _) => Ok(false),
            (Promise::Missing(_), None) => Ok(true),
            (Promise::Missing(mut writer), Some(bytes)) => {
                writer.write_all(&bytes).map_err(unwritten)?;
                inbox.keep(promised.blob, promised.term, writer)?;
                Ok(false)
            }
        });
        Ok(PromiseReply { is_missing: is_missing.await? })
    }

    async fn keep(&self, request: Request<Streaming<KeepRequest>>) -> Result<KeepReply, Status> {
        self.check(request.metadata())?;
        let (inbox, mut pieces) = (self.inbox()?, request.into_inner());
        let first = timeout(SILENCE, pieces.message()).await.map_err(|_| silent())??;
        let promise = first.and_then(|first| first.promise);
        let unnamed = || Status::invalid_argument("the first message must say which blob it is");
        let (promised, runtime) = (promised(&promise.ok_or_else(unnamed)?)?, Handle::current());
        blocking(move || {
            let Promise::Missing(mut writer) = inbox.promise(promised)? else { return Ok(()) };
            while let Some(piece) = runtime.block_on(next_piece(&mut pieces))? {
                writer.write_all(&piece.bytes).map_err(unwritten)?;
            }
            Ok(inbox.keep(promised.blob, promised.term, writer)?)
        })
        .await?;
        Ok(KeepReply {})
    }

    async fn find_void(&self, request: Request<FindVoidRequest>) -> Result<FindVoidReply, Status> {
        self.check(request.metadata())?;
        let (inbox, FindVoidRequest { term, blobs }) = (self.inbox()?, request.into_inner());
        let blobs = blobs.iter().map(hash).collect::<Result<Vec<Hash>, Status>>()?;
        let void = blocking(move || Ok(inbox.void_promises(term, blobs)?)).await?;
        Ok(FindVoidReply { blobs: names(&void) })
    }

    async fn find_uses(&self, request: Request<FindUsesRequest>) -> Result<FindUsesReply, Status> {
        self.check(request.metadata())?;
        let (inbox, FindUsesRequest { blobs }) = (self.inbox()?, request.into_inner());
        let blobs = blobs.iter().map(hash).collect::<Result<Vec<Hash>, Status>>()?;
        let FileUses { held, used, copied } = blocking(move || Ok(inbox.file_uses(blobs))).await?;
        Ok(FindUsesReply { held: names(&held), used: names(&used), copied: names(&copied) })
    }

    async fn note_backup(&self, request: Request<NoteBackupRequest>) -> Result<NoteBackupReply, Status> {
        self.check(request.metadata())?;
        let starting = || Status::unavailable("this node is starting; retry");
        let Open { node, runtime, .. } = self.open().ok_or_else(starting)?;
        let NoteBackupRequest { end_index, previous_end_index: previous_end, as_of_us } =
            request.into_inner();
        let step =
            end_index.map_or(BackupStep::Begun, |end| BackupStep::Finished { end, previous_end, as_of_us });
        // It goes on if the sender stops waiting.
        let noting = runtime.spawn(async move { node.exports().note_backup(step).await });
        noting.await.map_err(|_| Status::unavailable("this node is stopping"))?;
        Ok(NoteBackupReply {})
    }

    async fn read(&self, request: Request<ReadRequest>) -> Result<ReadReply, Status> {
        self.check(request.metadata())?;
        let (inbox, ReadRequest { blob, offset, length }) = (self.inbox()?, request.into_inner());
        let blob = hash(&blob)?;
        let read = move || {
            let file = inbox.open(&blob)?;
            let (blob_bytes, most) = (file.len(), limits::CHUNK_BYTES as u64);
            let offset = offset.min(blob_bytes);
            let length = length.min(most).min(blob_bytes - offset) as usize;
            let bytes = file.read_at(offset, length).map_err(lineate_node::Error::from)?;
            Ok(ReadReply { blob_bytes, bytes })
        };
        blocking(read).await
    }

    async fn fetch(&self, request: Request<FetchRequest>) -> Result<Replies<Piece>, Status> {
        self.check(request.metadata())?;
        let (inbox, blob) = (self.inbox()?, hash(&request.into_inner().blob)?);
        let file = blocking(move || Ok(inbox.open(&blob)?)).await?;
        let pieces = stream::try_unfold(0, move |offset| {
            let file = file.clone();
            async move {
                if offset >= file.len() {
                    return Ok(None);
                }
                let bytes = read(&file, offset).await?;
                let next = offset + bytes.len() as u64;
                Ok(Some((Piece { bytes }, next)))
            }
        });
        Ok(Box::pin(pieces))
    }

    async fn look_up(&self, request: Request<LookUpRequest>) -> Result<LookUpReply, Status> {
        self.check(request.metadata())?;
        let Open { node, .. } = self.open().ok_or_else(|| Status::unavailable("it is starting"))?;
        let LookUpRequest { format, read_point_us, applied_index, clock_corrections, histories } =
            request.into_inner();
        let keys = histories.into_iter().map(|of_one| (HistoryId(of_one.history), of_one.keys)).collect();
        let read_point = TimestampUs(read_point_us);
        let part = LookupPart { format, read_point, applied_index, clock_corrections, keys };
        // On this thread, unless rows must be read: a lookup in memory is faster than a handoff to another thread.
        let rows = node.lookups().look_up_part(part).await.map_err(Error::from)?;
        Ok(LookUpReply { rows })
    }

    fn match_labels(&self, request: Request<MatchTask>) -> Result<TaskOutput, Status> {
        self.check(request.metadata())?;
        let Open { node, .. } = self.open().ok_or_else(|| Status::unavailable("it is starting"))?;
        let output = worker::accept(&self.joins, request.into_inner(), |task, send| async move {
            Ok(lineate_training::match_labels(&node, task, send).await?)
        });
        Ok(output?)
    }

    async fn record_reads(&self, request: Request<RecordReadsRequest>) -> Result<RecordReadsReply, Status> {
        self.check(request.metadata())?;
        let Open { node, runtime, .. } = self.open().ok_or_else(|| Status::unavailable("it is starting"))?;
        let RecordReadsRequest { rows } = request.into_inner();
        let writing = runtime.spawn(async move { node.read_recorder().write_for_follower(&rows).await });
        let written = writing.await.map_err(|_| Status::unavailable("this node is stopping"))?;
        // The sender repeats the request, whatever the cause is.
        written.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(RecordReadsReply {})
    }

    fn cancel_query(&self, request: Request<CancelQueryRequest>) -> Result<CancelQueryReply, Status> {
        self.check(request.metadata())?;
        let Open { queries, .. } = self.open().ok_or_else(|| Status::unavailable("it is starting"))?;
        let CancelQueryRequest { query, caller } = request.into_inner();
        let unnamed = |_| Status::invalid_argument("the id of a query must have 16 bytes");
        let id = Uuid::from_slice(&query).map_err(unnamed)?;
        Ok(CancelQueryReply { is_cancelled: queries.cancel(id, &Principal(caller)) })
    }

    async fn share_sign_in(&self, request: Request<ShareSignInRequest>) -> Result<ShareSignInReply, Status> {
        self.check(request.metadata())?;
        let Open { node, providers, runtime, .. } =
            self.open().ok_or_else(|| Status::unavailable("it is starting"))?;
        let unknown = || Status::not_found("this node cannot renew the sign-in");
        let (providers, now) = (providers.ok_or_else(unknown)?, node.time().now());
        let ShareSignInRequest { token, session, wants_renewal } = request.into_inner();
        let shared = SharedSignIn { token, session, wants_renewal };
        let receiving = runtime.spawn(async move { providers.receive(&shared, now).await });
        let newest = receiving.await.map_err(|_| Status::unavailable("this node is stopping"))?;
        Ok(ShareSignInReply { session: newest.ok_or_else(unknown)? })
    }

    async fn report(&self, request: Request<ReportRequest>) -> Result<ReportReply, Status> {
        self.check(request.metadata())?;
        let open = self.open().ok_or_else(|| Status::unavailable("it is starting"))?;
        let tls = self.network.shared.tls.as_ref().map(|tls| tls.acceptor.clone());
        let warnings =
            tokio::task::spawn_blocking(move || lineate_service::certificates::warnings(tls.as_ref()));
        let certificate_warnings = warnings.await.map_err(|ended| Status::internal(ended.to_string()))?;
        Ok(ReportReply { certificate_warnings, ..members::report(&open.node).await? })
    }
}

/// Counts a request of another node that is answered with an error, unless the cause is here: this node is starting or busy, or
/// lacks what was asked for.
async fn count_refusal(State(refused): State<Counter>, request: HttpRequest, next: Next) -> HttpResponse {
    let response = next.run(request).await;
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    if !matches!(code, Code::Ok | Code::Unavailable | Code::ResourceExhausted | Code::NotFound) {
        refused.inc();
    }
    response
}

/// The hash in a message.
///
/// # Errors
/// It is not a valid hash.
pub(super) fn hash(bytes: &Bytes) -> Result<Hash, Status> {
    let bytes = <[u8; 32]>::try_from(bytes.as_ref());
    bytes.map(Hash::from_bytes).map_err(|_| Status::invalid_argument("the hash of a blob must have 32 bytes"))
}

/// The blob that another node asks to keep.
///
/// # Errors
/// It is not named.
fn promised(request: &PromiseRequest) -> Result<PromisedBlob, Status> {
    let PromiseRequest { blob, term, new_bytes, .. } = request;
    Ok(PromisedBlob { blob: hash(blob)?, term: *term, new_bytes: *new_bytes })
}

/// The next piece of a blob, or why there is none.
async fn next_piece(pieces: &mut Streaming<KeepRequest>) -> Result<Option<KeepRequest>> {
    let next = timeout(SILENCE, pieces.message()).await.map_err(|_| silent())?;
    next.map_err(|status| Error::Invalid(status.message().to_owned()))
}

fn silent() -> Error {
    Error::Invalid("the other node has stopped sending".to_owned())
}

fn unwritten(source: std::io::Error) -> lineate_node::Error {
    lineate_storage::Error::io("write a blob in", "the blob store", source).into()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T, Status> {
    Ok(lineate_service::blocking(work).await?)
}
