//! Counts the reads of an interval by caller, object and key.
//!
//! Each thread has a shard, so threads rarely share a lock. The keys are kept as they are encoded: hashing them with the secret of the
//! store costs more than their lookup, and is done later, once for each key.

use std::{
    collections::{BTreeMap, HashMap},
    hash::BuildHasher,
    mem,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use lineate_types::{Hash, Name, Principal, TimestampUs, ViewId};
use parking_lot::Mutex;

use super::{Action, Read};

const SHARDS: usize = 16;
/// The keys of an interval. Each becomes a row, so this also bounds the share of the processor that recording takes from lookups.
const MOST_KEYS: usize = 262_144;
/// A key counts once more for each time that it has this size.
const KEY_UNIT_BYTES: usize = 64;
/// The groups of an interval. As many more are kept that name only their project.
const MOST_GROUPS: usize = 16_384;

thread_local! {
    /// The shard of this thread.
    static SHARD: usize = {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        THREADS.fetch_add(1, Relaxed) % SHARDS
    };
}

/// What is known about the keys of some requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// All are noted.
    Keyed,
    /// Those that were sent are noted. Others came from features.
    PartlyKeyed,
    /// None are noted.
    Counted,
    /// Nothing was read.
    Refused,
}

/// The requests of one caller to one object.
pub(super) struct Group {
    pub(super) caller: Principal,
    /// The agent that the caller had at the first request. If its name is erased before the group is committed, it must not get a new one.
    pub(super) agent: Option<Hash>,
    pub(super) action: Action,
    pub(super) project: Name,
    pub(super) object: String,
    pub(super) kind: Kind,
    /// The views that were read by key.
    pub(super) views: Vec<ViewId>,
    /// The time of the first request.
    pub(super) time: TimestampUs,
    pub(super) requests: u64,
    /// The keys with the names of their entities. In a group that was taken, an entity can have several sets.
    pub(super) keys: Vec<(Name, KeyCounts)>,
}

/// Encoded keys, each with the number of its requests.
#[derive(Default)]
pub(super) struct KeyCounts {
    bytes: Vec<u8>,
    table: HashTable<KeyCount>,
    hashing: RandomState,
}

/// The buffer holds far fewer than 2^32 bytes.
struct KeyCount {
    start: u32,
    end: u32,
    requests: u32,
    /// The number of the last of these requests. A request counts once, however often it has the key.
    last: u32,
}

/// What was noted in an interval.
#[derive(Default)]
pub(super) struct Noted {
    /// By what their requests have in common.
    pub(super) groups: HashMap<String, Group>,
    /// For each project, the requests that were not noted completely because the buffer was full.
    pub(super) overflows: BTreeMap<Name, u64>,
}

/// The reads that are not yet on their way to the log.
#[derive(Default)]
pub(super) struct Buffer {
    shards: [Shard; SHARDS],
    /// What all shards hold. Each thread can exceed the limits by one request.
    keys: AtomicUsize,
    groups: AtomicUsize,
}

/// Aligned so that no two share a cache line.
#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<ShardContent>);

#[derive(Default)]
struct ShardContent {
    noted: Noted,
    /// Its share of [`Buffer::keys`].
    keys: usize,
    /// The id of the last group. It is kept to save an allocation.
    id: String,
}

