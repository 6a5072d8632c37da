//! Recognises statements that only select columns by values: `SELECT temp FROM weather WHERE origin = 'JFK'`.
//!
//! This runs in the server. So a statement is only parsed if its words have this form, in which nothing is nested.

use std::{cell::Cell, collections::BTreeSet};

use datafusion::{
    common::{ScalarValue, TableReference},
    sql::{
        parser::Statement,
        planner::{IdentNormalizer, object_name_to_table_reference},
        sqlparser::{
            ast::{self, BinaryOperator, Expr, Ident, SelectItem, TableFactor, Value},
            keywords::Keyword,
            tokenizer::{Token, Tokenizer},
        },
    },
};
use lineate_types::limits;

use super::{dialect::SqlDialect, parse};

/// Longer statements are not examined.
const MOST_BYTES: usize = 16 * 1024;

/// A statement of the form `SELECT a, b FROM table WHERE c = value AND d = value`.
#[derive(Debug, PartialEq)]
pub(crate) struct Selection {
    pub(crate) table: TableReference,
    /// `None` for `*`. Each name occurs once.
    pub(crate) columns: Option<Vec<String>>,
    /// The names of columns, each with the value that it must have.
    pub(crate) conditions: Vec<(String, ScalarValue)>,
}

impl Selection {
    /// Returns `None` if the statement has another form, or another number of parameters.
    pub(crate) fn of(sql: &str, parameters: &[ScalarValue]) -> Option<Self> {
        if sql.len() > MOST_BYTES || !has_form(sql)? {
            return None;
        }
        let parsed = parse(sql).ok().filter(|parsed| parsed.parameters == parameters.len())?;
        let Statement::Statement(statement) = &parsed.statement else { return None };
        let ast::Statement::Query(query) = statement.as_ref() else { return None };
        let select = query.body.as_select()?;
        let TableFactor::Table { name, .. } = &select.from.first()?.relation else { return None };
        let condition = select.selection.as_ref()?;
        let conditions = equalities(condition, parameters)?;
        let (columns, written) = match select.projection.as_slice() {
            [SelectItem::Wildcard(_)] => (None, "*".to_owned()),
            items => {
                let written: Vec<String> = items.iter().map(ToString::to_string).collect();
                (Some(columns(items)?), written.join(", "))
            }
        };
        // Anything else, such as a join, a time or a limit, would be in the text.
        if query.to_string() != format!("SELECT {written} FROM {name} WHERE {condition}") {
            return None;
        }
        let table = object_name_to_table_reference(name.clone(), true).ok()?;
        table.catalog().is_none().then_some(Self { table, columns, conditions })
    }
}

/// Whether the tokens of a statement are those of a selection. `None` if it has no such clauses at all.
fn has_form(sql: &str) -> Option<bool> {
    let tokens =
        Tokenizer::new(&SqlDialect { steps: Cell::new(0), revision: lineate_types::Revision::LATEST }, sql)
            .tokenize()
            .ok()?;
    let form: String = tokens.iter().filter_map(letter_of).collect();
    let (columns, rest) = form.strip_prefix('S')?.split_once('F')?;
    let (table, conditions) = rest.split_once('W')?;
    let has_columns = columns == "*" || columns.split(',').all(|column| column == "n");
    let has_keys = conditions.split('A').all(|condition| condition == "n=v")
        && conditions.split('A').count() <= limits::KEY_COLUMNS;
    Some(has_columns && matches!(table, "n" | "n.n") && has_keys)
}

/// A letter for each kind of token: `n` for a name, `v` for a value. `None` for those that do not matter.
fn letter_of(token: &Token) -> Option<char> {
    Some(match token {
        Token::Whitespace(_) | Token::SemiColon => return None,
        Token::Word(word) => match word.keyword {
            Keyword::SELECT => 'S',
            Keyword::FROM => 'F',
            Keyword::WHERE => 'W',
            Keyword::AND => 'A',
            _ => 'n',
        },
        Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_) => 'v',
        Token::Comma => ',',
        Token::Mul => '*',
        Token::Period => '.',
        Token::Eq => '=',
        _ => '?',
    })
}

/// The names of the selected columns. `None` if something is computed or renamed, or if a column occurs twice.
fn columns(items: &[SelectItem]) -> Option<Vec<String>> {
    let names = items.iter().map(|item| match item {
        SelectItem::UnnamedExpr(Expr::Identifier(column)) => Some(name_of(column)),
        _ => None,
    });
    let names = names.collect::<Option<Vec<String>>>()?;
    let are_distinct = names.iter().collect::<BTreeSet<_>>().len() == names.len();
    are_distinct.then_some(names)
}

