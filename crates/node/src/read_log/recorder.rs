//! Takes the reads of requests, and decides when they are committed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
    sync::Arc,
    time::Duration,
};

use lineate_online::{LookupKeys, LookupPlan};
use lineate_replica::{CurrentCallers, Replica};
use lineate_state::codec;
use lineate_types::{
    DurationUs, EntityKey, ErrorKind, Name, NodeKind, NodeRef, Principal, TimestampUs, ViewDefinition, ViewId,
};
use tokio::{sync::Mutex, task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    Action, Read, RecordedReads,
    buffer::{Buffer, Group, Kind},
    recorded,
    rows::{Part, PartRows, ReadRow},
    writer,
};
use crate::{
    Error, Result,
    api::{EntityKeys, Freshness},
};

/// How often the buffer is committed. The rest of the ten seconds that the manual states is for committing it.
const INTERVAL: Duration = Duration::from_secs(5);
/// How long a full buffer counts as a failure.
const FAILURE_LASTS: DurationUs = DurationUs(3_600_000_000);
/// No title is longer.
const OBJECT_BYTES: usize = 256;

/// Records the reads that a node answers. Each method that takes a read does nothing unless its project is governed. Clones share it.
#[derive(Clone)]
pub struct ReadRecorder(Arc<Shared>);

struct Shared {
    replica: Replica,
    callers: Arc<CurrentCallers>,
    buffer: Buffer,
    /// What is not committed yet of the last interval. The next one ends only when this is empty, which bounds both.
    unsent: Mutex<VecDeque<Arc<Part>>>,
    /// For each project, when this node last learned of a full buffer.
    full_at: parking_lot::Mutex<BTreeMap<Name, TimestampUs>>,
}

impl ReadRecorder {
    pub(crate) fn new(replica: Replica, callers: Arc<CurrentCallers>) -> Self {
        let (buffer, unsent, full_at) = Default::default();
        Self(Arc::new(Shared { replica, callers, buffer, unsent, full_at }))
    }

    /// Whether the reads of a project are recorded. Never waits.
    #[inline]
    pub fn records(&self, project: &Name) -> bool {
        self.0.callers.governed().contains_key(project)
    }

    /// The governed projects that have shared views with an object, if it is a version of a service or of a training set. Locks the
    /// state.
    pub fn governed_owners(&self, object: &str) -> BTreeSet<Name> {
        if self.0.callers.governed().is_empty() {
            return BTreeSet::new();
        }
        let Ok(NodeRef::Named {
            kind: kind @ (NodeKind::Service | NodeKind::Dataset),
            project: Some(project),
            name,
        }) = object.parse::<NodeRef>()
        else {
            return BTreeSet::new();
        };
        let meta = self.0.replica.meta();
        let catalog = meta.catalog();
        let views = match (kind, name.version) {
            (NodeKind::Service, Some(_)) => {
                catalog.service(&project, &name).ok().map(|service| catalog.foreign_views(service))
            }
            (NodeKind::Dataset, Some(version)) => {
                let dataset =
                    meta.dataset_versions(&project, &name.name).iter().find(|one| one.version == version);
                dataset.map(|dataset| dataset.draft.foreign_views(catalog))
            }
            _ => None,
        };
        views
            .into_iter()
            .flatten()
            .map(|view| view.project.clone())
            .filter(|owner| self.records(owner))
            .collect()
    }

    /// Notes a lookup. Without `keys`, it is only counted. Never waits.
    pub fn note_lookup(&self, caller: &Principal, plan: &LookupPlan, keys: Option<&LookupKeys>) {
        for object in plan.objects().iter().filter(|object| self.records(&object.project)) {
            let read =
                Read { caller, action: Action::Lookup, project: &object.project, object: &object.title };
            let kind = if object.has_other_keys { Kind::PartlyKeyed } else { Kind::Keyed };
            match keys {
                Some(keys) => self.note(read, (kind, &object.views), keys.by_entity(object)),
                None => self.count(read, Kind::Counted),
            }
        }
    }

    /// Notes a read of the rows that a view has for one key. Never waits.
    pub fn note_key(&self, caller: &Principal, action: Action, view: &ViewDefinition, key: &EntityKey) {
        if self.records(&view.project) {
            let object = format!("view:{}/{view}", view.project);
            let keys = iter::once((&view.entity, iter::once(key.as_bytes())));
            let read = Read { caller, action, project: &view.project, object: &object };
            self.note(read, (Kind::Keyed, &[view.id]), keys);
        }
    }

