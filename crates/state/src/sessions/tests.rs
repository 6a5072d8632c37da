//! Tests of the session rules, and of storing sessions.

use lineate_storage::kv::{KvBatch, MemKv, OrderedKv};
use proptest::prelude::*;

use super::*;

const BOUNDS: Bounds = Bounds { sessions: 3, replies_per_session: 4, replies: 9 };

fn agent(name: &str) -> Hash {
    Hash::of(name.as_bytes())
}

fn position(session: u64, epoch: u32, sequence: u64, content: u8) -> SessionPosition {
    SessionPosition { session: SessionId(session), epoch, sequence, fingerprint: Fingerprint([content; 16]) }
}

/// Applies a request if it is the next one.
fn send(sessions: &mut Sessions, position: SessionPosition, now: i64) -> Result<Verdict, Refusal> {
    let verdict = sessions.check(agent("ada"), &position)?;
    if verdict == Verdict::Next {
        sessions.remember(&position, Bytes::from(format!("{}", position.sequence)), TimestampUs(now));
    }
    Ok(verdict)
}

fn opened() -> Sessions {
    let mut sessions = Sessions::with_bounds(BOUNDS);
    assert_eq!(sessions.open(agent("ada"), None, TimestampUs(1)), Ok((SessionId(1), 1)));
    sessions
}

#[test]
fn retry_gets_the_first_reply_and_a_reused_number_is_rejected() {
    let mut sessions = opened();
    assert_eq!(send(&mut sessions, position(1, 1, 1, 7), 2), Ok(Verdict::Next));
    assert_eq!(send(&mut sessions, position(1, 1, 1, 7), 3), Ok(Verdict::Repeated("1".into())));
    let (session, sequence) = (SessionId(1), 1);
    assert_eq!(
        send(&mut sessions, position(1, 1, 1, 8), 4),
        Err(Refusal::SequenceReused { session, sequence })
    );
}

#[test]
fn gap_error_has_the_expected_number() {
    let mut sessions = opened();
    let session = SessionId(1);
    let gap = |sequence, expected| Err(Refusal::SequenceGap { session, sequence, expected });
    assert_eq!(send(&mut sessions, position(1, 1, 2, 0), 2), gap(2, 1));
    assert_eq!(send(&mut sessions, position(1, 1, 0, 0), 2), gap(0, 1));
    assert_eq!(send(&mut sessions, position(1, 1, 1, 0), 2), Ok(Verdict::Next));
    assert_eq!(send(&mut sessions, position(1, 1, 3, 0), 2), gap(3, 2));
}

#[test]
fn only_the_owner_can_reopen_a_session_which_ends_the_epoch() {
    let mut sessions = opened();
    assert_eq!(send(&mut sessions, position(1, 1, 1, 0), 2), Ok(Verdict::Next));
    let session = SessionId(1);
    assert_eq!(
        sessions.open(agent("bob"), Some(session), TimestampUs(3)),
        Err(Refusal::NotSessionOwner { session })
    );
    assert_eq!(sessions.open(agent("ada"), Some(session), TimestampUs(3)), Ok((session, 2)));
    let over = Refusal::WrongEpoch { session, epoch: 1, current: 2 };
    assert_eq!(send(&mut sessions, position(1, 1, 2, 0), 4), Err(over));
    assert_eq!(send(&mut sessions, position(1, 2, 1, 0), 4), Ok(Verdict::Next));
}

#[test]
fn evicted_session_is_rejected_and_its_id_never_reused() {
    let mut sessions = opened();
    for number in 2..=5 {
        let opened = sessions.open(agent("ada"), None, TimestampUs(number));
        assert_eq!(opened, Ok((SessionId(number as u64), 1)));
    }
    let session = SessionId(1);
    assert_eq!(send(&mut sessions, position(1, 1, 1, 0), 9), Err(Refusal::UnknownSession { session }));
    assert_eq!(
        sessions.open(agent("ada"), Some(session), TimestampUs(9)),
        Err(Refusal::UnknownSession { session })
    );
}

