//! Answers the aggregates of one input at one time.

use arrow::array::{ArrayRef, AsArray};
use lineate_types::{AggregateFunction, DataType, TimestampUs};

use super::{
    distinct::{NewestTimes, count_in_leaf},
    latest::Latest,
    leaf::Leaf,
    node::{Body, Node},
    root::Root,
    row::{FOREVER, Layout},
    shape::{Feature, InputShape},
    summary::Summary,
};
use crate::{Result, Scalar, results::ResultColumn};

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
    /// The items of a list, the latest first. There is at least one, and none is null.
    List(ArrayRef),
}

pub(super) struct Lookup<'a> {
    pub(super) layout: &'a Layout,
    pub(super) input: &'a InputShape,
    pub(super) root: &'a Root,
    pub(super) time: TimestampUs,
}

impl Lookup<'_> {
    pub(super) fn answer(&self, out: &mut impl FnMut(usize, Value)) -> Result<()> {
        // Windows ascend, so each only adds its older part to the summary, which has the events from `end` on.
        let (mut summary, mut end) = (Summary::new(), self.at());
        let newest_times = self.newest_times();
        for feature in &self.input.features {
            let start = self.start(feature);
            let value = match feature.function {
                AggregateFunction::LastK { k } => self.last_k(feature, k as usize)?,
                AggregateFunction::Distinct => {
                    Value::Int64(self.distinct(newest_times.as_ref(), start) as i64)
                }
                _ => {
                    if start < end {
                        match self.root {
                            Root::Small(leaf) => self.fold_leaf(leaf, start, end, &mut summary),
                            Root::Large(large) => self.fold(&large.node, start, end, &mut summary),
                        }
                        end = start;
                    }
                    let result = summary.result(self.input, feature);
                    Value::of(
                        result.expect("invariant: summaries answer all other functions"),
                        &feature.data_type,
                    )
                }
            };
            out(feature.position, value);
        }
        Ok(())
    }

    /// The time that spans are compared with. It is before the end of those of final versions.
    #[inline]
    fn at(&self) -> i64 {
        self.time.0.min(FOREVER - 1)
    }

    fn start(&self, feature: &Feature) -> i64 {
        self.time.saturating_sub(feature.window).0
    }

    /// Adds the events that count and have a time in `start..end`.
    fn fold(&self, node: &Node, start: i64, end: i64, summary: &mut Summary) {
        let children = match &node.body {
            Body::Leaf(leaf) => return self.fold_leaf(leaf, start, end, summary),
            Body::Children(children) => children,
        };
        let newest_first = children.iter().rev().skip_while(|child| child.first >= end);
        for child in newest_first.take_while(|child| child.last >= start) {
            if child.first >= start && child.last < end && child.settled <= self.at() {
                summary.merge(self.input, child.summary(self.input.position));
            } else {
                self.fold(child, start, end, summary);
            }
        }
    }

    fn fold_leaf(&self, leaf: &Leaf, start: i64, end: i64, summary: &mut Summary) {
        let before = |time: i64| leaf.partition_point(self.layout, &|row| row.time() < time);
        for row in leaf.rows(self.layout).take(before(end)).skip(before(start)) {
            if row.has(self.input.position) && row.span().contains(self.at()) {
                summary.add(self.input, row);
            }
        }
    }

    /// `None` if there is no index for this input.
    fn newest_times(&self) -> Option<NewestTimes<'_>> {
        let Root::Large(large) = self.root else { return None };
        let index = large.indexes.of(self.input.position)?;
        let longest =
            self.input.features.iter().rfind(|feature| feature.function == AggregateFunction::Distinct)?;
        Some(index.at(self.layout, self.input, &large.node, self.start(longest), self.at()))
    }

    fn distinct(&self, newest_times: Option<&NewestTimes<'_>>, start: i64) -> usize {
        match self.root {
            Root::Small(leaf) => count_in_leaf(self.layout, self.input, leaf, start, self.at()),
            Root::Large(_) => {
                newest_times.expect("invariant: a large tree has an index for `distinct`").count_since(start)
            }
        }
    }

    fn last_k(&self, feature: &Feature, k: usize) -> Result<Value> {
        let mut latest = Latest::new(self.layout, self.input.position, k, self.start(feature), self.at());
        match self.root {
            Root::Small(leaf) => latest.search_leaf(leaf),
            Root::Large(large) => latest.search_tree(&large.node),
        }
        let rows = latest.rows();
        if rows.len() == 0 {
            return Ok(Value::Null);
        }
        if let Some(position) = self.input.cells.varying {
            let mut lists = ResultColumn::new(&feature.data_type, 1);
            lists.push_list(rows.filter_map(|row| row.varying(position)));
            return Ok(Value::List(lists.finish()?.as_list::<i32>().value(0)));
        }
        let mut items = ResultColumn::new(&self.input.data_type, rows.len());
        rows.filter_map(|row| self.input.word(row))
            .for_each(|(word, word_type)| items.push(word_type.scalar(word)));
        Ok(Value::List(items.finish()?))
    }
}

impl Value {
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