    /// Notes a read of what is about some entities. Those of other projects are ignored. Never waits.
    pub fn note_keys(&self, read: Read<'_>, keys: &EntityKeys) {
        if self.records(read.project) {
            let own = keys.iter().filter(|((project, _), _)| project == read.project);
            let keys = own.map(|((_, entity), keys)| (entity, keys.iter().map(EntityKey::as_bytes)));
            self.note(read, (Kind::Keyed, &[]), keys);
        }
    }

    /// Notes a read of a few entities whose keys are unknown. Never waits.
    pub fn note_without_keys(&self, read: Read<'_>) {
        if self.records(read.project) {
            self.count(read, Kind::Counted);
        }
    }

    /// Notes that a read was refused. Never waits.
    pub fn note_refusal(&self, read: Read<'_>) {
        if self.records(read.project) {
            // The object need not exist, so its title comes from the caller.
            let is_title =
                read.object.len() <= OBJECT_BYTES && read.object.bytes().all(|b| b.is_ascii_graphic());
            let project = format!("project:{}", read.project);
            self.count(Read { object: if is_title { read.object } else { &project }, ..read }, Kind::Refused);
        }
    }

    /// Commits a read that can have any entity, also for the owners of shared views. The read must not begin before this returns.
    ///
    /// # Errors
    /// It cannot be committed. The kind is always `Unavailable`.
    pub async fn record_scan(&self, read: Read<'_>) -> Result<()> {
        for owner in self.governed_owners(read.object) {
            self.commit_scan(Read { project: &owner, ..read }).await?;
        }
        self.commit_scan(read).await
    }

    async fn commit_scan(&self, read: Read<'_>) -> Result<()> {
        if !self.records(read.project) {
            return Ok(());
        }
        let replica = &self.0.replica;
        let row = ReadRow::of_scan(read, replica.commands.now(), replica.agent_at_hand(read.caller));
        let part = Arc::new(Part { project: read.project.clone(), rows: PartRows::Reads(vec![row.clone()]) });
        writer::commit(replica, &part).await.map_err(|error| Error::Query {
            kind: ErrorKind::Unavailable,
            why: format!(
                "nothing was read, because project `{}` is governed, and the read could not be recorded: {error}",
                read.project
            ),
        })?;
        row.log(read.project);
        Ok(())
    }

    /// Commits that a backup reads all governed projects. A full disk must not prevent a backup, so what cannot be committed is logged
    /// now, and waits in the buffer.
    pub async fn record_backup(&self, caller: &Principal) {
        let (governed, mut can_commit) = (self.0.callers.governed(), true);
        for project in governed.keys() {
            let object = format!("project:{project}");
            let read = Read { caller, action: Action::Download, project, object: &object };
            can_commit = can_commit && self.record_scan(read).await.is_ok();
            if !can_commit {
                tracing::warn!(
                    target: "lineate_audit",
                    caller = caller.0.as_str(),
                    project = project.as_str(),
                    "a backup begins before its read is recorded"
                );
                self.count(read, Kind::Counted);
            }
        }
    }

    /// Commits the rows that another node has sent.
    ///
    /// # Errors
    /// They are damaged, this node does not lead, or its disk is full.
    pub async fn write_for_follower(&self, encoded: &[u8]) -> Result<()> {
        let part: Part = codec::decode("recorded reads", encoded)?;
        self.note_if_full(&part);
        writer::write(&self.0.replica, Arc::new(part)).await
    }

    /// The projects that have recorded reads, also those that are no longer governed.
    pub fn projects(&self) -> Vec<Name> {
        self.0.replica.rows().read_logs().keys().cloned().collect()
    }

    /// Returns the reads that are committed, after those that this node has answered so far.
    ///
    /// # Errors
    /// The cluster has no leader.
    pub async fn recorded(&self) -> Result<RecordedReads> {
        // In a task, so that no interval is lost if the caller leaves. What is recorded can also be read while the disk is full.
        let recorder = self.clone();
        let is_current = tokio::spawn(async move { recorder.flush_or_warn().await }).await?;
        let replica = self.0.replica.clone();
        let up_to = replica.commands.read_within(Freshness::default()).await?;
        Ok(RecordedReads::new(replica, up_to, is_current))
    }

