//! Tells from its words whether the third revision could change a query of the second.
//!
//! Only an executor can plan a query, and `show`, the console and monitors must not start one for each view. So this errs on the side of a
//! warning.

use lineate_types::{DataType, Derived};

use super::Catalog;

/// An integer constant with so many digits can be a `uint64`.
const UNSIGNED_DIGITS: usize = 19;
const DECIMAL_TYPES: [&str; 5] = ["decimal", "numeric", "dec", "bignumeric", "bigdecimal"];
/// What makes a `uint64` of other values. With a signed integer, that gives a decimal.
const UNSIGNED: [&str; 18] = [
    "unsigned",
    "row_number",
    "rank",
    "dense_rank",
    "ntile",
    "approx_distinct",
    "regr_count",
    "cardinality",
    "array_length",
    "list_length",
    "array_ndims",
    "list_ndims",
    "array_dims",
    "list_dims",
    "array_position",
    "list_position",
    "array_indexof",
    "list_indexof",
];
const CHOICES: [&str; 8] = ["case", "coalesce", "ifnull", "nvl", "nvl2", "nullif", "greatest", "least"];
const OPERATORS: [&str; 8] = ["+", "-", "*", "%", "^", "<", ">", "/"];

/// Whether the third revision could give other values or types than the second.
pub(super) fn could_differ(catalog: &Catalog, derived: &Derived) -> bool {
    let sql = derived.sql.to_lowercase();
    let words = words(&sql);
    let mut types = Vec::new();
    for input in &derived.inputs {
        let Some(view) = catalog.view_by_id(input.view) else { return true };
        let names = words.iter().copied().chain(input.columns.iter().map(|(_, column)| column.as_str()));
        types.extend(names.filter_map(|name| Some(view.stored_column(name)?.1)));
    }
    has_revised_numbers(&words, &types) || has_revised_subquery(&words)
}

/// Names, numbers and single other characters.
fn words(sql: &str) -> Vec<&str> {
    let is_inner = |letter: char| letter.is_alphanumeric() || letter == '_';
    let (mut rest, mut words) = (sql.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|letter| !is_inner(letter)).unwrap_or(rest.len()).max(first.len_utf8());
        let (word, after) = rest.split_at(end);
        words.push(word);
        rest = after.trim_start();
    }
    words
}

fn has_any(words: &[&str], wanted: &[&str]) -> bool {
    words.iter().any(|word| wanted.contains(word))
}

/// Whether a query could choose between a decimal and a float.
fn has_revised_numbers(words: &[&str], columns: &[DataType]) -> bool {
    let could_have_decimal = has_any(words, &DECIMAL_TYPES)
        || has_any(words, &UNSIGNED)
        || columns.iter().any(has_decimal_or_unsigned)
        || words.iter().any(|word| word.len() >= UNSIGNED_DIGITS && word.parse::<u64>().is_ok());
    could_have_decimal && has_any(words, &CHOICES)
}

fn has_decimal_or_unsigned(data_type: &DataType) -> bool {
    match data_type {
        DataType::Decimal { .. } | DataType::UInt64 => true,
        DataType::List(inner) | DataType::Map(inner) => has_decimal_or_unsigned(inner),
        DataType::Struct(fields) => fields.iter().any(|field| has_decimal_or_unsigned(&field.data_type)),
        _ => false,
    }
}

/// Whether a query has a subquery that could be correlated, and that could join tables or compute two keys.
fn has_revised_subquery(words: &[&str]) -> bool {
    // In these, a value follows `FROM`.
    let has_value_after_from = words.windows(2).any(|pair| {
        matches!(pair, ["distinct", "from"] | ["extract" | "substring" | "substr" | "trim" | "overlay", "("])
    });
    (1..words.len()).any(|start| {
        let [before, "(", first, ..] = &words[start - 1..] else { return false };
        let is_table = ["join", "as"].contains(before) || (*before == "from" && !has_value_after_from);
        // A comment can stand on either side of the bracket.
        if is_table || !["select", "with", "from", "-", "/"].contains(first) {
            return false;
        }
        let mut inner = &words[start + 1..];
        // Brackets in texts and comments would end it too early.
        if !has_any(inner, &["'", "\"", "-", "/", "$"]) {
            let mut depth = 1;
            let end = inner.iter().position(|word| {
                depth += i32::from(*word == "(") - i32::from(*word == ")");
                depth == 0
            });
            inner = &inner[..end.unwrap_or(inner.len())];
        }
        let tables = inner.iter().position(|word| *word == "from").map_or(&[][..], |from| &inner[from..]);
        let operators = tables.iter().filter(|word| OPERATORS.contains(word)).count();
        has_any(tables, &["join", ","]) || operators > 1
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_queries_with_a_revised_form_could_differ() {
        for (sql, column, is_revised) in [
            ("select id, a - b, coalesce(a, 0) / 2 from t", "int64", false),
            ("select id, coalesce(a + 1, x) from t", "uint64", true),
            ("select id, a - b from t", "uint64", false),
            (
                "select n is distinct from (select max(a.n) from u a, u b where b.n = t.n) from t",
                "int64",
                true,
            ),
            ("select id, avg(a) / 3 from t where a > 0 group by id", "decimal(38,0)", false),
            ("select id, ifnull(a, x) from t", "decimal(12,2)", true),
            ("select id, least(cast(a as decimal(9, 2)), x) from t", "float64", true),
            ("select * from (select a.id, n from t a join t b on a.id = b.n) s", "int64", false),
            (
                "select id from t where exists (select 1 from u where u.id = t.id) and a + 1 > 2",
                "int64",
                false,
            ),
            ("select id from t where exists (select 1 from u a, u b where b.id = t.id)", "int64", true),
            ("select (select count(*) from u where a + b = t.x and a - b = t.y) from t", "int64", true),
            (
                "select n from t, lateral (select a.n from u a join u b on true where b.n = t.n)",
                "int64",
                true,
            ),
        ] {
            let (words, types) = (words(sql), [column.parse().expect("a type")]);
            assert_eq!(
                has_revised_numbers(&words, &types) || has_revised_subquery(&words),
                is_revised,
                "{sql}"
            );
        }
    }
}
