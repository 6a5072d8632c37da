//! Which node of a cluster answers a lookup soonest. Clients learn it from the answers to earlier lookups.
//!
//! Invariants:
//! - a hint only decides how fast an answer is, because every node answers every lookup;
//! - a lookup follows a hint only to a node that has answered since it last failed. Other nodes are probed in the background;
//! - hints take a few bytes for each node, however many entities there are.
//!
//! Under load, lookups are [spread](crate::spread) instead.
//!
//! Deliberately absent: a node for each entity, which would help only if the entity is looked up again, and measuring which node is
//! fastest, which needs many requests to the slower ones.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use futures::future::join_all;
use lineate_proto::v1::{
    EntityColumns, GetFeaturesRequest, HealthRequest, admin_client::AdminClient, entity_column::Values,
    get_features_reply::Nodes, get_features_request::Entities,
};
use lineate_types::{BucketRange, EntityKey, KeyValue, limits};
use tokio::time::timeout;

use crate::{
    Client, Result,
    channels::{Channels, NodeChoice},
    retry::Attempt,
    spread::Spread,
};

/// The time between two searches for a node.
const PAUSE: Duration = Duration::from_secs(2);
/// How long an answer may take in a search.
const PATIENCE: Duration = Duration::from_secs(2);

/// What a client knows about the nodes of a cluster. Nodes are identified by number; 0 means unknown.
#[derive(Debug)]
pub(crate) struct Hints {
    /// The node at each address.
    numbers: Vec<AtomicU32>,
    /// The node that leads.
    leading: AtomicU32,
    /// For each range of buckets, a node that has the rows of its entities in memory.
    holding: [AtomicU32; limits::BUCKET_RANGES as usize],
    /// When the last search for a node began.
    searched: Mutex<Option<Instant>>,
    spread: Spread,
}

impl Hints {
    /// Empty hints for this many addresses.
    pub(crate) fn new(addresses: usize) -> Self {
        let numbers = std::iter::repeat_with(AtomicU32::default).take(addresses).collect();
        Self {
            numbers,
            leading: AtomicU32::default(),
            holding: Default::default(),
            searched: Mutex::default(),
            spread: Spread::new(addresses),
        }
    }

    /// Learns from the answer of the node at an address.
    pub(crate) fn learn(&self, position: usize, nodes: &Nodes) {
        self.note(position, nodes.answering);
        self.leading.store(nodes.leading, Ordering::Relaxed);
        if let Some(holding) = self.holding.get(nodes.range as usize).filter(|_| nodes.holding != 0) {
            holding.store(nodes.holding, Ordering::Relaxed);
            self.spread.note_lack(position, BucketRange(nodes.range as u16));
        }
    }

    /// Notes that a request failed at the node at an address.
    pub(crate) fn forget(&self, position: usize) {
        self.note(position, 0);
    }

    /// The node at an address.
    fn number(&self, position: usize) -> u32 {
        self.numbers.get(position).map_or(0, |number| number.load(Ordering::Relaxed))
    }

    fn note(&self, position: usize, number: u32) {
        if let Some(known) = self.numbers.get(position) {
            known.store(number, Ordering::Relaxed);
        }
    }

    /// The address of a node.
    fn position(&self, number: u32) -> Option<usize> {
        self.numbers.iter().position(|known| known.load(Ordering::Relaxed) == number)
    }

    /// The node that should look up some entities soonest.
    fn wanted(&self, entities: &Entities, may_be_old: bool) -> u32 {
        if !may_be_old {
            return self.leading.load(Ordering::Relaxed);
        }
        if self.holding.iter().all(|holding| holding.load(Ordering::Relaxed) == 0) {
            return 0;
        }
        let range = range_of(entities).and_then(|BucketRange(range)| self.holding.get(usize::from(range)));
        range.map_or(0, |holding| holding.load(Ordering::Relaxed))
    }

    /// Whether to search for a node now: not all addresses are known, and the last search was not just now.
    fn begin_search(&self) -> bool {
        if self.position(0).is_none() {
            return false;
        }
        let mut searched = self.searched.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = searched.is_none_or(|began| began.elapsed() >= PAUSE);
        if is_due {
            *searched = Some(Instant::now());
        }
        is_due
    }
}