    /// The projects for which this node knows that a buffer was full in the last hour. The leader hears of those of all nodes.
    pub fn recently_full(&self) -> BTreeSet<Name> {
        let since = self.0.replica.commands.now().saturating_sub(FAILURE_LASTS);
        let mut projects: BTreeSet<Name> = self.0.buffer.overflowing().into_iter().collect();
        let full_at = self.0.full_at.lock();
        projects.extend(full_at.iter().filter(|(_, at)| **at >= since).map(|(project, _)| project.clone()));
        projects
    }

    /// Whether the buffer of any node was full for a project in the last hour, also before a restart.
    ///
    /// # Errors
    /// The cluster has no leader, or a segment is damaged.
    pub async fn was_recently_full(&self, project: &Name) -> Result<bool> {
        if self.recently_full().contains(project) {
            return Ok(true);
        }
        let (replica, project) = (self.0.replica.clone(), project.clone());
        let up_to = replica.commands.read_within(Freshness::default()).await?;
        let since = replica.commands.now().saturating_sub(FAILURE_LASTS);
        spawn_blocking(move || recorded::was_full(&replica, &project, since, up_to)).await?
    }

    /// Commits the buffer after each interval, and once more when the node stops.
    pub(crate) async fn run(self, stop: CancellationToken) {
        loop {
            let is_last = stop.run_until_cancelled(sleep(INTERVAL)).await.is_none();
            self.flush_or_warn().await;
            if is_last {
                return;
            }
        }
    }

    fn note<'k>(
        &self,
        read: Read<'_>,
        what: (Kind, &[ViewId]),
        keys: impl Iterator<Item = (&'k Name, impl Iterator<Item = &'k [u8]>)>,
    ) {
        let Shared { replica, buffer, .. } = self.0.as_ref();
        buffer.note(read, what, keys, || (replica.commands.now(), replica.agent_at_hand(read.caller)));
    }

    fn count(&self, read: Read<'_>, kind: Kind) {
        self.note(read, (kind, &[]), iter::empty::<(&Name, iter::Empty<&[u8]>)>());
    }

    /// Returns whether all reads so far are committed.
    async fn flush_or_warn(&self) -> bool {
        let flushed = self.flush().await;
        if let Err(error) = &flushed {
            tracing::warn!(%error, "failed to record reads; they are kept while this node runs");
        }
        flushed.is_ok()
    }

    /// Commits what is left of the last interval, and then the buffer. Must not be cancelled.
    async fn flush(&self) -> Result<()> {
        let mut unsent = self.0.unsent.lock().await;
        self.send(&mut unsent).await?;
        if self.0.buffer.is_empty() {
            return Ok(());
        }
        let recorder = self.clone();
        let parts = spawn_blocking(move || recorder.end_interval()).await??;
        unsent.extend(parts.into_iter().map(Arc::new));
        self.send(&mut unsent).await
    }

    async fn send(&self, unsent: &mut VecDeque<Arc<Part>>) -> Result<()> {
        while let Some(part) = unsent.front() {
            writer::commit(&self.0.replica, part).await?;
            unsent.pop_front();
        }
        Ok(())
    }

    /// Takes the buffer. Blocks.
    fn end_interval(&self) -> Result<Vec<Part>> {
        let Shared { replica, buffer, .. } = self.0.as_ref();
        // First, so that the buffer stays if this fails.
        let tags_of = replica.key_tagger()?;
        // A row with a foreign key, such as a prediction, is also about the entity that it refers to.
        let has_only_own_key = |id: &ViewId| {
            let view = replica.meta().catalog().view_by_id(*id).cloned();
            view.is_some_and(|view| replica.foreign_keys(&view).is_empty())
        };
        let is_by_key = |group: &Group| group.views.iter().all(has_only_own_key);
        let noted = buffer.take();
        for (project, requests) in &noted.overflows {
            let requests = requests.cast_signed();
            tracing::warn!(%project, requests, "the buffer of reads was full, so some are recorded without their keys");
        }
        let parts = Part::all_of(noted, replica.commands.now(), tags_of, is_by_key);
        parts.iter().for_each(|part| self.note_if_full(part));
        Ok(parts)
    }

    fn note_if_full(&self, part: &Part) {
        if matches!(&part.rows, PartRows::Keys(keys) if keys.marks_full_buffer()) {
            self.0.full_at.lock().insert(part.project.clone(), self.0.replica.commands.now());
        }
    }
}
