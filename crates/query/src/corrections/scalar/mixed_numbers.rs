//! Where a float meets a decimal, both become floats. This begins with the fourth revision.
//!
//! The engine makes a decimal of both, so it rounds the float to 15 places (a `float32` to 7), and fails for NaN and for large values. A
//! constant that this decimal holds is left to the engine, so that `coalesce(price, 0.5)` stays exact.
//!
//! No function is listed here: the engine is asked which types it wants, and its answer is changed.

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, FieldRef};
use datafusion::{
    common::{DFSchema, ScalarValue, tree_node::TreeNodeRewriter},
    error::Result as EngineResult,
    logical_expr::{
        Expr, ExprSchemable, cast,
        expr::{InSubquery, SetComparison},
        expr_schema::cast_subquery,
        lit,
        type_coercion::binary::comparison_coercion,
        when,
    },
    optimizer::analyzer::type_coercion::TypeCoercionRewriter,
};

use super::{compared, decimals::digits_of, float_literals::SEARCHES, nullif};

/// One of the values that get a common type.
pub(super) struct Operand {
    given: DataType,
    /// Its value, if it is a constant double. Null counts as 0.
    constant: Option<f64>,
}

/// What is done with some operands.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// They are only compared. Like a constant, a decimal is rounded to 32 bits beside a `float32`.
    Compared,
    /// They can be in the result, so no digit of a decimal is given up for a `float32`.
    Returned,
}

/// The decimal types to which the engine would convert a float, and the float that takes their place.
struct Replacement {
    decimals: Vec<DataType>,
    float: DataType,
}

impl Operand {
    pub(super) fn of(value: &Expr, schema: &DFSchema) -> EngineResult<Self> {
        Ok(match value {
            Expr::Alias(alias) => Self::of(&alias.expr, schema)?,
            Expr::Literal(ScalarValue::Float64(constant), _) => {
                Self { given: DataType::Float64, constant: Some(constant.unwrap_or_default()) }
            }
            _ => Self::column(value.get_type(schema)?),
        })
    }

    pub(super) fn column(given: DataType) -> Self {
        Self { given, constant: None }
    }

    pub(super) fn has_float(&self) -> bool {
        has_float(&self.given)
    }

    /// Whether a decimal type keeps its value.
    fn stays_in(&self, decimal: &DataType, usage: Use) -> bool {
        let Some(constant) = self.constant.filter(|constant| constant.is_finite()) else { return false };
        let (DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale)) = *decimal else {
            return false;
        };
        let text = digits_of(constant.abs());
        let (whole, fraction) = text.split_once('.').unwrap_or((text.as_str(), ""));
        let room = |digits: i16| usize::try_from(digits).unwrap_or_default();
        // A constant that is too large for such a type fails. As doubles, long decimals next to it would equal it.
        let may_fail = usage == Use::Compared && digits == DECIMAL128_MAX_PRECISION;
        fraction.len() <= room(scale.into())
            && (may_fail || whole.len() <= room(i16::from(digits) - i16::from(scale)))
    }
}

impl Replacement {
    /// Takes each operand with the type that the engine wants for it.
    fn of<'o>(operands: impl Iterator<Item = (&'o Operand, &'o DataType)>, usage: Use) -> Self {
        let (mut decimals, mut is_double) = (Vec::new(), usage == Use::Returned);
        for (operand, wanted) in operands.filter(|(operand, wanted)| !operand.stays_in(wanted, usage)) {
            let mut open = vec![(&operand.given, wanted)];
            while let Some((given, wanted)) = open.pop() {
                if given.is_floating() && wanted.is_decimal() && !decimals.contains(wanted) {
                    decimals.push(wanted.clone());
                }
                is_double |= *given == DataType::Float64 && wanted.is_decimal();
                for (position, part) in parts(given).iter().enumerate() {
                    let others = parts(wanted);
                    let other = others.iter().find(|other| other.name() == part.name());
                    open.extend(other.or(others.get(position)).map(|to| (part.data_type(), to.data_type())));
                }
            }
        }
        Self { decimals, float: if is_double { DataType::Float64 } else { DataType::Float32 } }
    }

    fn apply(&self, wanted: &DataType) -> DataType {
        let field = |part: &FieldRef| {
            FieldRef::new(part.as_ref().clone().with_data_type(self.apply(part.data_type())))
        };
        match wanted {
            DataType::List(item) => DataType::List(field(item)),
            DataType::LargeList(item) => DataType::LargeList(field(item)),
            DataType::FixedSizeList(item, length) => DataType::FixedSizeList(field(item), *length),
            DataType::Map(entries, is_sorted) => DataType::Map(field(entries), *is_sorted),
            DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
            _ if self.decimals.contains(wanted) => self.float.clone(),
            _ => wanted.clone(),
        }
    }
}

