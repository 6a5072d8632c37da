//! The aggregates of a view, grouped so that those with the same events and values share their work.

use std::sync::Arc;

use arrow::{array::ArrayRef, row::Rows};
use lineate_segment::versions::sort_keys;
use lineate_types::{
    Aggregate, AggregateFunction, BucketValue, DataType, DurationUs, EventExpression, TimestampUs,
};

use crate::{Error, Result, exact::Decay, window::Window};

/// Some aggregates, grouped by distinct input and window.
#[derive(Debug, Clone)]
pub struct Windows {
    inputs: Vec<Input>,
    /// One for each input but those that break ties.
    treatments: Vec<Treatment>,
    lengths: Vec<DurationUs>,
    horizon: DurationUs,
    outputs: Vec<Output>,
    tie_breakers: TieBreakers,
}

/// What all aggregates of an input have in common beside its values. Aggregates that differ in this share no state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Treatment {
    pub(crate) decay: Option<Decay>,
    /// Whether their windows have no start.
    pub(crate) is_lifetime: bool,
    /// For lists that keep nulls, the position of an input with the same filters and no value. That one says which events are skipped,
    /// and may have no aggregates of its own.
    pub(crate) events_input: Option<usize>,
    pub(crate) grouping: Option<Grouping>,
}

/// How aggregates with `by` find the group of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Grouping {
    /// The position of an input with the same filters and the values of `by`. It may have no aggregates of its own.
    pub(crate) input: usize,
    /// Whether the aggregates are `count: "*"`, which only counts the values of that input.
    pub(crate) counts_events: bool,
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
    pub(crate) window: Window,
    /// The type of the result.
    pub(crate) data_type: DataType,
    /// The type that the function returns. With `by`, the result is a map of it.
    pub(crate) function_type: DataType,
    /// The aggregate in one line, for errors.
    pub(crate) summary: Arc<str>,
}

impl Windows {
    /// Groups aggregates. Results have their order.
    ///
    /// # Errors
    /// A function does not take the type of its value, or its window.
    pub fn new(aggregates: &[Aggregate]) -> Result<Self> {
        let mut lengths: Vec<DurationUs> = aggregates.iter().map(|aggregate| aggregate.window).collect();
        lengths.sort_unstable();
        lengths.dedup();
        let (mut treated, mut outputs) = (Vec::new(), Vec::with_capacity(aggregates.len()));
        for aggregate in aggregates {
            let Aggregate { function, value, filter, bucket, by, .. } = aggregate.clone();
            let input = Input { value, filter, bucket };
            let function_type = function.result_type(input.data_type()).ok_or_else(|| {
                Error::Mismatch(format!("`{aggregate}` has values of type {}", input.data_type()))
            })?;
            let window = Window::of(aggregate);
            if window.bounds.offset.0 < 0 || !is_in_bounds(function, window) {
                return Err(Error::Mismatch(format!(
                    "`{aggregate}` has a window that its function does not take"
                )));
            }
            let mut treatment = Treatment {
                decay: Decay::of(function),
                is_lifetime: window.is_lifetime,
                events_input: None,
                grouping: None,
            };
            if aggregate.keeps_nulls.is_some() && matches!(function, AggregateFunction::LastK { .. }) {
                let events = Input { value: None, ..input.clone() };
                treatment.events_input = Some(position_in(&mut treated, (events, treatment)));
            }
            let mut data_type = function_type.clone();
            if let Some(by) = by {
                let has_keys = AggregateFunction::Mode.result_type(&by.data_type).is_some();
                if !has_keys || !function.takes_groups() || window.is_lifetime {
                    return Err(Error::Mismatch(format!("`{aggregate}` cannot have these groups")));
                }
                let keys = position_in(&mut treated, (Input { value: Some(by), ..input.clone() }, treatment));
                treatment.grouping = Some(Grouping { input: keys, counts_events: input.value.is_none() });
                data_type = DataType::Map(Box::new(data_type));
            }
            let input = position_in(&mut treated, (input, treatment));
            // It names no column, because a project that only has a share of the view can get the error.
            let summary = Arc::from(format!("{} over {}", aggregate.function.as_str(), aggregate.window));
            outputs.push(Output { function, input, window, data_type, function_type, summary });
        }
        let (inputs, treatments) = treated.into_iter().unzip();
        let horizon = aggregates.iter().map(Aggregate::horizon).max().unwrap_or(DurationUs(0));
        Ok(Self { inputs, treatments, lengths, horizon, outputs, tie_breakers: TieBreakers::default() })
    }

    /// Makes errors name the feature of each aggregate.
    #[must_use]
    pub fn with_names(mut self, names: impl Iterator<Item = String>) -> Self {
        for (output, name) in self.outputs.iter_mut().zip(names) {
            output.summary = Arc::from(format!("feature {name} ({})", output.summary));
        }
        self
    }

