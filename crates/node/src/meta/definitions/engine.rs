//! Answers the catalog's questions about expressions with the compiler of the program.

use lineate_replica::expressions::{self, CompileExpression};
use lineate_state::catalog::{CheckedExpression, ExpressionEngine};
use lineate_types::{DataType, Notice, Revision};

pub(crate) struct Engine(pub(crate) Option<CompileExpression>);

impl ExpressionEngine for Engine {
    fn check(
        &self,
        revision: Revision,
        text: &str,
        columns: &[(String, DataType)],
    ) -> Result<CheckedExpression, String> {
        expressions::check_in(revision, self.0, text, columns)
    }

    fn is_corrected(&self, text: &str, columns: &[(String, DataType)]) -> bool {
        expressions::review(self.0, text, columns).is_corrected
    }

    fn differs_only(&self, text: &str, columns: &[(String, DataType)]) -> Option<&'static str> {
        expressions::review(self.0, text, columns).differs_only
    }

    fn difference_since(
        &self,
        revision: Revision,
        text: &str,
        columns: &[(String, DataType)],
    ) -> Option<&'static str> {
        expressions::review(self.0, text, columns).difference_since(revision)
    }

    fn warnings(&self, text: &str, columns: &[(String, DataType)]) -> Vec<Notice> {
        expressions::review(self.0, text, columns).warnings
    }
}
