//! Tests of erasures that wait for a sweep.

use std::ops::Range;

use lineate_state::{
    command::{Command, Reply, RowErasureStep},
    level::{Level, RaiseLevel},
};
use lineate_types::{DurationUs, Hash, Name, TimestampUs, limits};

use crate::host::{Host, hash, refusal};

const DAY_US: i64 = 86_400_000_000;

fn name(text: &str) -> Name {
    text.parse().expect("is a name")
}

fn tag(key: usize) -> Hash {
    Hash::of(&key.to_be_bytes())
}

fn upgraded() -> Host {
    let mut host = Host::new();
    let level = Level::AGEING;
    host.apply(Command::RaiseLevel(RaiseLevel { level, release: "test".into(), nodes: [(1, level)].into() }));
    host
}

fn request(host: &mut Host, entity: &str, keys: Range<usize>, days: i64) -> Reply {
    let order = tag(keys.start);
    let keys = [((name("shop"), name(entity)), keys.map(tag).collect())].into();
    let within = DurationUs(days * DAY_US);
    host.apply(Command::EraseRows(RowErasureStep::Request { keys, order, within, requested: None }))
}

fn sweep(host: &mut Host) -> Reply {
    host.apply(Command::EraseRows(RowErasureStep::Sweep { order: hash(81) }))
}

fn waiting(host: &Host) -> usize {
    host.store.rows.erasures().requests().waiting_keys().len()
}

#[test]
fn one_sweep_serves_thousands_of_requests() {
    let mut host = upgraded();
    let records = host.store.meta.ledger().size();
    for key in 0..2_000 {
        request(&mut host, ["customer", "card"][key % 2], key..key + 1, 28);
    }
    host.restart();
    assert_eq!(host.store.meta.ledger().size(), records + 2_000);
    assert_eq!(waiting(&host), 2_000);
    assert_eq!(host.store.rows.erasures().changes(), 0, "writers notice nothing");

    assert_eq!(sweep(&mut host), Reply::RowErasureBegun { erasure: 1 });
    let began = host.now();
    host.restart();
    let erasures = host.store.rows.erasures().clone();
    assert!((0..2_000).all(|key| erasures.key(&tag(key)).is_some_and(|erased| erased.until == began)));
    assert!(erasures.requests().may_erase(1, &name("shop"), &name("card")));
    assert!(!erasures.requests().may_erase(1, &name("other"), &name("card")));
    assert_eq!(erasures.requests().overdue(began).count(), 0);
    assert_eq!(erasures.requests().overdue(TimestampUs::MAX).count(), 2_000);

    request(&mut host, "card", 2_000..2_001, 28);
    host.apply(Command::EraseRows(RowErasureStep::Finish { erasure: 1 }));
    assert_eq!(host.store.rows.erasures().requests().overdue(TimestampUs::MAX).count(), 1);
}

#[test]
fn a_full_sweep_takes_the_most_urgent_requests() {
    let mut host = upgraded();
    request(&mut host, "card", 1..limits::ERASED_KEYS + 1, 28);
    request(&mut host, "card", 0..1, 4);
    let due = TimestampUs(host.now().0 + 3 * DAY_US);
    assert_eq!(host.store.rows.erasures().requests().next_sweep(), Some(due));
    sweep(&mut host);
    assert_eq!(waiting(&host), limits::ERASED_KEYS);
    sweep(&mut host);
    assert_eq!(waiting(&host), 0);
    refusal(sweep(&mut host));
}

#[test]
fn only_a_later_erasure_serves_a_request() {
    let mut host = upgraded();
    request(&mut host, "card", 0..2, 28);
    let requested = host.now();
    for (key, until, left) in
        [(0, Some(TimestampUs(requested.0 - 1)), 2), (0, Some(requested), 1), (1, None, 0)]
    {
        let keys = [(tag(key), until)].into();
        host.apply(Command::EraseRows(RowErasureStep::Begin { keys, order: hash(81) }));
        assert_eq!(waiting(&host), left);
    }
    let requests = host.store.rows.erasures().requests();
    assert_eq!(requests.next_sweep(), None);
    assert!(requests.may_erase(3, &name("other"), &name("card")), "it is no sweep");
}

#[test]
fn a_request_needs_its_level() {
    let refused = refusal(request(&mut Host::new(), "card", 0..1, 28));
    assert!(refused.to_string().contains("needs level 16"), "{refused}");
}
