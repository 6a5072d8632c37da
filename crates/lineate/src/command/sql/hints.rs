//! Hints about why a query found no rows. They look at the words of the statement without parsing it, so one may be missing.

use lineate_client::{Client, v1::definition::Definition};
use lineate_types::DurationUs;

/// How many tables of a statement are looked up.
const TABLES: usize = 4;

/// Whether a statement counts rows.
pub(super) fn is_count(statement: &str) -> bool {
    words(statement).iter().any(|word| word == "count")
}

/// Returns hints about the views that a statement reads.
pub(super) async fn for_no_rows(statement: &str, client: &Client) -> Vec<String> {
    let words = words(statement);
    let is_past = words.iter().any(|word| word == "system_time");
    let mut hints = Vec::new();
    for table in tables(&words) {
        // The query has succeeded, so a failure here must not fail the command.
        let Ok(described) = client.describe(&format!("view:{}", table.replace('.', "/"))).await else {
            continue;
        };
        let Some(Definition::View(view)) = described.definition else { continue };
        if is_past {
            hints.push(format!(
                "`FOR SYSTEM_TIME AS OF` ignores rows that were written after that time; `latest_at('{table}', TIME)` has them"
            ));
        } else if let Some(ttl) = view.ttl_us.map(DurationUs) {
            hints.push(format!(
                "`{table}` only shows rows within its time to live of {ttl}; `{table}__history` has all, also corrected ones"
            ));
        }
    }
    hints
}

/// The keywords and names of a statement, in lowercase.
fn words(statement: &str) -> Vec<String> {
    let text = statement.to_lowercase().replace('"', "");
    let words = text.split(|c: char| !c.is_alphanumeric() && !"_.@".contains(c));
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// The first names after `FROM` and `JOIN` that can be views.
fn tables(words: &[String]) -> Vec<&str> {
    let mut tables = Vec::new();
    for (keyword, name) in words.iter().zip(words.iter().skip(1)) {
        let is_table = matches!(keyword.as_str(), "from" | "join");
        let is_built_in = name.starts_with("system.") || name.starts_with("information_schema.");
        if is_table && !is_built_in && tables.len() < TABLES && !tables.contains(&name.as_str()) {
            tables.push(name.as_str());
        }
    }
    tables
}
