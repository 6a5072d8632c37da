//! Rare forms whose released values are plainly wrong. A revision that [corrects](lineate_types::Revision::corrects_rare_forms) them
//! does without this module, and without [`super::subqueries`] and [`super::zeros`].

use std::{cell::Cell, mem, sync::Arc};

use arrow::{
    array::{Array, ArrayData, ArrayRef, AsArray, Int64Array, make_array},
    compute::{cast, take},
    datatypes::{DataType, FieldRef, Int64Type},
};
use datafusion::{
    common::{DFSchema, ScalarValue},
    error::Result as EngineResult,
    logical_expr::{
        ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
        Signature, WindowFrame,
        WindowFrameBound::{Following, Preceding},
        WindowFrameUnits, lit,
        simplify::{ExprSimplifyResult, SimplifyContext},
        sort_properties::{ExprProperties, SortProperties},
    },
};

use super::{EachPart, bins::bins, casts, quotients, vectors};
use crate::corrections::scalar::{kernel::Kernel, replace, varies};

/// Lets `RANGE 1 PRECEDING` over texts, lists or truth values pass as a frame of groups, because coercion refuses it. [`keep`] undoes that.
///
/// The engine cannot subtract the offset, takes that for an overflow, and lets the frame reach the edge of the partition.
pub(in crate::corrections) const HIDE_OFFSETS: EachPart =
    EachPart { name: "hide_offsets", rewrite: hide_offsets };

/// Stands for such an offset.
const HIDDEN_OFFSET: ScalarValue = ScalarValue::UInt64(Some(u64::MAX - 1));

/// The functions that become [`Mistaken`].
const MISTAKEN: [&str; 10] = [
    "array_distance",
    "array_has_all",
    "array_has_any",
    "array_normalize",
    "cosine_distance",
    "date_bin",
    "date_trunc",
    "log",
    "power",
    "regexp_instr",
];

/// Gives a coerced part its mistake. `has_hidden_values` notes whether an earlier part was `nullif` of a list, a map or a struct.
pub(super) fn keep(part: &mut Expr, schema: &DFSchema, has_hidden_values: &Cell<bool>) {
    if let Expr::WindowFunction(call) = part {
        return show_offsets(&mut call.params.window_frame);
    }
    if let Some(quotient) = quotients::with_overflow(part, schema) {
        *part = quotient;
    }
    let Expr::ScalarFunction(call) = part else { return };
    let has_type = |value: &Expr, is_wanted: fn(&DataType) -> bool| {
        value.get_type(schema).is_ok_and(|found| is_wanted(&found))
    };
    let function = call.func.clone();
    match (function.name(), call.args.as_mut_slice()) {
        ("nullif", [value, _]) if has_type(value, DataType::is_nested) => has_hidden_values.set(true),
        ("array_append", [list, item]) | ("array_prepend", [item, list])
            if has_hidden_values.get() && !has_type(item, DataType::is_list) =>
        {
            replace(list, |list| HiddenValues.call(list));
        }
        ("get_field", [whole, names @ ..]) if has_hidden_values.get() => {
            let field = |whole, name: &Expr| function.call(vec![HiddenValues.call(whole), name.clone()]);
            *part = names.iter().fold(mem::take(whole), field);
        }
        ("to_char", [time, format]) if !varies(time) && varies(format) => {
            replace(format, |format| FirstRow.call(format))
        }
        (name, _) if MISTAKEN.contains(&name) && function.inner().downcast_ref::<Mistaken>().is_none() => {
            call.func = Arc::new(Mistaken { stock: function.clone() }.into());
        }
        _ => {}
    }
}

fn hide_offsets(mut part: Expr, schema: &DFSchema) -> Expr {
    if let Expr::WindowFunction(call) = &mut part
        && call.params.window_frame.units == WindowFrameUnits::Range
        && let [order] = call.params.order_by.as_slice()
        && let Ok(key) = order.expr.get_type(schema)
        && (key.is_string() || key.is_list() || matches!(key, DataType::Boolean | DataType::Null))
    {
        let frame = &mut call.params.window_frame;
        for bound in [&mut frame.start_bound, &mut frame.end_bound] {
            if let Preceding(offset) | Following(offset) = bound
                && !offset.is_null()
            {
                (*offset, frame.units) = (HIDDEN_OFFSET, WindowFrameUnits::Groups);
            }
        }
    }
    part
}

fn show_offsets(frame: &mut WindowFrame) {
    for bound in [&mut frame.start_bound, &mut frame.end_bound] {
        if let Preceding(offset) | Following(offset) = bound
            && frame.units != WindowFrameUnits::Rows
            && *offset == HIDDEN_OFFSET
        {
            (*offset, frame.units) = (ScalarValue::from("1"), WindowFrameUnits::Range);
        }
    }
}

/// Shows what was in a list, a map or a struct before `nullif` made it null.
#[derive(Debug, PartialEq, Eq, Hash)]
struct HiddenValues;

impl Kernel for HiddenValues {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(make_array(values.to_data().into_builder().nulls(None).build()?))
    }
}

