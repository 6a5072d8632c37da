//! The aggregates of floats whose values `DataFusion` 56 has changed.
//!
//! Each keeps a list of doubles for a group, which is also its state: all values for a median, and a few running ones otherwise.

use std::{cmp::Ordering, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, ListArray},
    compute::cast,
    datatypes::{DataType, Field, FieldRef, Float64Type},
};
use datafusion::{
    common::{DFSchema, ScalarValue},
    error::Result as EngineResult,
    logical_expr::{
        Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, Expr, ExprSchemable, GroupsAccumulator,
        Signature, WindowFunctionDefinition,
        function::{AccumulatorArgs, StateFieldsArgs},
        utils::{AggregateOrderSensitivity, format_state_name},
    },
};

/// What is computed of the values of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(in crate::corrections) enum Summary {
    /// Halves the sum of the two values in the middle. The engine interpolates, which gives 5.345000000000001 for 0.7 and 9.99.
    Median,
    /// `min` or `max` of the first revision: a value replaces the present one if it compares in this way, or if either is NaN.
    Extreme(Ordering),
    /// `corr` of the first revision, from sums of squares.
    Correlation,
}

/// Restores the values of a part, if it is a median of floats.
pub(super) fn restore_median(part: &mut Expr, schema: &DFSchema) {
    let (function, arguments) = match part {
        Expr::AggregateFunction(call) => (&mut call.func, &call.params.args),
        Expr::WindowFunction(call) => {
            let call = &mut **call;
            let WindowFunctionDefinition::AggregateUDF(function) = &mut call.fun else { return };
            (function, &call.params.args)
        }
        _ => return,
    };
    if function.name() == "median" {
        Summary::Median.replace(function, arguments, schema);
    }
}

impl Summary {
    /// Lets this compute the values of a coerced call, if its arguments are floats.
    pub(in crate::corrections) fn replace(
        self,
        function: &mut Arc<AggregateUDF>,
        arguments: &[Expr],
        schema: &DFSchema,
    ) {
        let is_float = |value: &Expr| value.get_type(schema).is_ok_and(|found| found.is_floating());
        if arguments.iter().all(is_float) && function.inner().downcast_ref::<Summarized>().is_none() {
            *function = Arc::new(Summarized { stock: function.clone(), summary: self }.into());
        }
    }

    /// Adds the first and the last argument of a row.
    fn add(self, state: &mut Vec<f64>, x: f64, y: f64) {
        match self {
            Self::Correlation => self.merge(state, &[1.0, x, y, x * y, x * x, y * y]),
            Self::Median | Self::Extreme(_) => self.merge(state, &[x]),
        }
    }

    fn merge(self, state: &mut Vec<f64>, other: &[f64]) {
        match (self, state.as_mut_slice(), other) {
            (Self::Median, ..) | (_, [], _) => state.extend(other),
            (Self::Extreme(wanted), [present], [value]) => {
                if value.partial_cmp(present).is_none_or(|order| order == wanted) {
                    *present = *value;
                }
            }
            (_, sums, _) => sums.iter_mut().zip(other).for_each(|(sum, added)| *sum += added),
        }
    }

    /// `largest` is the largest finite value of the result's type.
    fn result(self, state: &[f64], is_distinct: bool, largest: f64) -> Option<f64> {
        match (self, state) {
            (Self::Median, _) => median(state.to_vec(), is_distinct),
            // The search began with the finite value at the other end.
            (Self::Extreme(Ordering::Greater), &[f64::NEG_INFINITY]) => Some(-largest),
            (Self::Extreme(Ordering::Less), &[f64::INFINITY]) => Some(largest),
            (Self::Extreme(_), _) => state.first().copied(),
            (Self::Correlation, _) => correlation(state.try_into().ok()?),
        }
    }
}

fn median(mut values: Vec<f64>, is_distinct: bool) -> Option<f64> {
    if is_distinct {
        values.sort_unstable_by(f64::total_cmp);
        values.dedup_by_key(|value| value.to_bits());
    }
    let count = values.len();
    if count == 0 {
        return None;
    }
    let (lower, &mut middle, _) = values.select_nth_unstable_by(count / 2, f64::total_cmp);
    let before = lower.iter().copied().max_by(f64::total_cmp).filter(|_| count.is_multiple_of(2));
    Some(before.map_or(middle, |before| (before + middle) / 2.0))
}

fn correlation([count, x, y, xy, xx, yy]: [f64; 6]) -> Option<f64> {
    if x.is_nan() || y.is_nan() {
        return (x.is_nan() && y.is_nan()).then_some(f64::NAN);
    }
    let (mean_x, mean_y) = (x / count, y / count);
    let spread = ((xx - x * mean_x) * (yy - y * mean_y)).sqrt();
    (count > 1.0 && spread != 0.0).then(|| (xy - x * mean_y) / spread)
}

/// Has the name and the types of `stock`.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Summarized {
    stock: Arc<AggregateUDF>,
    summary: Summary,
}

impl Summarized {
    fn groups(&self, call: &AccumulatorArgs<'_>) -> Groups {
        let (summary, result_type) = (self.summary, call.return_type().clone());
        Groups { summary, is_distinct: call.is_distinct, result_type, states: Vec::new(), doubles: 0 }
    }
}

impl AggregateUDFImpl for Summarized {
    fn name(&self) -> &str {
        self.stock.name()
    }

