//! How many values are in each bin of percentiles.

use super::memory::{make_room, vector_bytes};

/// The bins that have values, in ascending order, with their counts.
#[derive(Debug, Default)]
pub(super) struct Histogram(Vec<(i64, u64)>);

impl Histogram {
    pub(super) fn bytes(&self) -> usize {
        vector_bytes(&self.0)
    }

    pub(super) fn add(&mut self, bin: i64) {
        let position = self.0.partition_point(|(other, _)| *other < bin);
        match self.0.get_mut(position) {
            Some((other, count)) if *other == bin => *count += 1,
            _ => {
                make_room(&mut self.0, 1);
                self.0.insert(position, (bin, 1));
            }
        }
    }

    /// Removes a value that was added.
    pub(super) fn subtract(&mut self, bin: i64) {
        let position = self.0.partition_point(|(other, _)| *other < bin);
        match self.0.get_mut(position) {
            Some((_, 1)) => drop(self.0.remove(position)),
            Some((_, count)) => *count -= 1,
            None => {}
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        let mut missing = Vec::new();
        let mut own = self.0.iter_mut().peekable();
        for &(bin, more) in &other.0 {
            while own.next_if(|(own, _)| *own < bin).is_some() {}
            match own.next_if(|(own, _)| *own == bin) {
                Some((_, count)) => *count += more,
                None => missing.push((bin, more)),
            }
        }
        if !missing.is_empty() {
            make_room(&mut self.0, missing.len());
            self.0.append(&mut missing);
            // The stable sort merges the two sorted runs in linear time.
            self.0.sort_by_key(|(bin, _)| *bin);
        }
    }

    /// The bin of the value with a rank, from 1. `None` if there are fewer values.
    pub(super) fn bin_at(&self, rank: u64) -> Option<i64> {
        let mut seen = 0;
        self.0.iter().find_map(|(bin, count)| {
            seen += count;
            (seen >= rank).then_some(*bin)
        })
    }
}
