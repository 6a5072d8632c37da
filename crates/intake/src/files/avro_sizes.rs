//! Bounds the memory of decoded Avro rows by their schema, before anything is decoded.
//!
//! One byte can stand for a null that takes the room of a whole record, and a name for a type of any size.

use std::collections::BTreeMap;

use lineate_types::limits;
use serde_json::Value;

/// The most memory of a value that has no parts, beside the bytes of a text.
const VALUE_BYTES: u64 = 16;

/// The most memory of a row and of an element of its lists and maps, each without the elements that it has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sizes {
    row: u64,
    element: u64,
}

impl Sizes {
    /// # Errors
    /// The schema is no JSON, is too deep or too large, or has a list whose elements take no bytes. The text follows the word "schema".
    pub(super) fn of(schema: &str) -> Result<Self, String> {
        let schema: Value = serde_json::from_str(schema).map_err(|cause| format!("is not JSON: {cause}"))?;
        let mut walk = Walk::default();
        let row = walk.size(&schema)?.bytes;
        Ok(Self { row, element: walk.element })
    }

    /// The most memory of so many rows that are encoded in so many bytes. Each element takes at least one of these.
    pub(super) fn decoded_bytes(self, rows: u64, encoded: usize) -> u64 {
        rows.saturating_mul(self.row).saturating_add((encoded as u64).saturating_mul(self.element.max(1)))
    }
}

/// What is known about a type.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    bytes: u64,
    depth: usize,
    /// Whether each of its values is encoded in at least one byte.
    is_encoded: bool,
    /// The text of the types that it names, however often.
    named_text: u64,
}

impl Size {
    const VALUE: Self = Self { bytes: VALUE_BYTES, depth: 0, is_encoded: true, named_text: 0 };

    /// Both side by side.
    fn and(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            depth: self.depth.max(other.depth),
            is_encoded: self.is_encoded || other.is_encoded,
            named_text: self.named_text.saturating_add(other.named_text),
        }
    }
}

#[derive(Default)]
struct Walk {
    /// The types that have a name, without their namespaces.
    named: BTreeMap<String, Size>,
    /// The largest element so far.
    element: u64,
}

impl Walk {
    /// The parser of JSON limits the depth of the recursion. What is not a type is left to the library.
    fn size(&mut self, schema: &Value) -> Result<Size, String> {
        let size = match schema {
            Value::String(name) if name == "null" => Size { is_encoded: false, bytes: 1, ..Size::VALUE },
            Value::String(name) => self.named.get(short(name)).copied().unwrap_or(Size::VALUE),
            Value::Array(branches) => Size { is_encoded: true, ..self.sum(branches.iter())? },
            Value::Object(_) => self.complex(schema)?,
            _ => Size::VALUE,
        };
        if size.depth > limits::INTAKE_TYPE_DEPTH || size.named_text > limits::INTAKE_TEXT_BYTES as u64 {
            return Err("is too deep or too large".into());
        }
        Ok(size)
    }

    fn complex(&mut self, schema: &Value) -> Result<Size, String> {
        let part = |name: &str| schema.get(name).unwrap_or(&Value::Null);
        let size = match part("type").as_str() {
            Some("record" | "error") => {
                let fields = part("fields").as_array().into_iter().flatten();
                let fields = self.sum(fields.filter_map(|field| field.get("type")))?;
                Size { bytes: fields.bytes.saturating_add(1), depth: fields.depth + 1, ..fields }
            }
            Some(kind @ ("array" | "map")) => {
                let element = self.size(part(if kind == "map" { "values" } else { "items" }))?;
                if !element.is_encoded && kind == "array" {
                    return Err("has an array that can only have nulls; give its items a type".into());
                }
                self.element = self.element.max(element.bytes);
                Size { depth: element.depth + 1, named_text: element.named_text, ..Size::VALUE }
            }
            Some("fixed") => {
                let bytes = part("size").as_u64().unwrap_or(0);
                Size { bytes: bytes.max(VALUE_BYTES), is_encoded: bytes > 0, ..Size::VALUE }
            }
            Some("enum") => Size::VALUE,
            _ => return self.size(part("type")),
        };
        if let Some(name) = part("name").as_str() {
            let named =
                Size { named_text: size.named_text.saturating_add(schema.to_string().len() as u64), ..size };
            // Types of several namespaces can have one name. The worst of them counts.
            let worst = |known: &mut Size| {
                *known = Size { is_encoded: known.is_encoded && named.is_encoded, ..known.and(named) };
            };
            self.named.entry(short(name).to_owned()).and_modify(worst).or_insert(named);
        }
        Ok(size)
    }

    fn sum<'a>(&mut self, mut parts: impl Iterator<Item = &'a Value>) -> Result<Size, String> {
        parts.try_fold(Size::default(), |sum, part| Ok(sum.and(self.size(part)?)))
    }
}

fn short(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}