/// Converts the operands of a part that is not coerced yet, if a float meets a decimal among them.
pub(super) fn as_floats(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    if let Expr::InSubquery(InSubquery { expr, subquery, .. })
    | Expr::SetComparison(SetComparison { expr, subquery, .. }) = &mut part
    {
        let rows = Operand::column(subquery.subquery.schema().field(0).data_type().clone());
        let operands = [Operand::of(expr, schema)?, rows];
        if let Some(common) = common_type(&operands, comparison_coercion, Use::Compared).filter(has_float) {
            **expr = std::mem::take(expr.as_mut()).cast_to(&common, schema)?;
            *subquery = cast_subquery(subquery.clone(), &common)?;
        }
        return Ok(part);
    }
    if let Expr::ScalarFunction(call) = &mut part
        && call.name() == "nullif"
        && let [first, second] = call.args.as_slice()
    {
        let operands = [Operand::of(first, schema)?, Operand::of(second, schema)?];
        let common = common_type(&operands, comparison_coercion, Use::Returned);
        if operands[0].given.is_decimal() && common.is_some_and(|common| common.is_floating()) {
            return Ok(nullif::of_decimal(std::mem::take(&mut call.args)));
        }
    }
    // Before the conversion, so that the tested value has no say in it, and again for the type that it has chosen.
    let mut part = only_tested(part, schema)?;
    convert(&mut part, compared, Use::Compared, schema)?;
    let usage = match &part {
        Expr::ScalarFunction(call) if SEARCHES.contains(&call.name()) => {
            let is_float = call
                .args
                .first()
                .is_some_and(|first| first.get_type(schema).is_ok_and(|found| has_float(&found)));
            let returns_first = call.name() == "nullif" || call.name().starts_with("array_remove");
            if is_float || !returns_first { Use::Compared } else { Use::Returned }
        }
        _ => Use::Returned,
    };
    convert(&mut part, arguments, usage, schema)?;
    only_tested(part, schema)
}

/// The type that holds all operands. `coercion` is the rule of the engine for two of them.
pub(super) fn common_type(
    operands: &[Operand],
    coercion: fn(&DataType, &DataType) -> Option<DataType>,
    usage: Use,
) -> Option<DataType> {
    let (first, others) = operands.split_first()?;
    let wanted =
        others.iter().try_fold(first.given.clone(), |common, next| coercion(&common, &next.given))?;
    Some(Replacement::of(operands.iter().map(|operand| (operand, &wanted)), usage).apply(&wanted))
}

/// Whether a type is a float or contains one.
pub(crate) fn has_float(data_type: &DataType) -> bool {
    has(data_type, DataType::is_floating)
}

pub(super) fn has(data_type: &DataType, is_wanted: fn(&DataType) -> bool) -> bool {
    is_wanted(data_type) || parts(data_type).iter().any(|part| has(part.data_type(), is_wanted))
}

fn parts(data_type: &DataType) -> &[FieldRef] {
    match data_type {
        DataType::List(part)
        | DataType::LargeList(part)
        | DataType::FixedSizeList(part, _)
        | DataType::Map(part, _) => std::slice::from_ref(part),
        DataType::Struct(fields) => fields,
        _ => &[],
    }
}

/// Converts some operands of a part. `chosen` picks them.
fn convert(
    part: &mut Expr,
    chosen: fn(&mut Expr) -> Vec<&mut Expr>,
    usage: Use,
    schema: &DFSchema,
) -> EngineResult<()> {
    let described = |part: &mut Expr| -> EngineResult<Vec<Operand>> {
        chosen(part).into_iter().map(|value| Operand::of(value, schema)).collect()
    };
    // The engine reports types that do not fit.
    let Ok(operands) = described(part) else { return Ok(()) };
    let any = |is_wanted| operands.iter().any(|operand| has(&operand.given, is_wanted));
    // A `uint64` and a signed integer make a decimal.
    if !any(DataType::is_floating) || !any(|found| found.is_decimal() || *found == DataType::UInt64) {
        return Ok(());
    }
    let Ok(mut coerced) = TypeCoercionRewriter::new(schema).f_up(part.clone()) else { return Ok(()) };
    let wanted: Vec<DataType> = described(&mut coerced.data)?.into_iter().map(|it| it.given).collect();
    let replacement = Replacement::of(operands.iter().zip(&wanted), usage);
    for (value, wanted) in chosen(part).into_iter().zip(&wanted) {
        let float = replacement.apply(wanted);
        if float != *wanted {
            *value = std::mem::take(value).cast_to(&float, schema)?;
        }
    }
    Ok(())
}

/// The arguments of a function that has several, or the results of a `CASE`.
fn arguments(part: &mut Expr) -> Vec<&mut Expr> {
    match part {
        Expr::ScalarFunction(call) if call.args.len() > 1 => {
            let tested = usize::from(call.name() == "nvl2");
            call.args.iter_mut().skip(tested).collect()
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| then).chain(&mut case.else_expr);
            results.map(AsMut::as_mut).collect()
        }
        _ => Vec::new(),
    }
}

/// The engine gives the first argument of `nvl2` a common type with the others, although it only matters whether it is null.
fn only_tested(mut part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    if let Expr::ScalarFunction(call) = &mut part
        && call.name() == "nvl2"
        && let [tested, first, second] = call.args.as_mut_slice()
    {
        let types = [tested.get_type(schema)?, first.get_type(schema)?, second.get_type(schema)?];
        let is_exact = |found: &DataType| found.is_decimal() || *found == DataType::UInt64;
        if types.iter().any(DataType::is_floating) && types.iter().any(is_exact) {
            let like = if types[1].is_null() { &types[2] } else { &types[1] };
            let mark = when(std::mem::take(tested).is_not_null(), lit(0_i64)).end()?;
            *tested = if like.is_null() { mark } else { cast(mark, like.clone()) };
        }
    }
    Ok(part)
}
