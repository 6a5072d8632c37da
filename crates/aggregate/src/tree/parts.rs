//! The summaries of a fold by ranges of event times.
//!
//! A window takes the summaries of the parts that lie in it, and the rows of those in which its bounds are. So only these parts keep
//! their rows. A part is read again when a bound is about to enter it, or when a late row has outdated it.

use std::ops::{Range, RangeInclusive};

use super::{
    folding::Folding,
    memory::{block_bytes, make_room, trim, vector_bytes},
    root::Root,
    row::{FOREVER, Row},
    shape::Shape,
    totals::FoldedTotals,
};

/// So many neighbours are merged into a group, and so many groups again.
const GROUP: usize = 16;
/// The notes of missed rows are merged when they exceed the parts by so many.
const SPARE_NOTES: usize = 4_096;
/// Reading one range of a key takes about as long as reading so many more rows with all others.
const ROWS_PER_READ: u64 = 16_384;
/// So many outdated ranges are always read singly.
const FEW_RANGES: u64 = 8;

/// Neighbouring parts of a fold that must be read again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutdatedPart {
    /// Their event times.
    pub times: Range<i64>,
    /// The clock of the parts when this was noted.
    clock: u64,
}

/// The folded rows of a range of event times.
#[derive(Debug)]
pub(super) struct FoldPart {
    /// It has the event times from here to the start of the next part.
    pub(super) start: i64,
    /// The least and the greatest event time of the summarized rows.
    first: i64,
    last: i64,
    pub(super) totals: FoldedTotals,
    /// The summarized rows, while the bound of a window is near.
    pub(super) rows: Option<Box<Root>>,
    /// The clock of the [`OutdatedPart`] for which it was read, or 0.
    read_at: u64,
}

