//! Large keys, whose trees keep summaries of parts, against the definition of the aggregates.

use lineate_aggregate::tree::OutdatedPart;

use super::*;

const DURATION: i64 = 1_500;
/// How long the rows of a large key stay in its tree, in place of a day.
const RECENT: i64 = 30;

/// A tree that follows a stream of rows, as that of a table does.
struct Follower<'c> {
    case: &'c Case,
    tree: EventTree,
    /// How many of the first rows were offered.
    offered: usize,
    /// How far back the windows with a start reach.
    horizon: i64,
}

impl<'c> Follower<'c> {
    /// Reads the first rows at once.
    fn new(case: &'c Case, offered: usize, horizon: i64, now: i64) -> Self {
        let mut follower = Self { case, tree: EventTree::default(), offered, horizon };
        follower.read_anew(now);
        follower
    }

    fn folding(&self, now: i64) -> Folding {
        let mut folding =
            Folding::new(&self.case.shape, TimestampUs(now), TimestampUs(now)..=TimestampUs(now + 5));
        folding.windows_from = now - self.horizon;
        folding.recent_from = folding.singles_from.min(now - RECENT);
        folding
    }

    fn read_anew(&mut self, now: i64) {
        self.tree = self.case.build(TreeBuilder::new(&self.case.shape, self.folding(now)), 0..self.offered);
    }

    /// Offers the next row. Returns false if the tree must be read anew.
    fn offer_next(&mut self) -> bool {
        let time = self.case.events[self.offered].rank.event_time;
        let keeps_fold = self.tree.has_parts() || !self.tree.is_behind_fold(time);
        self.case.offer(&mut self.tree, self.offered);
        self.offered += 1;
        keeps_fold
    }

    /// The rows that a part has now.
    fn rows_of(&self, part: &OutdatedPart) -> Vec<usize> {
        (0..self.offered)
            .filter(|row| part.times.contains(&self.case.events[*row].rank.event_time.0))
            .collect()
    }

    fn read_part(&self, part: &OutdatedPart, now: i64) -> EventTree {
        self.case
            .build(TreeBuilder::for_part(&self.case.shape, self.folding(now)), self.rows_of(part).into_iter())
    }

    /// Replaces the outdated parts, and returns how many rows that reads.
    fn renew(&mut self, now: i64) -> usize {
        let mut rows = 0;
        for part in self.tree.outdated_parts(&self.folding(now)) {
            rows += self.rows_of(&part).len();
            let folded = self.read_part(&part, now);
            self.tree.replace_part(&self.case.shape, &part, folded);
        }
        assert_eq!(self.tree.outdated_parts(&self.folding(now)), []);
        rows
    }

    fn can_read(&self, at: i64) -> bool {
        self.tree.read(&self.case.shape, TimestampUs(at), |_, _| ()).is_ok()
    }
}

/// Every function that summaries answer, and two that need each event of a short window.
fn summarized_functions(window: i64) -> Vec<Aggregate> {
    let half_life = DurationUs(window / 6 + 1);
    let of_amounts =
        [Count, Sum, Avg, Variance, Min, Max, Percentile { millionths: 500_000 }, DecayedSum { half_life }];
    let lists = [(LastK { k: 3 }, "shop"), (LastUnique { k: 4 }, "items")];
    let functions = of_amounts.map(|function| (function, "amount")).into_iter().chain(lists);
    let mut all = with_offsets(functions.map(|(function, column)| aggregate(function, column, window)), 90);
    all.extend([
        aggregate(Sum, "amount", window / 3),
        aggregate(Distinct, "shop", 12),
        grouped(Max, "amount", "shop", 8),
    ]);
    all
}

fn with_sizes(mut case: Case, sizes: PartSizes) -> Case {
    case.shape = case.shape.with_part_sizes(sizes);
    case
}

