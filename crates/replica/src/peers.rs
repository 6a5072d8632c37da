//! The interface to the other nodes of a cluster. `lineate-server` implements it over the network.

use std::{collections::BTreeSet, pin::Pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream::BoxStream;
pub use lineate_consensus::Outbox;
use lineate_consensus::{self as consensus, Handle};
use lineate_state::level::{Level, Release};
use lineate_storage::blob::{BlobFile, BlobWriter};
use lineate_types::{BucketRange, Hash, HistoryId, MatchMode, Name, PeerId, TimestampUs, VersionedName};

use crate::{Error, Result, api::SourceStatus};

/// The result of a request to another node.
pub type PeerFuture<T> = Pin<Box<dyn Future<Output = Result<T>> + Send>>;

/// Reaches the other nodes of a cluster.
///
/// Its futures and streams must make progress on any runtime, and on none: they are also waited for on blocking threads. They
/// fail if the other node stops answering.
pub trait Peers: Send + Sync {
    /// For frames of the Raft log.
    fn outbox(&self) -> Box<dyn Outbox>;

    /// Delivers incoming messages to this inbox from now on. Called each time the store is opened.
    fn attach(&self, inbox: Inbox);

    /// Copies a blob to a peer, which promises to keep it ([`Inbox::promise`]). Does nothing if it has it.
    fn send_blob(&self, to: PeerId, promised: PromisedBlob, file: Arc<dyn BlobFile>) -> PeerFuture<()>;

    /// Asks the leader of a term which of some blobs none of its commands will name ([`Inbox::void_promises`]).
    fn void_promises(&self, leader: PeerId, term: u64, blobs: Vec<Hash>) -> PeerFuture<Vec<Hash>>;

    /// Asks a peer what it supports, and which nodes belong to the cluster. Fails if its node has another disk by now.
    fn view_of(&self, peer: PeerId) -> PeerFuture<PeerView>;

    /// Reads a blob of a peer, piece by piece. The error is [`Error::NotFound`] if the peer says
    /// that it does not have it.
    fn fetch_blob(&self, from: PeerId, blob: Hash) -> BoxStream<'static, Result<Bytes>>;

    /// Reads a part of a blob of a peer. It is shorter than `length` only at the end of the blob. The error is
    /// [`Error::NotFound`] if the peer says that it does not have it.
    fn read_blob(&self, from: PeerId, blob: Hash, offset: u64, length: u64) -> PeerFuture<BlobPart>;

    /// Asks a peer how it uses some files ([`Inbox::file_uses`]), at most 1,024.
    fn file_uses(&self, of: PeerId, blobs: Vec<Hash>) -> PeerFuture<FileUses>;

    /// Asks a peer for rows that it has in memory.
    fn look_up(&self, on: PeerId, part: LookupPart) -> PeerFuture<Vec<Bytes>>;

    /// Runs tasks on peers, all at the same time. Returns the parts of their outputs as they arrive, each with the position of its task.
    /// The output of a task that fails is incomplete. The others continue.
    fn match_labels(&self, tasks: Vec<(PeerId, MatchTask)>) -> BoxStream<'static, (usize, MatchedRows)>;

    /// Tells a peer about a backup of this node, so that it keeps what the next one needs.
    fn note_backup(&self, to: PeerId, step: BackupStep) -> PeerFuture<()> {
        let _ = (to, step);
        Box::pin(std::future::ready(Ok(())))
    }

    /// Asks the leader what the sources of a project, or of all, are doing.
    fn source_statuses(&self, leader: PeerId, project: Option<Name>) -> PeerFuture<Vec<SourceStatus>> {
        let _ = project;
        let why = "it cannot be asked for its sources".to_owned();
        Box::pin(std::future::ready(Err(Error::Peer { node: leader.node(), why })))
    }

    /// Asks the leader to commit some recorded reads (`docs/formats/read-log.md`).
    fn record_reads(&self, leader: PeerId, rows: Bytes) -> PeerFuture<()> {
        let _ = rows;
        let why = "it cannot be asked to record reads".to_owned();
        Box::pin(std::future::ready(Err(Error::Peer { node: leader.node(), why })))
    }

    /// When other nodes match labels for the training sets of this one.
    fn remote_joins(&self) -> RemoteJoins;

    /// On how many nodes of the cluster each large file is kept. It should be the same on all nodes.
    fn file_copies(&self) -> usize;

    /// For how long a leader may be silent before another one is elected, if not for the default time.
    fn election_timeout(&self) -> Option<Duration> {
        None
    }

    /// The release that this node runs.
    fn release(&self) -> Release {
        Release::THIS
    }
}

/// A blob that a node is to keep until a command names it, or none can any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PromisedBlob {
    /// The blob.
    pub blob: Hash,
    /// The term of the leader that proposes the command.
    pub term: u64,
    /// The size in bytes if it is new data, which must not use the disk space that is reserved for completing earlier work.
    pub new_bytes: Option<u64>,
}

