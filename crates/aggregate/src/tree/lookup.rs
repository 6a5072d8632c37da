//! Answers the aggregates of one input at one time.

use std::ops::Range;

use arrow::array::{ArrayRef, AsArray};
use foldhash::HashMap;
use lineate_types::{DataType, TimestampUs, limits};

use super::{
    distinct::{NewestTimes, count_in_leaf},
    fold::Fold,
    latest::Latest,
    leaf::Leaf,
    node::{Body, Node},
    parts::Folded,
    root::Root,
    row::{FOREVER, Layout, Row},
    shape::{Feature, InputShape},
    summary::Summary,
    value_counts::Tally,
};
use crate::{
    Error, Result, Scalar,
    category::{Category, TextBuffer, counted_values},
    results::ResultColumn,
};

/// The result of an aggregate.
#[derive(Debug, Clone)]
pub enum Value {
    /// There is no value.
    Null,
    /// An `int32` or a date.
    Int32(i32),
    /// An `int64`, a timestamp or a duration.
    Int64(i64),
    /// A `float32`.
    Float32(f32),
    /// A `float64`.
    Float64(f64),
    /// The digits of a decimal.
    Decimal(i128),
    /// The items of a list, the latest first. There is at least one. Only `nulls: keep` gives null items.
    List(ArrayRef),
    /// The result of `top_k`, `mode`, `histogram` or `by`, as a column with one row. That is not null.
    Column(ArrayRef),
}

pub(super) struct Lookup<'a> {
    pub(super) layout: &'a Layout,
    pub(super) input: &'a InputShape,
    pub(super) root: &'a Root,
    pub(super) fold: Option<&'a Fold>,
    pub(super) time: TimestampUs,
}

/// The events below nodes that do not count their values.
struct Uncounted(u64);

/// A summary for each value of another input. Nodes have none, so it takes each event.
struct GroupSummaries<'a> {
    by: &'a InputShape,
    groups: HashMap<&'a [u8], Summary>,
}

