//! Reduces SQL to the tokens that one result column depends on, so that a new layout or an added column is no change.
//!
//! This crate has no SQL parser. Only items of the outermost select list are removed, and whatever is not understood stays.

use lineate_types::sql_tokens::{Backslash, Token, Tokens};

/// With these, an item of the select list can change the rows.
const COMBINING: [&str; 4] = ["distinct", "union", "except", "intersect"];
/// With `GROUP BY ALL`, an item that begins with one of these is known not to be a key.
const AGGREGATES: [&str; 5] = ["count", "sum", "avg", "min", "max"];

/// The words in lower case, the quoted texts and the other characters, without spaces and comments.
pub(super) fn tokens(sql: &str) -> Vec<String> {
    let text = |token| match token {
        Token::Word(word) | Token::Number(word) => Some(word.to_lowercase()),
        Token::Text(text) => Some(format!("'{text}'")),
        Token::Quoted(name) => Some(format!("\"{name}\"")),
        Token::Symbol(symbol) => Some(symbol.to_string()),
        Token::Comment(_) => None,
    };
    Tokens::new(sql, Backslash::Ordinary).filter_map(text).collect()
}

/// The tokens of a query without the result columns that have certain names, unless a later clause may refer to them.
pub(super) fn without(sql: &str, is_unwanted: impl Fn(&str) -> bool) -> Vec<String> {
    let all = tokens(sql);
    let mut depth = 0_i32;
    let mut nested: Vec<(i32, &str)> = Vec::new();
    for token in all.iter().map(String::as_str) {
        depth += i32::from(matches!(token, "(" | "[" | "{")) - i32::from(matches!(token, ")" | "]" | "}"));
        nested.push((depth, token));
    }
    let find = |word: &str| nested.iter().position(|(depth, token)| *depth == 0 && *token == word);
    let is_plain = COMBINING.into_iter().all(|word| find(word).is_none());
    let Some((select, from)) =
        find("select").zip(find("from")).filter(|(select, from)| is_plain && select < from)
    else {
        return all;
    };
    let (head, clauses) = nested.split_at(from);
    let (start, list) = head.split_at(select + 1);
    let mut kept = start.to_vec();
    let groups_by_all = clauses.windows(2).any(|pair| pair == [(0, "by"), (0, "all")]);
    for (item, position) in list.split(|token| *token == (0, ",")).zip(1_u32..) {
        let is_key =
            groups_by_all && !matches!(item, [(_, function), (_, "("), ..] if AGGREGATES.contains(function));
        let is_numbered = clauses.windows(2).any(|pair| match pair {
            [(0, "by" | ","), (0, number)] => number.parse::<u32>() == Ok(position),
            _ => false,
        });
        let is_removed = match item {
            _ if is_key || is_numbered || item.iter().any(|(_, token)| *token == "unnest") => false,
            [(_, name)] | [_, (_, "."), (_, name)] => is_unwanted(name.trim_matches('"')),
            [.., (_, name)] => {
                is_unwanted(name.trim_matches('"')) && clauses.iter().all(|(_, token)| token != name)
            }
            [] => true,
        };
        if !is_removed {
            kept.extend_from_slice(item);
            kept.push((0, ","));
        }
    }
    kept.iter().chain(clauses).map(|(_, token)| (*token).to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_column_depends_on_is_compared() {
        let same =
            |old: &str, new: &str| without(old, |name| name == "b") == without(new, |name| name == "b");
        let old = "SELECT id, sum(x) AS a FROM t WHERE k = 'A'";
        assert!(same(old, "select id, f(x, 1) as b, -- it's new\n SUM(x) AS a from t where k='A'"));
        assert!(!same(old, &old.replace("sum", "max")) && !same(old, &old.replace("'A'", "'a'")));
        assert!(!same(
            "SELECT a, f(x) AS b FROM t QUALIFY b = 1",
            "SELECT a, g(x) AS b FROM t QUALIFY b = 1"
        ));
        for rest in ["GROUP BY 1, 2", "GROUP BY ALL"] {
            let grouped = format!("SELECT id, f(x) AS b, sum(x) AS a FROM t {rest}");
            assert!(!same(&grouped, &grouped.replace("f(x)", "g(x)")), "{rest}");
            assert!(same(&grouped, &grouped.replace("AS a", "AS a, max(x) AS b")), "{rest}");
        }
        assert!(!same("SELECT a FROM t", "SELECT a, unnest(x) AS b FROM t"));
        assert!(!same("SELECT DISTINCT a FROM t", "SELECT DISTINCT a, b FROM t"));
    }
}