impl Buffer {
    /// Counts a request. `keys` are by entity, and an empty one is ignored. `first` returns the time and the agent for a new group.
    pub(super) fn note<'k>(
        &self,
        read: Read<'_>,
        (kind, views): (Kind, &[ViewId]),
        keys: impl Iterator<Item = (&'k Name, impl Iterator<Item = &'k [u8]>)>,
        first: impl FnOnce() -> (TimestampUs, Option<Hash>),
    ) {
        let mut shard = self.shards[SHARD.with(|shard| *shard)].0.lock();
        let ShardContent { noted: Noted { groups, overflows }, keys: own_keys, id } = &mut *shard;
        let mut is_whole = !kind.has_keys() || self.keys.load(Relaxed) < MOST_KEYS;
        let (mut kind, mut object) = (if is_whole { kind } else { Kind::Counted }, read.object);
        let known_groups = self.groups.load(Relaxed);
        let project;
        write_id(id, read, kind, object);
        if known_groups >= MOST_GROUPS && !groups.contains_key(id.as_str()) {
            project = format!("project:{}", read.project);
            object = &project;
            kind = if kind.has_keys() { Kind::Counted } else { kind };
            is_whole = false;
            write_id(id, read, kind, object);
        }
        if !is_whole {
            *overflows.entry(read.project.clone()).or_default() += 1;
        }
        let group = match groups.get_mut(id.as_str()) {
            Some(group) => group,
            None if known_groups >= 2 * MOST_GROUPS => return,
            None => {
                self.groups.fetch_add(1, Relaxed);
                let group = Group::new(Read { object, ..read }, kind, views, first());
                groups.entry(id.clone()).or_insert(group)
            }
        };
        group.requests += 1;
        group.add_views(views);
        let added = if kind.has_keys() { group.add(keys) } else { 0 };
        if added > 0 {
            *own_keys += added;
            self.keys.fetch_add(added, Relaxed);
        }
    }

    /// Whether nothing was noted.
    pub(super) fn is_empty(&self) -> bool {
        self.groups.load(Relaxed) == 0
    }

    /// The projects with requests that did not fit.
    pub(super) fn overflowing(&self) -> Vec<Name> {
        let of_shard = |shard: &Shard| shard.0.lock().noted.overflows.keys().cloned().collect::<Vec<_>>();
        self.shards.iter().flat_map(of_shard).collect()
    }

    /// Takes everything, and begins the next interval.
    pub(super) fn take(&self) -> Noted {
        let mut all = Noted::default();
        for shard in &self.shards {
            let (noted, keys) = {
                let mut shard = shard.0.lock();
                (mem::take(&mut shard.noted), mem::take(&mut shard.keys))
            };
            self.keys.fetch_sub(keys, Relaxed);
            self.groups.fetch_sub(noted.groups.len(), Relaxed);
            for (id, group) in noted.groups {
                match all.groups.get_mut(&id) {
                    Some(known) => known.merge(group),
                    None => drop(all.groups.insert(id, group)),
                }
            }
            for (project, requests) in noted.overflows {
                *all.overflows.entry(project).or_default() += requests;
            }
        }
        all
    }
}

impl Kind {
    const fn has_keys(self) -> bool {
        matches!(self, Self::Keyed | Self::PartlyKeyed)
    }
}

impl Group {
    fn new(read: Read<'_>, kind: Kind, views: &[ViewId], (time, agent): (TimestampUs, Option<Hash>)) -> Self {
        Self {
            caller: read.caller.clone(),
            agent,
            action: read.action,
            project: read.project.clone(),
            object: read.object.to_owned(),
            kind,
            views: views.to_vec(),
            time,
            requests: 0,
            keys: Vec::new(),
        }
    }

    /// Adds the keys of its last request. Returns how much they count towards [`MOST_KEYS`].
    fn add<'k>(&mut self, keys: impl Iterator<Item = (&'k Name, impl Iterator<Item = &'k [u8]>)>) -> usize {
        let (request, mut added) = (self.requests as u32, 0);
        for (entity, keys) in keys {
            let position = self.keys.iter().position(|(known, _)| known == entity).unwrap_or(self.keys.len());
            if position == self.keys.len() {
                self.keys.push((entity.clone(), KeyCounts::default()));
            }
            let (_, counts) = self.keys.get_mut(position).expect("invariant: it was found or added");
            added += keys.filter(|key| !key.is_empty()).map(|key| counts.add(key, request)).sum::<usize>();
        }
        added
    }

    /// The reads of one object name the same views, or none.
    fn add_views(&mut self, views: &[ViewId]) {
        if self.views.is_empty() {
            self.views.extend_from_slice(views);
        }
    }

    fn merge(&mut self, other: Self) {
        self.add_views(&other.views);
        self.agent = self.agent.or(other.agent);
        self.time = self.time.min(other.time);
        self.requests += other.requests;
        self.keys.extend(other.keys);
    }
}