/// How far a backup is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupStep {
    /// Its copy of the store is about to begin.
    Begun,
    /// It is complete.
    Finished {
        /// The index of its last log entry.
        end: u64,
        /// The `end` of the backup before it in the same target, or 0 if there is none. `None` if the client does not say.
        previous_end: Option<u64>,
        /// The time up to which it restores. `None` if it lacks files, or the sender does not say.
        as_of_us: Option<i64>,
    },
}

/// A part of a blob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobPart {
    /// The size of the whole blob.
    pub blob_bytes: u64,
    /// The bytes of the part.
    pub bytes: Bytes,
}

/// How a node uses some files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileUses {
    /// Those that it has and intends to keep, because the state names them and it is one of the nodes that hold them.
    pub held: BTreeSet<Hash>,
    /// Those that its state names, that it reads on other nodes, or that its commands are about to name if it leads.
    pub used: BTreeSet<Hash>,
    /// Those that its state does not name any more, but a backup of it needs.
    pub copied: BTreeSet<Hash>,
}

/// The part of a lookup of now that another node answers: the rows of some keys at a read point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupPart {
    /// The number of the format in which the rows are wanted.
    pub format: u32,
    /// The commit time up to which the lookup sees what was committed.
    pub read_point: TimestampUs,
    /// A node that has applied the log up to this index can be read at that time.
    pub applied_index: u64,
    /// How often the clock of the store was corrected, as far as the node that asks knows. The time of day of the lookup depends on it.
    pub clock_corrections: u64,
    /// The canonical bytes of the keys, by history. At most `limits::LOAD_KEYS` in all. The highest bit of a history's number asks for
    /// its rows in the order of events.
    pub keys: Vec<(HistoryId, Vec<Bytes>)>,
}

/// When other nodes match labels for the training sets of this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoteJoins {
    /// This node reads the segments that it lacks over the network.
    Never,
    /// If they need to read less than half as much over the network.
    IfFilesAreMissing,
    /// Also if this node has the segments: the nodes that hold them share the work.
    Always,
}

/// Labels of a training set that another node matches with the rows of a view. Their keys are in one range of buckets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MatchTask {
    /// The version of the point-in-time contract by which they are matched.
    pub contract_version: u32,
    /// The project of the service.
    pub project: Name,
    /// The service, with its version.
    pub service: VersionedName,
    /// The alias of the view in the service.
    pub view: Name,
    /// The range.
    pub range: BucketRange,
    /// The mode; `None` means the default of the view.
    pub mode: Option<MatchMode>,
    /// The commit time up to which rows count.
    pub snapshot: TimestampUs,
    /// A node that has applied the log up to this index has these rows, in segments.
    pub applied_index: u64,
    /// With how many corrections of the clock commit times are read.
    pub clock_corrections: u64,
    /// The canonical bytes of each key, with the number of its labels.
    pub keys: Vec<(Bytes, u32)>,
    /// The times of the labels, key after key.
    pub times: Vec<TimestampUs>,
    /// Whether the training set is being verified. Then the segments are read, even if the output of an equal task is kept.
    pub is_verification: bool,
}

/// A part of the output of a [`MatchTask`]. The first one only has the two numbers, and the others have the rest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MatchedRows {
    /// How many labels have a row.
    pub filled: u64,
    /// How many labels have a row that has expired.
    pub expired: u64,
    /// Labels with a row, as positions in the request.
    pub labels: Vec<u32>,
    /// For each of them, the number of its row in `features`. They are non-decreasing.
    pub rows: Vec<u32>,
    /// The features of the rows, as an Arrow IPC stream.
    pub features: Bytes,
}

impl MatchedRows {
    /// Its size, without what every part has.
    pub fn memory_bytes(&self) -> usize {
        (self.labels.len() + self.rows.len()) * size_of::<u32>() + self.features.len()
    }
}

/// The nodes of a cluster, and the change of their votes that is under way.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// Those that vote, ascending.
    pub voters: Vec<PeerId>,
    /// Those that do not, ascending. They answer requests like the others, but never lead, and no command waits for them.
    pub learners: Vec<PeerId>,
    /// The learners that get a vote when they have caught up, ascending.
    pub promoted: Vec<PeerId>,
    /// The voters that lose their vote at the same time, ascending.
    pub demoted: Vec<PeerId>,
}

impl Members {
    /// All of them, ascending.
    pub fn all(&self) -> Vec<PeerId> {
        let mut all = [self.voters.as_slice(), self.learners.as_slice()].concat();
        all.sort_unstable();
        all
    }

    /// Whether a change of the votes is under way.
    pub fn is_changing(&self) -> bool {
        !self.promoted.is_empty() || !self.demoted.is_empty()
    }

    /// Whether a peer votes when the change that is under way is finished.
    pub fn will_vote(&self, peer: PeerId) -> bool {
        self.promoted.contains(&peer) || (self.voters.contains(&peer) && !self.demoted.contains(&peer))
    }

    /// These members and a peer, which is to vote or not.
    #[must_use]
    pub fn with(&self, peer: PeerId, votes: bool) -> Self {
        if self.all().contains(&peer) && self.will_vote(peer) == votes {
            return self.clone();
        }
        let mut members = self.without(peer);
        let peers = if votes { &mut members.voters } else { &mut members.learners };
        peers.push(peer);
        peers.sort_unstable();
        members
    }

