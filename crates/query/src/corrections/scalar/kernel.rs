//! The functions that corrections put into plans. Statements cannot call them.

use std::{
    fmt::Debug,
    hash::Hash,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::ArrayRef,
    datatypes::{DataType, Field, FieldRef},
};
use datafusion::{
    common::{ScalarValue, utils::take_function_args},
    error::Result as EngineResult,
    logical_expr::{
        ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
        Volatility,
    },
};

/// The signature of a function whose arguments already have the right types.
pub(in crate::corrections) static ANY: LazyLock<Signature> =
    LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));

/// A function of one value that keeps nulls.
pub(in crate::corrections) trait Kernel:
    Debug + Eq + Hash + Send + Sync + Sized + 'static
{
    /// What `EXPLAIN` calls it.
    const NAME: &'static str;
    /// Whether names of columns leave it out, like a cast. That is needed if it is added before columns get their names.
    const IS_UNNAMED: bool = false;
    /// Whether the optimizer is told that it has no nulls, even if its argument has.
    const IS_NEVER_NULL: bool = false;

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef>;

    fn return_type(&self, argument: &DataType) -> DataType {
        argument.clone()
    }

    /// The kernel that a part calls, if it is of this type.
    fn of(part: &Expr) -> Option<&Self> {
        let Expr::ScalarFunction(call) = part else { return None };
        call.func.inner().downcast_ref::<Function<Self>>().map(|function| &function.0)
    }

    fn call(self, argument: Expr) -> Expr {
        self.function().call(vec![argument])
    }

    fn function(self) -> ScalarUDF {
        ScalarUDF::new_from_impl(Function(self))
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Function<K>(K);

impl<K: Kernel> ScalarUDFImpl for Function<K> {
    fn name(&self) -> &str {
        K::NAME
    }

    fn schema_name(&self, arguments: &[Expr]) -> EngineResult<String> {
        let [argument] = take_function_args(K::NAME, arguments)?;
        let name = argument.schema_name();
        Ok(if K::IS_UNNAMED { name.to_string() } else { format!("{}({name})", K::NAME) })
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn is_strict(&self) -> bool {
        true
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        let [argument] = take_function_args(K::NAME, arguments)?;
        Ok(self.0.return_type(argument))
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let [argument] = take_function_args(K::NAME, arguments.arg_fields)?;
        let field = Field::new(
            K::NAME,
            self.0.return_type(argument.data_type()),
            argument.is_nullable() && !K::IS_NEVER_NULL,
        );
        Ok(Arc::new(field.with_metadata(argument.metadata().clone())))
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        Ok(match take_function_args(K::NAME, arguments.args)? {
            [ColumnarValue::Array(values)] => self.0.compute(&values)?.into(),
            [ColumnarValue::Scalar(value)] => {
                ScalarValue::try_from_array(&self.0.compute(&value.to_array()?)?, 0)?.into()
            }
        })
    }
}
