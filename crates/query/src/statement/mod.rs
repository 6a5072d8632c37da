//! Parses statements. They are bounded before anything else sees them, because a short statement can take very long to plan.

mod asof;
mod dialect;
mod expansion;
mod selection;

use std::{cell::Cell, ops::ControlFlow};

use asof::nest_asof_joins;
use datafusion::prelude::SessionConfig;
use datafusion::sql::{
    parser::{DFParserBuilder, Statement},
    sqlparser::{
        ast,
        keywords::Keyword,
        tokenizer::{Token, TokenWithSpan},
    },
};
use dialect::SqlDialect;
use expansion::{Expansion, expansion};
use lineate_types::{Action, Problem, Revision, limits, phrase};
pub(crate) use selection::Selection;

use crate::{
    BATCH_ROWS, Error, Result,
    additions::syntax::mark_lambdas,
    corrections::{
        keep_digits,
        syntax::{join_digits, refuse_samples, tokenize},
    },
    walk,
};

/// The schema of the SQL standard that lists all others.
pub(crate) const INFORMATION_SCHEMA: &str = "information_schema";

/// How deeply parentheses and subqueries can be nested.
const DEPTH: usize = 50;
/// How many operators can be nested without parentheses, as in `a OR b OR c`. Planning recurses into them, and takes as long as the square
/// of their number.
const OPERATORS: usize = 1_000;
/// How often the parser may look at each word, on average.
const STEPS_PER_TOKEN: usize = 16;
/// What a short statement may use in addition.
const FREE_STEPS: usize = 1_024;
/// How deeply `WITH` clauses can be nested. Finding the tables of a statement takes twice as long with each level.
const NESTED_WITH: usize = 8;
/// How many parts all expressions can have, with their copies. The longest list of numbers has so many.
const PARTS: usize = limits::SQL_BYTES / 2;

/// A parsed statement.
pub(crate) struct Parsed {
    pub(crate) statement: Statement,
    /// How many values it needs for its placeholders.
    pub(crate) parameters: usize,
}

/// Parses one statement. Placeholders are `$1`, `$2` and so on, or all `?`.
///
/// # Errors
/// The text is not one statement, or it is too large.
pub(crate) fn parse_in(sql: &str, revision: Revision) -> Result<Parsed> {
    let mut parsed = parse_within(sql, limits::SQL_TERMS, revision)?;
    // Otherwise the new table would be looked up, and missed.
    if let Statement::Statement(statement) = &parsed.statement
        && matches!(**statement, ast::Statement::CreateTable(_))
    {
        let why =
            phrase!("CREATE TABLE is not supported; {apply} defines views"; apply = Action::command_apply());
        return Err(Problem::invalid(why).into());
    }
    check_show(&parsed.statement)?;
    let Expansion { tables, nested, operators, grouped, has_ignored_groups, parts, selected, wildcards } =
        expansion(&parsed.statement);
    within("tables", tables, limits::SQL_TABLES)?;
    within("nested `WITH` clauses", nested, NESTED_WITH)?;
    within("nested operators", operators, OPERATORS)?;
    within("columns in sets of a `GROUP BY`", grouped, limits::SQL_TERMS)?;
    within("items in a `SELECT` list", selected, limits::SQL_TERMS)?;
    within("`*` in a `SELECT` list", wildcards, limits::SQL_TABLES)?;
    within("parts of expressions, with their copies for aliases, groups, `ALL` and `ANY`", parts, PARTS)?;
    if has_ignored_groups {
        let why = "write `GROUP BY ROLLUP (a, b)` instead of `GROUP BY a, b WITH ROLLUP`";
        return Err(Error::Invalid(why.to_owned()));
    }
    if revision.corrects_sql() {
        refuse_samples(&parsed.statement)?;
    }
    nest_asof_joins(&mut parsed.statement);
    if revision.keeps_digits() {
        keep_digits(&mut parsed.statement);
    }
    Ok(parsed)
}

/// Like [`parse_in`], for an ad hoc query.
pub(crate) fn parse(sql: &str) -> Result<Parsed> {
    parse_in(sql, Revision::LATEST)
}

