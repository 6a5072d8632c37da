//! Functions that need another implementation for some arguments. The engine converts the arguments of `ifnull` and `length` to text, and
//! returns the instant of `from_unixtime` without a zone. It gives the tested value of `nvl2` one type with the results.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::{
    common::{DFSchema, ScalarValue, plan_err},
    config::ConfigOptions,
    error::Result as EngineResult,
    functions::{core::coalesce, datetime::to_timestamp::ToTimestampSecondsFunc},
    functions_nested::length::array_length_udf,
    logical_expr::{
        Case, ColumnarValue, Documentation, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs,
        ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
        simplify::{ExprSimplifyResult, SimplifyContext},
        type_coercion::{binary::type_union_coercion, functions::fields_with_udf},
    },
};

use super::exact_constants::is_long_decimal;
use crate::corrections::Rules;

const IFNULL: &str = "nvl";
const NVL2: &str = "nvl2";
const FROM_UNIXTIME: &str = "from_unixtime";

/// Returns the function that statements get in place of one of the engine.
pub(in crate::corrections) fn overloaded(
    stock: Arc<ScalarUDF>,
    config: &ConfigOptions,
    rules: Rules,
) -> Arc<ScalarUDF> {
    let other = match stock.name() {
        IFNULL => coalesce(),
        NVL2 if rules.revision.types_nvl2_by_results() => stock.clone(),
        FROM_UNIXTIME => Arc::new(ToTimestampSecondsFunc::new_with_config(config).into()),
        name if name.starts_with("to_timestamp") => {
            stock.inner().with_updated_config(config).map_or_else(|| stock.clone(), Arc::new)
        }
        _ => return stock,
    };
    Arc::new(Overloaded { stock, other, signature: Signature::user_defined(Volatility::Immutable) }.into())
}

/// Replaces a call by the implementation for its arguments.
pub(super) fn resolve(part: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let Expr::ScalarFunction(call) = part else { return Ok(part) };
    let types =
        || call.args.iter().map(|argument| argument.get_type(schema)).collect::<EngineResult<Vec<_>>>();
    if let Some(function) = call.func.inner().downcast_ref::<Overloaded>()
        && function.name() == IFNULL
    {
        let constants: Vec<_> = call.args.iter().map(Expr::as_literal).collect();
        let given = types()?;
        let types = match function.type_with_text(&given, &constants) {
            Some(common) => vec![common; 2],
            None => function.coerce_types(&given)?,
        };
        let arguments =
            call.args.into_iter().zip(&types).map(|(argument, wanted)| argument.cast_to(wanted, schema));
        return Ok(function.chosen(&types).call(arguments.collect::<EngineResult<_>>()?));
    }
    if let Some(function) = call.func.inner().downcast_ref::<Overloaded>()
        && function.name() == NVL2
    {
        return match (function.tests_apart(&types()?), call.args.as_slice()) {
            (true, [tested, first, second]) => {
                let branch = (tested.clone().is_not_null().into(), first.clone().into());
                Ok(Expr::Case(Case::new(None, vec![branch], Some(second.clone().into()))))
            }
            _ => Ok(function.stock.call(call.args)),
        };
    }
    if call.name() == "character_length" {
        match types()?.as_slice() {
            [DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..)] => {
                return Ok(cast(array_length_udf().call(call.args), DataType::Int32));
            }
            [other] if other.is_nested() => {
                return plan_err!("`length` takes a text or a list; for a map, write `cardinality`");
            }
            _ => {}
        }
    }
    Ok(Expr::ScalarFunction(call))
}

/// Has the name of `stock`, so that columns keep theirs.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Overloaded {
    stock: Arc<ScalarUDF>,
    other: Arc<ScalarUDF>,
    signature: Signature,
}