/// The columns and values of `a = value AND b = value`. `None` for any other condition.
fn equalities(condition: &Expr, parameters: &[ScalarValue]) -> Option<Vec<(String, ScalarValue)>> {
    let (mut found, mut open) = (Vec::new(), vec![condition]);
    while let Some(next) = open.pop() {
        let Expr::BinaryOp { left, op, right } = next else { return None };
        match (left.as_ref(), op, right.as_ref()) {
            (first, BinaryOperator::And, second) => open.extend([second, first]),
            (Expr::Identifier(column), BinaryOperator::Eq, Expr::Value(written)) => {
                found.push((name_of(column), value_of(&written.value, parameters)?));
            }
            _ => return None,
        }
    }
    Some(found)
}

/// An integer, a text, or the value of a parameter.
fn value_of(written: &Value, parameters: &[ScalarValue]) -> Option<ScalarValue> {
    match written {
        Value::Number(digits, false) => Some(ScalarValue::Int64(Some(digits.parse().ok()?))),
        Value::SingleQuotedString(text) => Some(ScalarValue::Utf8(Some(text.clone()))),
        Value::Placeholder(name) => {
            let number: usize = name.strip_prefix('$')?.parse().ok()?;
            parameters.get(number.checked_sub(1)?).cloned()
        }
        _ => None,
    }
}

/// A name in lower case, unless it has quotes.
fn name_of(column: &Ident) -> String {
    IdentNormalizer::new(true).normalize(column.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(sql: &str) -> Option<Selection> {
        let parameters = sql.contains(['?', '$']).then(|| ScalarValue::from("JFK"));
        Selection::of(sql, parameters.as_slice())
    }

    #[test]
    fn names_and_values_are_read_as_by_the_planner() {
        let expected = Selection {
            table: TableReference::partial("flights", "delays@v1"),
            columns: Some(vec!["late".to_owned(), "Gate".to_owned()]),
            conditions: vec![
                ("origin".to_owned(), ScalarValue::from("JFK")),
                ("flight".to_owned(), ScalarValue::Int64(Some(7))),
                ("crew".to_owned(), ScalarValue::from("O'Hare")),
            ],
        };
        let written =
            "select LATE,\"Gate\" from Flights.delays@v1\nwhere origin=? and Flight=7 and crew='O''Hare';";
        assert_eq!(selection(written), Some(expected));
        assert_eq!(selection("SELECT * FROM t WHERE a = 1").expect("selects").columns, None);
    }

    #[test]
    fn any_other_statement_is_planned() {
        for sql in [
            "SELECT * FROM t",
            "SELECT * FROM t WHERE a = 1 OR a = 2",
            "SELECT * FROM t WHERE a = 1 AND b > 2",
            "SELECT * FROM t WHERE (a = 1)",
            "SELECT * FROM t WHERE a = b",
            "SELECT * FROM t WHERE a = 1.5",
            "SELECT * FROM t WHERE a = NULL",
            "SELECT * FROM t WHERE a = $2",
            "SELECT * FROM t WHERE a = 1 LIMIT 0",
            "SELECT * FROM t WHERE a = 1 ORDER BY b",
            "SELECT * FROM t WHERE a = 1 |> LIMIT 0",
            "SELECT b FROM t WHERE a = 1 GROUP BY b",
            "SELECT DISTINCT b FROM t WHERE a = 1",
            "SELECT b, B FROM t WHERE a = 1",
            "SELECT b AS c FROM t WHERE a = 1",
            "SELECT * EXCEPT (b) FROM t WHERE a = 1",
            "SELECT * FROM t AS u (b, a) WHERE a = 1",
            "SELECT * FROM t, u WHERE a = 1",
            "SELECT * FROM t CROSS JOIN u WHERE a = 1",
            "SELECT * FROM t(1) WHERE a = 1",
            "SELECT * FROM other.flights.t WHERE a = 1",
            "SELECT * FROM t FOR SYSTEM_TIME AS OF now() WHERE a = 1",
            "SELECT * FROM t AT (SNAPSHOT => 'late') WHERE a = 1",
            "WITH t AS (SELECT 1 AS a) SELECT * FROM t WHERE a = 1",
            "EXPLAIN SELECT * FROM t WHERE a = 1",
        ] {
            assert_eq!(selection(sql), None, "{sql}");
        }
    }
}