impl Client {
    /// Sends a lookup to the best node, and again while nodes are unavailable. Also returns the node that answered.
    pub(crate) async fn send_lookup<T, Call, Calling>(
        &self,
        request: &GetFeaturesRequest,
        call: Call,
    ) -> Result<(T, NodeChoice)>
    where
        Call: Fn(Attempt) -> Calling,
        Calling: Future<Output = std::result::Result<tonic::Response<T>, tonic::Status>>,
    {
        let (channels, mut retry, entities) =
            (self.channels(), self.retry_lookup(), request.entities.as_ref());
        let usual = || entities.map_or_else(|| channels.current(), |entities| self.choice_for(entities));
        let mut first = usual();
        // A lookup of the past reads segments, so its time says nothing about a node.
        if channels.is_lone() || request.max_staleness_us > 0 || request.at_us.is_some() {
            return retry.read_from(first, call).await;
        }
        let hints = &channels.hints;
        let (answers, range) = (|position| hints.number(position) != 0, || entities.and_then(range_of));
        let mut lookup = hints.spread.begin(channels.position(first), retry.timeout(), answers, range);
        if !lookup.is_alone && hints.begin_search() {
            tokio::spawn(search(channels.clone()));
        }
        if let Some(patience) = lookup.patience {
            let (began, choice) = (retry.begin_in_time(), channels.choose(lookup.position));
            if let Some(reply) = retry.read_once(choice, patience, &call).await {
                return Ok((reply, choice));
            }
            (retry, first) = (retry.within(&began), usual());
            lookup = hints.spread.begin_at(channels.position(first));
        }
        let answered = retry.read_from(first, call).await?;
        lookup.answered();
        Ok(answered)
    }

    /// The node to ask first for a lookup. If its address is unknown, returns the node in use and starts a search.
    pub(crate) fn choice_for(&self, entities: &Entities) -> NodeChoice {
        let channels = self.channels();
        if channels.is_lone() {
            return channels.current();
        }
        let wanted = channels.hints.wanted(entities, !self.max_staleness.is_zero());
        let position = if wanted == 0 { None } else { channels.hints.position(wanted) };
        if wanted != 0 && position.is_none() && channels.hints.begin_search() {
            tokio::spawn(search(channels.clone()));
        }
        position.map_or_else(|| channels.current(), |position| channels.choose(position))
    }
}

/// Asks the nodes at all unknown addresses who they are.
async fn search(channels: Arc<Channels>) {
    let is_unknown = |position: &usize| channels.hints.number(*position) == 0;
    let unknown: Vec<usize> = (0..channels.count()).filter(is_unknown).collect();
    join_all(unknown.into_iter().map(|position| ask(&channels, position))).await;
}

async fn ask(channels: &Channels, position: usize) {
    let mut admin = AdminClient::new(channels.of(channels.choose(position)).main.clone());
    if let Ok(Ok(health)) = timeout(PATIENCE, admin.health(HealthRequest::default())).await
        && health.get_ref().reads
    {
        channels.hints.note(position, health.into_inner().node);
    }
}

/// The range of the only entity, if its columns are the key of a view, in order and with its types. Any other range only leads to another
/// node.
fn range_of(entities: &Entities) -> Option<BucketRange> {
    let Entities::Columns(EntityColumns { columns }) = entities else { return None };
    let values = columns.iter().map(|column| {
        Some(match column.values.as_ref()? {
            Values::Texts(texts) => KeyValue::String(only(&texts.values)?),
            Values::Integers(integers) => KeyValue::Int64(*only(&integers.values)?),
            Values::Blobs(blobs) => KeyValue::Bytes(only(&blobs.values)?),
        })
    });
    let key = EntityKey::encode(&values.collect::<Option<Vec<_>>>()?).ok()?;
    Some(key.bucket().range())
}

fn only<T>(values: &[T]) -> Option<&T> {
    match values {
        [value] => Some(value),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use lineate_proto::v1::{EntityColumn, entity_column::Integers};

    use super::*;

    fn entity(keys: &[i64]) -> Entities {
        let values = Some(Values::Integers(Integers { values: keys.to_vec() }));
        Entities::Columns(EntityColumns { columns: vec![EntityColumn { name: "id".into(), values }] })
    }

    #[test]
    fn the_leader_is_known_while_it_answers() {
        let hints = Hints::new(3);
        assert_eq!((hints.wanted(&entity(&[1]), false), hints.begin_search()), (0, true));
        hints.learn(0, &Nodes { answering: 7, leading: 9, ..Nodes::default() });
        assert_eq!((hints.wanted(&entity(&[1]), false), hints.position(9)), (9, None));
        hints.note(2, 9);
        assert_eq!(hints.position(9), Some(2));
        hints.forget(2);
        assert_eq!(hints.position(9), None);
        assert!(!hints.begin_search(), "a search has just begun");
    }

    #[test]
    fn an_entity_is_looked_up_where_others_of_its_range_were() {
        let hints = Hints::new(2);
        let range = range_of(&entity(&[1])).expect("one entity");
        assert_eq!(hints.wanted(&entity(&[1]), true), 0);
        hints.learn(0, &Nodes { answering: 1, leading: 1, holding: 4, range: range.0.into() });
        hints.learn(0, &Nodes { answering: 1, leading: 1, holding: 0, range: 0 });
        hints.learn(0, &Nodes { answering: 1, leading: 1, holding: 4, range: 1_000 });
        let same = (2..).find(|key| range_of(&entity(&[*key])) == Some(range)).expect("there are 16 ranges");
        assert_eq!([1, same].map(|key| hints.wanted(&entity(&[key]), true)), [4, 4]);
        assert_eq!(hints.wanted(&entity(&[1, 2]), true), 0, "several entities are on several nodes");
    }
}
