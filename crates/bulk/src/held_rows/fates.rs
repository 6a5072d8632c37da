//! Decides about the held rows of one key and event time, by their places in the order of writes.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use arrow::array::ArrayRef;
use lineate_segment::Rank;
use lineate_types::TimestampUs;

use super::{
    Fate,
    columns::{Event, Fingerprint},
    discards::discarded,
};

/// A row of a view with held rows.
pub(super) struct Row {
    pub(super) kind: Kind,
    pub(super) event: Event,
    pub(super) rank: Rank,
    pub(super) created: Created,
    /// The created time that keeps its rank when it is released, if it has none.
    pub(super) implied_created: Option<TimestampUs>,
    /// If a fill has held it: up to which commit time that has copied rows.
    pub(super) copied_up_to: Option<TimestampUs>,
    /// Whether its created time fits the delay of another version than the one that holds it.
    pub(super) fits_other_delay: bool,
    /// Whether its write has recorded the rows that follow it.
    pub(super) is_ordered: bool,
    /// Stands for all its columns, except `__deleted`.
    pub(super) values: Fingerprint,
    /// The features of its batch, as those of the newest version, and its position there.
    pub(super) features: Arc<[ArrayRef]>,
    pub(super) index: usize,
}

/// What a row of a view with held rows says. All but the first are tombstones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Held,
    /// A user has discarded rows.
    Discard,
    /// A row of the view came at this position of the write.
    Marker,
    /// A release has released or dropped an equal row that was held up to a time. The view shows which, if its rows are read.
    Receipt {
        up_to: TimestampUs,
        is_view_read: bool,
    },
}

/// The created time of a row, as it was written.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Created {
    /// Its version of the view has none, so it ties with any.
    Undeclared,
    Null,
    At(TimestampUs),
}

/// How a row got into the view.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    Written,
    /// A fill or a release has copied it, and its original has its place.
    Copied,
    /// It is a copy with new values, or without its original. Its place is not after this commit time.
    Unknown(TimestampUs),
}

/// A place in the order of writes: when the original was committed, when the row was, and its ordinal among held rows.
type Place = (TimestampUs, TimestampUs, Option<i64>);

/// The rows of the view that have the key and event time of held ones.
#[derive(Default)]
pub(super) struct Rivals(HashMap<Event, BTreeMap<Created, Version>>);

/// Rows that only differ in rank by when they were committed.
#[derive(Default)]
struct Version {
    commits: BTreeSet<TimestampUs>,
    /// Their places, each with the commit time at which the view got the row.
    places: BTreeMap<Place, TimestampUs>,
    unknown_up_to: Option<TimestampUs>,
}

/// What earlier commands have done with a held row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Past {
    Nothing,
    Discarded,
    Dropped,
    Released(TimestampUs),
}

impl Rivals {
    pub(super) fn add(&mut self, event: Event, created: Created, commit: TimestampUs, origin: Origin) {
        let version = self.version(event, created);
        version.commits.insert(commit);
        match origin {
            Origin::Written => _ = version.places.insert((commit, commit, None), commit),
            Origin::Copied => {}
            Origin::Unknown(up_to) => version.unknown_up_to = version.unknown_up_to.max(Some(up_to)),
        }
    }

    /// Whether the view has a version of an event with a created time.
    pub(super) fn has_created_time(&self, event: &Event) -> bool {
        matches!(self.0.get(event).and_then(BTreeMap::last_key_value), Some((Created::At(_), _)))
    }

