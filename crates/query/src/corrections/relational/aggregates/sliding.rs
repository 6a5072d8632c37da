//! Accumulators for frames whose start moves. Rows leave a frame in the order in which they entered it.
//!
//! The engine subtracts a row that leaves. That does not undo the rounding that the row caused, nor a NaN.

use std::{collections::HashMap, fmt::Debug};

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::{DataType, Float64Type},
};
use datafusion::{
    common::{ScalarValue, internal_err},
    error::Result as EngineResult,
    logical_expr::{Accumulator, AggregateUDF, function::AccumulatorArgs},
};

use super::moments::{Moments, Statistic, statistic};

pub(super) fn accumulator(
    stock: &AggregateUDF,
    call: AccumulatorArgs<'_>,
) -> EngineResult<Box<dyn Accumulator>> {
    let has_floats = call.expr_fields.iter().all(|field| field.data_type() == &DataType::Float64);
    if let Some(statistic) = statistic(stock.name()).filter(|_| has_floats && !call.is_distinct) {
        return Ok(Box::new(Sliding(Floats {
            statistic,
            older: Vec::new(),
            newer: Vec::new(),
            all_newer: None,
        })));
    }
    if has_floats || !matches!(stock.name(), "sum" | "avg" | "bit_xor") {
        return stock.create_sliding_accumulator(call);
    }
    let (null, copies) = (ScalarValue::try_from(call.return_type())?, call.is_distinct.then(HashMap::new));
    let inner = stock.create_sliding_accumulator(AccumulatorArgs { is_distinct: false, ..call })?;
    Ok(Box::new(Sliding(Exact { inner, null, values: 0, copies })))
}

/// Like [`accumulator`], for the first revision.
pub(super) fn in_first_revision(
    stock: &AggregateUDF,
    call: AccumulatorArgs<'_>,
) -> EngineResult<Box<dyn Accumulator>> {
    let is_xor = stock.name() == "bit_xor" && !call.is_distinct;
    let inner = stock.create_sliding_accumulator(call)?;
    Ok(if is_xor { Box::new(Sliding(Toggled(inner))) } else { inner })
}

/// The rows of a frame.
trait Frame: Debug + Send + Sync + 'static {
    fn enter(&mut self, arguments: &[ArrayRef]) -> EngineResult<()>;
    fn leave(&mut self, arguments: &[ArrayRef]) -> EngineResult<()>;
    fn result(&mut self) -> EngineResult<ScalarValue>;
    fn heap_bytes(&self) -> usize;
}

/// A queue of two stacks, so that nothing is subtracted, and each row is merged only twice.
#[derive(Debug)]
struct Floats {
    statistic: Statistic,
    /// The oldest row is last. Each entry summarizes its row and those before it in this list.
    older: Vec<Moments>,
    newer: Vec<(f64, f64)>,
    all_newer: Option<Moments>,
}

impl Frame for Floats {
    fn enter(&mut self, arguments: &[ArrayRef]) -> EngineResult<()> {
        for pair in pairs(arguments) {
            self.all_newer = Some(with_pair(self.all_newer, pair));
            self.newer.push(pair);
        }
        Ok(())
    }

    fn leave(&mut self, arguments: &[ArrayRef]) -> EngineResult<()> {
        for _ in pairs(arguments) {
            if self.older.is_empty() {
                self.all_newer = None;
                for pair in self.newer.drain(..).rev() {
                    self.older.push(with_pair(self.older.last().copied(), pair));
                }
            }
            self.older.pop();
        }
        Ok(())
    }

    fn result(&mut self) -> EngineResult<ScalarValue> {
        let all = self.older.last().copied().into_iter().chain(self.all_newer).reduce(Moments::merge);
        Ok(all.as_ref().and_then(self.statistic).into())
    }

    fn heap_bytes(&self) -> usize {
        self.older.capacity() * size_of::<Moments>() + self.newer.capacity() * size_of::<(f64, f64)>()
    }
}

/// The first and last argument of the rows without nulls.
fn pairs(arguments: &[ArrayRef]) -> impl Iterator<Item = (f64, f64)> {
    let [first, last] = [0, arguments.len() - 1].map(|at| arguments[at].as_primitive::<Float64Type>());
    first.iter().zip(last).filter_map(|(y, x)| y.zip(x))
}

fn with_pair(others: Option<Moments>, (y, x): (f64, f64)) -> Moments {
    others.into_iter().fold(Moments::of(y, x), Moments::merge)
}

/// Integers and decimals, which can be subtracted. This adds `DISTINCT`, and the null of a frame that only has nulls left.
#[derive(Debug)]
struct Exact {
    inner: Box<dyn Accumulator>,
    null: ScalarValue,
    /// How many are not null.
    values: usize,
    /// With `DISTINCT`, how often each value is in the frame.
    copies: Option<HashMap<ScalarValue, usize>>,
}

impl Frame for Exact {
    fn enter(&mut self, arguments: &[ArrayRef]) -> EngineResult<()> {
        let values = &arguments[0];
        self.values += values.len() - values.logical_null_count();
        let Some(copies) = &mut self.copies else { return self.inner.update_batch(arguments) };
        for row in 0..values.len() {
            let count = copies.entry(ScalarValue::try_from_array(values, row)?).or_default();
            *count += 1;
            if *count == 1 {
                self.inner.update_batch(&[values.slice(row, 1)])?;
            }
        }
        Ok(())
    }

    fn leave(&mut self, arguments: &[ArrayRef]) -> EngineResult<()> {
        let values = &arguments[0];
        self.values -= values.len() - values.logical_null_count();
        let Some(copies) = &mut self.copies else { return self.inner.retract_batch(arguments) };
        for row in 0..values.len() {
            let value = ScalarValue::try_from_array(values, row)?;
            if let Some(count @ 2..) = copies.remove(&value) {
                copies.insert(value, count - 1);
            } else {
                self.inner.retract_batch(&[values.slice(row, 1)])?;
            }
        }
        Ok(())
    }

    fn result(&mut self) -> EngineResult<ScalarValue> {
        if self.values == 0 { Ok(self.null.clone()) } else { self.inner.evaluate() }
    }

    fn heap_bytes(&self) -> usize {
        self.inner.size()
            + self.copies.as_ref().map_or(0, HashMap::capacity) * size_of::<(ScalarValue, usize)>()
    }
}

/// `bit_xor` that takes a leaving row like an entering one. So a frame that only has nulls left gives 0.
#[derive(Debug)]
struct Toggled(Box<dyn Accumulator>);

impl Frame for Toggled {
    fn enter(&mut self, arguments: &[ArrayRef]) -> EngineResult<()> {
        self.0.update_batch(arguments)
    }

    fn leave(&mut self, arguments: &[ArrayRef]) -> EngineResult<()> {
        self.0.update_batch(arguments)
    }

    fn result(&mut self) -> EngineResult<ScalarValue> {
        self.0.evaluate()
    }

    fn heap_bytes(&self) -> usize {
        self.0.size()
    }
}

/// A frame as an accumulator.
#[derive(Debug)]
struct Sliding<F>(F);

impl<F: Frame> Accumulator for Sliding<F> {
    fn update_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.0.enter(values)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.0.leave(values)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> EngineResult<ScalarValue> {
        self.0.result()
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.0.heap_bytes()
    }

    fn state(&mut self) -> EngineResult<Vec<ScalarValue>> {
        internal_err!("frames are never merged")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> EngineResult<()> {
        internal_err!("frames are never merged")
    }
}
