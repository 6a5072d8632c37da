//! Syntax that the parser reads wrongly, or that the planner ignores.

use std::ops::ControlFlow;

use datafusion::sql::{
    parser::Statement,
    sqlparser::{
        ast::{Expr, TableFactor, Visitor},
        dialect::{Dialect, GenericDialect, Precedence},
        keywords::Keyword::{DISTINCT, FROM, IS, NOT},
        parser::{Parser, ParserError},
        tokenizer::{Location, Token, TokenWithSpan, Tokenizer, TokenizerError},
    },
};
use lineate_types::Revision;

use crate::{Error, Result, walk};

/// Parses `IS [NOT] DISTINCT FROM`, if that comes next. The right operand reaches up to the next `AND` or `OR`, so it has a following
/// `IS NULL`. In the first revision, it also has these.
pub(crate) fn distinct_from(
    parser: &mut Parser<'_>,
    left: &Expr,
    revision: Revision,
) -> Option<Result<Expr, ParserError>> {
    let operator = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
        Expr::IsDistinctFrom
    } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
        Expr::IsNotDistinctFrom
    } else {
        return None;
    };
    let precedence = if revision.corrects_sql() {
        GenericDialect.prec_value(Precedence::And)
    } else {
        GenericDialect.prec_unknown()
    };
    Some(parser.parse_subexpr(precedence).map(|right| operator(left.clone().into(), right.into())))
}

/// Splits a statement into tokens. An alias can follow a number without a space, even one like that in `3_a`, which the tokenizer refuses.
///
/// # Errors
/// It is not SQL.
pub(crate) fn tokenize(dialect: &dyn Dialect, sql: &str) -> Result<Vec<TokenWithSpan>, TokenizerError> {
    let tokens = |sql: &str| Tokenizer::new(dialect, sql).tokenize_with_location();
    let (mut spaced, mut rest) = (String::new(), sql);
    loop {
        match tokens(rest) {
            Err(failure) if let Some(start) = start_of_alias(rest, failure.location) => {
                spaced.extend([&rest[..start], " "]);
                rest = &rest[start..];
            }
            result if spaced.is_empty() => return result,
            _ => return tokens(&(spaced + rest)),
        }
    }
}

/// Where the alias begins, if a place has its underscore, and that comes right after a number, or after a number and an `e`.
fn start_of_alias(sql: &str, place: Location) -> Option<usize> {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let of_lines: usize =
        sql.split_inclusive('\n').take(place.line.checked_sub(1)? as usize).map(str::len).sum();
    let (in_line, _) = sql[of_lines..].char_indices().nth(place.column.checked_sub(1)? as usize)?;
    let (before, after) = sql.split_at(of_lines + in_line);
    let before = before.strip_suffix(['e', 'E']).unwrap_or(before);
    let is_alias = after.starts_with('_') && !after.trim_start_matches('_').starts_with(is_digit);
    (is_alias && before.strip_suffix('.').unwrap_or(before).ends_with(is_digit)).then_some(before.len())
}

/// Removes the underscores between the digits of each number. This begins with the fourth revision, whose dialect leaves them in the token.
///
/// # Errors
/// The parser would take the rest of a number for an alias, as in `0b101`.
pub(crate) fn join_digits(tokens: &mut [TokenWithSpan]) -> Result<()> {
    let mut tokens = tokens.iter_mut().map(|token| &mut token.token).peekable();
    while let Some(token) = tokens.next() {
        let Token::Number(number, _) = token else { continue };
        let alias = match tokens.peek() {
            Some(Token::Word(word)) if word.quote_style.is_none() => word.value.as_str(),
            _ => "",
        };
        if is_misread(number, alias) {
            return Err(Error::Invalid(format!(
                "`{number}{alias}` is not a number; write decimal digits, as in 1000, 1_000 or 1.5e10, and a space before an alias"
            )));
        }
        number.retain(|letter| letter != '_');
    }
    Ok(())
}

/// Whether a number seems to go on in the word that follows it without a space.
fn is_misread(number: &str, alias: &str) -> bool {
    let is_digit = |letter: char| letter.is_ascii_digit();
    let has_base =
        [(['b', 'B'], 10), (['o', 'O'], 10), (['x', 'X'], 16)].into_iter().any(|(prefix, base)| {
            let digits = alias.strip_prefix(prefix).filter(|digits| !digits.is_empty());
            digits.is_some_and(|digits| digits.chars().all(|letter| letter == '_' || letter.is_digit(base)))
        });
    (number == "0" && has_base) || alias.trim_start_matches(['_', 'e', 'E']).starts_with(is_digit)
}

/// Refuses `TABLESAMPLE`, for which the engine returns all rows.
///
/// # Errors
/// The statement has it.
pub(crate) fn refuse_samples(statement: &Statement) -> Result<()> {
    match statement {
        Statement::Explain(explain) => refuse_samples(&explain.statement),
        Statement::Statement(statement) if walk::visit(statement, &mut FindSample).is_break() => Err(Error::Invalid(
            "TABLESAMPLE is not supported; write `WHERE random() < 0.1`, or `WHERE id % 10 = 0` for the same rows each time".to_owned(),
        )),
        _ => Ok(()),
    }
}

struct FindSample;

impl Visitor for FindSample {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<()> {
        match table {
            TableFactor::Table { sample: Some(_), .. } | TableFactor::Derived { sample: Some(_), .. } => {
                ControlFlow::Break(())
            }
            _ => ControlFlow::Continue(()),
        }
    }
}