/// Parses one expression.
///
/// # Errors
/// The text is not one expression, or it is too large.
pub(crate) fn parse_expression(text: &str, revision: Revision) -> Result<ast::Expr> {
    let wrong = || Error::Invalid(format!("`{text}` is not one expression"));
    let mut parsed = parse_within(&format!("SELECT {text}"), limits::EXPRESSION_TERMS, revision)?;
    let parts = expansion(&parsed.statement).parts;
    within("parts of expressions, with their copies for `ALL` and `ANY`", parts, PARTS)?;
    if revision.keeps_digits() {
        keep_digits(&mut parsed.statement);
    }
    let Parsed { statement: Statement::Statement(statement), parameters: 0 } = parsed else {
        return Err(wrong());
    };
    let ast::Statement::Query(query) = statement.as_ref() else { return Err(wrong()) };
    let select = query.body.as_select().ok_or_else(wrong)?;
    let expression = match select.projection.as_slice() {
        [ast::SelectItem::UnnamedExpr(expression)] => expression,
        // The second word of `country = New Zealand` is read as an alias.
        [ast::SelectItem::ExprWithAlias { expr, .. }] if !compared_names(expr).is_empty() => {
            return Err(Error::Invalid(format!("{}; text takes single quotes", wrong())));
        }
        _ => return Err(wrong()),
    };
    // Anything else, such as a table or a condition, would be in the text.
    match query.to_string() == format!("SELECT {expression}") {
        true => Ok(expression.clone()),
        false => Err(wrong()),
    }
}

/// The names to the right of `=`, `<>`, `IN` and `LIKE`. One that is no column was probably meant as text.
pub(crate) fn compared_names(expression: &ast::Expr) -> Vec<String> {
    use ast::{BinaryOperator, Expr};
    let mut names = Vec::new();
    let _ = walk::visit_expressions(expression, |part| {
        let values: &[Expr] = match part {
            Expr::BinaryOp { op: BinaryOperator::Eq | BinaryOperator::NotEq, right: value, .. }
            | Expr::Like { pattern: value, .. }
            | Expr::ILike { pattern: value, .. } => std::slice::from_ref(&**value),
            Expr::InList { list, .. } => list,
            _ => &[],
        };
        for value in values {
            if let Expr::Identifier(name) = value {
                names.push(name.value.clone());
            }
        }
        ControlFlow::<()>::Continue(())
    });
    names
}

/// Like [`parse`], for a statement that may become much larger when it is planned.
#[cfg(test)]
fn parse_unchecked(sql: &str) -> Result<Parsed> {
    parse_within(sql, limits::SQL_TERMS, Revision::LATEST)
}

fn parse_within(sql: &str, terms: usize, revision: Revision) -> Result<Parsed> {
    within("bytes", sql.len(), limits::SQL_BYTES)?;
    let dialect = SqlDialect { steps: Cell::new(0), revision };
    let mut tokens =
        tokenize(&dialect, sql).map_err(|cause| Error::Invalid(format!("this is not SQL: {cause}")))?;
    if revision.keeps_digits() {
        join_digits(&mut tokens)?;
    }
    within("words and operators", tokens.iter().filter(|token| is_term(token)).count(), terms)?;
    let longest = tokens.iter().map(text_bytes).max().unwrap_or_default();
    within("bytes in one text", longest, limits::SQL_TEXT_BYTES)?;
    within("nested levels", nesting(&tokens), DEPTH)?;
    within("set operations, such as `UNION`,", set_operations(&tokens), limits::SQL_TABLES)?;
    let parameters = number_placeholders(&mut tokens)?;
    within("parameters", parameters, limits::SQL_TERMS)?;
    mark_lambdas(&mut tokens);
    dialect.steps.set(tokens.len() * STEPS_PER_TOKEN + FREE_STEPS);
    let mut parser =
        DFParserBuilder::new(tokens).with_dialect(&dialect).with_recursion_limit(DEPTH).build()?;
    let mut statements = parser.parse_statements()?;
    let (Some(statement), None) = (statements.pop_front(), statements.pop_front()) else {
        return Err(Error::Invalid("write one statement; it can end in `;`".to_owned()));
    };
    Ok(Parsed { statement, parameters })
}

