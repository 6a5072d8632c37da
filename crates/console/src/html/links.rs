//! The addresses of pages. All pages are in one directory, and these are relative to it.

use std::fmt::Write;

/// A page with its fields. Empty ones are left out.
pub(crate) fn page(path: &str, fields: &[(&str, &str)]) -> String {
    let mut address = path.to_owned();
    for (place, (name, value)) in fields.iter().filter(|(_, value)| !value.is_empty()).enumerate() {
        address.push(if place == 0 { '?' } else { '&' });
        address.push_str(name);
        address.push('=');
        for byte in value.bytes() {
            match byte {
                b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':' | b'/' | b'@' => {
                    address.push(byte.into());
                }
                // Writing to a string cannot fail.
                _ => drop(write!(address, "%{byte:02X}")),
            }
        }
    }
    address
}

/// The page of a node, given by its title or id.
pub(crate) fn node(name: &str) -> String {
    page("node", &[("name", name)])
}

/// The page of a feature of a view version, which is given by its title.
pub(crate) fn feature(view: &str, name: &str) -> String {
    page("feature", &[("view", view), ("name", name)])
}

/// The page of a check, given by the name of its results.
pub(crate) fn check(project: &str, name: &str) -> String {
    page("check", &[("project", project), ("name", name)])
}

/// The predictions of a model, `name` or `name@vN`. If that is empty, all of the project.
pub(crate) fn predictions(project: &str, model: &str) -> String {
    page("predictions", &[("project", project), ("model", model)])
}

pub(crate) fn lineage(name: &str) -> String {
    page("lineage", &[("name", name)])
}

/// All that was made from a node.
pub(crate) fn impact(name: &str) -> String {
    page("lineage", &[("name", name), ("up", "0"), ("down", "all")])
}

pub(crate) fn search(text: &str, kind: &str) -> String {
    page("search", &[("q", text), ("kind", kind)])
}

/// The page for SQL, with a statement that has no keys.
pub(crate) fn sql(statement: &str) -> String {
    page("sql", &[("statement", statement)])
}
