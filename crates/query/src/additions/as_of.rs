//! `as_of()`, the time of a label or a lookup. It is planned as a column, so the value of an expression still depends only on its inputs.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Ident, VisitMut};
use lineate_types::OnDemandFeature;

use crate::{Error, Result, walk::visit_expressions_mut};

/// Replaces each call by the column [`OnDemandFeature::AS_OF`]. `has_column` says whether there is one.
///
/// # Errors
/// There is a call, but no such column.
pub(crate) fn rewrite(tree: &mut impl VisitMut, has_column: bool) -> Result<()> {
    let replace = |part: &mut Expr| {
        if !is_call(part) {
            return ControlFlow::Continue(());
        }
        if !has_column {
            return ControlFlow::Break(());
        }
        *part = Expr::Identifier(Ident::with_quote('"', OnDemandFeature::AS_OF));
        ControlFlow::Continue(())
    };
    match visit_expressions_mut(tree, replace) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(Error::Invalid(
            "`as_of()` is the time of a label or a lookup, so only the on-demand features of a service can use it; a rule or an \
             aggregate can use the event time, and a query `now()`"
                .to_owned(),
        )),
    }
}

fn is_call(part: &Expr) -> bool {
    let Expr::Function(call) = part else { return false };
    call.name.to_string().eq_ignore_ascii_case("as_of")
        && call.to_string().eq_ignore_ascii_case(OnDemandFeature::AS_OF)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::datatypes::Schema;
    use lineate_segment::schema::arrow_field;
    use lineate_types::DataType;

    use super::*;
    use crate::compile;

    #[test]
    fn only_expressions_with_the_column_have_the_time() {
        let columns =
            ["as_of", OnDemandFeature::AS_OF].map(|name| arrow_field(name, &DataType::Timestamp, true));
        let compiled = compile("AS_OF( )", &Arc::new(Schema::new(columns.to_vec()))).expect("compiles");
        assert_eq!((compiled.data_type, compiled.inputs), (DataType::Timestamp, vec![1]));
        let of_events = Arc::new(Schema::new(columns[..1].to_vec()));
        let refusal = compile("as_of < as_of()", &of_events).expect_err("has no time").to_string();
        assert!(refusal.contains("only the on-demand features of a service"), "{refusal}");
    }
}
