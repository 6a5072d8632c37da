//! Text with more values than bins. Its rare values are counted in groups by their hash, so that they cannot collapse unnoticed.

use std::{collections::BTreeMap, hash::BuildHasher};

use arrow::array::ArrayRef;
use foldhash::quality::FixedState;

use super::{lost_texts::ExpectedTexts, shares};
use crate::{Bins, Counts, Profile, Result, bins::Shape};

/// The groups follow the bins of the frequent values.
const GROUPS: usize = 128;
/// A value with fewer rows may be among the most frequent ones by chance.
const FREQUENT_ROWS: u64 = 10;
/// The most hashes that are kept of a column.
const SAMPLED: usize = 16_384;
/// Served values are further from the training set than its halves are from each other.
const TURNOVER_MARGIN: f64 = 1.25;

/// The rare texts with the least hashes.
#[derive(Debug, Default)]
pub(super) struct TextSample(BTreeMap<u64, Sampled>);

/// Where the training set has a text.
#[derive(Debug, Default)]
pub(super) struct Sampled {
    /// Its rows in the early half, and in the late one.
    early: u64,
    late: u64,
    pub(super) recent_rows: u32,
    /// A bit for each recent window that has it.
    pub(super) recent_windows: u64,
}

/// A sample of the rare texts of a training set.
#[derive(Debug)]
pub(super) struct KnownTexts {
    /// Ascending.
    hashes: Vec<u64>,
    /// The share of the rare texts in a window that may be new.
    pub(super) usually_new: f64,
    /// In the order of `hashes`.
    pub(super) expected: ExpectedTexts,
}

/// Finds the text that most rows have, if there is one (Boyer and Moore's vote).
#[derive(Debug, Default)]
pub(super) struct Majority {
    text: Vec<u8>,
    lead: u64,
}

impl TextSample {
    /// `recent` is the position of its window among the recent ones.
    pub(super) fn add(&mut self, text: &[u8], is_late: bool, recent: Option<usize>) {
        let sampled = self.0.entry(hash(text)).or_default();
        sampled.early += u64::from(!is_late);
        sampled.late += u64::from(is_late);
        if let Some(window) = recent {
            sampled.recent_rows = sampled.recent_rows.saturating_add(1);
            sampled.recent_windows |= 1 << window;
        }
        if self.0.len() > SAMPLED {
            self.0.pop_last();
        }
    }

    /// `sizes` are the numbers of values in the recent windows.
    pub(super) fn finish(self, sizes: &[u64]) -> KnownTexts {
        let late: u64 = self.0.values().map(|text| text.late).sum();
        let new: u64 = self.0.values().filter(|text| text.early == 0).map(|text| text.late).sum();
        let usually_new = TURNOVER_MARGIN * (new + 1) as f64 / (late + 1) as f64;
        let expected = ExpectedTexts::of(self.0.values(), sizes);
        KnownTexts { hashes: self.0.into_keys().collect(), usually_new, expected }
    }
}

impl KnownTexts {
    /// Returns `None` if the text is not among those that are sampled. Otherwise its position, unless it is new.
    pub(super) fn find(&self, text: &[u8]) -> Option<Option<usize>> {
        let found = self.hashes.binary_search(&hash(text));
        (found != Err(SAMPLED)).then_some(found.ok())
    }
}

impl Majority {
    pub(super) fn add(&mut self, text: &[u8]) {
        if self.lead == 0 {
            text.clone_into(&mut self.text);
        }
        self.lead = if self.text == text { self.lead + 1 } else { self.lead - 1 };
    }

    /// The text of the majority. Without a majority, it is any text or none.
    pub(super) fn text(&self) -> Option<&[u8]> {
        (self.lead > 1).then_some(self.text.as_slice())
    }
}

/// The bins of a profile. If not all texts have one, only those with a percent of the values keep theirs.
pub fn without_rare(profile: Profile) -> Bins {
    let Profile { mut bins, counts, .. } = profile;
    if let Shape::Values { values, places, is_complete: false } = &mut bins.shape {
        let least = FREQUENT_ROWS.max(counts.values() / 100);
        let frequent = counts.bins.iter().take_while(|count| **count >= least).count();
        values.truncate(frequent);
        places.retain(|_, place| *place < frequent);
    }
    bins
}

/// Like [`Bins::no_rows`], with the groups.
pub(super) fn no_rows(bins: &Bins) -> Counts {
    first_group(bins)
        .map_or_else(|| bins.no_rows(), |first| Counts { missing: 0, bins: vec![0; first + GROUPS] })
}

/// Like [`Bins::visit`], with the groups. `take` also gets each text that has no bin of its own.
pub(super) fn visit(
    bins: &Bins,
    column: &ArrayRef,
    mut take: impl FnMut(Option<usize>, Option<&[u8]>),
) -> Result<()> {
    let Shape::Values { values, places, .. } = &bins.shape else {
        return bins.visit(column, |bin| take(bin, None));
    };
    bins.kind.texts(column, |text| match text.map(|text| (text, places.get(text))) {
        None => take(None, None),
        Some((_, Some(place))) => take(Some(*place), None),
        Some((text, None)) => take(Some(group_of(bins, text).unwrap_or(values.len())), Some(text)),
    })
}

/// The bin of a rare text, if there are groups.
pub(super) fn group_of(bins: &Bins, text: &[u8]) -> Option<usize> {
    first_group(bins).map(|first| first + hash(text) as usize % GROUPS)
}

/// The share of the values that are in groups.
pub(super) fn share(bins: &Bins, counts: &Counts) -> f64 {
    first_group(bins).map_or(0.0, |first| shares(counts).skip(first).sum())
}

/// The first bin that is a group, if there are groups.
fn first_group(bins: &Bins) -> Option<usize> {
    match &bins.shape {
        Shape::Values { values, is_complete: false, .. } => Some(values.len()),
        _ => None,
    }
}

fn hash(text: &[u8]) -> u64 {
    FixedState::default().hash_one(text)
}