    /// These members without a peer. If it was to get a vote, no other one loses its vote any more: the plan does not say whose vote it
    /// was to get, and one voter too many is safer than one too few.
    #[must_use]
    pub fn without(&self, peer: PeerId) -> Self {
        let others = |peers: &[PeerId]| -> Vec<PeerId> {
            peers.iter().copied().filter(|other| *other != peer).collect()
        };
        Self {
            voters: others(&self.voters),
            learners: others(&self.learners),
            promoted: others(&self.promoted),
            demoted: if self.promoted.contains(&peer) { Vec::new() } else { others(&self.demoted) },
        }
    }

    /// The members of the log when the change that is under way is finished.
    pub(crate) fn wanted(&self) -> consensus::Members {
        let all = self.all();
        let voters = all.iter().filter(|peer| self.will_vote(**peer));
        consensus::Members::new(voters.map(|peer| peer.0), all.iter().map(|peer| peer.0))
    }
}

impl From<consensus::Members> for Members {
    fn from(members: consensus::Members) -> Self {
        let (before, after) = (members.before_change(), members.after_change());
        let except = |peers: &[u64], others: &[u64]| -> Vec<PeerId> {
            peers.iter().copied().filter(|peer| !others.contains(peer)).map(PeerId).collect()
        };
        Self {
            voters: before.voters().iter().copied().map(PeerId).collect(),
            learners: before.learners().iter().copied().map(PeerId).collect(),
            promoted: except(after.voters(), before.voters()),
            demoted: except(before.voters(), after.voters()),
        }
    }
}

/// What a node says of itself and of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerView {
    /// The greatest level of a store that its release supports.
    pub supported_level: Level,
    /// The nodes of the cluster, as far as it knows.
    pub members: Vec<PeerId>,
    /// Whether it knows a leader.
    pub has_leader: bool,
}

/// Receives the messages of the other nodes of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Inbox {
    log: Handle,
    replica: Arc<dyn LocalReplica>,
}

/// What an [`Inbox`] needs of the replica on this node. The methods of the inbox describe each request.
pub(crate) trait LocalReplica: Send + Sync {
    fn supported_level(&self) -> Level;
    fn promise(&self, promised: PromisedBlob) -> Result<Promise>;
    fn keep(&self, blob: Hash, term: u64, written: Box<dyn BlobWriter>) -> Result<()>;
    fn void_promises(&self, term: u64, blobs: Vec<Hash>) -> Result<Vec<Hash>>;
    fn file_uses(&self, blobs: Vec<Hash>) -> FileUses;
    fn open(&self, blob: &Hash) -> Result<Arc<dyn BlobFile>>;
}

/// What is missing for a promise to keep a blob.
pub enum Promise {
    /// Nothing: the blob is here, and stays.
    Made,
    /// The bytes of the blob. Pass them to [`Inbox::keep`].
    Missing(Box<dyn BlobWriter>),
}

impl Inbox {
    pub(crate) fn new(log: Handle, replica: Arc<dyn LocalReplica>) -> Self {
        Self { log, replica }
    }

    /// The nodes of the cluster, ascending.
    pub fn members(&self) -> Vec<PeerId> {
        Members::from(self.log.members()).all()
    }

    /// What this node says of itself and of its cluster.
    pub fn view(&self) -> PeerView {
        let supported_level = self.replica.supported_level();
        PeerView { supported_level, members: self.members(), has_leader: self.log.status().leader.is_some() }
    }

    /// Takes a frame of the Raft log. The transport must know its sender. Never waits.
    pub fn deliver(&self, from: PeerId, frame: Bytes) {
        self.log.deliver(from.0, frame);
    }

    /// Promises the leader of a term to keep a blob until a command names it, or none can any more. Not for async tasks.
    ///
    /// # Errors
    /// The disk is full, or fails.
    pub fn promise(&self, promised: PromisedBlob) -> Result<Promise> {
        self.replica.promise(promised)
    }

    /// Stores a blob that was missing, and makes the promise. Not for async tasks.
    ///
    /// # Errors
    /// The bytes are not those of the blob, or the disk fails.
    pub fn keep(&self, blob: Hash, term: u64, written: Box<dyn BlobWriter>) -> Result<()> {
        self.replica.keep(blob, term, written)
    }

    /// Returns those of some blobs that no command of this leader names or will name, so that other nodes need not keep
    /// them. Not for async tasks.
    ///
    /// # Errors
    /// This node does not lead in this term.
    pub fn void_promises(&self, term: u64, blobs: Vec<Hash>) -> Result<Vec<Hash>> {
        self.replica.void_promises(term, blobs)
    }

    /// Says how this node uses some files. Not for async tasks.
    pub fn file_uses(&self, blobs: Vec<Hash>) -> FileUses {
        self.replica.file_uses(blobs)
    }

    /// Opens a blob that is on this node or in the object store. Not for async tasks.
    ///
    /// # Errors
    /// It is in neither of them.
    pub fn open(&self, blob: &Hash) -> Result<Arc<dyn BlobFile>> {
        self.replica.open(blob)
    }
}