/// Refuses a `SHOW` of settings, which have paths of the server.
///
/// # Errors
/// The statement is one, or could hide one.
fn check_show(statement: &Statement) -> Result<()> {
    match statement {
        Statement::Explain(explain) => check_show(&explain.statement),
        Statement::Statement(statement) => match statement.as_ref() {
            ast::Statement::ShowVariable { .. } => Err(no_settings()),
            // Otherwise a `SHOW` in it would be planned before it is refused.
            ast::Statement::Prepare { .. } => Err(Error::Invalid("PREPARE is not supported".to_owned())),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

/// The error for statements about settings of the query engine.
pub(crate) fn no_settings() -> Error {
    Error::Invalid("a statement cannot show or change settings".to_owned())
}

/// The settings that change what statements and expressions mean.
pub(crate) fn config() -> SessionConfig {
    let mut config = SessionConfig::new().with_batch_size(BATCH_ROWS);
    // Not every client knows the newer types for text.
    config.options_mut().sql_parser.map_string_types_to_utf8view = false;
    config
}

fn within(what: &str, actual: usize, limit: usize) -> Result<()> {
    if actual <= limit {
        return Ok(());
    }
    Err(Error::Invalid(format!("the statement has {actual} {what}, but at most {limit} are allowed")))
}

/// Whether a token can make a statement deeper. Lists of values, however long, are flat.
fn is_term(token: &TokenWithSpan) -> bool {
    !matches!(
        token.token,
        Token::Whitespace(_)
            | Token::Number(..)
            | Token::SingleQuotedString(_)
            | Token::Comma
            | Token::LParen
            | Token::RParen
            | Token::Period
            | Token::SemiColon
            | Token::Placeholder(_)
    )
}

/// The size of a text or word. Numbers and signs are short.
fn text_bytes(token: &TokenWithSpan) -> usize {
    match &token.token {
        Token::SingleQuotedString(text) => text.len(),
        other if is_term(token) => other.to_string().len(),
        _ => 0,
    }
}

/// How deeply a statement is nested, at most. The parser has a limit for most forms, but not for types and `EXPLAIN`.
fn nesting(tokens: &[TokenWithSpan]) -> usize {
    let (mut open, mut deepest, mut others) = (0_usize, 0_usize, 0_usize);
    let mut before = Keyword::NoKeyword;
    for token in tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_))) {
        let keyword = if let Token::Word(word) = &token.token { word.keyword } else { Keyword::NoKeyword };
        match &token.token {
            Token::LParen | Token::LBracket | Token::LBrace => open += 1,
            Token::RParen | Token::RBracket | Token::RBrace => open = open.saturating_sub(1),
            Token::Lt if matches!(before, Keyword::ARRAY | Keyword::STRUCT) => others += 1,
            _ if keyword == Keyword::EXPLAIN => others += 1,
            _ => {}
        }
        deepest = deepest.max(open);
        before = keyword;
    }
    deepest + others
}

/// How many queries are combined with others. Each is planned like a table, also if it reads none.
fn set_operations(tokens: &[TokenWithSpan]) -> usize {
    let combines = |token: &&TokenWithSpan| {
        let Token::Word(word) = &token.token else { return false };
        matches!(word.keyword, Keyword::UNION | Keyword::INTERSECT | Keyword::EXCEPT | Keyword::MINUS)
    };
    tokens.iter().filter(combines).count()
}