    /// Returns the fates of all rows with one key and event time, which are in the order of writing.
    pub(super) fn fates(&mut self, rows: &[&Row]) -> Vec<Fate> {
        let pasts = self.pasts(rows);
        let mut markers = HashMap::new();
        for (row, past) in rows.iter().zip(&pasts) {
            if let Past::Released(at) = past {
                let place = self.place(row);
                self.version(row.event, row.created).places.insert(place, *at);
            }
            if row.kind == Kind::Marker && self.has_commit(row, row.rank.commit_time) {
                markers.insert((row.event, row.created, row.rank.commit_time), row.rank.ordinal);
            }
        }
        let fate = |(row, past): (&&Row, Past)| {
            let marker = markers.get(&(row.event, row.created, row.rank.commit_time));
            match (row.kind, past, self.compare(row, marker.copied())) {
                (Kind::Held, Past::Nothing, fate) | (Kind::Held, Past::Dropped, fate @ Fate::Due) => fate,
                (Kind::Held, ..) => Fate::Gone,
                _ => Fate::Tombstone,
            }
        };
        rows.iter().zip(pasts).map(fate).collect()
    }

    /// Compares the place of a held row with those of its rivals. `marker` is the ordinal of the last one in its write.
    fn compare(&self, row: &Row, marker: Option<i64>) -> Fate {
        if row.event.id.is_none() {
            return Fate::Due;
        }
        let place = self.place(row);
        let is_later = |version: &Version| version.places.keys().next_back() > Some(&place);
        if marker > Some(row.rank.ordinal) || self.ties(row).any(is_later) {
            return Fate::Replaced;
        }
        let may_be_later = self.ties(row).any(|version| version.unknown_up_to >= Some(place.0))
            || (!row.is_ordered && self.has_commit(row, row.rank.commit_time));
        if may_be_later { Fate::Undecided } else { Fate::Due }
    }

    fn pasts(&self, rows: &[&Row]) -> Vec<Past> {
        // The number of receipts by their values, and then by their release.
        let mut receipts = HashMap::<_, BTreeMap<_, usize>>::new();
        for row in rows {
            if let Kind::Receipt { up_to, is_view_read } = row.kind {
                let release = (row.rank.commit_time, up_to, is_view_read);
                *receipts.entry(row.values).or_default().entry(release).or_default() += 1;
            }
        }
        let past = |(row, is_discarded): (&&Row, bool)| {
            let mut past = Past::Nothing;
            // Equal versions of an event share their receipts. An event of its own uses one up.
            let needed = usize::from(row.event.id.is_none());
            let has_receipts = row.kind == Kind::Held && !(is_discarded && needed > 0);
            for (release, count) in
                receipts.get_mut(&row.values).filter(|_| has_receipts).into_iter().flatten()
            {
                let (at, up_to, is_view_read) = *release;
                if row.rank.commit_time <= up_to && *count > 0 {
                    *count -= needed;
                    if !is_view_read || self.has_commit(row, at) {
                        return Past::Released(at);
                    }
                    past = Past::Dropped;
                }
            }
            if is_discarded { Past::Discarded } else { past }
        };
        rows.iter().zip(discarded(rows)).map(past).collect()
    }

    /// A row that a fill has held has the place of the last one that the fill could copy.
    fn place(&self, row: &Row) -> Place {
        let original = row.copied_up_to.and_then(|up_to| {
            let last = |version: &Version| Some(version.places.iter().rfind(|(_, at)| **at <= up_to)?.0.0);
            self.ties(row).filter_map(last).max()
        });
        (original.unwrap_or(row.rank.commit_time), row.rank.commit_time, Some(row.rank.ordinal))
    }

    fn has_commit(&self, row: &Row, commit: TimestampUs) -> bool {
        self.ties(row).any(|version| version.commits.contains(&commit))
    }

    /// The rows over which a held one would win just by being committed later.
    fn ties(&self, row: &Row) -> impl Iterator<Item = &Version> {
        let versions = self.0.get(&row.event);
        // An event of its own is only looked for to find its released copy. Missing that would count it twice.
        let ignores_created = row.created == Created::Undeclared || row.event.id.is_none();
        let all = versions.filter(|_| ignores_created).into_iter().flat_map(BTreeMap::values);
        let tied = [Created::Undeclared, row.created].into_iter().chain(row.implied_created.map(Created::At));
        tied.filter_map(move |created| versions?.get(&created)).chain(all)
    }

    fn version(&mut self, event: Event, created: Created) -> &mut Version {
        self.0.entry(event).or_default().entry(created).or_default()
    }
}
