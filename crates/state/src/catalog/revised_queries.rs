//! Tells from its words whether the third revision could change a query of the second.
//!
//! Only an executor can plan a query, and `show`, the console and monitors must not start one for each view. So this errs on the side of a
//! warning.

const OPERATORS: [&str; 8] = ["+", "-", "*", "%", "^", "<", ">", "/"];

/// Whether the third revision could give other values than the second.
pub(super) fn could_differ(sql: &str) -> bool {
    has_revised_subquery(&words(&sql.to_lowercase()))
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
        for (sql, is_revised) in [
            ("select id, a - b, coalesce(a, 0) / 2 from t", false),
            ("select * from (select a.id, n from t a join t b on a.id = b.n) s", false),
            ("select id from t where exists (select 1 from u where u.id = t.id) and a + 1 > 2", false),
            ("SELECT id FROM t WHERE EXISTS (SELECT 1 FROM u a, u b WHERE b.id = t.id)", true),
            ("select (select count(*) from u where a + b = t.x and a - b = t.y) from t", true),
            ("select n is distinct from (select max(a.n) from u a, u b where b.n = t.n) from t", true),
            ("select n from t, lateral (select a.n from u a join u b on true where b.n = t.n)", true),
        ] {
            assert_eq!(could_differ(sql), is_revised, "{sql}");
        }
    }
}
