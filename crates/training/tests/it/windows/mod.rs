//! Compares aggregates over windows with a brute force that shares no code with them, in every bit.
//!
//! The histories are random, and have late, repeated, corrected and deleted events, ties, nulls and floats that are not finite. In
//! between, loads and pushes are withdrawn, runs are sealed and compacted, and the store is restarted.

mod bank;
mod brute;
mod exact;

use std::sync::atomic::{AtomicBool, Ordering};

use lineate_types::{MatchMode, limits};

use self::{
    bank::{Bank, Keys, START, Setup},
    brute::{ALL, Feature, Identity, MINUTE, Row, WINDOWS},
};

const MODES: [MatchMode; 3] = [MatchMode::Event, MatchMode::Known, MatchMode::Served];
const CARDS: u64 = 3;
const MERCHANTS: u64 = 3;

const fn feature(name: &'static str, function: &'static str, value: &'static str) -> Feature {
    Feature {
        name,
        function,
        value,
        argument: 0,
        is_filtered: false,
        channels: &[],
        over: &WINDOWS,
        offset: None,
        half_life: None,
        is_unique: false,
        by: None,
    }
}

/// With and without an offset.
const fn lagged(name: &'static str, function: &'static str, value: &'static str) -> Feature {
    Feature { offset: Some(4), ..feature(name, function, value) }
}

const fn lifetime(name: &'static str, function: &'static str, value: &'static str) -> Feature {
    Feature { over: &[("5m", 5 * MINUTE), ALL], ..lagged(name, function, value) }
}

const ALL_FUNCTIONS: &[Feature] = &[
    feature("paid", "count", "*"),
    feature("named", "count", "channel"),
    Feature { channels: &["web", "shop"], ..feature("paid", "count", "*") },
    feature("spent", "sum", "amount"),
    Feature { is_filtered: true, channels: &["web"], ..feature("spent", "sum", "amount") },
    feature("bought", "sum", "items"),
    feature("shares", "sum", "share"),
    feature("prices", "sum", "price"),
    feature("parts", "sum", "100 / items"),
    feature("mean", "avg", "amount"),
    feature("mean_items", "avg", "items"),
    feature("spread", "variance", "amount"),
    feature("spread_items", "variance", "items"),
    feature("least", "min", "amount"),
    feature("least_price", "min", "price"),
    feature("most", "max", "amount"),
    feature("most_share", "max", "share"),
    Feature { is_filtered: true, ..feature("last_time", "max", "paid_at") },
    feature("amounts", "distinct", "amount"),
    feature("cards", "distinct", "card_id"),
    Feature { is_filtered: true, ..feature("merchants", "distinct", "merchant_id") },
    Feature { argument: 95, ..feature("high", "percentile", "amount") },
    Feature { argument: 50, ..feature("median_items", "percentile", "items") },
    Feature { argument: 3, ..feature("recent", "last_k", "amount") },
    Feature { argument: 5, is_filtered: true, ..feature("channels", "last_k", "channel") },
];

/// Offsets, counts of values, lifetimes, unique lists, decay and groups.
const RANKING_FUNCTIONS: &[Feature] = &[
    lifetime("paid", "count", "*"),
    lifetime("spent", "sum", "amount"),
    lifetime("mean_items", "avg", "items"),
    lifetime("spread", "variance", "share"),
    lifetime("least_price", "min", "price"),
    Feature { is_filtered: true, ..lifetime("last_time", "max", "paid_at") },
    Feature { argument: 3, ..lifetime("recent", "last_k", "amount") },
    Feature { argument: 3, is_unique: true, ..lifetime("channels", "last_k", "channel") },
    lagged("cards", "distinct", "card_id"),
    Feature { argument: 50, ..lagged("median_items", "percentile", "items") },
    Feature { argument: 3, ..lagged("likes", "top_k", "items") },
    lagged("usual", "mode", "channel"),
    Feature { argument: 2, channels: &["web"], ..lagged("mix", "histogram", "merchant_id") },
    Feature { half_life: Some(2), ..lagged("heat", "sum", "amount") },
    Feature { half_life: Some(7), ..lagged("pace", "count", "*") },
    Feature { by: Some("merchant_id"), ..lagged("visits", "count", "*") },
    Feature { by: Some("channel"), ..feature("baskets", "sum", "items") },
    Feature { by: Some("100 / items"), is_filtered: true, ..feature("bills", "sum", "price") },
    Feature { by: Some("card_id"), channels: &["web"], ..feature("smallest", "min", "share") },
];