/// Collects the events of a window.
trait Collector<'a> {
    /// Adds a row that has a value.
    fn add_row(&mut self, input: &InputShape, row: Row<'a>);

    /// Adds all final versions below a node. Returns false if its summary does not tell enough.
    fn add_node(&mut self, input: &InputShape, summary: &'a Summary) -> bool;
}

impl<'a> Lookup<'a> {
    pub(super) fn answer(&self, out: &mut impl FnMut(usize, Value)) -> Result<()> {
        let newest_times = self.newest_times();
        for features in self.input.features.chunk_by(|a, b| a.window.has_end_of(b.window)) {
            // These windows have one end, and their lengths ascend. So each only adds its older part to what was collected from some time on.
            let (mut summary, mut summarized_from) = (Summary::new(), None);
            let (mut tally, mut tallied_from): (Option<Tally<'a>>, _) = (None, None);
            for feature in features {
                let (times, counted) = (self.times(feature), counted_values(feature.function));
                let value = if feature.function.is_last_k() {
                    self.last_k(feature)?
                } else if feature.is_indexed() {
                    Value::Int64(self.distinct(newest_times.as_ref(), times.start) as i64)
                } else if feature.is_tallied() {
                    let tally = tally.get_or_insert_default();
                    self.extend(tally, &mut tallied_from, times);
                    match counted {
                        Some(k) => self.most_frequent(feature, tally, k)?,
                        None => Value::Int64(tally.distinct() as i64),
                    }
                } else {
                    self.extend(&mut summary, &mut summarized_from, times);
                    let result = summary.result(self.input, feature, self.time.0);
                    Value::of(
                        result.expect("invariant: summaries answer all other functions"),
                        &feature.data_type,
                    )
                };
                out(feature.position, value);
            }
        }
        Ok(())
    }

    /// Like [`Self::answer`], for aggregates that are grouped by another input.
    pub(super) fn answer_groups(&self, by: &'a InputShape, out: &mut impl FnMut(usize, Value)) -> Result<()> {
        for features in self.input.features.chunk_by(|a, b| a.window.has_end_of(b.window)) {
            let (mut tally, mut collected_from) = (Tally::default(), None);
            let mut summaries = GroupSummaries { by, groups: HashMap::default() };
            for feature in features {
                let value = if self.counts_groups() {
                    self.of_input(by).extend(&mut tally, &mut collected_from, self.times(feature));
                    let entries = tally.counts().map(|(key, count)| (key, Scalar::Integer(count as i64)));
                    Value::of_groups(feature, by, entries)?
                } else {
                    self.extend(&mut summaries, &mut collected_from, self.times(feature));
                    let entries = summaries.groups.iter().map(|(key, summary)| {
                        let result = summary.result(self.input, feature, self.time.0);
                        (*key, result.expect("invariant: summaries answer all functions that take `by`"))
                    });
                    Value::of_groups(feature, by, entries)?
                };
                out(feature.position, value);
            }
        }
        Ok(())
    }

    /// For about how many events a lookup takes time, because their nodes do not count their values.
    pub(super) fn uncounted_events(&self, by: Option<&'a InputShape>) -> u64 {
        let collected = self.of_input(by.filter(|_| self.counts_groups()).unwrap_or(self.input));
        let mut uncounted = Uncounted(0);
        for features in self.input.features.chunk_by(|a, b| a.window.has_end_of(b.window)) {
            if let Some(longest) = features.iter().rfind(|feature| by.is_some() || feature.is_tallied()) {
                collected.collect(self.root, &self.times(longest), &mut uncounted);
            }
        }
        uncounted.0
    }

    /// Whether the aggregates are `count: "*"` with `by`. The counts of the values of `by` answer them, as for a histogram.
    fn counts_groups(&self) -> bool {
        self.input.treatment.grouping.is_some_and(|grouping| grouping.counts_events)
    }

    fn of_input(&self, input: &'a InputShape) -> Self {
        Self { input, ..*self }
    }

    /// The time that spans are compared with. It is before the end of those of final versions.
    #[inline]
    fn at(&self) -> i64 {
        self.time.0.min(FOREVER - 1)
    }

    /// The event times in the window of a feature.
    #[inline]
    fn times(&self, feature: &Feature) -> Range<i64> {
        let [start, end] = feature.window.both_bounds(self.at());
        start..end
    }

    /// Completes a collector with the events of a window. It has those from `from` on, if that is set.
    #[inline]
    fn extend(&self, collector: &mut impl Collector<'a>, from: &mut Option<i64>, times: Range<i64>) {
        let missing = times.start..from.replace(times.start).unwrap_or(times.end);
        if missing.is_empty() {
            return;
        }
        self.collect(self.root, &missing, collector);
        // Functions that count each value never get here: their events are not folded.
        if let Some(fold) = self.fold.filter(|fold| missing.start < fold.end) {
            self.collect(&fold.waiting, &missing, collector);
            fold.visit(&missing, &mut |folded| match folded {
                Folded::Rows(rows) => self.collect(rows, &missing, collector),
                Folded::Totals(totals) => {
                    collector.add_node(self.input, totals.summary(self.input.position));
                }
            });
        }
    }

    /// Adds the events that count and have one of some times.
    fn collect(&self, root: &'a Root, times: &Range<i64>, collector: &mut impl Collector<'a>) {
        match root {
            Root::Small(leaf) => self.collect_leaf(leaf, times, collector),
            Root::Large(large) => self.collect_node(&large.node, times, collector),
        }
    }

    fn collect_node(&self, node: &'a Node, times: &Range<i64>, collector: &mut impl Collector<'a>) {
        let children = match &node.body {
            Body::Leaf(leaf) => return self.collect_leaf(leaf, times, collector),
            Body::Children(children) => children,
        };
        let newest_first = children.iter().rev().skip_while(|child| child.first >= times.end);
        for child in newest_first.take_while(|child| child.last >= times.start) {
            let is_whole = child.first >= times.start && child.last < times.end && child.settled <= self.at();
            if !(is_whole && collector.add_node(self.input, child.summary(self.input.position))) {
                self.collect_node(child, times, collector);
            }
        }
    }

    fn collect_leaf(&self, leaf: &'a Leaf, times: &Range<i64>, collector: &mut impl Collector<'a>) {
        // A binary search would wait for main memory at each step. The processor fetches consecutive rows ahead.
        let newest_first = leaf.rows(self.layout).rev().skip_while(|row| row.time() >= times.end);
        for row in newest_first.take_while(|row| row.time() >= times.start) {
            if row.has(self.input.position) && row.span().contains(self.at()) {
                collector.add_row(self.input, row);
            }
        }
    }

    /// `None` if there is no index for this input.
    fn newest_times(&self) -> Option<NewestTimes<'_>> {
        let Root::Large(large) = self.root else { return None };
        let index = large.indexes.of(self.input.position)?;
        let longest = self.input.features.iter().rfind(|feature| feature.is_indexed())?;
        Some(index.at(self.layout, self.input, &large.node, self.times(longest).start, self.at()))
    }

    fn distinct(&self, newest_times: Option<&NewestTimes<'_>>, start: i64) -> usize {
        match self.root {
            Root::Small(leaf) => count_in_leaf(self.layout, self.input, leaf, start, self.at()),
            Root::Large(_) => {
                newest_times.expect("invariant: a large tree has an index for `distinct`").count_since(start)
            }
        }
    }

    fn most_frequent(&self, feature: &Feature, tally: &Tally<'_>, k: usize) -> Result<Value> {
        if tally.distinct() == 0 {
            return Ok(Value::Null);
        }
        let mut column = ResultColumn::new(&feature.data_type, 1);
        column.push_counted(tally.first(&self.input.data_type, k).into_iter());
        Ok(Value::Column(column.finish()?))
    }

    fn last_k(&self, feature: &Feature) -> Result<Value> {
        let times = self.times(feature);
        let mut latest = Latest::new(self.layout, self.input, feature.function, times.clone(), self.at());
        latest.search(self.root);
        if let Some(fold) = self.fold.filter(|fold| times.start < fold.end.min(times.end)) {
            latest.search(&fold.waiting);
            fold.visit(&times, &mut |folded| match folded {
                Folded::Rows(rows) => latest.search(rows),
                Folded::Totals(totals) => latest.search_leaf(&totals.listed),
            });
        }
        let rows = latest.rows();
        if rows.len() == 0 {
            return Ok(Value::Null);
        }
        if let Some(position) = self.input.cells.varying {
            let mut lists = ResultColumn::new(&feature.data_type, 1);
            lists.push_list(rows.map(|row| row.varying(position)));
            return Ok(Value::List(lists.finish()?.as_list::<i32>().value(0)));
        }
        let mut items = ResultColumn::new(&self.input.data_type, rows.len());
        rows.filter_map(|row| self.input.word(row))
            .for_each(|(word, word_type)| items.push(word_type.scalar(word)));
        Ok(Value::List(items.finish()?))
    }
}

impl<'a> Collector<'a> for Summary {
    #[inline]
    fn add_row(&mut self, input: &InputShape, row: Row<'a>) {
        self.add(input, row, row.time());
    }

    #[inline]
    fn add_node(&mut self, input: &InputShape, summary: &'a Summary) -> bool {
        self.merge(input, summary);
        true
    }
}

impl<'a> Collector<'a> for Tally<'a> {
    #[inline]
    fn add_row(&mut self, input: &InputShape, row: Row<'a>) {
        self.add(input.bytes(row), 1);
    }

    fn add_node(&mut self, _: &InputShape, summary: &'a Summary) -> bool {
        let Some(values) = summary.values() else { return summary.count() == 0 };
        values.counts().for_each(|(value, count)| self.add(value, count));
        true
    }
}