impl KeyCounts {
    /// Each key with the number of its requests.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], u32)> {
        self.table.iter().map(move |count| (count.key(&self.bytes), count.requests))
    }

    /// Returns how much the key counts towards [`MOST_KEYS`]: nothing if it is known.
    #[inline]
    fn add(&mut self, key: &[u8], request: u32) -> usize {
        let Self { bytes, table, hashing } = self;
        let hash = hashing.hash_one(key);
        if let Some(known) = table.find_mut(hash, |count| count.key(bytes) == key) {
            known.requests = known.requests.saturating_add(u32::from(known.last != request));
            known.last = request;
            return 0;
        }
        let start = bytes.len() as u32;
        bytes.extend_from_slice(key);
        let count = KeyCount { start, end: bytes.len() as u32, requests: 1, last: request };
        table.insert_unique(hash, count, |count| hashing.hash_one(count.key(bytes)));
        1 + key.len() / KEY_UNIT_BYTES
    }
}

impl KeyCount {
    #[inline]
    fn key<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        bytes.get(self.start as usize..self.end as usize).expect("invariant: the key was appended there")
    }
}

/// Writes what the requests of a group have in common. Only the last part can have a line break.
fn write_id(id: &mut String, read: Read<'_>, kind: Kind, object: &str) {
    id.clear();
    id.push(char::from(b'0' + kind as u8));
    id.extend([
        read.action.as_str(),
        "\n",
        read.project.as_str(),
        "\n",
        object,
        "\n",
        read.caller.0.as_str(),
    ]);
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn note(buffer: &Buffer, object: &str, keys: &[&[u8]]) {
        let (caller, project) = (Principal("ann".into()), Name::new("p").expect("a name"));
        let read = Read { caller: &caller, action: Action::Lookup, project: &project, object };
        let keys = [(&project, keys.iter().copied())].into_iter();
        buffer.note(read, (Kind::Keyed, &[]), keys, || (TimestampUs(1), None));
    }

    #[test]
    fn requests_of_all_threads_are_one_group_and_count_once_for_each_key() {
        let buffer = Buffer::default();
        note(&buffer, "s", &[b"a", b"a", b"b", b""]);
        note(&buffer, "s", &[b"a"]);
        thread::scope(|scope| drop(scope.spawn(|| note(&buffer, "s", &[b"a"]))));
        let groups: Vec<Group> = buffer.take().groups.into_values().collect();
        let mut keys: BTreeMap<&[u8], u32> = BTreeMap::new();
        for (key, requests) in groups[0].keys.iter().flat_map(|(_, counts)| counts.iter()) {
            *keys.entry(key).or_default() += requests;
        }
        assert_eq!((groups.len(), groups[0].requests), (1, 3));
        assert_eq!(keys, BTreeMap::from([(&b"a"[..], 3), (&b"b"[..], 1)]));
        assert!(buffer.is_empty());
    }

    #[test]
    fn with_too_many_objects_a_request_is_counted_for_its_project() {
        let buffer = Buffer::default();
        (0..MOST_GROUPS + 3).for_each(|object| note(&buffer, &object.to_string(), &[b"a"]));
        let Noted { groups, overflows } = buffer.take();
        let rest = groups.values().find(|group| group.object == "project:p").expect("is kept");
        assert_eq!((groups.len(), rest.requests, rest.kind), (MOST_GROUPS + 1, 3, Kind::Counted));
        assert_eq!(overflows.into_values().collect::<Vec<_>>(), [3]);
    }
}
