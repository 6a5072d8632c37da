//! Arithmetic that is computed with fractions, as a function of the engine.

use std::sync::{Arc, LazyLock};

use arrow::{
    array::{Array, ArrayRef, AsArray, BinaryBuilder, Float64Array, StringArray},
    compute,
    datatypes::{
        DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Decimal256Type, Field, FieldRef, Float64Type,
    },
};
use datafusion::{
    common::{DFSchema, ScalarValue},
    error::Result as EngineResult,
    logical_expr::{
        ColumnarValue, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
        ScalarUDFImpl, Signature, Volatility, binary_expr, cast, lit,
    },
};

use super::fraction::{Fraction, Rounding};
use crate::corrections::scalar::{arithmetic::WHOLE_DECIMAL, constants::Digits, kernel::ANY};

static WITHOUT_INPUTS: LazyLock<Signature> = LazyLock::new(|| Signature::nullary(Volatility::Immutable));

/// Takes its operands from a stack, and puts its result there.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// The next input.
    Input,
    Constant(Fraction),
    Operator(Operator),
    Negate,
    Abs,
    /// Its second operand is the number of places.
    Round(Rounding),
}

/// A value that can be computed exactly. It is null if an input is.
#[derive(Clone)]
pub(super) struct Formula {
    steps: Vec<Step>,
    /// Integers, decimals, [keys](Output::Key), and doubles that are written numbers.
    inputs: Vec<Expr>,
    /// Whether it has arithmetic, also in a key or a constant. If it only chooses among numbers, other corrections keep their digits.
    pub(super) computes: bool,
}

/// The form in which a formula returns its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Output {
    /// Bytes that compare as the numbers do. They also take a number through a `CASE` or a subquery.
    Key,
    /// The nearest double. If it stands for a constant, it has the digits of that, which decide its type beside a decimal.
    Double(Option<Digits>),
    /// A text with so many places, for a cast.
    Text(u8),
}

impl Formula {
    pub(super) fn input(value: Expr) -> Self {
        Self { steps: vec![Step::Input], inputs: vec![value], computes: false }
    }

    /// An input that has the keys of other formulas.
    pub(super) fn of_keys(keys: Expr, computes: bool) -> Self {
        Self { computes, ..Self::input(keys) }
    }

    pub(super) fn constant(number: Fraction) -> Self {
        Self { steps: vec![Step::Constant(number)], inputs: Vec::new(), computes: false }
    }

    /// The formula and the output of a part that [`Self::call`] has made.
    pub(super) fn of_call(part: &Expr) -> Option<(Self, Output)> {
        let Expr::ScalarFunction(call) = part else { return None };
        let Computation { steps, output } = call.func.inner().downcast_ref()?;
        Some((Self { steps: steps.clone(), inputs: call.args.clone(), computes: true }, *output))
    }

    pub(super) fn as_constant(&self) -> Option<&Fraction> {
        if let [Step::Constant(number)] = self.steps.as_slice() { Some(number) } else { None }
    }

    /// The first of its constants that has a fraction, as digits.
    pub(super) fn written_number(&self) -> Option<String> {
        self.steps.iter().find_map(|step| {
            let Step::Constant(number) = step else { return None };
            let (_, places) =
                number.to_decimal(DECIMAL128_MAX_PRECISION).filter(|(_, places)| *places > 0)?;
            Some(number.to_text(places))
        })
    }

    /// The most places of its value, if its last step rounds to a constant number of them.
    pub(super) fn rounded_places(&self) -> Option<usize> {
        let [.., Step::Constant(count), Step::Round(_)] = self.steps.as_slice() else { return None };
        usize::try_from(count.to_decimal(0)?.0.max(0)).ok()
    }

    /// Applies a step to this operand, and to a second one if it takes two.
    pub(super) fn then(mut self, step: Step, second: Option<Self>) -> Self {
        // As a product, `price / 2.0` can be computed with decimals.
        if step == Step::Operator(Operator::Divide)
            && let Some(factor) = second.as_ref().and_then(Self::as_constant).and_then(Fraction::reciprocal)
        {
            return self.then(Step::Operator(Operator::Multiply), Some(Self::constant(factor)));
        }
        if let Some(second) = second {
            self.steps.extend(second.steps);
            self.inputs.extend(second.inputs);
        }
        self.steps.push(step);
        let value = self.inputs.is_empty().then(|| evaluate(&self.steps, &[], 0, &mut Vec::new())).flatten();
        Self { computes: true, ..value.map_or(self, Self::constant) }
    }

    pub(super) fn call(self, output: Output) -> Expr {
        ScalarUDF::new_from_impl(Computation { steps: self.steps, output }).call(self.inputs)
    }

