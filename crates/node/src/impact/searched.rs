//! Where an erasure finds all that depends on its keys, by looking for these keys.

use lineate_types::ViewDefinition;

use crate::api::EntityKeys;

/// Words by which a query can combine the rows of several keys.
const ACROSS_KEYS: [&str; 8] = ["join", "over", "limit", "offset", "fetch", "qualify", "rollup", "cube"];

/// Whether the rows of the erased keys only reach these same keys in a view of windows or in a derived view. In doubt, they do not.
pub(super) fn stays_with_keys(view: &ViewDefinition, keys: &EntityKeys) -> bool {
    let is_only_entity =
        keys.keys().all(|(project, entity)| (project, entity) == (&view.project, &view.entity));
    is_only_entity
        && view.derived().is_none_or(|derived| {
            let [input] = derived.inputs.as_slice() else { return false };
            let names: Vec<&str> = view.keys.iter().map(|key| key.name.as_str()).collect();
            let is_kept =
                |name: &&str| input.columns.iter().any(|(to, from)| to.as_str() == *name && from == *name);
            names.iter().all(is_kept) && is_plain_query(&derived.sql, &names)
        })
}

/// Whether a query has one `SELECT` of one table, and computes none of its keys.
fn is_plain_query(sql: &str, keys: &[&str]) -> bool {
    let sql = sql.to_lowercase().replace(',', " , ");
    let is_separator = |letter: char| !(letter.is_alphanumeric() || letter == '_' || letter == ',');
    let words: Vec<&str> = sql.split(is_separator).filter(|word| !word.is_empty()).collect();
    let has_second_table = words.iter().enumerate().filter(|(_, word)| **word == "from").any(|(place, _)| {
        let mut tables =
            words.iter().skip(place).take_while(|word| !["where", "group", "order"].contains(*word));
        tables.any(|word| *word == ",")
    });
    words.iter().filter(|word| **word == "select").count() == 1
        && !has_second_table
        && !words.iter().any(|word| ACROSS_KEYS.contains(word))
        && !sql.contains("|>")
        && !keys.iter().any(|key| may_be_alias(&sql, &key.to_lowercase()))
}

/// Whether a word can name a computed or renamed column, as in `a + 1 AS id`, `a + 1 id` and `FROM pay p(id)`. The query has a space around
/// each comma, and is in lower case.
fn may_be_alias(sql: &str, name: &str) -> bool {
    const BEFORE_COLUMN: [&str; 12] =
        ["select", "distinct", "by", "where", "having", "and", "or", "not", "case", "when", "then", "else"];
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
    let is_quote = |letter: char| "\"'`".contains(letter);
    sql.match_indices(name).any(|(start, _)| {
        let (before, after) = (&sql[..start], &sql[start + name.len()..]);
        if before.ends_with(is_letter) || after.starts_with(is_letter) {
            return false;
        }
        let before = before.strip_suffix(is_quote).unwrap_or(before).trim_end();
        let word = before.rsplit(|letter| !is_letter(letter)).next().unwrap_or_default();
        let mut clauses = before.rsplit(|letter| !is_letter(letter));
        let clause = clauses.find(|word| ["from", "where", "group", "order"].contains(word));
        let follows_operator = before.ends_with([',', '(', '.', '+', '-', '=', '<', '>']);
        let follows_comment = before.lines().last().is_some_and(|line| line.contains("--"));
        clause == Some("from") || follows_comment || !(follows_operator || BEFORE_COLUMN.contains(&word))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_query_that_keeps_keys_apart_is_plain() {
        for (sql, is_plain) in [
            ("SELECT id, sum(x) AS total FROM pay__history WHERE x IN (1, 2) GROUP BY id", true),
            ("SELECT id, x / avg(x) OVER () AS share FROM pay", false),
            ("SELECT id, x - (SELECT avg(x) FROM pay) AS more FROM pay", false),
            ("SELECT a.id, sum(b.x) AS peers FROM pay a, pay b GROUP BY a.id", false),
            ("SELECT id + 1 AS id, x FROM pay", false),
            ("SELECT id+1 id, x FROM pay", false),
            ("SELECT abs(other) \"id\", x FROM pay", false),
            ("SELECT x FROM pay p(id)", false),
            ("SELECT p.id, count(id) AS paid FROM pay p WHERE id > 0 GROUP BY p.id", true),
            ("SELECT id, x FROM pay ORDER BY x LIMIT 3", false),
        ] {
            assert_eq!(is_plain_query(sql, &["id"]), is_plain, "{sql}");
        }
    }
}
