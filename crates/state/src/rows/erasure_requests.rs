//! Requests to erase rows before a deadline (`docs/design/erasure-and-backup.md#sweeps`).
//!
//! Invariant: a key stops waiting only in the command that begins an erasure of it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
    sync::Arc,
};

use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name, TimestampUs, limits};
use minicbor::{Decode, Encode};

use super::{RowErasure, Rows, layout};
use crate::{Position, Result, codec};

/// How long the sweep of a request that allows no time may take before the request is overdue.
const IMMEDIATE_SWEEP_US: i64 = 3_600_000_000;

/// A request to erase keys of one entity.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ErasureRequest {
    /// The project of the entity.
    #[n(0)]
    pub project: Name,
    /// The entity.
    #[n(1)]
    pub entity: Name,
    /// The number of keys that it named.
    #[n(2)]
    pub keys: u64,
    /// The tags of the keys whose erasure has not begun.
    #[n(3)]
    pub waiting: BTreeSet<Hash>,
    /// When it was made.
    #[n(4)]
    pub requested: TimestampUs,
    /// When the rows must be gone.
    #[n(5)]
    pub deadline: TimestampUs,
    /// The agent that made it.
    #[n(6)]
    pub agent: Hash,
    /// The commitment to the order or the reason.
    #[n(7)]
    pub order: Hash,
    /// Its record in the ledger.
    #[n(8)]
    pub record: Hash,
    /// Whether `erasure` is a sweep.
    #[n(9)]
    pub is_swept: bool,
    /// The erasure that took its last keys.
    #[n(10)]
    pub erasure: Option<u64>,
    /// When that erasure ended.
    #[n(11)]
    pub done: Option<TimestampUs>,
}

impl ErasureRequest {
    /// When it starts a sweep. The last quarter of its time is left for the work, and for repairs if that fails.
    pub fn sweep_at(&self) -> TimestampUs {
        // A request that allows no time is due even if the clock is behind its commit time.
        if self.deadline <= self.requested {
            return TimestampUs::MIN;
        }
        let margin = self.deadline.0.saturating_sub(self.requested.0) / 4;
        TimestampUs(self.deadline.0.saturating_sub(margin))
    }

    /// Whether it has missed its deadline, and is still not done.
    pub fn is_overdue(&self, now: TimestampUs) -> bool {
        let grace = if self.deadline <= self.requested { IMMEDIATE_SWEEP_US } else { 0 };
        self.done.is_none() && now.0 > self.deadline.0.saturating_add(grace)
    }
}

/// All requests, by their numbers, which start at 1.
#[derive(Debug, Clone, Default)]
pub struct ErasureRequests {
    all: BTreeMap<u64, Arc<ErasureRequest>>,
    /// Those that are not done. Derived from `all`.
    open: BTreeMap<u64, Arc<ErasureRequest>>,
    /// The projects and names of the entities of each sweep. Derived, too.
    swept_entities: BTreeMap<u64, BTreeSet<(Name, Name)>>,
}

impl ErasureRequests {
    /// The requests from a number on.
    pub fn starting_at(&self, first: u64) -> impl DoubleEndedIterator<Item = (u64, &ErasureRequest)> {
        self.all.range(first..).map(|(number, request)| (*number, &**request))
    }

    fn open(&self) -> impl Iterator<Item = (u64, &ErasureRequest)> {
        self.open.iter().map(|(number, request)| (*number, &**request))
    }

    fn waiting(&self) -> impl Iterator<Item = (u64, &ErasureRequest)> {
        self.open().filter(|(_, request)| request.erasure.is_none())
    }

    /// The requests that have missed their deadlines, and are still not done.
    pub fn overdue(&self, now: TimestampUs) -> impl Iterator<Item = &ErasureRequest> {
        self.open().map(|(_, request)| request).filter(move |request| request.is_overdue(now))
    }

    /// The number of requests that wait for a sweep.
    pub fn count_waiting(&self) -> usize {
        self.waiting().count()
    }

    /// When the next sweep is due. `None` if no request waits.
    pub fn next_sweep(&self) -> Option<TimestampUs> {
        self.waiting().map(|(_, request)| request.sweep_at()).min()
    }

    /// Whether an erasure is a sweep.
    pub fn is_sweep(&self, erasure: u64) -> bool {
        self.swept_entities.contains_key(&erasure)
    }

    /// Whether an erasure can have keys of an entity. Only a sweep knows its entities.
    pub fn may_erase(&self, erasure: u64, project: &Name, entity: &Name) -> bool {
        let entities = self.swept_entities.get(&erasure);
        entities.is_none_or(|entities| entities.contains(&(project.clone(), entity.clone())))
    }

    /// The keys whose erasure has not begun.
    pub fn waiting_keys(&self) -> BTreeSet<WaitingKey> {
        let mut keys = BTreeSet::new();
        for (_, request) in self.waiting() {
            keys.extend(request.waiting.iter().map(|tag| WaitingKey {
                requested: request.requested,
                deadline: request.deadline,
                project: request.project.clone(),
                entity: request.entity.clone(),
                tag: *tag,
            }));
        }
        keys
    }