/// `distinct` cannot be computed in slices.
const LIFETIMES: &[Feature] = &[
    lifetime("spent", "sum", "amount"),
    Feature { argument: 3, offset: None, ..lifetime("recent", "last_k", "amount") },
    feature("amounts", "distinct", "amount"),
];

const COMMON_FUNCTIONS: &[Feature] = &[
    feature("paid", "count", "*"),
    feature("spent", "sum", "amount"),
    feature("mean", "avg", "amount"),
    feature("most", "max", "amount"),
];

/// Draws what happens to a store.
struct Random {
    state: u64,
    setup: Setup,
    /// How many minutes before now the oldest events are.
    oldest: i64,
}

impl Random {
    fn new(setup: Setup) -> Self {
        Self { state: setup.seed, setup, oldest: 70 }
    }

    fn bits(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, end: u64) -> u64 {
        self.bits() % end
    }

    fn between(&mut self, least: i64, most: i64) -> i64 {
        least + self.below(most.abs_diff(least) + 1).cast_signed()
    }

    fn one_in(&mut self, cases: u64) -> bool {
        self.below(cases) == 0
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    fn or_null<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (!self.one_in(7)).then(|| draw(self))
    }

    /// A time some whole minutes from another, or a microsecond beside it. So times tie, and lie at the edges of windows.
    fn time(&mut self, around: i64, earliest: i64, latest: i64) -> i64 {
        around + self.between(earliest, latest) * MINUTE + self.pick(&[-1, 0, 0, 0, 0, 1])
    }

    fn amount(&mut self) -> f64 {
        match self.below(200) {
            0..3 => self.pick(&[f64::NAN, -f64::NAN, f64::INFINITY, f64::NEG_INFINITY, f64::MAX, f64::MIN]),
            3..6 if self.setup.seed % 2 == 1 => f64::from_bits(self.bits()),
            6..30 => self.pick(&[0.0, -0.0, 5e-324, -3e-310, 1e22, -1e22, 257.0, 259.0, 1e-30]),
            _ => self.between(-3_000, 30_000) as f64 / 100.0,
        }
    }

    fn event(&mut self, now: i64) -> Row {
        let earliest = self.pick(&[-6, -6, -self.oldest]);
        Row {
            card: self.below(CARDS).min(self.below(CARDS)),
            time: self.time(now, earliest, 2),
            created: self.created(now),
            id: self.or_null(|random| random.below(4)),
            merchant: self.or_null(|random| random.below(MERCHANTS).cast_signed()),
            amount: self.or_null(Self::amount),
            items: self.or_null(|random| match random.one_in(25) {
                true => random.pick(&[i64::MAX, i64::MIN, i64::MAX - 7]),
                false => random.between(-2, 9),
            }),
            share: self.or_null(|random| random.amount() as f32).filter(|share| !share.is_nan()),
            cents: self
                .or_null(|random| random.between(-999, 999) * random.pick(&[1, 1_001_001_001_001_001])),
            channel: self.or_null(|random| random.pick(&["web", "shop", "phone", ""])),
            ..Row::default()
        }
    }

    fn created(&mut self, now: i64) -> Option<i64> {
        self.or_null(|random| random.time(now, -8, 3)).filter(|_| self.setup.has_created_time)
    }

    /// A new event, and then new, repeated, corrected, moved and deleted ones.
    fn rows(&mut self, count: u64, now: i64, earlier: &[Row]) -> Vec<Row> {
        let mut rows = vec![self.event(now)];
        for _ in 1..count {
            let new = self.event(now);
            let old =
                if earlier.is_empty() || self.one_in(4) { self.pick(&rows) } else { self.pick(earlier) };
            let deletion = Row { deleted: true, created: new.created, ..old.clone() };
            let may_delete = match self.setup.identity {
                Identity::Id => old.id.is_some(),
                Identity::Time => true,
                Identity::Row => false,
            };
            match self.below(12) {
                0 => rows.push(old),
                1 | 2 => rows.push(Row {
                    card: old.card,
                    time: old.time,
                    id: old.id,
                    merchant: old.merchant,
                    ..new
                }),
                3 => rows.push(Row { card: old.card, time: old.time, id: old.id, ..new }),
                4 if may_delete => rows.push(Row { merchant: new.merchant, ..deletion }),
                5 if may_delete => {
                    rows.extend([deletion, Row { card: old.card, time: old.time, id: old.id, ..new }])
                }
                _ => rows.push(new),
            }
        }
        rows
    }