#[test]
fn lookups_stay_exact_while_bounds_move_through_parts_and_rows_come_late() {
    const WINDOW: i64 = 400;
    let larger = PartSizes { large_key: 50, part: 8, old_part: 40, recent: 20 };
    let identities = [Identity::Integer, Identity::Time, Identity::Row];
    for seed in 0..6 {
        let mut random = Random(seed as u64);
        let mut events = history(&mut random, 1_500, DURATION, seed == 1);
        events.sort_by_key(|event| event.rank.commit_time);
        let mut aggregates = summarized_functions(WINDOW);
        if seed >= 3 {
            aggregates.extend(lifetimes(20));
        }
        let sizes = if seed % 2 == 0 { PartSizes::TINY } else { larger };
        let case = with_sizes(Case::new(aggregates, identities[seed % 3], events), sizes);

        let first = case.events.partition_point(|event| event.rank.commit_time.0 < DURATION / 3);
        let mut follower = Follower::new(&case, first, WINDOW + 200, DURATION / 3);
        let (mut refused, mut with_parts) = (0, 0);
        for now in (DURATION / 3..DURATION + WINDOW).step_by(23) {
            // A reader that these rows overtake must leave their parts outdated.
            let noted = follower.tree.outdated_parts(&follower.folding(now));
            let overtaken: Vec<_> =
                noted.into_iter().map(|part| (follower.read_part(&part, now), part)).collect();
            let mut keeps_fold = true;
            while case.events.get(follower.offered).is_some_and(|event| event.rank.commit_time.0 <= now) {
                keeps_fold &= follower.offer_next();
            }
            if random.below(2) == 0 {
                follower.renew(now);
            }
            for (folded, part) in overtaken {
                follower.tree.replace_part(&case.shape, &part, folded);
            }
            if !keeps_fold {
                follower.read_anew(now);
            }
            let folding = follower.folding(now);
            while follower.tree.tidy(&case.shape, &folding) {}

            // A tree either refuses a lookup, or answers it exactly.
            let at = now + random.below(6);
            if !follower.can_read(at) {
                refused += 1;
                follower.renew(now);
            }
            with_parts += usize::from(follower.tree.has_parts());
            if random.below(3) == 0 {
                case.check(&follower.tree, follower.offered, at, seed);
            }
        }
        assert!(refused > 5 && with_parts > 40, "seed {seed}: {refused} refused, {with_parts} with parts");
    }
}

#[test]
fn a_large_key_takes_few_bytes_for_each_event_and_reads_only_the_parts_at_its_bounds() {
    const ROWS: i64 = 100_000;
    let aggregates = [ROWS / 10, ROWS / 3, ROWS - 1_000]
        .map(|window| [Count, Sum, Avg, Max].map(|function| aggregate(function, "amount", window)));
    let case = Case::new(aggregates.concat(), Identity::Integer, (0..ROWS).map(plain_event).collect());
    let mut follower = Follower::new(&case, ROWS as usize, ROWS, ROWS + 2);
    let each = follower.tree.bytes() as f64 / ROWS as f64;
    assert!(each < 2.0 * case.shape.bytes_per_folded_event() as f64 && each < 3.0, "{each} bytes");
    assert_eq!(follower.renew(ROWS + 2), 0, "the builder has kept the rows at the bounds");

    let later = ROWS + 5_000;
    assert!(!follower.can_read(later));
    assert!((1..=3 * 2 * 256).contains(&follower.renew(later)));
    case.check(&follower.tree, ROWS as usize, later, 0);

    // The parts that the bounds have left drop their rows, and the tree is empty when all have expired.
    let (with_both, folding) = (follower.tree.bytes(), follower.folding(later));
    follower.tree.tidy(&case.shape, &folding);
    assert!(follower.tree.bytes() + 3 * 256 * 40 < with_both);
    let folding = follower.folding(3 * ROWS);
    follower.tree.tidy(&case.shape, &folding);
    assert_eq!((follower.tree.is_empty(), follower.tree.bytes()), (true, 0));
}

#[test]
fn late_rows_have_only_their_parts_read_and_many_are_noted_in_little_memory() {
    const ON_TIME: i64 = 40_000;
    const SCATTERED: i64 = 9_000;
    let correction = |time: i64, number: i64| {
        let old = plain_event(time);
        let rank = Rank { created_time: Some(TimestampUs(ON_TIME + number)), ..old.rank };
        Event { rank, amount: Some(-1e6 - number as f64), deleted: number == 1, ..old }
    };
    let few = [5, 20_000, 39_000].into_iter().zip(0..).map(|(time, number)| correction(time, number));
    let scattered =
        (0..SCATTERED).map(|number| correction(number * 7_919 % 10_000 + number % 3 * 12_000, 3 + number));
    let events = (0..ON_TIME).map(plain_event).chain(few).chain(scattered).collect();
    let functions = [Count, Sum, Min, Max, LastK { k: 20 }];
    let case =
        Case::new(functions.map(|function| lifetime(function, "amount")).into(), Identity::Integer, events);
    let now = ON_TIME + 2;
    let mut follower = Follower::new(&case, ON_TIME as usize, 100, now);
    for _ in 0..3 {
        assert!(follower.offer_next() && !follower.can_read(now));
        assert!((1..10_000).contains(&follower.renew(now)));
        case.check(&follower.tree, follower.offered, now, 0);
    }

    let before = follower.tree.bytes();
    assert!((0..SCATTERED).all(|_| follower.offer_next()));
    assert!(follower.tree.bytes() < before + 400_000);
    follower.renew(now);
    case.check(&follower.tree, follower.offered, now, 0);
}
