//! `percentile_cont` with all digits. The engine cuts the weight of the two neighbours off after six.

use std::{collections::VecDeque, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, ListArray, RecordBatch},
    datatypes::{Float64Type, Schema},
};
use datafusion::{
    common::{
        ScalarValue,
        types::{NativeType, logical_float64},
    },
    error::Result as EngineResult,
    logical_expr::{
        Accumulator, Coercion, ColumnarValue, Signature, TypeSignatureClass, Volatility,
        function::AccumulatorArgs,
    },
};

use crate::corrections::relational::refused;

/// Decimals become doubles, in all revisions. The engine would keep their type, and cut the result off at their last place.
pub(super) fn signature() -> Signature {
    let number =
        |wanted| Coercion::new_implicit(wanted, vec![TypeSignatureClass::Numeric], NativeType::Float64);
    let arguments =
        vec![number(TypeSignatureClass::Float), number(TypeSignatureClass::Native(logical_float64()))];
    Signature::coercible(arguments, Volatility::Immutable)
        .with_parameter_names(vec!["expr", "percentile"])
        .expect("invariant: each of the two arguments has a name")
}

/// Takes doubles whose NaNs are positive. Its state is a list of them.
#[derive(Debug)]
pub(super) struct Percentile {
    /// In the order in which they leave a frame.
    values: VecDeque<f64>,
    fraction: f64,
    is_descending: bool,
    is_distinct: bool,
}

impl Percentile {
    pub(super) fn new(call: &AccumulatorArgs<'_>) -> EngineResult<Self> {
        let no_rows = RecordBatch::new_empty(Arc::new(Schema::empty()));
        let given = call.exprs.get(1).map(|fraction| fraction.evaluate(&no_rows)).transpose()?;
        let Some(ColumnarValue::Scalar(ScalarValue::Float64(Some(fraction @ 0.0..=1.0)))) = given else {
            return Err(refused("`percentile_cont` takes a constant from 0 to 1"));
        };
        let is_descending = call.order_bys.first().is_some_and(|order| order.options.descending);
        Ok(Self { values: VecDeque::new(), fraction, is_descending, is_distinct: call.is_distinct })
    }

    fn value(&self) -> Option<f64> {
        let order = |a: &f64, b: &f64| if self.is_descending { b.total_cmp(a) } else { a.total_cmp(b) };
        let mut values = Vec::from(self.values.clone());
        if self.is_distinct {
            values.sort_unstable_by(order);
            values.dedup_by_key(|value| value.to_bits());
        }
        let position = self.fraction * values.len().checked_sub(1)? as f64;
        let (_, &mut before, later) = values.select_nth_unstable_by(position as usize, order);
        let weight = position.fract();
        if weight == 0.0 {
            return Some(before);
        }
        let after = later.iter().copied().min_by(order)?;
        let step = after - before;
        Some(if step.is_finite() { before + step * weight } else { before * (1.0 - weight) + after * weight })
    }
}

impl Accumulator for Percentile {
    fn update_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.values.extend(values[0].as_primitive::<Float64Type>().iter().flatten());
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> EngineResult<()> {
        self.values.drain(..values[0].len() - values[0].null_count());
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> EngineResult<ScalarValue> {
        Ok(self.value().into())
    }

    fn state(&mut self) -> EngineResult<Vec<ScalarValue>> {
        let list = ListArray::from_iter_primitive::<Float64Type, _, _>([Some(
            self.values.iter().copied().map(Some),
        )]);
        Ok(vec![ScalarValue::List(Arc::new(list))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> EngineResult<()> {
        states[0].as_list::<i32>().iter().flatten().try_for_each(|values| self.update_batch(&[values]))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<f64>()
    }
}