    /// Keys that may be null, or have no events.
    fn keys(&mut self) -> Keys {
        let card = self.or_null(|random| random.below(CARDS + 1));
        Keys { card, merchant: self.or_null(|random| random.below(MERCHANTS + 1).cast_signed()) }
    }

    /// A time at which something changes, or one beside it.
    fn moment(&mut self, rows: &[Row]) -> i64 {
        let (row, (_, window)) = (self.pick(rows), self.pick(&WINDOWS));
        let (created, withdrawn) = (row.created.unwrap_or(row.time), row.withdrawn.unwrap_or(row.commit));
        self.pick(&[row.time, row.time + window, created, row.commit, withdrawn]) + self.between(-1, 1)
    }
}

/// Every key with events, one without, and null.
fn all_keys() -> Vec<Keys> {
    let keys = (0..=CARDS).map(|key| Keys { card: Some(key), merchant: Some((CARDS - key).cast_signed()) });
    keys.chain([Keys { card: None, merchant: None }]).collect()
}

/// Writes random events, and checks the store in between. The second key comes at the start, or halfway.
async fn live(
    setup: Setup,
    features: &'static [Feature],
    mut check: impl AsyncFnMut(&Bank, &mut Random),
) -> Bank {
    const STEPS: u64 = 24;
    let (mut bank, mut random) = (Bank::open(setup, features).await, Random::new(setup));
    // Events are folded after a day.
    if features.iter().any(|feature| feature.over.contains(&ALL)) {
        random.oldest = 3 * 24 * 60;
    }
    let second_key = if setup.seed % 4 == 3 { 0 } else { STEPS / 2 };
    for step in 0..STEPS {
        if step == second_key {
            bank.add_second_key().await;
        }
        let count = random.pick(&[1, 3, 8, 8, 20, 90]);
        let rows = random.rows(count, bank.now(), &bank.payments);
        bank.pay(rows, random.one_in(4)).await;
        if random.one_in(2) {
            let home = Row { deleted: random.one_in(8), ..random.event(bank.now()) };
            bank.move_home(home).await;
        }
        let (view, written) =
            if random.one_in(3) { ("cards", &bank.homes) } else { ("payments", &bank.payments) };
        let kept: Vec<i64> =
            written.iter().filter(|row| row.withdrawn.is_none()).map(|row| row.commit).collect();
        if !kept.is_empty() && random.one_in(4) {
            let first = random.pick(&kept);
            let last = random.pick(&kept).clamp(first, first + 8 * MINUTE);
            bank.withdraw(view, first, last).await;
        }
        match random.below(10) {
            0 | 1 => bank.seal().await,
            2 => bank.compact().await,
            3 => {
                bank.stop().await;
                bank.start().await;
            }
            4 | 5 => bank.fill().await,
            _ => {}
        }
        // Without a pause, the check follows the write at once. After one, it is at the edges of windows.
        bank.pass(random.pick(&[0, 0, 0, 1, 1, 2, 5, 25]) * MINUTE);
        check(&bank, &mut random).await;
    }
    bank
}

/// Stores with each kind of identity, with and without a created time.
fn setups(cache_bytes: usize, first_seed: u64, stores: u64) -> impl Iterator<Item = Setup> {
    let rounds = std::env::var("LINEATE_WINDOW_ROUNDS").map_or(1, |rounds| rounds.parse().expect("a number"));
    (first_seed..first_seed + stores * rounds).map(move |seed| Setup {
        seed,
        identity: [Identity::Id, Identity::Time, Identity::Row][(seed % 3) as usize],
        has_created_time: seed % 5 < 3,
        cache_bytes,
    })
}

