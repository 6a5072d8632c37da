//! The functions and operators whose types `DataFusion` 56 has changed. Types are needed while a statement is planned, so these replace those
//! of the engine from the start.

use std::sync::Arc;

use arrow::{
    compute::CastOptions,
    datatypes::{DataType, FieldRef, TimeUnit},
};
use datafusion::{
    common::{plan_err, types::NativeType},
    error::Result as EngineResult,
    logical_expr::{
        Coercion, ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
        ScalarUDFImpl, Signature, TypeSignature, TypeSignatureClass, Volatility, cast,
        planner::{ExprPlanner, PlannerResult},
        preimage::PreimageResult,
        simplify::{ExprSimplifyResult, SimplifyContext},
        type_coercion::binary::type_union_coercion,
    },
};

/// Plans `t AT TIME ZONE 'Asia/Tokyo'` as a cast, whose result has that zone. The corrections of local times build on this form. The engine
/// would return a time without a zone.
#[derive(Debug)]
pub(in crate::corrections) struct ZonesAsCasts;

impl ExprPlanner for ZonesAsCasts {
    fn plan_at_time_zone(&self, operands: Vec<Expr>) -> EngineResult<PlannerResult<Vec<Expr>>> {
        if let [Expr::Literal(zone, _), time] = operands.as_slice()
            && let Some(zone) = zone.try_as_str().flatten()
        {
            let in_zone = DataType::Timestamp(TimeUnit::Nanosecond, Some(zone.into()));
            return Ok(PlannerResult::Planned(cast(time.clone(), in_zone)));
        }
        Ok(PlannerResult::Original(operands))
    }
}

/// Returns the function that statements get in place of one of the engine.
pub(in crate::corrections) fn with_released_types(stock: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let signature = match stock.name() {
        "nvl" => of_ifnull(),
        "log" => of_logarithm(),
        "ceil" | "floor" | "nvl2" => stock.signature().clone(),
        _ => return stock,
    };
    Arc::new(Released { stock, signature }.into())
}

/// Both values get the first of these types that holds them. So a decimal becomes a float, and a date becomes text.
fn of_ifnull() -> Signature {
    use DataType::{
        Boolean, Float32, Float64, Int8, Int16, Int32, Int64, LargeUtf8, UInt8, UInt16, UInt32, UInt64, Utf8,
        Utf8View,
    };
    let integers = [UInt8, UInt16, UInt32, UInt64, Int8, Int16, Int32, Int64];
    let types = [&[Boolean][..], &integers, &[Float32, Float64, Utf8View, Utf8, LargeUtf8]].concat();
    Signature::uniform(2, types, Volatility::Immutable)
}

/// The base and the number each keep their type, so the logarithm of a `float32` has 32 bits with any base.
fn of_logarithm() -> Signature {
    let float = Coercion::new_implicit(
        TypeSignatureClass::Float,
        vec![TypeSignatureClass::Numeric],
        NativeType::Float64,
    );
    let numbers = [Coercion::new_exact(TypeSignatureClass::Decimal), float.clone()];
    let alone = numbers.clone().map(|number| vec![number]);
    let with_base = numbers.map(|number| vec![float.clone(), number]);
    let forms = alone.into_iter().chain(with_base).map(TypeSignature::Coercible);
    Signature::one_of(forms.collect(), Volatility::Immutable)
}

/// Has the name of `stock`, so that columns keep theirs.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Released {
    stock: Arc<ScalarUDF>,
    signature: Signature,
}

impl Released {
    /// Whether this is `ceil` or `floor` of a decimal, whose type the result keeps. The engine drops its places.
    fn keeps_type(&self, argument: &DataType) -> bool {
        matches!(self.name(), "ceil" | "floor") && argument.is_decimal()
    }
}

impl ScalarUDFImpl for Released {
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

    /// Of the functions with such a signature, only `nvl2` takes three values. Its tested value gets one type with its results.
    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        let [tested, first, second] = arguments else { return self.stock.coerce_types(arguments) };
        match type_union_coercion(tested, first).and_then(|common| type_union_coercion(&common, second)) {
            Some(common) => Ok(vec![common; arguments.len()]),
            None => plan_err!("the values of `nvl2` must have one type in this revision; cast them"),
        }
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        match arguments {
            [number] if self.keeps_type(number) => Ok(number.clone()),
            _ => self.stock.return_type(arguments),
        }
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let kept = arguments.arg_fields.first().map(|number| number.data_type().clone());
        let field = self.stock.return_field_from_args(arguments)?;
        Ok(match kept.filter(|number| self.keeps_type(number)) {
            Some(number) => Arc::new(field.as_ref().clone().with_data_type(number)),
            None => field,
        })
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let promised = arguments.return_field.data_type().clone();
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        self.stock.inner().invoke_with_args(arguments)?.cast_to(&promised, Some(&strict))
    }

    fn simplify(&self, arguments: Vec<Expr>, context: &SimplifyContext) -> EngineResult<ExprSimplifyResult> {
        self.stock.simplify(arguments, context)
    }

    /// `floor(x) = 3` becomes a range of `x`, which does not fail for the least decimal of a type.
    fn preimage(
        &self,
        arguments: &[Expr],
        constant: &Expr,
        context: &SimplifyContext,
    ) -> EngineResult<PreimageResult> {
        self.stock.preimage(arguments, constant, context)
    }

    fn is_strict(&self) -> bool {
        self.stock.inner().is_strict()
    }

    fn short_circuits(&self) -> bool {
        self.stock.short_circuits()
    }

    fn conditional_arguments<'a>(&self, arguments: &'a [Expr]) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.stock.conditional_arguments(arguments)
    }
}