impl Overloaded {
    /// The type of `ifnull` of a text and a value such as a date: a date for `'2024-01-01'`, and text for `'never'` or a column.
    fn type_with_text(&self, arguments: &[DataType], constants: &[Option<&ScalarValue>]) -> Option<DataType> {
        let position = arguments.iter().position(DataType::is_string).filter(|_| self.name() == IFNULL)?;
        let other = arguments.iter().find(|given| !is_kept(given)).filter(|_| arguments.len() == 2)?;
        let text = constants.get(position).copied().flatten().and_then(|value| value.try_as_str().flatten());
        let fits = |text: &str| ScalarValue::from(text).cast_to(other).is_ok();
        Some(if text.is_some_and(fits) { other.clone() } else { DataType::Utf8 })
    }

    /// Whether the tested value of `nvl2` has no type in common with the results, or one that would change them or not hold it.
    fn tests_apart(&self, arguments: &[DataType]) -> bool {
        let [tested, first, second] = arguments else { return false };
        if self.name() != NVL2 {
            return false;
        }
        let Ok(common) = self.stock.coerce_types(arguments) else { return true };
        match type_union_coercion(first, second) {
            None | Some(DataType::Null) => false,
            Some(results) if tested.is_numeric() && results.is_numeric() => {
                let is_whole = |result: &DataType| result.is_integer() || result.is_null();
                (tested.is_floating() && is_whole(first) && is_whole(second))
                    || (is_long_decimal(tested)
                        && results.is_decimal()
                        && tested != first
                        && tested != second)
            }
            Some(results) => common.first() != Some(&results) || (tested.is_string() && !results.is_string()),
        }
    }

    fn chosen(&self, arguments: &[DataType]) -> &ScalarUDF {
        let is_wrong = match self.stock.name() {
            IFNULL => arguments.len() == 2 && !arguments.iter().all(is_kept),
            FROM_UNIXTIME => arguments.len() == 1,
            _ => true,
        };
        if is_wrong { &self.other } else { &self.stock }
    }
}

impl ScalarUDFImpl for Overloaded {
    fn name(&self) -> &str {
        self.stock.name()
    }

    fn aliases(&self) -> &[String] {
        self.stock.aliases()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.stock.documentation()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        // Their type depends on the text, so `resolve` converts them.
        if self.type_with_text(arguments, &[]).is_some() {
            return Ok(arguments.to_vec());
        }
        if let [tested, first, second] = arguments
            && self.tests_apart(arguments)
        {
            return match type_union_coercion(first, second) {
                Some(common) => Ok(vec![tested.clone(), common.clone(), common]),
                None => plan_err!("the last two values of `nvl2` must have one type; cast one of them"),
            };
        }
        let fields: Vec<FieldRef> =
            arguments.iter().map(|given| Field::new("", given.clone(), true).into()).collect();
        match fields_with_udf(&fields, self.chosen(arguments)) {
            Err(_) if self.name() == IFNULL => plan_err!("`ifnull` and `nvl` take two values of one type"),
            coerced => Ok(types_of(&coerced?)),
        }
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        self.chosen(arguments).return_type(arguments)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let types = types_of(arguments.arg_fields);
        match self.type_with_text(&types, arguments.scalar_arguments) {
            Some(common) => Ok(Arc::new(Field::new(IFNULL, common, true))),
            None => self.chosen(&types).return_field_from_args(arguments),
        }
    }

    /// The arguments of table functions are computed without [`resolve`].
    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> EngineResult<ExprSimplifyResult> {
        self.other.simplify(arguments, context)
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        // For a column of texts, `to_timestamp` returns times without the zone of its return type.
        let promised = arguments.return_field.data_type().clone();
        self.chosen(&types_of(&arguments.arg_fields))
            .inner()
            .invoke_with_args(arguments)?
            .cast_to(&promised, None)
    }
}

/// Whether `ifnull` of the engine keeps a type.
fn is_kept(given: &DataType) -> bool {
    given.is_integer()
        || given.is_floating()
        || given.is_string()
        || matches!(given, DataType::Boolean | DataType::Null)
}

fn types_of(fields: &[FieldRef]) -> Vec<DataType> {
    fields.iter().map(|field| field.data_type().clone()).collect()
}