impl<'a> Collector<'a> for GroupSummaries<'a> {
    #[inline]
    fn add_row(&mut self, input: &InputShape, row: Row<'a>) {
        if row.has(self.by.position) {
            self.groups.entry(self.by.bytes(row)).or_insert_with(Summary::new).add(input, row, row.time());
        }
    }

    fn add_node(&mut self, _: &InputShape, summary: &'a Summary) -> bool {
        summary.count() == 0
    }
}

impl<'a> Collector<'a> for Uncounted {
    fn add_row(&mut self, _: &InputShape, _: Row<'a>) {}

    fn add_node(&mut self, _: &InputShape, summary: &'a Summary) -> bool {
        if summary.values().is_none() {
            self.0 += summary.count();
        }
        true
    }
}

impl Value {
    /// The map of some groups, each given by its value of `by` and its result.
    fn of_groups<'k>(
        feature: &Feature,
        by: &InputShape,
        groups: impl ExactSizeIterator<Item = (&'k [u8], Scalar)>,
    ) -> Result<Self> {
        if groups.len() > limits::AGGREGATE_GROUPS {
            return Err(Error::TooManyGroups(feature.summary.to_string()));
        }
        let mut entries: Vec<(Category<'k>, Scalar)> =
            groups.map(|(key, result)| (Category::of(&by.data_type, key), result)).collect();
        if entries.is_empty() {
            return Ok(Self::Null);
        }
        entries.sort_unstable_by_key(|(key, _)| *key);
        let mut column = ResultColumn::new(&feature.data_type, entries.len());
        for (key, result) in entries {
            column.push_entry(key.text(&mut TextBuffer::default()), result);
        }
        column.end_map();
        Ok(Self::Column(column.finish()?))
    }

    #[inline]
    fn of(scalar: Scalar, data_type: &DataType) -> Self {
        match (scalar, data_type) {
            (Scalar::Null, _) => Self::Null,
            (Scalar::Integer(value), DataType::Int32 | DataType::Date) => Self::Int32(value as i32),
            (Scalar::Integer(value), _) => Self::Int64(value),
            (Scalar::Decimal(digits), _) => Self::Decimal(digits),
            (Scalar::Float32(value), _) => Self::Float32(value),
            (Scalar::Float64(value), _) => Self::Float64(value),
        }
    }
}
