//! Follows paths in the text of JSON. Values stay text, so numbers keep their digits.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use lineate_types::limits;
use serde_json::value::RawValue;

use super::{UNREAD_FIELDS, first_index, first_step, note_if_unread};
use crate::{Notices, conversion_error::excerpt, dialect::Dialect, text::visit_fields};

const NULL: &str = "null";

/// The JSON at a path in an object or an array. `None` if it is absent or inside a string, or if the text is invalid.
pub fn in_json<'a>(json: &'a str, path: &str) -> Option<&'a str> {
    match ParsedObjects::default().follow(json.trim_ascii(), path).ok()?? {
        (value, None) => Some(value),
        (_, Some(_)) => None,
    }
}

/// Whether a text begins like an object or an array.
pub(crate) fn is_document(text: &str) -> bool {
    text.trim_ascii_start().starts_with(['{', '['])
}

/// The JSON at a path in a text that should be JSON. `None` if it is absent.
pub(crate) fn in_text<'a>(text: &'a str, path: &str) -> Result<Option<&'a str>, String> {
    if !is_document(text) && serde_json::from_str::<&RawValue>(text).is_err() {
        return Err(format!("expected JSON with `{path}`, found {}", excerpt(text)));
    }
    let found = ParsedObjects::default().follow(text.trim_ascii(), path)?;
    Ok(found.filter(|(_, rest)| rest.is_none()).map(|(value, _)| value))
}

/// For a source: notes the fields that the rest of a path passes in a text. One row stands for its batch.
pub(crate) fn note_unread_in_text(text: &str, path: &str, rest: &str, dialect: &Dialect, notices: &Notices) {
    let mut objects = ParsedObjects::default();
    if !dialect.allows_schema_changes || objects.follow(text.trim_ascii(), rest).is_err() {
        return;
    }
    let root = path.strip_suffix(rest).unwrap_or_default();
    for object in &objects.0 {
        for (name, _) in object.fields.iter().take(UNREAD_FIELDS) {
            note_if_unread(&format!("{root}{}{name}", object.prefix), &dialect.paths, notices);
        }
    }
}

/// An object that a path has led through.
struct ParsedObject<'a, 'p> {
    /// The path up to it, with a dot at the end. Empty for the outermost one.
    prefix: &'p str,
    text: &'a str,
    fields: Vec<(Cow<'a, str>, &'a str)>,
}

/// The objects of one document, so that each is parsed once for all paths.
#[derive(Default)]
struct ParsedObjects<'a, 'p>(Vec<ParsedObject<'a, 'p>>);

/// A value, and the rest of the path if that leads into a string.
type PathEnd<'a, 'p> = (&'a str, Option<&'p str>);

impl<'a, 'p> ParsedObjects<'a, 'p> {
    fn parse(&mut self, text: &'a str, prefix: &'p str) -> Result<&ParsedObject<'a, 'p>, String> {
        let at = self.0.iter().position(|object| std::ptr::eq(object.text, text)).unwrap_or(self.0.len());
        if at == self.0.len() {
            let mut fields = Vec::new();
            visit_fields(text, |name, raw| fields.push((name, raw.get()))).map_err(invalid)?;
            self.0.push(ParsedObject { prefix, text, fields });
        }
        Ok(&self.0[at])
    }

    /// Returns `None` if a field is absent.
    fn follow(&mut self, json: &'a str, path: &'p str) -> Result<Option<PathEnd<'a, 'p>>, String> {
        let mut value = json;
        let mut left = Some(path);
        while let Some(rest) = left {
            match value.as_bytes().first() {
                Some(b'{') => {
                    let object = self.parse(value, path.strip_suffix(rest).unwrap_or_default())?;
                    let names = object.fields.iter().map(|(name, _)| &**name);
                    let Some((at, further)) = first_step(names, rest) else { return Ok(None) };
                    let (name, inner) = &object.fields[at];
                    if object.fields.iter().skip(at + 1).any(|(other, _)| other == name) {
                        return Err(format!("field {} occurs twice", excerpt(name)));
                    }
                    value = *inner;
                    left = further;
                }
                Some(b'[') => {
                    let Some((index, further)) = first_index(rest) else { return Ok(None) };
                    let elements: Vec<&'a RawValue> = serde_json::from_str(value).map_err(invalid)?;
                    value = elements.get(index).copied().map_or(NULL, RawValue::get);
                    left = further;
                }
                Some(b'"') => break,
                _ => return Ok((value == NULL).then_some((NULL, None))),
            }
        }
        Ok(Some((value, left)))
    }
}

fn invalid(cause: serde_json::Error) -> String {
    format!("expected JSON: {cause}")
}

/// Gives each row a further field for each path that it has.
pub(crate) struct JsonFlattener {
    paths: Arc<[String]>,
    /// For each path, what comes before its value: `,"a.b":`.
    labels: Vec<String>,
    /// For a source: where unread fields are noted.
    notices: Option<Notices>,
    /// The nested fields of earlier rows.
    seen: BTreeSet<String>,
    row: String,
}

impl JsonFlattener {
    /// `None` if there are no paths.
    pub(crate) fn of(dialect: &Dialect, notices: &Notices) -> Option<Self> {
        let label = |path: &String| format!(",{}:", serde_json::Value::from(path.as_str()));
        (!dialect.paths.is_empty()).then(|| Self {
            paths: dialect.paths.clone(),
            labels: dialect.paths.iter().map(label).collect(),
            notices: dialect.allows_schema_changes.then(|| notices.clone()),
            seen: BTreeSet::new(),
            row: String::new(),
        })
    }

    /// Returns a row with these fields. What is not an object stays, and is refused later.
    pub(crate) fn apply<'a>(&'a mut self, text: &'a str) -> Result<&'a str, String> {
        let Some(unclosed) = text.strip_suffix('}') else { return Ok(text) };
        // Flat rows can have dots in their names, and are not parsed twice for that.
        let inside = unclosed.as_bytes().get(1..).unwrap_or_default();
        if memchr::memchr2(b'{', b'[', inside).is_none() && !text.contains(NULL) {
            return Ok(text);
        }
        let mut objects = ParsedObjects::default();
        unclosed.clone_into(&mut self.row);
        for (path, label) in self.paths.iter().zip(&self.labels) {
            let Ok(outermost) = objects.parse(text, "") else { return Ok(text) };
            if outermost.fields.iter().any(|(name, _)| name == path) {
                continue;
            }
            match objects.follow(text, path)? {
                Some((value, None)) => self.row.extend([label.as_str(), value]),
                // Debezium, for one, sends a column of JSON as a string.
                Some((quoted, Some(rest))) => {
                    let document: String = serde_json::from_str(quoted).map_err(invalid)?;
                    if let Some(value) = in_json(&document, rest) {
                        self.row.extend([label.as_str(), value]);
                    }
                }
                None => {}
            }
            if self.row.len() - unclosed.len() > limits::INTAKE_LINE_BYTES {
                return Err(format!("its nested values take more than {} bytes", limits::INTAKE_LINE_BYTES));
            }
        }
        self.row.push('}');

        let Some(notices) = &self.notices else { return Ok(self.row.as_str()) };
        let mut field = String::new();
        for object in objects.0.iter().skip(1) {
            for (name, _) in &object.fields {
                field.clear();
                field.push_str(object.prefix);
                field.push_str(name);
                if self.seen.len() < UNREAD_FIELDS + self.paths.len() && !self.seen.contains(&field) {
                    note_if_unread(&field, &self.paths, notices);
                    self.seen.insert(field.clone());
                }
            }
        }
        Ok(self.row.as_str())
    }
}
