//! The aggregates of a view, grouped so that those with the same events and values share their work.

use arrow::{array::ArrayRef, row::Rows};
use lineate_segment::versions::sort_keys;
use lineate_types::{Aggregate, AggregateFunction, BucketValue, DataType, DurationUs, EventExpression};

use crate::{Error, Result};

/// Some aggregates, grouped by distinct input and window.
#[derive(Debug, Clone)]
pub struct Windows {
    inputs: Vec<Input>,
    lengths: Vec<DurationUs>,
    outputs: Vec<Output>,
    tie_breakers: TieBreakers,
}

/// The last inputs, by which `last_k` orders the events of one time. Without any, it orders them by rank.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TieBreakers {
    pub(crate) inputs: usize,
}

/// The values that some aggregates are computed from. Its column has one for each event, and is null where an event is skipped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Input {
    /// The value. `None` if events are only counted; the column then has booleans, of which only the nulls matter.
    pub value: Option<EventExpression>,
    /// Events are skipped unless this is true.
    pub filter: Option<EventExpression>,
    /// Events are skipped unless they have all of these values.
    pub bucket: Vec<BucketValue>,
}

/// One of the aggregates.
#[derive(Debug, Clone)]
pub(crate) struct Output {
    pub(crate) function: AggregateFunction,
    /// A position in [`Windows::inputs`].
    pub(crate) input: usize,
    /// A position in [`Windows::lengths`].
    pub(crate) window: usize,
    /// The type of the result.
    pub(crate) data_type: DataType,
}

impl Windows {
    /// Groups aggregates. Results have their order.
    ///
    /// # Errors
    /// A function does not take the type of its value.
    pub fn new(aggregates: &[Aggregate]) -> Result<Self> {
        let mut lengths: Vec<DurationUs> = aggregates.iter().map(|aggregate| aggregate.window).collect();
        lengths.sort_unstable();
        lengths.dedup();
        let (mut inputs, mut outputs) = (Vec::new(), Vec::with_capacity(aggregates.len()));
        for aggregate in aggregates {
            let Aggregate { function, value, filter, bucket, window } = aggregate.clone();
            let input = Input { value, filter, bucket };
            let data_type = function.result_type(input.data_type());
            let data_type = data_type.ok_or_else(|| {
                Error::Mismatch(format!("`{aggregate}` has values of type {}", input.data_type()))
            })?;
            let input = inputs.iter().position(|known| *known == input).unwrap_or_else(|| {
                inputs.push(input);
                inputs.len() - 1
            });
            let window = lengths.partition_point(|length| *length < window);
            outputs.push(Output { function, input, window, data_type });
        }
        Ok(Self { inputs, lengths, outputs, tie_breakers: TieBreakers::default() })
    }

    /// Makes `last_k` order the events of one time by their `ids`, and then by the value of each `last_k` in `of_view`. These become
    /// further inputs. `of_view` has all aggregates of the view, so all its lists have one order, whichever of them are computed.
    #[doc(hidden)]
    #[must_use]
    pub fn with_tie_breakers(mut self, ids: &[EventExpression], of_view: &[Aggregate]) -> Self {
        let is_list = |function| matches!(function, AggregateFunction::LastK { .. });
        if !self.outputs.iter().any(|output| is_list(output.function)) {
            return self;
        }
        let lists = of_view.iter().filter(|aggregate| is_list(aggregate.function));
        for value in ids.iter().chain(lists.filter_map(|aggregate| aggregate.value.as_ref())) {
            let input = Input { value: Some(value.clone()), filter: None, bucket: Vec::new() };
            if !self.inputs.iter().rev().take(self.tie_breakers.inputs).any(|known| *known == input) {
                self.inputs.push(input);
                self.tie_breakers.inputs += 1;
            }
        }
        self
    }

    /// The distinct inputs, in the order of their first aggregates. Any that break ties follow.
    pub fn inputs(&self) -> &[Input] {
        &self.inputs
    }

    /// The distinct lengths of the windows, in ascending order.
    pub fn lengths(&self) -> &[DurationUs] {
        &self.lengths
    }

    /// The length of the longest window.
    pub fn longest(&self) -> DurationUs {
        self.lengths.last().copied().unwrap_or(DurationUs(0))
    }

    /// The inputs without those that break ties.
    pub(crate) fn aggregated_inputs(&self) -> &[Input] {
        self.inputs.split_at(self.inputs.len() - self.tie_breakers.inputs).0
    }

    pub(crate) fn tie_breakers(&self) -> TieBreakers {
        self.tie_breakers
    }

    /// The aggregates, in the order in which they were given.
    pub(crate) fn outputs(&self) -> &[Output] {
        &self.outputs
    }
}

impl TieBreakers {
    /// Returns the bytes by which each row is compared, given a column for each of [`Windows::inputs`].
    pub(crate) fn keys(self, inputs: &[ArrayRef]) -> Result<Option<Rows>> {
        let (_, columns) = inputs.split_at(inputs.len() - self.inputs);
        let keys = (!columns.is_empty()).then(|| sort_keys(columns));
        keys.transpose().map_err(|cause| Error::Mismatch(cause.to_string()))
    }
}

impl Input {
    /// The type of its column.
    pub fn data_type(&self) -> &DataType {
        self.value.as_ref().map_or(&DataType::Bool, |value| &value.data_type)
    }
}