    /// Makes `last_k` order the events of one time by their `ids`, and then by the value of each `last_k` in `of_view`. These become
    /// further inputs. `of_view` has all aggregates of the view, so all its lists have one order, whichever of them are computed.
    #[must_use]
    pub fn with_tie_breakers(mut self, ids: &[EventExpression], of_view: &[Aggregate]) -> Self {
        if !self.depends_on_order() {
            return self;
        }
        let lists = of_view.iter().filter(|aggregate| aggregate.function.is_last_k());
        for value in ids.iter().chain(lists.filter_map(|aggregate| aggregate.value.as_ref())) {
            let input = Input { value: Some(value.clone()), filter: None, bucket: Vec::new() };
            if !self.inputs.iter().rev().take(self.tie_breakers.inputs).any(|known| *known == input) {
                self.inputs.push(input);
                self.tie_breakers.inputs += 1;
            }
        }
        self
    }

    /// The inputs, in the order of their first aggregates. Any that break ties follow. One can occur again for aggregates that decay,
    /// that keep nulls, that have `by`, or whose windows have no start.
    pub fn inputs(&self) -> &[Input] {
        &self.inputs
    }

    /// The distinct lengths of the windows, in ascending order.
    pub fn lengths(&self) -> &[DurationUs] {
        &self.lengths
    }

    /// The length of the longest window, with its offset and step. It is the greatest duration if a window has no start.
    pub fn longest(&self) -> DurationUs {
        self.outputs.iter().map(|output| output.window.reach()).max().unwrap_or(DurationUs(0))
    }

    /// Whether a result depends on the order of events with the same time.
    pub fn depends_on_order(&self) -> bool {
        self.outputs.iter().any(|output| output.function.is_last_k())
    }

    /// Whether a window has no start.
    pub fn has_lifetime(&self) -> bool {
        self.treatments.iter().any(|treatment| treatment.is_lifetime)
    }

    /// The earliest event time in any window at a time.
    pub fn earliest(&self, at: TimestampUs) -> TimestampUs {
        self.outputs.iter().map(|output| output.window.start(at.0)).min().map_or(at, TimestampUs)
    }

    /// The greatest [`Aggregate::horizon`].
    pub fn horizon(&self) -> DurationUs {
        self.horizon
    }

    pub(crate) fn treatment(&self, input: usize) -> Treatment {
        *self.treatments.get(input).expect("invariant: callers pass the position of an aggregated input")
    }

    /// The groupings by the values of an input.
    pub(crate) fn groupings_by(&self, input: usize) -> impl Iterator<Item = Grouping> {
        self.treatments
            .iter()
            .filter_map(|treatment| treatment.grouping)
            .filter(move |grouping| grouping.input == input)
    }

    /// The aggregates of an input with their positions, in the order of their windows.
    pub(crate) fn outputs_of(&self, input: usize) -> Vec<(usize, &Output)> {
        let mut outputs: Vec<_> =
            self.outputs.iter().enumerate().filter(|(_, output)| output.input == input).collect();
        outputs.sort_by_key(|(_, output)| output.window);
        outputs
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

impl Treatment {
    /// Returns the column that is null where an event is skipped, given that of the input and one for each of [`Windows::inputs`].
    pub(crate) fn events<'c>(self, own: &'c ArrayRef, inputs: &'c [ArrayRef]) -> &'c ArrayRef {
        self.events_input.and_then(|position| inputs.get(position)).unwrap_or(own)
    }
}

impl TieBreakers {
    /// Returns their columns, given one for each of [`Windows::inputs`].
    pub(crate) fn columns(self, inputs: &[ArrayRef]) -> &[ArrayRef] {
        inputs.split_at(inputs.len() - self.inputs).1
    }

    /// Returns the bytes by which each row is compared, given a column for each of [`Windows::inputs`].
    pub(crate) fn keys(self, inputs: &[ArrayRef]) -> Result<Option<Rows>> {
        let columns = self.columns(inputs);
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

/// Returns the position of an input, which is added if it is new.
fn position_in(treated: &mut Vec<(Input, Treatment)>, wanted: (Input, Treatment)) -> usize {
    treated.iter().position(|known| *known == wanted).unwrap_or_else(|| {
        treated.push(wanted);
        treated.len() - 1
    })
}

/// Whether the state of a function is bounded for a window, which summaries and decayed sums rely on.
fn is_in_bounds(function: AggregateFunction, window: Window) -> bool {
    match function.half_life() {
        _ if window.is_lifetime => function.takes_lifetime(),
        Some(DurationUs(half_life)) => {
            let longest = window.length.0.saturating_add(window.bounds.leeway().0);
            half_life > 0 && longest <= half_life.saturating_mul(AggregateFunction::HALF_LIVES)
        }
        None => true,
    }
}
