//! Bounds how long a function can take for one row. A request cannot be ended while it computes a batch of rows.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    error::Result as EngineResult,
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature},
};

use super::long_texts::Column;
use crate::{Error, error::passed_on};

/// The function that compares each character of a text with each of another one.
pub(super) const LEVENSHTEIN: &str = "levenshtein";
/// The most steps for one row: two texts of 1 KiB, or a longer and a shorter one.
const MOST_STEPS: u128 = 1024 * 1024;

/// A function that takes as many steps as the product of the lengths of its texts. Whether it fails for a row depends on that row alone,
/// so that lookups and training sets agree.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct FewSteps {
    pub(super) function: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for FewSteps {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn aliases(&self) -> &[String] {
        self.function.aliases()
    }

    fn signature(&self) -> &Signature {
        self.function.signature()
    }

    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        self.function.coerce_types(arguments)
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        self.function.return_type(arguments)
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        // Constants are compared even if there are no rows.
        let rows = arguments.number_rows.max(1);
        let columns = arguments.args.iter().map(|argument| Column::of(argument, rows));
        let columns = columns.collect::<EngineResult<Vec<Column>>>()?;
        let steps = |row: usize| columns.iter().map(|column| column.size(row)).product::<u128>();
        let most = (0..rows).map(steps).max().unwrap_or_default();
        if most <= MOST_STEPS {
            return self.function.invoke_with_args(arguments);
        }
        let name = self.function.name();
        Err(passed_on(Error::Invalid(format!(
            "`{name}` would take {most} steps for a row, but at most {MOST_STEPS} are allowed; compare shorter texts"
        ))))
    }
}
