//! Finds the greatest word in any range of events, while events begin and cease to count.

use std::ops::Range;

/// The word of an event that does not count, and the maximum of no words. An event that counts can have it, too.
pub(super) const NONE: i64 = i64::MIN;
const FAN_OUT: usize = 8;
const IN_TREE: &str = "invariant: ranges and positions are those of the words that the tree was built from";

/// Words, and above them levels with the maximum of each [`FAN_OUT`] entries below. The highest level has at most that many.
#[derive(Debug, Default)]
pub(super) struct MaxTree {
    /// Those from `depth` on only keep their memory.
    levels: Vec<Vec<i64>>,
    depth: usize,
}

impl MaxTree {
    /// Replaces all words. Those at the `hidden` positions do not count yet.
    pub(super) fn build(&mut self, words: impl Iterator<Item = i64>, hidden: impl Iterator<Item = usize>) {
        self.depth = 0;
        let mut level = self.spare_level();
        level.extend(words);
        hidden.for_each(|position| *level.get_mut(position).expect(IN_TREE) = NONE);
        while level.len() > FAN_OUT {
            self.depth += 1;
            let mut above = self.spare_level();
            above.extend(level.chunks(FAN_OUT).map(greatest));
            *self.levels.get_mut(self.depth - 1).expect(IN_TREE) = std::mem::replace(&mut level, above);
        }
        *self.levels.get_mut(self.depth).expect(IN_TREE) = level;
        self.depth += 1;
    }

    pub(super) fn set(&mut self, mut position: usize, mut word: i64) {
        for level in self.levels.iter_mut().take(self.depth) {
            if std::mem::replace(level.get_mut(position).expect(IN_TREE), word) == word {
                return;
            }
            position /= FAN_OUT;
            word = greatest(level.chunks(FAN_OUT).nth(position).expect(IN_TREE));
        }
    }

    #[inline]
    pub(super) fn max(&self, mut range: Range<usize>) -> i64 {
        let mut max = NONE;
        for level in self.levels.iter().take(self.depth) {
            let of = |range: Range<usize>| greatest(level.get(range).expect(IN_TREE));
            if range.len() <= 2 * FAN_OUT {
                return max.max(of(range));
            }
            let above = range.start.div_ceil(FAN_OUT)..range.end / FAN_OUT;
            max = max.max(of(range.start..above.start * FAN_OUT)).max(of(above.end * FAN_OUT..range.end));
            range = above;
        }
        max
    }

    /// Takes the memory of the level at `depth`.
    fn spare_level(&mut self) -> Vec<i64> {
        if self.levels.len() <= self.depth {
            self.levels.push(Vec::new());
        }
        let mut level = std::mem::take(self.levels.get_mut(self.depth).expect(IN_TREE));
        level.clear();
        level
    }
}

#[inline]
fn greatest(words: &[i64]) -> i64 {
    words.iter().copied().fold(NONE, i64::max)
}