proptest! {
    #[test]
    fn requests_are_applied_once_and_sessions_restore(
        steps in prop::collection::vec((0..5_u8, 1..6_u64, 1..3_u32, 1..12_u64, 0..2_u8), 0..120),
    ) {
        let (kv, mut sessions, mut done) = (MemKv::new(), Sessions::with_bounds(BOUNDS), BTreeSet::new());
        for (now, (kind, session, epoch, sequence, content)) in (1..).zip(steps) {
            match kind {
                0 => drop(sessions.open(agent("ada"), None, TimestampUs(now))),
                1 => drop(sessions.open(agent("ada"), Some(SessionId(session)), TimestampUs(now))),
                _ => {
                    // Usually send the next request, so that sessions reach their limits.
                    let next = sessions.get(SessionId(session)).map(|found| (found.epoch, found.last_sequence + 1));
                    let (epoch, sequence) = next.filter(|_| kind > 2).unwrap_or((epoch, sequence));
                    if send(&mut sessions, position(session, epoch, sequence, content), now) == Ok(Verdict::Next) {
                        prop_assert!(done.insert((session, epoch, sequence)), "carried out twice");
                    }
                }
            }
            let of_all: usize = sessions.sessions.values().map(|session| session.replies.len()).sum();
            prop_assert_eq!(of_all, sessions.replies);
            prop_assert!(sessions.sessions.len() <= BOUNDS.sessions && of_all <= BOUNDS.replies);
            prop_assert_eq!(sessions.uses.iter().map(BTreeSet::len).sum::<usize>(), sessions.sessions.len());
            let mut batch = KvBatch::new();
            sessions.store(&mut batch);
            kv.apply("store", batch).expect("stores");
            let restored = Sessions::restore(&kv, "store").expect("restores");
            prop_assert_eq!(&Sessions { bounds: BOUNDS, ..restored }, &sessions);
        }
    }
}

#[test]
fn key_belongs_to_its_agent_and_ends_after_a_day_or_with_its_session() {
    let mut sessions = Sessions::with_bounds(Bounds { sessions: 2, replies_per_session: 1, replies: 8 });
    let (ann, bob, day) = (Hash::of(b"ann"), Hash::of(b"bob"), limits::IDEMPOTENCY_US);
    let mut open = |agent, key, at| sessions.open_keyed(agent, Fingerprint([key; 16]), TimestampUs(at)).0.0;
    assert_eq!([open(ann, 1, 0), open(bob, 1, 1), open(ann, 1, day - 1), open(ann, 1, day)], [1, 2, 1, 3]);
    assert_eq!([open(ann, 2, day + 1), open(ann, 3, day + 2), open(ann, 1, day + 3)], [4, 5, 6]);
    assert_eq!(sessions.keyed.len(), 2);
}

#[test]
fn keys_and_the_sessions_of_clients_do_not_evict_each_other() {
    let (mut sessions, ann) = (Sessions::with_bounds(BOUNDS), agent("ann"));
    let (client, _) = sessions.open(ann, None, TimestampUs(0)).expect("opens");
    let keyed = [1, 2, 3, 4, 5].map(|key| sessions.open_keyed(ann, Fingerprint([key; 16]), TimestampUs(1)).0);
    assert!(sessions.get(client).is_some());
    for _ in 0..5 {
        sessions.open(ann, None, TimestampUs(2)).expect("opens");
    }
    assert_eq!(keyed.map(|id| sessions.get(id).is_some()), [false, false, true, true, true]);
}

#[test]
fn predictions_evict_only_each_other() {
    let (mut sessions, ann) = (Sessions::with_bounds(BOUNDS), agent("ann"));
    let (push, _) = sessions.open_keyed(ann, Fingerprint([1; 16]), TimestampUs(0));
    let keys = [1, 2, 3, 4, 5].map(|key| Sessions::key_of_predictions(Fingerprint([key; 16])));
    let logged = keys.map(|key| sessions.open_keyed(ann, key, TimestampUs(1)).0);
    assert!(sessions.get(push).is_some());
    assert_eq!(logged.map(|id| sessions.get(id).is_some()), [false, false, true, true, true]);
}