/// What a window takes of some folded rows.
pub(super) enum Folded<'a> {
    /// All of them are in the window.
    Totals(&'a FoldedTotals),
    /// Some of them are.
    Rows(&'a Root),
}

/// Parts in the order of their times. There is at least one, and the first has no start.
#[derive(Debug)]
pub(super) struct FoldParts {
    parts: Vec<FoldPart>,
    /// The first level has the totals of each full group of parts, and each further level those of the level before.
    groups: Vec<Vec<FoldedTotals>>,
    missed: Vec<MissedRows>,
    /// Counts the rows that were missed.
    clock: u64,
    /// When the first of the missed rows becomes visible. The parts are right for earlier lookups.
    outdated_from: i64,
    /// The memory that parts and groups have outside of their vectors.
    bytes_below: usize,
}

/// Rows that came after their event times were folded.
#[derive(Debug)]
struct MissedRows {
    times: RangeInclusive<i64>,
    /// When the first of them becomes visible.
    visible_at: i64,
    /// The clock of the last of them.
    clock: u64,
}

impl FoldPart {
    pub(super) fn empty(shape: &Shape, start: i64) -> Self {
        let totals = FoldedTotals::of(shape, &[], false);
        Self { start, first: i64::MAX, last: i64::MIN, totals, rows: None, read_at: 0 }
    }

    /// The memory outside of `Self`.
    pub(super) fn bytes(&self) -> usize {
        self.totals.bytes()
            + self.rows.as_deref().map_or(0, |rows| block_bytes(size_of::<Root>()) + rows.bytes())
    }

    /// Summarizes final rows in the order of their times. The rows that the part has kept are incomplete then, so it drops them.
    pub(super) fn add(&mut self, shape: &Shape, folding: &Folding, rows: &[Row<'_>]) {
        let Some((first, last)) = rows.first().zip(rows.last()) else { return };
        (self.first, self.last) = (self.first.min(first.time()), self.last.max(last.time()));
        self.totals.add(shape, rows, self.last < folding.windows_from);
        self.rows = None;
    }

    /// Whether an upcoming lookup needs its rows.
    pub(super) fn is_cut(&self, folding: &Folding) -> bool {
        folding.cuts(self.first, self.last)
    }

    /// What a window takes of it. `None` if that is nothing, or if it lacks the rows.
    #[inline]
    pub(super) fn within(&self, times: &Range<i64>) -> Option<Folded<'_>> {
        if self.last < times.start || times.end <= self.first {
            return None;
        }
        match times.start <= self.first && self.last < times.end {
            true => Some(Folded::Totals(&self.totals)),
            false => self.rows.as_deref().map(Folded::Rows),
        }
    }

    /// Merges neighbours that only windows without a start reach.
    fn of_old(shape: &Shape, parts: &[Self]) -> Self {
        let totals: Vec<&FoldedTotals> = parts.iter().map(|part| &part.totals).collect();
        Self {
            start: parts.first().map_or(i64::MIN, |part| part.start),
            first: parts.iter().map(|part| part.first).fold(i64::MAX, i64::min),
            last: parts.iter().map(|part| part.last).fold(i64::MIN, i64::max),
            totals: FoldedTotals::of(shape, &totals, true),
            rows: None,
            read_at: parts.iter().map(|part| part.read_at).fold(0, u64::max),
        }
    }
}

impl FoldParts {
    pub(super) fn new(first: FoldPart) -> Self {
        Self {
            bytes_below: first.bytes(),
            parts: vec![first],
            groups: Vec::new(),
            missed: Vec::new(),
            clock: 0,
            outdated_from: FOREVER,
        }
    }

    pub(super) fn into_parts(self) -> Vec<FoldPart> {
        self.parts
    }

    /// The memory of boxed parts.
    pub(super) fn bytes(&self) -> usize {
        let groups = vector_bytes(&self.groups) + self.groups.iter().map(vector_bytes).sum::<usize>();
        let vectors = vector_bytes(&self.parts) + groups + vector_bytes(&self.missed);
        block_bytes(size_of::<Self>()) + vectors + self.bytes_below
    }

    /// The position of the part with an event time.
    #[inline]
    pub(super) fn position(&self, time: i64) -> usize {
        self.parts.partition_point(|part| part.start <= time) - 1
    }

    pub(super) fn part(&self, position: usize) -> &FoldPart {
        self.parts.get(position).expect("invariant: positions come from `position`")
    }

    /// How many rows the parts from that with an event time on have.
    pub(super) fn rows_from(&self, time: i64) -> u64 {
        self.rows_of(self.position(time)..self.parts.len())
    }

    /// Shows what a window takes of the parts. Its times must not be empty. The parts in which its bounds are need their rows.
    pub(super) fn visit<'a>(&'a self, times: &Range<i64>, visit: &mut impl FnMut(Folded<'a>)) {
        let (first, last) = (self.position(times.start), self.position(times.end - 1));
        self.part(last).within(times).into_iter().for_each(&mut *visit);
        if first < last {
            self.visit_totals(first + 1..last, &mut |totals| visit(Folded::Totals(totals)));
            self.part(first).within(times).into_iter().for_each(visit);
        }
    }

    /// Whether a lookup at a time sees a missed row, or needs rows that a part has dropped.
    pub(super) fn lack_rows(&self, shape: &Shape, at: i64, end: i64) -> bool {
        let lacks_rows = |bound: i64| {
            let part = self.part(self.position(bound));
            part.rows.is_none() && part.first < bound && bound <= part.last
        };
        let bounds = shape.windows.iter().flat_map(|window| window.both_bounds(at));
        self.outdated_from <= at || bounds.filter(|bound| *bound < end).any(lacks_rows)
    }

    /// The parts that the upcoming lookups need to be read again. `end` is that of the last part.
    pub(super) fn outdated(&self, folding: &Folding, end: i64) -> Vec<OutdatedPart> {
        let missed = self.missed.iter().filter(|missed| missed.visible_at <= folding.last_lookup);
        let mut positions: Vec<Range<usize>> =
            missed.map(|missed| self.positions_of(&missed.times)).collect();
        for position in folding.bounds.iter().flat_map(|bound| self.positions_of(bound)) {
            let part = self.part(position);
            if part.rows.is_none() && part.is_cut(folding) {
                positions.push(position..position + 1);
            }
        }
        let describe = |positions: Range<usize>| OutdatedPart {
            times: self.part(positions.start).start
                ..self.parts.get(positions.end).map_or(end, |next| next.start),
            clock: self.clock,
        };
        joined(positions).into_iter().map(describe).collect()
    }

    /// Whether late rows are spread over so many parts that it is quicker to read all rows again.
    pub(super) fn are_mostly_outdated(&self) -> bool {
        let ranges = joined(self.missed.iter().map(|missed| self.positions_of(&missed.times)).collect());
        let all_rows = self.rows_of(0..self.parts.len());
        ranges.len() as u64 > FEW_RANGES.max(all_rows / ROWS_PER_READ)
            || ranges.into_iter().map(|range| self.rows_of(range)).sum::<u64>()
                > ROWS_PER_READ.max(all_rows / 2)
    }

    /// Adds a part after all others.
    pub(super) fn push(&mut self, shape: &Shape, part: FoldPart) {
        self.splice(shape, self.parts.len()..self.parts.len(), vec![part]);
    }

    /// Changes the part at a position.
    pub(super) fn update(&mut self, shape: &Shape, position: usize, change: impl FnOnce(&mut FoldPart)) {
        let part = self.parts.get_mut(position).expect("invariant: positions come from `position`");
        self.bytes_below -= part.bytes();
        change(part);
        self.bytes_below += part.bytes();
        self.regroup(shape, position..position + 1);
    }

    /// Notes that the part with an event time lacks a row.
    pub(super) fn miss(&mut self, time: i64, visible_at: i64) {
        if self.missed.len() >= self.parts.len() + SPARE_NOTES {
            self.merge_notes();
        }
        self.clock += 1;
        self.outdated_from = self.outdated_from.min(visible_at);
        self.missed.push(MissedRows { times: time..=time, visible_at, clock: self.clock });
    }

    /// Replaces outdated parts by some that were read after they were noted. Rows that were missed since stay missed.
    ///
    /// Returns false, and changes nothing, if the parts have other times by now, or were read later.
    pub(super) fn replace(
        &mut self,
        shape: &Shape,
        old: &OutdatedPart,
        end: i64,
        mut new: Vec<FoldPart>,
    ) -> bool {
        let positions = self.positions_of(&(old.times.start..=old.times.end - 1));
        let times =
            self.part(positions.start).start..self.parts.get(positions.end).map_or(end, |next| next.start);
        if times != old.times || positions.clone().any(|position| self.part(position).read_at > old.clock) {
            return false;
        }

        for (number, part) in new.iter_mut().enumerate() {
            part.read_at = old.clock;
            if number == 0 {
                part.start = times.start;
            }
        }
        self.splice(shape, positions, new);

        let was_read = |missed: &MissedRows| {
            missed.clock <= old.clock
                && times.contains(missed.times.start())
                && times.contains(missed.times.end())
        };
        self.missed.retain(|missed| !was_read(missed));
        trim(&mut self.missed);
        self.outdated_from = self.missed.iter().map(|missed| missed.visible_at).fold(FOREVER, i64::min);
        true
    }

    /// Drops the rows that no upcoming lookup needs, and drops or merges the parts that the windows with a start have left.
    pub(super) fn tidy(&mut self, shape: &Shape, folding: &Folding) {
        for part in self.parts.iter_mut().filter(|part| part.rows.is_some() && !part.is_cut(folding)) {
            self.bytes_below -= part.bytes();
            part.rows = None;
            self.bytes_below += part.bytes();
        }

        // All groups change when the first parts do, so this waits until many parts can go.
        let old = self.position(folding.windows_from);
        if folding.has_removed_old && self.part(old).first < folding.windows_from {
            self.miss(folding.windows_from, i64::MIN);
        }
        let old_rows = self.rows_of(0..old) as usize;
        let needed = if shape.has_lifetime { old_rows / shape.sizes.old_part + 1 } else { 0 };
        if old <= needed + if folding.has_removed_old { 0 } else { self.parts.len() / GROUP } {
            return;
        }
        let mut merged = Vec::new();
        let mut rest = self.parts.split_at(old).0;
        while shape.has_lifetime && !rest.is_empty() {
            let mut rows = 0;
            let is_needed = |part: &&FoldPart| {
                let is_short = rows < shape.sizes.old_part as u64;
                rows += part.totals.rows;
                is_short
            };
            let (neighbours, later) = rest.split_at(rest.iter().take_while(is_needed).count());
            merged.push(FoldPart::of_old(shape, neighbours));
            rest = later;
        }
        self.splice(shape, 0..old, merged);
        trim(&mut self.parts);
        if let Some(first) = self.parts.first_mut() {
            first.start = i64::MIN;
        }
    }

    /// The positions of the parts with some event times.
    fn positions_of(&self, times: &RangeInclusive<i64>) -> Range<usize> {
        self.position(*times.start())..self.position(*times.end()) + 1
    }

    fn rows_of(&self, positions: Range<usize>) -> u64 {
        let mut rows = 0;
        self.visit_totals(positions, &mut |totals| rows += totals.rows);
        rows
    }

    /// Shows the totals of some parts, as far as possible by those of their groups.
    fn visit_totals<'a>(&'a self, mut positions: Range<usize>, visit: &mut impl FnMut(&'a FoldedTotals)) {
        for level in 0.. {
            let grouped = positions.start.next_multiple_of(GROUP)..positions.end / GROUP * GROUP;
            if grouped.is_empty() {
                return positions.for_each(|position| visit(self.totals(level, position)));
            }
            let ungrouped = (positions.start..grouped.start).chain(grouped.end..positions.end);
            ungrouped.for_each(|position| visit(self.totals(level, position)));
            positions = grouped.start / GROUP..grouped.end / GROUP;
        }
    }

    /// The totals of a part at level 0, and of a group above it.
    #[inline]
    fn totals(&self, level: usize, position: usize) -> &FoldedTotals {
        let Some(above) = level.checked_sub(1) else { return &self.part(position).totals };
        let group = self.groups.get(above).and_then(|groups| groups.get(position));
        group.expect("invariant: `regroup` keeps the totals of each full group")
    }

    fn splice(&mut self, shape: &Shape, positions: Range<usize>, new: Vec<FoldPart>) {
        let moves_later_parts = new.len() != positions.len();
        make_room(&mut self.parts, new.len().saturating_sub(positions.len()));
        self.bytes_below += new.iter().map(FoldPart::bytes).sum::<usize>();
        for old in self.parts.splice(positions.clone(), new) {
            self.bytes_below -= old.bytes();
        }
        self.regroup(
            shape,
            positions.start..if moves_later_parts { self.parts.len() } else { positions.end },
        );
    }

    /// Computes the groups again that have some parts, and drops those that are no longer full.
    fn regroup(&mut self, shape: &Shape, mut changed: Range<usize>) {
        let (mut level, mut full) = (0, self.parts.len() / GROUP);
        while full > 0 || level < self.groups.len() {
            changed = changed.start / GROUP..changed.end.div_ceil(GROUP).min(full);
            let merge = |group: usize| {
                let members = (group * GROUP..(group + 1) * GROUP).rev();
                FoldedTotals::of(
                    shape,
                    &members.map(|position| self.totals(level, position)).collect::<Vec<_>>(),
                    false,
                )
            };
            let merged: Vec<FoldedTotals> = changed.clone().map(merge).collect();

            self.groups.resize_with(self.groups.len().max(level + 1), Vec::new);
            let groups = self.groups.get_mut(level).expect("invariant: the level was just added");
            self.bytes_below += merged.iter().map(FoldedTotals::bytes).sum::<usize>();
            let replaced = changed.start.min(groups.len())..changed.end.max(changed.start).min(groups.len());
            self.bytes_below -= groups.splice(replaced, merged).map(|old| old.bytes()).sum::<usize>();
            self.bytes_below -= groups.drain(full..).map(|old| old.bytes()).sum::<usize>();
            (level, full) = (level + 1, full / GROUP);
        }
    }

    /// Leaves one note for each part. A merged note is only cleared when all of its rows were read.
    fn merge_notes(&mut self) {
        let mut missed = std::mem::take(&mut self.missed);
        missed.sort_unstable_by_key(|missed| *missed.times.start());
        missed.dedup_by(|next, kept| {
            let is_same_part = self.position(*next.times.start()) == self.position(*kept.times.start());
            if is_same_part {
                kept.times = *kept.times.start()..=*kept.times.end().max(next.times.end());
                (kept.visible_at, kept.clock) =
                    (kept.visible_at.min(next.visible_at), kept.clock.max(next.clock));
            }
            is_same_part
        });
        self.missed = missed;
    }
}

/// Sorts ranges, and joins those that overlap or touch.
fn joined(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}