    fn signature(&self) -> &Signature {
        self.stock.signature()
    }

    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        self.stock.coerce_types(arguments)
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        self.stock.return_type(arguments)
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        AggregateOrderSensitivity::Insensitive
    }

    fn state_fields(&self, call: StateFieldsArgs<'_>) -> EngineResult<Vec<FieldRef>> {
        let doubles = DataType::new_list(DataType::Float64, true);
        Ok(vec![Arc::new(Field::new(format_state_name(call.name, "doubles"), doubles, true))])
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> EngineResult<Box<dyn Accumulator>> {
        Ok(Box::new(OneGroup(Groups { states: vec![Vec::new()], ..self.groups(&call) })))
    }

    fn groups_accumulator_supported(&self, _: AccumulatorArgs<'_>) -> bool {
        true
    }

    fn create_groups_accumulator(
        &self,
        call: AccumulatorArgs<'_>,
    ) -> EngineResult<Box<dyn GroupsAccumulator>> {
        Ok(Box::new(self.groups(&call)))
    }
}

#[derive(Debug)]
struct Groups {
    summary: Summary,
    is_distinct: bool,
    result_type: DataType,
    states: Vec<Vec<f64>>,
    /// For how many doubles all states have room. The engine asks for the size after each batch, so it is not counted anew.
    doubles: usize,
}

impl Groups {
    fn change(&mut self, group: usize, change: impl FnOnce(Summary, &mut Vec<f64>)) {
        let state = &mut self.states[group];
        self.doubles -= state.capacity();
        change(self.summary, state);
        self.doubles += state.capacity();
    }

    fn take(&mut self, groups: EmitTo) -> Vec<Vec<f64>> {
        let taken = groups.take_needed(&mut self.states);
        self.doubles -= taken.iter().map(Vec::capacity).sum::<usize>();
        taken
    }

    fn results(&self, states: &[Vec<f64>]) -> EngineResult<ArrayRef> {
        let largest = if self.result_type == DataType::Float32 { f32::MAX.into() } else { f64::MAX };
        let results = states.iter().map(|state| self.summary.result(state, self.is_distinct, largest));
        Ok(cast(&results.collect::<Float64Array>(), &self.result_type)?)
    }
}

fn as_lists(states: &[Vec<f64>]) -> ArrayRef {
    let lists = states.iter().map(|state| Some(state.iter().copied().map(Some)));
    Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>(lists))
}

impl GroupsAccumulator for Groups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        group_count: usize,
    ) -> EngineResult<()> {
        self.states.resize(group_count, Vec::new());
        let second = usize::from(self.summary == Summary::Correlation);
        let (xs, ys) = (cast(&values[0], &DataType::Float64)?, cast(&values[second], &DataType::Float64)?);
        let pairs = xs.as_primitive::<Float64Type>().iter().zip(ys.as_primitive::<Float64Type>());
        for (row, (group, pair)) in groups.iter().zip(pairs).enumerate() {
            if let (Some(x), Some(y)) = pair
                && filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
            {
                self.change(*group, |summary, state| summary.add(state, x, y));
            }
        }
        Ok(())
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], group_count: usize) -> EngineResult<()> {
        self.states.resize(group_count, Vec::new());
        let lists = states[0].as_list::<i32>();
        let doubles = lists.values().as_primitive::<Float64Type>().values();
        for (group, [start, end]) in groups.iter().zip(lists.value_offsets().array_windows()) {
            let other = &doubles[*start as usize..*end as usize];
            self.change(*group, |summary, state| summary.merge(state, other));
        }
        Ok(())
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> EngineResult<Vec<ArrayRef>> {
        let rows: Vec<usize> = (0..values[0].len()).collect();
        let mut each_row =
            Self { result_type: self.result_type.clone(), states: Vec::new(), doubles: 0, ..*self };
        each_row.update_batch(values, &rows, filter, rows.len())?;
        each_row.state(EmitTo::All)
    }

    fn state(&mut self, groups: EmitTo) -> EngineResult<Vec<ArrayRef>> {
        Ok(vec![as_lists(&self.take(groups))])
    }

    fn evaluate(&mut self, groups: EmitTo) -> EngineResult<ArrayRef> {
        let states = self.take(groups);
        self.results(&states)
    }

    fn size(&self) -> usize {
        self.states.capacity() * size_of::<Vec<f64>>() + self.doubles * size_of::<f64>()
    }
}

/// The rows of a query without groups, or of a frame.
#[derive(Debug)]
struct OneGroup(Groups);

impl Accumulator for OneGroup {
    fn update_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.0.update_batch(values, &vec![0; values[0].len()], None, 1)
    }

    /// Rows leave a frame in the order in which they entered it.
    fn retract_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.0.states[0].drain(..values[0].len() - values[0].null_count());
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        self.0.summary == Summary::Median
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> EngineResult<()> {
        self.0.merge_batch(states, &vec![0; states[0].len()], 1)
    }

    fn state(&mut self) -> EngineResult<Vec<ScalarValue>> {
        Ok(vec![ScalarValue::try_from_array(&as_lists(&self.0.states), 0)?])
    }

    fn evaluate(&mut self) -> EngineResult<ScalarValue> {
        ScalarValue::try_from_array(&self.0.results(&self.0.states)?, 0)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.size()
    }
}
