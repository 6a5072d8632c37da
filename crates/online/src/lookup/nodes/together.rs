//! Lookups with the same read point ask another node together.
//!
//! A request to another node takes longer than a whole lookup of 100 keys. Under load, many lookups share a confirmation, and so go on at the
//! same moment and with the same read point. The first one lets all that are ready add their keys, and sends one request. It waits for no timer.
//!
//! Invariant: a lookup gets the rows that it would have got alone, or is told to ask again.

use std::collections::{BTreeMap, btree_map::Entry};

use bytes::Bytes;
use lineate_replica::{Error, Result, peers::LookupPart};
use lineate_types::{PeerId, TimestampUs, limits};
use parking_lot::Mutex;
use tokio::{sync::oneshot, task::yield_now};

/// Lookups join a request up to this many keys. If the other node must read them from segments, more would take too long.
const KEYS: usize = limits::LOAD_KEYS / 2;

/// The node, the read point, and the number of clock corrections.
type Subject = (PeerId, TimestampUs, u64);

/// The requests that lookups can still join.
#[derive(Default)]
pub(super) struct Together(Mutex<BTreeMap<Subject, Request>>);

struct Request {
    part: LookupPart,
    /// The lookups after the first one, each with the number of its keys.
    joined: Vec<(usize, oneshot::Sender<Result<Vec<Bytes>>>)>,
}

enum Role<'a> {
    First(Open<'a>),
    Joined(oneshot::Receiver<Result<Vec<Bytes>>>),
    Alone(LookupPart),
}

/// Ends a request whose first lookup is cancelled, which tells the others.
struct Open<'a> {
    together: &'a Together,
    subject: Option<Subject>,
}

impl Together {
    /// The rows of a part, or the first of them, from a node to which `send` sends. `None` if the lookup must ask again, because the
    /// answer had no room for its rows, or because the lookup that was to send the request is gone.
    pub(super) async fn ask<Sending: Future<Output = Result<Vec<Bytes>>>>(
        &self,
        node: PeerId,
        part: LookupPart,
        send: impl FnOnce(LookupPart) -> Sending,
    ) -> Option<Result<Vec<Bytes>>> {
        let own = keys_of(&part);
        let mut open = match self.enter(node, part) {
            Role::First(open) => open,
            Role::Joined(answer) => return answer.await.ok(),
            Role::Alone(part) => return Some(send(part).await),
        };
        yield_now().await;
        let Request { part, joined } = open.close()?;
        let wanted = keys_of(&part);
        let mut rows = match send(part).await {
            Ok(rows) if rows.len() <= wanted => rows.into_iter(),
            // The caller rejects more rows than it has asked for.
            Ok(rows) => return Some(Ok(rows)),
            Err(error) => {
                for (_, lookup) in joined {
                    // It may have been cancelled.
                    drop(lookup.send(Err(Error::Peer { node: node.node(), why: error.to_string() })));
                }
                return Some(Err(error));
            }
        };
        let first = rows.by_ref().take(own).collect();
        for (keys, lookup) in joined {
            let rows: Vec<Bytes> = rows.by_ref().take(keys).collect();
            if !rows.is_empty() {
                drop(lookup.send(Ok(rows)));
            }
        }
        Some(Ok(first))
    }

    fn enter(&self, node: PeerId, part: LookupPart) -> Role<'_> {
        let (subject, keys) = ((node, part.read_point, part.clock_corrections), keys_of(&part));
        match self.0.lock().entry(subject) {
            Entry::Vacant(place) => {
                place.insert(Request { part, joined: Vec::new() });
                Role::First(Open { together: self, subject: Some(subject) })
            }
            Entry::Occupied(request) if keys_of(&request.get().part) + keys > KEYS => Role::Alone(part),
            Entry::Occupied(request) => {
                let (request, (sender, answer)) = (request.into_mut(), oneshot::channel());
                request.part.applied_index = request.part.applied_index.max(part.applied_index);
                request.part.keys.extend(part.keys);
                request.joined.push((keys, sender));
                Role::Joined(answer)
            }
        }
    }
}

impl Open<'_> {
    fn close(&mut self) -> Option<Request> {
        let subject = self.subject.take()?;
        self.together.0.lock().remove(&subject)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.close();
    }
}

fn keys_of(part: &LookupPart) -> usize {
    part.keys.iter().map(|(_, keys)| keys.len()).sum()
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, future::ready, ops::Range};

    use futures::{future::join_all, poll};
    use lineate_types::HistoryId;

    use super::*;

    const NODE: PeerId = PeerId(2);

    fn bytes(keys: Range<u64>) -> Vec<Bytes> {
        keys.map(|key| key.to_string().into()).collect()
    }

    /// Its applied index is its first key.
    fn part(read_point: i64, keys: Range<u64>) -> LookupPart {
        let (read_point, applied_index) = (TimestampUs(read_point), keys.start);
        LookupPart {
            format: 1,
            read_point,
            applied_index,
            clock_corrections: 0,
            keys: vec![(HistoryId(1), bytes(keys))],
        }
    }

    /// Asks a node whose rows are their keys, and which returns at most so many. Also returns the keys and the index of each request.
    async fn ask_all(parts: Vec<LookupPart>, most: usize) -> (Vec<Option<Vec<Bytes>>>, Vec<(usize, u64)>) {
        let (together, sent) = (Together::default(), RefCell::new(Vec::new()));
        let send = |part: LookupPart| {
            sent.borrow_mut().push((keys_of(&part), part.applied_index));
            ready(Ok(part.keys.into_iter().flat_map(|(_, keys)| keys).take(most).collect()))
        };
        let answers = join_all(parts.into_iter().map(|part| together.ask(NODE, part, send))).await;
        assert!(together.0.lock().is_empty());
        (
            answers.into_iter().map(|answer| answer.map(|rows| rows.expect("answers"))).collect(),
            sent.into_inner(),
        )
    }

    #[tokio::test]
    async fn lookups_of_one_read_point_share_a_request_and_get_their_own_rows() {
        let keys = [(7, 5..8), (8, 1..2), (7, 9..11), (7, 100..700), (7, 2..3)];
        let (answers, sent) =
            ask_all(keys.clone().map(|(point, keys)| part(point, keys)).into(), usize::MAX).await;
        assert_eq!(answers, keys.map(|(_, keys)| Some(bytes(keys))));
        assert_eq!(sent, [(600, 100), (6, 9), (1, 1)]);
    }

    #[tokio::test]
    async fn a_lookup_whose_rows_did_not_fit_asks_again() {
        let (answers, _) = ask_all(vec![part(7, 0..2), part(7, 2..4), part(7, 4..6)], 3).await;
        assert_eq!(answers, [Some(bytes(0..2)), Some(bytes(2..3)), None]);
    }

    #[tokio::test]
    async fn the_others_learn_that_the_node_failed_or_that_the_first_lookup_is_gone() {
        let together = Together::default();
        let ask = || Box::pin(together.ask(NODE, part(7, 0..1), |_| ready(Err(Error::Cancelled))));
        let answers = join_all([ask(), ask()]).await;
        assert!(matches!(answers[..], [Some(Err(Error::Cancelled)), Some(Err(Error::Peer { .. }))]));

        let (mut first, mut second) = (ask(), ask());
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        drop(first);
        assert!(second.await.is_none() && together.0.lock().is_empty());
    }
}