    /// The same value in the engine's own decimals, if their types show that these hold each intermediate result. They are faster, and a
    /// scan understands their comparison with a constant.
    pub(super) fn as_decimal(&self, schema: &DFSchema) -> Option<Expr> {
        let (mut stack, mut inputs) = (Vec::new(), self.inputs.iter());
        for step in &self.steps {
            let value = match step {
                Step::Input => {
                    let input = inputs.next()?.clone();
                    match input.get_type(schema).ok()? {
                        DataType::Decimal128(_, 0..) => input,
                        other if other.is_integer() || other.is_null() => cast(input, WHOLE_DECIMAL),
                        _ => return None,
                    }
                }
                Step::Constant(number) => {
                    let (digits, places) = number.to_decimal(DECIMAL128_MAX_PRECISION)?;
                    let length =
                        u8::try_from(digits.unsigned_abs().checked_ilog10().unwrap_or(0) + 1).ok()?;
                    let precision = Some(length.max(places)).filter(|it| *it <= DECIMAL128_MAX_PRECISION)?;
                    lit(ScalarValue::Decimal128(Some(digits), precision, i8::try_from(places).ok()?))
                }
                Step::Operator(operator @ (Operator::Plus | Operator::Minus | Operator::Multiply)) => {
                    let (right, left) = (stack.pop()?, stack.pop()?);
                    let result = binary_expr(left, *operator, right);
                    // The engine also gives the most digits to a result that needs more.
                    let fits = matches!(
                        result.get_type(schema),
                        Ok(DataType::Decimal128(..DECIMAL128_MAX_PRECISION, _))
                    );
                    fits.then_some(result)?
                }
                Step::Negate => Expr::Negative(Box::new(stack.pop()?)),
                Step::Operator(_) | Step::Abs | Step::Round(_) => return None,
            };
            stack.push(value);
        }
        stack.pop()
    }
}

/// The value of some steps in one row. `None` for null.
fn evaluate(steps: &[Step], inputs: &[ArrayRef], row: usize, stack: &mut Vec<Fraction>) -> Option<Fraction> {
    let mut inputs = inputs.iter();
    stack.clear();
    for step in steps {
        let value = match step {
            Step::Input => number_in(inputs.next()?, row)?,
            Step::Constant(number) => number.clone(),
            Step::Negate => stack.pop()?.negated(),
            Step::Abs => stack.pop()?.abs(),
            Step::Operator(operator) => {
                let right = stack.pop()?;
                stack.pop()?.combined(*operator, &right)
            }
            Step::Round(rounding) => {
                let places = stack.pop()?;
                stack.pop()?.rounded(*rounding, &places)
            }
        };
        stack.push(value);
    }
    stack.pop()
}

/// Converts an input to one of the types of [`number_in`].
fn readable(input: &ColumnarValue, rows: usize) -> EngineResult<ArrayRef> {
    let values = input.to_array(rows)?;
    Ok(match *values.data_type() {
        DataType::Decimal128(..) | DataType::Decimal256(..) | DataType::Float64 | DataType::Binary => values,
        DataType::Decimal32(digits, scale) | DataType::Decimal64(digits, scale) => {
            compute::cast(&values, &DataType::Decimal128(digits, scale))?
        }
        DataType::BinaryView | DataType::LargeBinary => compute::cast(&values, &DataType::Binary)?,
        _ => compute::cast(&values, &WHOLE_DECIMAL)?,
    })
}

fn number_in(values: &ArrayRef, row: usize) -> Option<Fraction> {
    match *values.data_type() {
        _ if values.is_null(row) => None,
        DataType::Decimal128(_, scale) => {
            Some(Fraction::of_decimal(values.as_primitive::<Decimal128Type>().value(row), scale))
        }
        DataType::Decimal256(_, scale) => {
            let digits = values.as_primitive::<Decimal256Type>().value(row);
            Some(Fraction::of_wide_decimal(&digits.to_le_bytes(), scale))
        }
        DataType::Float64 => Some(Fraction::of_double(values.as_primitive::<Float64Type>().value(row))),
        _ => Fraction::of_key(values.as_binary::<i32>().value(row)),
    }
}

/// A function whose arguments are the inputs of a formula. It fails for no value.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Computation {
    steps: Vec<Step>,
    output: Output,
}

impl ScalarUDFImpl for Computation {
    fn name(&self) -> &str {
        "exact_arithmetic"
    }

    fn signature(&self) -> &Signature {
        if self.steps.contains(&Step::Input) { &ANY } else { &WITHOUT_INPUTS }
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(match self.output {
            Output::Key => DataType::Binary,
            Output::Double(_) => DataType::Float64,
            Output::Text(_) => DataType::Utf8,
        })
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let is_nullable = arguments.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(self.name(), self.return_type(&[])?, is_nullable)))
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let is_scalar = arguments.args.iter().all(|input| matches!(input, ColumnarValue::Scalar(_)));
        let rows = if is_scalar { 1 } else { arguments.number_rows };
        let inputs =
            arguments.args.iter().map(|input| readable(input, rows)).collect::<EngineResult<Vec<_>>>()?;
        let mut stack = Vec::new();
        let numbers = (0..rows).map(|row| evaluate(&self.steps, &inputs, row, &mut stack));
        let values: ArrayRef = match self.output {
            Output::Double(_) => Arc::new(numbers.map(|it| Some(it?.to_double())).collect::<Float64Array>()),
            Output::Text(places) => {
                Arc::new(numbers.map(|it| Some(it?.to_text(places))).collect::<StringArray>())
            }
            Output::Key => {
                let (mut keys, mut key) = (BinaryBuilder::with_capacity(rows, 0), Vec::new());
                for number in numbers {
                    key.clear();
                    keys.append_option(number.map(|number| number.write_key(&mut key)).and(Some(&key)));
                }
                Arc::new(keys.finish())
            }
        };
        Ok(if is_scalar { ScalarValue::try_from_array(&values, 0)?.into() } else { values.into() })
    }
}