/// Returns the number of lookups of a key that were answered from memory, and from disk, after the last restart.
async fn check_lookups(setup: Setup, features: &'static [Feature]) -> (u64, u64) {
    let mut bank = live(setup, features, async |bank, random| {
        bank.check_lookup(&all_keys(), None).await;
        let past = (random.moment(&bank.payments).min(bank.now()), random.pick(&MODES));
        bank.check_lookup(&[random.keys(), random.keys()], Some(past)).await;
    })
    .await;
    let rows = Random::new(setup).rows(100, bank.now(), &[]);
    bank.pay(rows, false).await;
    bank.fill().await;
    bank.check_lookup(&all_keys(), None).await;
    bank.erase_merchant(1).await;
    bank.check_lookup(&all_keys(), None).await;
    bank.erase_card(1).await;
    bank.check_lookup(&all_keys(), None).await;
    bank.check_lookup(&all_keys(), Some((bank.now(), MatchMode::Event))).await;
    bank.stop().await;
    bank.start().await;
    bank.fill().await;
    bank.check_lookup(&all_keys(), None).await;
    bank.check_lookup(&all_keys(), None).await;
    let stats = bank.node().lookups().cache_stats();
    assert!(stats.bytes <= stats.capacity_bytes, "{stats:?}");
    bank.stop().await;
    (stats.hits, stats.misses)
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_equal_the_brute_force() {
    for setup in setups(limits::CACHE_BYTES, 0, 4) {
        let (hits, misses) = check_lookups(setup, ALL_FUNCTIONS).await;
        assert!(hits > 0 && misses == 0, "{hits} hits and {misses} misses: {setup:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_equal_the_brute_force_if_keys_do_not_fit() {
    for setup in setups(8_000, 6, 1).chain(setups(60_000, 10, 1)) {
        let (_, misses) = check_lookups(setup, ALL_FUNCTIONS).await;
        assert!(misses > 0 || setup.cache_bytes > 8_000, "all keys fit: {setup:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_of_ranking_features_equal_the_brute_force() {
    for setup in setups(limits::CACHE_BYTES, 30, 1).chain(setups(30_000, 31, 1)) {
        let (hits, _) = check_lookups(setup, RANKING_FUNCTIONS).await;
        assert!(hits > 0 || setup.cache_bytes < limits::CACHE_BYTES, "no key is in memory: {setup:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_memory_for_lifetimes_does_not_grow_with_the_events() {
    let setup = Setup { seed: 0, identity: Identity::Id, has_created_time: true, cache_bytes: 200_000 };
    let mut bank = Bank::open(setup, LIFETIMES).await;
    let old = |id: u64| {
        // A few are only known in an hour.
        let created = (id % 2_000 < 5).then_some(START + 60 * MINUTE);
        Row { time: START - (2_000 + id.cast_signed() / 10) * MINUTE, created, ..payment(id % 5, id) }
    };
    // The times of the two loads interleave. Together, their events would take several times the cache.
    for load in 0..2_u64 {
        bank.pay((0..10_000_u64).filter(|id| id / 5 % 2 == load).map(old).collect(), true).await;
    }
    bank.fill().await;
    let keys = keys_of(0..6);
    bank.check_lookup(&keys, None).await;
    let stats = bank.node().lookups().cache_stats();
    assert!(stats.bytes < 30_000 && (stats.misses, stats.evictions) == (0, 0), "{stats:?}");

    // Each of the three keys is read again once.
    let (corrected, deleted) = (Row { amount: Some(7.5), ..old(101) }, Row { deleted: true, ..old(102) });
    bank.pay(vec![old(100), corrected, deleted], false).await;
    bank.check_lookup(&keys, None).await;
    bank.pass(61 * MINUTE);
    bank.check_lookup(&keys, None).await;
    let stats = bank.node().lookups().cache_stats();
    assert!(stats.bytes < 30_000 && stats.misses == 3, "{stats:?}");
    bank.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_key_stays_exact_in_a_small_cache_while_time_passes() {
    const DAYS: &[(&str, i64)] = &[("2d", 2 * DAY), ("30d", 30 * DAY)];
    const DAY: i64 = 24 * 60 * MINUTE;
    const FEATURES: &[Feature] = &[
        Feature { over: DAYS, ..feature("spent", "sum", "amount") },
        Feature { over: DAYS, ..feature("most", "max", "amount") },
        Feature { over: DAYS, argument: 3, ..feature("recent", "last_k", "amount") },
    ];
    let setup = Setup { seed: 0, identity: Identity::Id, has_created_time: true, cache_bytes: 400_000 };
    let mut bank = Bank::open(setup, FEATURES).await;
    let old = |id: u64| Row {
        time: START - 4 * id.cast_signed() * MINUTE,
        amount: Some(id as f64),
        ..payment(0, id)
    };
    // The times of the two loads interleave. As rows, the events of the two keys would take three times the cache.
    for load in 0..2_u64 {
        bank.pay((1..12_000_u64).filter(|id| id % 2 == load).map(old).collect(), true).await;
    }
    bank.fill().await;
    let keys = keys_of(0..2);
    bank.check_lookup(&keys, None).await;
    let stats = bank.node().lookups().cache_stats();
    assert_eq!((stats.misses, stats.evictions), (0, 0), "{stats:?}");

    // A repetition, a correction and a deletion in the middle of the windows. Then their bounds move to other parts.
    let (corrected, deleted) =
        (Row { amount: Some(1e9), ..old(5_001) }, Row { deleted: true, ..old(10_000) });
    bank.pay(vec![old(3_000), corrected, deleted], false).await;
    for _ in 0..3 {
        bank.check_lookup(&keys, None).await;
        bank.pass(DAY + 7 * MINUTE);
    }
    let before = bank.node().lookups().cache_stats();
    bank.check_lookup(&keys, None).await;
    bank.check_lookup(&keys, None).await;
    let stats = bank.node().lookups().cache_stats();
    assert!(stats.misses <= before.misses + 2 && stats.evictions == 0, "{stats:?}");
    bank.stop().await;
}

/// A payment a minute before the start, with a card at the merchant of the same number.
fn payment(key: u64, id: u64) -> Row {
    let (time, merchant) = (START - MINUTE, Some(key.cast_signed()));
    Row { card: key, time, id: Some(id), merchant, amount: Some(1.0), ..Row::default() }
}

fn keys_of(keys: impl IntoIterator<Item = u64>) -> Vec<Keys> {
    keys.into_iter().map(|key| Keys { card: Some(key), merchant: Some(key.cast_signed()) }).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_loads_withdrawals_and_erasures_do_not_touch_never_miss() {
    let setup =
        Setup { seed: 0, identity: Identity::Id, has_created_time: false, cache_bytes: limits::CACHE_BYTES };
    let mut bank = Bank::open(setup, COMMON_FUNCTIONS).await;
    bank.add_second_key().await;
    bank.pay((0..6).map(|key| payment(key, 0)).collect(), true).await;
    for key in 0..6 {
        bank.move_home(payment(key, 0)).await;
    }
    bank.fill().await;
    // The last has no rows.
    let (node, untouched) = (bank.node().clone(), bank.request(&keys_of([4, 5, 9_999]), None));
    let expected = node.lookups().lookup(&untouched).await.expect("answers").features;
    let (before, is_done) = (node.lookups().cache_stats().misses, AtomicBool::new(false));
    let change = async {
        bank.pay((0..4_000).map(|id| payment(10 + id % 2_000, id)).collect(), true).await;
        let load = bank.payments.last().expect("paid").commit;
        bank.fill().await;
        is_done.store(true, Ordering::Relaxed);
        load
    };
    let check = async || {
        assert_eq!(node.lookups().lookup(&untouched).await.expect("answers").features, expected);
    };
    let look = async {
        while !is_done.load(Ordering::Relaxed) {
            check().await;
            tokio::task::yield_now().await;
        }
    };
    let (load, ()) = tokio::join!(change, look);
    bank.pay(vec![Row { merchant: Some(1), ..payment(0, 1) }, payment(3, 1)], false).await;
    bank.pay(vec![payment(3, 2)], false).await;
    bank.move_home(Row { merchant: Some(2), ..payment(3, 0) }).await;
    let (push, home) = (bank.payments.last().expect("paid").commit, bank.homes.last().expect("moved").commit);
    // A lookup that a withdrawal or an erasure overtakes can miss, so these lookups follow them.
    for (view, commit) in [("payments", load), ("payments", push), ("cards", home)] {
        bank.withdraw(view, commit, commit).await;
        check().await;
    }
    // It also takes a payment from another card.
    bank.erase_merchant(1).await;
    check().await;
    bank.erase_card(2).await;
    check().await;
    bank.fill().await;
    // The keys that they touched are in memory again, too.
    bank.check_lookup(&keys_of(0..12), None).await;
    assert_eq!(node.lookups().cache_stats().misses, before);
    drop(node);
    bank.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn active_keys_stay_in_a_cache_that_holds_a_tenth_of_the_events() {
    let setup = Setup { seed: 0, identity: Identity::Id, has_created_time: false, cache_bytes: 100_000 };
    let mut bank = Bank::open(setup, COMMON_FUNCTIONS).await;
    bank.pay((0..20_000).map(|id| payment(id % 1_000, id)).collect(), true).await;
    bank.fill().await;
    let (active, mut misses) = (keys_of(0..15), 0);
    bank.check_lookup(&active, None).await;
    for round in 0..20 {
        let once = bank.request(&keys_of((100 + round * 10..).take(10)), None);
        bank.node().lookups().lookup(&once).await.expect("answers");
        bank.pay((0..1_000).step_by(5).map(|key| payment(key, 20_000 + round)).collect(), false).await;
        let before = bank.node().lookups().cache_stats().misses;
        bank.node().lookups().lookup(&bank.request(&active, None)).await.expect("answers");
        misses += bank.node().lookups().cache_stats().misses - before;
    }
    bank.check_lookup(&active, None).await;
    let stats = bank.node().lookups().cache_stats();
    assert!(misses <= 15 * 20 / 50 && stats.evictions > 150, "{misses} misses of active keys: {stats:?}");
    bank.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn training_sets_equal_the_brute_force() {
    let check = async |bank: &Bank, random: &mut Random, mode| {
        let labels: Vec<_> = (0..25).map(|_| (random.moment(&bank.payments), random.keys())).collect();
        let snapshot = random.one_in(3).then(|| random.pick(&bank.payments).commit);
        bank.check_training_set(&labels, mode, snapshot).await;
    };
    let of_ranking = setups(limits::CACHE_BYTES, 36, 1).map(|setup| (setup, RANKING_FUNCTIONS));
    let all = setups(limits::CACHE_BYTES, 20, 4).map(|setup| (setup, ALL_FUNCTIONS)).chain(of_ranking);
    for (setup, features) in all {
        let mut bank = live(setup, features, async |bank, random| {
            if random.one_in(10) {
                let mode = random.pick(&MODES);
                check(bank, random, mode).await;
            }
        })
        .await;
        let mut random = Random::new(setup);
        for mode in MODES {
            check(&bank, &mut random, mode).await;
            bank.compact().await;
        }
        bank.stop().await;
    }
}

/// A sweep reads at most 131,072 rows at a time, so it splits the labels of this card, and searches the segments for their windows.
#[tokio::test(flavor = "multi_thread")]
async fn the_labels_of_a_large_key_are_split() {
    check_large_key(COMMON_FUNCTIONS, 6_000, 40).await;
}

/// Here all events are within two windows, so the sweep cuts them into slices.
#[tokio::test(flavor = "multi_thread")]
async fn the_events_of_a_large_key_are_sliced() {
    check_large_key(COMMON_FUNCTIONS, 100, 4).await;
}

/// Its lifetimes are swept in slices, apart from its other windows. Lookups fold most of its events.
#[tokio::test(flavor = "multi_thread")]
async fn the_lifetimes_of_a_large_key_are_sliced() {
    check_large_key(LIFETIMES, 6_000, 2).await;
}

/// Only the lifetime is swept in slices.
#[tokio::test(flavor = "multi_thread")]
async fn the_groups_of_a_large_key_are_swept_whole() {
    const FEATURES: &[Feature] = &[
        lifetime("paid", "count", "*"),
        Feature { by: Some("card_id"), ..feature("most", "max", "amount") },
    ];
    check_large_key(FEATURES, 100, 2).await;
}

async fn check_large_key(features: &'static [Feature], minutes: i64, labels: usize) {
    const EVENTS: i64 = 75_000;
    let setup =
        Setup { seed: 0, identity: Identity::Id, has_created_time: true, cache_bytes: limits::CACHE_BYTES };
    let (mut bank, mut random) = (Bank::open(setup, features).await, Random::new(setup));
    for _ in 0..2 {
        let event = |_| {
            let time = random.time(START, -minutes, 0);
            let (created, id) =
                (Some(random.time(time, 0, 9)), Some(random.below(120_000 / minutes.unsigned_abs())));
            let amount = Some(random.between(0, 1 << 40) as f64 / 100.0);
            Row { time, created, id, amount, deleted: random.one_in(20), ..Row::default() }
        };
        bank.pay((0..EVENTS).map(event).collect(), true).await;
    }
    let keys = Keys { card: Some(0), merchant: None };
    let times =
        (0..labels).map(|_| random.time(START, -minutes, 0)).chain([START - minutes * MINUTE, START + 2]);
    let labels: Vec<_> = times.map(|time| (time, keys)).collect();
    bank.check_lookup(&[keys], None).await;
    bank.check_lookup(&[keys], Some((labels[0].0, MatchMode::Known))).await;
    bank.check_training_set(&labels, MatchMode::Known, None).await;
    bank.stop().await;
}