    pub(super) fn insert(&mut self, number: u64, request: ErasureRequest) {
        if let Some(erasure) = request.erasure
            && request.is_swept
        {
            let entity = (request.project.clone(), request.entity.clone());
            self.swept_entities.entry(erasure).or_default().insert(entity);
        }
        let request = Arc::new(request);
        if request.done.is_none() {
            self.open.insert(number, request.clone());
        } else {
            self.open.remove(&number);
        }
        self.all.insert(number, request);
    }
}

impl Rows {
    pub(crate) fn add_request(&mut self, request: ErasureRequest, batch: &mut KvBatch) {
        let number = self.erasures.requests.all.len() as u64 + 1;
        self.put_request(number, request, batch);
    }

    /// Begins an erasure of the waiting keys, and returns its number. If they are too many, the least urgent requests keep waiting.
    pub(crate) fn begin_sweep(
        &mut self,
        at: Position,
        now: TimestampUs,
        agent: Hash,
        order: Hash,
        batch: &mut KvBatch,
    ) -> Result<u64> {
        let mut waiting: Vec<(u64, &ErasureRequest)> = self.erasures.requests.waiting().collect();
        waiting.sort_by_key(|(_, request)| request.sweep_at());
        let mut keys: BTreeMap<Hash, TimestampUs> = BTreeMap::new();
        let mut served = Vec::new();
        for (number, request) in waiting {
            if keys.len() + request.waiting.len() <= limits::ERASED_KEYS {
                keys.extend(request.waiting.iter().map(|tag| (*tag, now)));
                served.push((number, request.clone()));
            }
        }
        let tags: Vec<Hash> = keys.keys().copied().collect();
        let sweep = RowErasure { keys, began: at.commit_time, agent, order, rows_gone: None, is_done: false };
        let erasure = self.begin_erasure(sweep, batch)?;
        self.keep_out_requested(tags, now, batch);
        for (number, mut request) in served {
            request.waiting.clear();
            request.erasure = Some(erasure);
            request.is_swept = true;
            self.put_request(number, request, batch);
        }
        Ok(erasure)
    }

    /// Takes the keys of an erasure that begins out of the requests. Otherwise a sweep would erase a person who has come back since.
    pub(crate) fn serve_requests(
        &mut self,
        erasure: u64,
        keys: &BTreeMap<Hash, Option<TimestampUs>>,
        batch: &mut KvBatch,
    ) {
        let mut served = Vec::new();
        for (number, request) in self.erasures.requests.waiting() {
            // An erasure that a restore repeats can be older than the request.
            let is_erased = |tag: &Hash| {
                keys.get(tag).is_some_and(|until| until.is_none_or(|at| at >= request.requested))
            };
            if request.waiting.iter().any(is_erased) {
                let mut changed = request.clone();
                changed.waiting.retain(|tag| !is_erased(tag));
                changed.erasure = changed.waiting.is_empty().then_some(erasure);
                served.push((number, changed));
            }
        }
        for (number, request) in served {
            self.put_request(number, request, batch);
        }
    }

    /// Notes that the requests which an erasure has served are done.
    pub(crate) fn finish_requests(&mut self, erasure: u64, now: TimestampUs, batch: &mut KvBatch) {
        let mut finished = Vec::new();
        for (number, request) in self.erasures.requests.open() {
            if request.erasure == Some(erasure) {
                finished.push((number, ErasureRequest { done: Some(now), ..request.clone() }));
            }
        }
        for (number, request) in finished {
            self.put_request(number, request, batch);
        }
    }

    fn put_request(&mut self, number: u64, request: ErasureRequest, batch: &mut KvBatch) {
        batch.put(layout::erasure_request(number), codec::encode(&request));
        Arc::make_mut(&mut Arc::make_mut(&mut self.erasures).requests).insert(number, request);
    }
}

/// A key that waits for a sweep, as the manifest of a backup lists it. The keys of one request sort next to each other.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitingKey {
    /// The time of its request.
    pub requested: TimestampUs,
    /// The deadline of its request.
    pub deadline: TimestampUs,
    /// The project of its entity.
    pub project: Name,
    /// Its entity.
    pub entity: Name,
    /// Its tag.
    pub tag: Hash,
}

impl fmt::Display for WaitingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requested, deadline, project, entity, tag } = self;
        write!(f, "{} {} {project} {entity} {tag}", requested.0, deadline.0)
    }
}

impl FromStr for WaitingKey {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        parse_waiting_key(text).ok_or_else(|| format!("`{text}` is not a key that waits for its erasure"))
    }
}

fn parse_waiting_key(text: &str) -> Option<WaitingKey> {
    let mut words = text.splitn(5, ' ');
    Some(WaitingKey {
        requested: TimestampUs(words.next()?.parse().ok()?),
        deadline: TimestampUs(words.next()?.parse().ok()?),
        project: words.next()?.parse().ok()?,
        entity: words.next()?.parse().ok()?,
        tag: words.next()?.parse().ok()?,
    })
}
