//! Where a float meets a decimal, both become floats. This begins with the fourth revision.
//!
//! The engine makes a decimal of both, so it rounds the float to 15 places (a `float32` to 7), and fails for NaN and for large values. A
//! constant that this decimal holds is left to the engine, so that `coalesce(price, 0.5)` stays exact.
//!
//! No function is listed here: the engine is asked which types it wants, and its answer is changed.

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, FieldRef};
use datafusion::{
    common::DFSchema,
    error::Result as EngineResult,
    logical_expr::{
        Expr, ExprSchemable, LogicalPlan, cast,
        expr::{InSubquery, SetComparison},
        expr_schema::cast_subquery,
        lit,
        type_coercion::binary::comparison_coercion,
        when,
    },
};

use super::{
    compared,
    constants::{self, Digits},
    exact_constants::{converted, exact_type, is_long_decimal, refuse_rounded},
    float_literals::SEARCHES,
    long_numbers::{DOUBLE_DIGITS, LongNumber},
    nullif,
};
use crate::corrections::released;

/// One of the values that get a common type.
pub(super) struct Operand {
    pub(super) given: DataType,
    /// Their digits, if it only has constant doubles or is a long number.
    pub(super) constants: Option<Digits>,
    /// Whether it is such a constant itself.
    pub(super) is_literal: bool,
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
        if let Expr::Alias(alias) = value {
            return Self::of(&alias.expr, schema);
        }
        let (given, is_long) = (value.get_type(schema)?, LongNumber::of(value).is_some());
        let constants = (is_long || has_float(&given)).then(|| constants::of_value(value, schema)).flatten();
        Ok(Self { given, constants, is_literal: is_long || value.as_literal().is_some() })
    }

    /// One for each column of a plan.
    pub(super) fn columns(plan: &LogicalPlan) -> Vec<Self> {
        let columns = plan.schema().fields().iter().zip(constants::of_columns(plan));
        columns
            .map(|(field, constants)| Self { given: field.data_type().clone(), constants, is_literal: false })
            .collect()
    }

    pub(super) fn has_float(&self) -> bool {
        has_float(&self.given)
    }

    /// Whether a decimal type keeps its value.
    fn stays_in(&self, decimal: &DataType, usage: Use) -> bool {
        let Some(constants) = self.constants.filter(|digits| !digits.is_rounded) else { return false };
        let (DataType::Decimal128(digits, scale) | DataType::Decimal256(digits, scale)) = *decimal else {
            return false;
        };
        let room = |digits: i16| usize::try_from(digits).unwrap_or_default();
        // A constant that is too large for such a type fails. As doubles, long decimals next to it would equal it.
        let may_fail = usage == Use::Compared && digits == DECIMAL128_MAX_PRECISION;
        constants.places <= room(scale.into())
            && (may_fail || constants.whole <= room(i16::from(digits) - i16::from(scale)))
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

    /// Fails if only constants would make floats of decimals, and digits of one or the other would be lost.
    fn check(&self, operands: &[Operand], usage: Use) -> EngineResult<()> {
        let floats = || operands.iter().filter(|operand| operand.has_float());
        let has_long = operands.iter().any(|operand| has(&operand.given, is_long_decimal));
        let loses_digits = |it: &Operand| match it.constants {
            Some(_) if it.given.is_decimal() => true,
            Some(digits) => {
                let is_long = usage == Use::Returned
                    && (digits.places > DOUBLE_DIGITS || digits.whole > constants::INTEGER.whole);
                let needs_digits = has_long || it.is_literal || usage == Use::Returned;
                // The engine does not convert the items of a list by their digits.
                (digits.is_rounded && needs_digits) || (has_long && (is_long || it.given.is_nested()))
            }
            None => false,
        };
        match !self.decimals.is_empty()
            && floats().all(|it| it.constants.is_some())
            && operands.iter().any(loses_digits)
        {
            true => refuse_rounded(),
            false => Ok(()),
        }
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
        let mut operands = vec![Operand::of(expr, schema)?];
        operands.extend(Operand::columns(&subquery.subquery).into_iter().take(1));
        let is_needed = LongNumber::of(expr).is_some() && operands.iter().any(|it| it.given.is_decimal());
        if let Some(exact) = exact_type(&operands, Use::Compared, is_needed)? {
            **expr = converted(expr, &exact, schema)?;
            *subquery = cast_subquery(subquery.clone(), &exact)?;
        } else if let Some(common) =
            common_type(&operands, comparison_coercion, Use::Compared)?.filter(has_float)
        {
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
        // It is only refused because the result would be a float.
        let is_float = common.map_or(operands[1].constants.is_some_and(|it| !it.is_rounded), |common| {
            common.is_some_and(|it| it.is_floating())
        });
        if operands[0].given.is_decimal() && is_float {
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
) -> EngineResult<Option<DataType>> {
    let Some((first, others)) = operands.split_first() else { return Ok(None) };
    let wanted = others.iter().try_fold(first.given.clone(), |common, next| coercion(&common, &next.given));
    let Some(wanted) = wanted else { return Ok(None) };
    let replacement = Replacement::of(operands.iter().map(|operand| (operand, &wanted)), usage);
    replacement.check(operands, usage)?;
    Ok(Some(replacement.apply(&wanted)))
}

/// Whether a type is a float or contains one.
pub(crate) fn has_float(data_type: &DataType) -> bool {
    has(data_type, DataType::is_floating)
}

pub(super) fn has(data_type: &DataType, is_wanted: fn(&DataType) -> bool) -> bool {
    is_wanted(data_type) || parts(data_type).iter().any(|part| has(part.data_type(), is_wanted))
}

pub(super) fn parts(data_type: &DataType) -> &[FieldRef] {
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
    let Ok(mut coerced) = released::coerce(part.clone(), schema) else { return Ok(()) };
    let wanted: Vec<DataType> = described(&mut coerced.data)?.into_iter().map(|it| it.given).collect();
    let replacement = Replacement::of(operands.iter().zip(&wanted), usage);
    replacement.check(&operands, usage)?;
    for (value, wanted) in chosen(part).into_iter().zip(&wanted) {
        let float = replacement.apply(wanted);
        if float != *wanted {
            *value = std::mem::take(value).cast_to(&float, schema)?;
        }
    }
    Ok(())
}

/// The arguments of a function that has several, or the results of a `CASE`.
pub(super) fn arguments(part: &mut Expr) -> Vec<&mut Expr> {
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