/// Replaces each `?` by `$1`, `$2` and so on. Returns the greatest number.
///
/// # Errors
/// A placeholder has a name.
fn number_placeholders(tokens: &mut [TokenWithSpan]) -> Result<usize> {
    let (mut marks, mut greatest) = (0, 0);
    for token in tokens {
        let Token::Placeholder(name) = &mut token.token else { continue };
        if name == "?" {
            marks += 1;
            *name = format!("${marks}");
        }
        let number = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok());
        let number = number.filter(|number| *number > 0).ok_or_else(|| {
            Error::Invalid(format!("`{name}` is not a parameter; write `$1`, `$2` and so on, or `?`"))
        })?;
        greatest = greatest.max(number);
    }
    Ok(greatest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_expression(text: &str) -> Result<ast::Expr> {
        super::parse_expression(text, Revision::LATEST)
    }

    fn text_of(sql: &str) -> String {
        parse(sql).expect(sql).statement.to_string()
    }

    #[test]
    fn placeholders_are_numbered_in_the_order_of_the_text() {
        let parsed = parse("SELECT '?', ? FROM t WHERE a = ? LIMIT ?").expect("parses");
        assert_eq!(parsed.statement.to_string(), "SELECT '?', $1 FROM t WHERE a = $2 LIMIT $3");
        assert_eq!(parsed.parameters, 3);
        assert_eq!(parse("SELECT $2").expect("parses").parameters, 2);
    }

    #[test]
    fn times_stand_behind_tables_and_versions_need_no_quotes() {
        // The parser writes aliases first.
        let written = "SELECT * FROM weather@v1 FOR SYSTEM_TIME AS OF now() AS w";
        assert_eq!(text_of(written), "SELECT * FROM weather@v1 AS w FOR SYSTEM_TIME AS OF now()");
        let written = "SELECT * FROM weather TIMESTAMP AS OF '2026-01-01'";
        assert_eq!(text_of(written), written);
    }

    #[test]
    fn an_expression_is_nothing_else() {
        let parsed = parse_expression(" amount / nullif(customer__average, 0) -- a ratio").expect("parses");
        assert_eq!(parsed.to_string(), "amount / nullif(customer__average, 0)");
        for text in [
            "",
            "a, b",
            "a AS b",
            "DISTINCT a",
            "a FROM t",
            "a WHERE b",
            "a; SELECT b",
            "*",
            "a + ?",
            "a UNION SELECT b",
        ] {
            assert!(parse_expression(text).is_err(), "{text}");
        }
        let long = vec!["a"; limits::EXPRESSION_TERMS].join(" + ");
        let refusal = parse_expression(&long).expect_err("too long").to_string();
        assert!(refusal.contains("words and operators"), "{refusal}");
        let copied = (0..16).fold("a".to_owned(), |inner, _| format!("({inner} > ALL([true, a]))"));
        let refusal = parse_expression(&copied).expect_err("too large").to_string();
        assert!(refusal.contains("parts of expressions"), "{refusal}");
    }

    #[test]
    fn hostile_statements_are_refused_before_they_are_planned() {
        let ors = vec!["a = 1"; 20_000].join(" OR ");
        let joins = vec!["t"; 100].join(", ");
        let nested = format!("SELECT {}1{}", "(".repeat(5_000), ")".repeat(5_000));
        let with =
            (0..9).fold("SELECT 1".to_owned(), |inner, _| format!("WITH t AS ({inner}) SELECT * FROM t"));
        let twice = format!("SELECT {}1{}", "position(".repeat(40), ")".repeat(40));
        let sum = format!("SELECT {}", vec!["1"; OPERATORS + 1].join(" + "));
        let union = vec!["SELECT 1"; limits::SQL_TABLES + 2].join(" UNION ALL ");
        let types = format!("SELECT CAST(1 AS {}INT{})", "ARRAY<".repeat(2_000), ">".repeat(2_000));
        let cube = format!("SELECT 1 FROM t GROUP BY CUBE ({})", vec!["a"; 40].join(", "));
        let all = (0..16).fold("a".to_owned(), |inner, _| format!("({inner} > ALL([true, a]))"));
        let list = |item: &str, count: usize| vec![item; count].join(", ");
        let aliased = format!("SELECT a IN ({}) AS x FROM t", list("7", 1_000));
        for (statement, why) in [
            (format!("SELECT {all} FROM t"), "parts of expressions"),
            (format!("{aliased} GROUP BY x HAVING true IN ({})", list("x", 1_000)), "parts of expressions"),
            (format!("{aliased} GROUP BY {}", list("1", 1_000)), "parts of expressions"),
            (format!("SELECT {}", list("1", 10_000)), "10000 items"),
            (format!("SELECT {} FROM t", list("*", 100)), "100 `*`"),
            (format!("SELECT * FROM t WHERE {ors}"), "words and operators"),
            (format!("SELECT * FROM {joins}"), "100 tables"),
            (format!("SELECT '{}'", "x".repeat(limits::SQL_BYTES)), "bytes"),
            (format!("SELECT '{}'", "x".repeat(limits::SQL_TEXT_BYTES + 1)), "bytes in one text"),
            (nested, "5000 nested levels"),
            (types, "2001 nested levels"),
            (sum, "1001 nested operators"),
            (union, "65 set operations"),
            ("EXPLAIN ".repeat(100) + "SELECT 1", "100 nested levels"),
            (twice, "recursion"),
            (with, "9 nested `WITH` clauses"),
            (cube, "columns in sets"),
            ("SHOW \"datafusion.runtime.x' OR 'a\"".to_owned(), "settings"),
            ("SELECT $9999999".to_owned(), "parameters"),
            ("SELECT $name".to_owned(), "is not a parameter"),
            ("SELECT 1; SELECT 2".to_owned(), "one statement"),
            (String::new(), "one statement"),
            ("SELECT 'a".to_owned(), "not SQL"),
        ] {
            let refusal = parse(&statement).err().expect(why).to_string();
            assert!(refusal.contains(why), "{refusal}");
        }
        let values = vec!["17"; 50_000].join(", ");
        parse(&format!("SELECT * FROM t WHERE a IN ({values})")).expect("a long list is flat");
    }
}
