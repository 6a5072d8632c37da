//! Everyday SQL that the query engine lacks or does not turn on: fields of JSON, differences of times, hashes and lambdas.
//!
//! A form that other functions can express is [rewritten](rewrites) before it is planned, and so gets their corrections. The others are
//! [functions](function) of their own.
//!
//! Invariants:
//! - the releases before a form was added refused it, so no stored definition changes its values;
//! - only the fourth revision and later ones have them;
//! - the checker of certificates has each form that an expression can use (`added_sql.py` in `lineate-evidence`). `dataset certify` predicts
//!   its results with [`Revision::CHECKER`].

pub(crate) mod as_of;
pub(crate) mod function;
mod gaps;
mod json;
mod numbers;
mod rewrites;
pub(crate) mod syntax;
mod times;

use std::{ops::ControlFlow, sync::Arc};

use datafusion::{
    logical_expr::ScalarUDF,
    sql::{
        parser::Statement,
        sqlparser::ast::{self, Expr, Visit, VisitMut},
    },
};
use function::Function;
use lineate_types::{Action, Problem, Revision, phrase};

use crate::{
    Result,
    walk::{visit_expressions, visit_expressions_mut},
};

/// The functions of the engine's feature `crypto_expressions`.
const HASHES: [&str; 6] = ["digest", "md5", "sha224", "sha256", "sha384", "sha512"];

/// The scalar functions that the engine lacks.
pub(crate) fn functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    own_functions().map(Function::registered)
}

/// Rewrites the added forms of a statement.
///
/// # Errors
/// As [`rewrite`].
pub(crate) fn rewrite_statement(statement: &mut Statement, revision: Revision) -> Result<()> {
    let Some(statement) = standard(statement) else { return Ok(()) };
    as_of::rewrite(statement, false)?;
    rewrite(statement, revision)
}

/// Replaces the added forms in a syntax tree by what the engine can plan.
///
/// # Errors
/// One of them is misused, or the revision does not have them.
pub(crate) fn rewrite(tree: &mut (impl Visit + VisitMut), revision: Revision) -> Result<()> {
    let is_checker = revision == Revision::CHECKER;
    if !revision.has_added_sql() && !is_checker {
        return find(&*tree, added_name).map_or(Ok(()), |name| {
            Err(Problem::invalid(phrase!(
                "`{name}` needs revision 4, but the definition has revision {revision}; run {upgrade}";
                upgrade = Action::apply_upgrade()
            ))
            .into())
        });
    }
    let replace = |part: &mut Expr| match rewrites::replace(part) {
        Ok(()) => ControlFlow::Continue(()),
        Err(error) => ControlFlow::Break(error),
    };
    visit_expressions_mut(tree, replace).break_value().map_or(Ok(()), Err)?;
    if revision.corrects_interval_parts() || is_checker { Ok(()) } else { rewrites::guard_epochs(tree) }
}

fn own_functions() -> impl Iterator<Item = &'static Function> {
    [gaps::FUNCTIONS, json::FUNCTIONS, numbers::FUNCTIONS, times::FUNCTIONS].into_iter().flatten()
}

/// The name of the function or operator of a part, if that is an added one.
fn added_name(part: &Expr) -> Option<String> {
    rewrites::name_of(part).filter(|name| {
        rewrites::has_template(name)
            || syntax::takes_lambda(name)
            || HASHES.contains(&name.as_str())
            || own_functions().any(|function| function.name == name.as_str())
    })
}

fn find<T>(tree: &impl Visit, wanted: impl Fn(&Expr) -> Option<T>) -> Option<T> {
    visit_expressions(tree, |part| wanted(part).map_or(ControlFlow::Continue(()), ControlFlow::Break))
        .break_value()
}

/// The statement without `EXPLAIN`. `None` for the engine's own statements, which are refused.
fn standard(statement: &mut Statement) -> Option<&mut ast::Statement> {
    match statement {
        Statement::Statement(statement) => Some(statement.as_mut()),
        Statement::Explain(explain) => standard(&mut explain.statement),
        Statement::CopyTo(_)
        | Statement::CreateExternalTable(_)
        | Statement::CreateExternalCatalog(_)
        | Statement::Reset(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, Schema};
    use datafusion::{execution::SessionStateDefaults, functions::crypto};
    use lineate_node::expressions::with_revision;

    use super::*;
    use crate::compile;

    #[test]
    fn the_functions_that_are_turned_on_are_known() {
        for function in crypto::functions() {
            assert!(
                HASHES.contains(&function.name()) && function.aliases().is_empty(),
                "{}",
                function.name()
            );
        }
        for function in SessionStateDefaults::default_higher_order_functions() {
            let mut names = function.aliases().iter().map(String::as_str).chain([function.name()]);
            assert!(names.all(syntax::takes_lambda), "{}", function.name());
        }
    }

    #[test]
    fn an_earlier_revision_names_the_upgrade() {
        let columns = Schema::new(vec![Field::new("doc", DataType::Utf8, true)]);
        for revision in [Revision::FIRST, Revision::THIRD] {
            let refusal = compile("doc ->> 'a'", &with_revision(&columns, revision)).expect_err("is added");
            assert!(refusal.to_string().contains("`->>` needs revision 4"), "{refusal}");
        }
    }
}