/// Gives all rows of a batch the value of the first. `to_char` of a constant time only read that format.
#[derive(Debug, PartialEq, Eq, Hash)]
struct FirstRow;

impl Kernel for FirstRow {
    const NAME: &'static str = "as_released";
    const IS_UNNAMED: bool = true;

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        Ok(take(values, &Int64Array::from(vec![0; values.len()]), None)?)
    }
}

/// Has the name and the types of `stock`, but no preimage. So `date_trunc('month', t) = …` still fails for 9999-12-31, instead of
/// becoming a range of `t`.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Mistaken {
    stock: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for Mistaken {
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

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        self.stock.return_field_from_args(arguments)
    }

    fn output_ordering(&self, arguments: &[ExprProperties]) -> EngineResult<SortProperties> {
        match self.name() {
            "date_trunc" => self.stock.output_ordering(arguments),
            _ => Ok(SortProperties::Unordered),
        }
    }

    fn invoke_with_args(&self, mut arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let rows = arguments.number_rows;
        if let Some(compute) = vectors::function(self.name()) {
            let vectors = arguments.args.iter().map(|vectors| vectors.to_array(rows));
            let vectors = vectors.collect::<EngineResult<Vec<_>>>()?;
            let result = self.stock.inner().invoke_with_args(arguments)?.into_array(rows)?;
            return Ok(compute(&vectors, &result)?.into());
        }
        match (self.name(), arguments.args.as_mut_slice()) {
            // If no row of a batch wants an item, a null list counted as an empty one.
            ("array_has_all", [_, wanted])
            | ("array_has_any", [ColumnarValue::Array(_), wanted @ ColumnarValue::Array(_)])
                if wanted.to_array(1)?.to_data().child_data().first().is_some_and(ArrayData::is_empty) =>
            {
                return Ok(ScalarValue::from(self.name() == "array_has_all").into());
            }
            ("date_bin", all) if let Some(starts) = bins(all, rows)? => return Ok(starts.into()),
            ("regexp_instr", [_, _, _, wanted, _, group]) => *wanted = first_for_groups(wanted, group, rows)?,
            _ => {}
        }
        self.stock.inner().invoke_with_args(arguments)
    }

    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> EngineResult<ExprSimplifyResult> {
        let result = self.stock.simplify(arguments, context)?;
        let ExprSimplifyResult::Original(arguments) = &result else { return Ok(result) };
        let cancelled = match (self.name(), arguments.as_slice()) {
            ("log", [number]) => cancel_logarithm(&lit(10.0_f64), number, context)?,
            ("log", [base, number]) => cancel_logarithm(base, number, context)?,
            ("power", [base, exponent]) => cancel_power(base, exponent, context)?,
            _ => None,
        };
        Ok(cancelled.map_or(result, ExprSimplifyResult::Simplified))
    }
}

/// The numbers of the matches that `regexp_instr` takes. It looked for a group in the first match, whichever was wanted.
fn first_for_groups(
    wanted: &ColumnarValue,
    groups: &ColumnarValue,
    rows: usize,
) -> EngineResult<ColumnarValue> {
    let wanted = cast(&wanted.to_array(rows)?, &DataType::Int64)?;
    let groups = cast(&groups.to_array(rows)?, &DataType::Int64)?;
    let pairs = wanted.as_primitive::<Int64Type>().iter().zip(groups.as_primitive::<Int64Type>());
    let taken = pairs.map(|(wanted, group)| if group > Some(0) { wanted.min(Some(1)) } else { wanted });
    Ok(ColumnarValue::Array(Arc::new(taken.collect::<Int64Array>())))
}

/// `log(b, 1)` was 0, `log(b, b)` was 1 and `log(b, power(b, x))` was `x`, for any base that cannot be null.
fn cancel_logarithm(base: &Expr, number: &Expr, context: &SimplifyContext) -> EngineResult<Option<Expr>> {
    let float = context.get_data_type(number)?;
    if !float.is_floating() || context.nullable(base)? {
        return Ok(None);
    }
    let one = ScalarValue::new_one(&float)?;
    Ok(if number.as_literal() == Some(&one) {
        Some(lit(ScalarValue::new_zero(&float)?))
    } else if number == base {
        Some(lit(one))
    } else {
        second_argument(number, "power", base).cloned()
    })
}

/// `power(b, log(b, x))` was `x`, even a negative one.
fn cancel_power(base: &Expr, exponent: &Expr, context: &SimplifyContext) -> EngineResult<Option<Expr>> {
    let Some(number) = second_argument(exponent, "log", base) else { return Ok(None) };
    if context.nullable(base)? {
        return Ok(None);
    }
    let mut double = number.clone().cast_to(&DataType::Float64, context.schema().as_ref())?;
    casts::restore(&mut double, context.schema());
    Ok(Some(double))
}

/// Returns `None` unless a value calls this function with this first argument.
fn second_argument<'e>(value: &'e Expr, function: &str, first: &Expr) -> Option<&'e Expr> {
    let Expr::ScalarFunction(call) = value else { return None };
    let [own, second] = call.args.as_slice() else { return None };
    (call.name() == function && own == first).then_some(second)
}
