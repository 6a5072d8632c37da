//! Rewrites a schema so that each use of a name is its definition, also if another schema of the registry has that.
//!
//! Only what decoding needs is kept. A uuid stays text, so that it also fits a feature of the type `string`.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{connect, shape::Shape};

/// The deepest nesting of records, unions, arrays, maps and uses of names.
const MOST_DEPTH: usize = 40;
/// The size of a rewritten schema, in which each type counts as [`TYPE_BYTES`] and its names.
const MOST_BYTES: usize = 2 * 1024 * 1024;
const TYPE_BYTES: usize = 100;
/// The field that a record without fields gets. [`Shape::append_filled`] adds its value, which is null.
pub(super) const FILLER: &str = "__empty";

/// A rewritten type.
type Inlined = Result<(Value, Shape), String>;

struct Inliner<'a> {
    /// By full name: a definition, and the namespace around it.
    defined: BTreeMap<String, (&'a Value, String)>,
    bytes_left: usize,
    has_connect_types: bool,
}

/// Returns the last of some schemas as JSON, and its shape. The others define names, each before its use.
pub(super) fn self_contained(texts: &[String], has_connect_types: bool) -> Inlined {
    let schemas: Result<Vec<Value>, _> = texts.iter().map(|text| serde_json::from_str(text)).collect();
    let schemas = schemas.map_err(|cause| format!("it is not JSON: {cause}"))?;
    let mut inliner = Inliner { defined: BTreeMap::new(), bytes_left: 0, has_connect_types };
    let mut last = None;
    for schema in &schemas {
        inliner.bytes_left = MOST_BYTES;
        last = Some(inliner.inline(schema, "", 0)?);
    }
    last.ok_or_else(|| "it is empty".to_owned())
}

impl<'a> Inliner<'a> {
    fn inline(&mut self, schema: &'a Value, namespace: &str, outer: usize) -> Inlined {
        if outer >= MOST_DEPTH {
            return Err(format!("it is recursive, or has more than {MOST_DEPTH} levels"));
        }
        self.spend(TYPE_BYTES + namespace.len())?;
        let depth = outer + 1;
        if self.has_connect_types
            && let Some(logical) = connect::as_logical_type(schema)
        {
            let (_, shape) = self.inline(&schema["type"], namespace, depth)?;
            return Ok((logical, shape));
        }
        match (schema, schema["type"].as_str()) {
            (Value::String(name), _) => self.by_name(name, namespace, depth),
            (Value::Array(branches), _) => {
                let branches = branches.iter().map(|branch| self.inline(branch, namespace, depth));
                let (branches, shapes) = branches.collect::<Result<(Vec<Value>, Vec<Shape>), String>>()?;
                let mut rewritten = Value::Array(branches);
                if self.has_connect_types {
                    self.spend(schema[0]["connect.default"].to_string().len())?;
                    connect::keep_default(schema, &mut rewritten);
                }
                Ok((rewritten, Shape::union(shapes)))
            }
            (_, Some(kind @ ("record" | "enum" | "fixed"))) => self.define(schema, kind, namespace, depth),
            (_, Some("array")) => {
                let (items, shape) = self.inline(&schema["items"], namespace, depth)?;
                Ok((json!({"type": "array", "items": items}), Shape::Blocks(Box::new(shape))))
            }
            (_, Some("map")) => {
                let (values, shape) = self.inline(&schema["values"], namespace, depth)?;
                let entry = Shape::Record(vec![Shape::Bytes, shape]);
                Ok((json!({"type": "map", "values": values}), Shape::Blocks(Box::new(entry))))
            }
            (Value::Object(_), _) => match self.inline(&schema["type"], namespace, depth)? {
                (Value::String(primitive), shape)
                    if primitive != "string" && schema["logicalType"].is_string() =>
                {
                    Ok((self.with_logical_type(json!({"type": primitive}), schema)?, shape))
                }
                inner => Ok(inner),
            },
            _ => Err("a type is missing in it".into()),
        }
    }

    fn by_name(&mut self, name: &str, namespace: &str, depth: usize) -> Inlined {
        let shape = match name {
            "null" => Shape::Null,
            "boolean" => Shape::Boolean,
            "int" | "long" => Shape::Number,
            "float" => Shape::Fixed(4),
            "double" => Shape::Fixed(8),
            "bytes" | "string" => Shape::Bytes,
            _ => {
                let defined =
                    self.defined.get(&full_name(name, namespace)).or_else(|| self.defined.get(name)).cloned();
                let (schema, around) =
                    defined.ok_or_else(|| format!("it does not define the type `{name:.200}`"))?;
                return self.inline(schema, &around, depth);
            }
        };
        Ok((Value::from(name), shape))
    }

    fn define(&mut self, schema: &'a Value, kind: &str, around: &str, depth: usize) -> Inlined {
        let name = full_name(self.name_of(schema)?, schema["namespace"].as_str().unwrap_or(around));
        self.spend(name.len())?;
        self.defined.insert(name.clone(), (schema, around.to_owned()));
        match kind {
            "enum" => {
                let symbols = &schema["symbols"];
                self.spend(symbols.to_string().len())?;
                Ok((json!({"type": kind, "name": name, "symbols": symbols}), Shape::Number))
            }
            "fixed" => {
                let size = schema["size"].as_u64().and_then(|size| usize::try_from(size).ok());
                let size = size.ok_or("a type `fixed` has no `size` in it")?;
                self.spend(size)?;
                let fixed = json!({"type": kind, "name": name, "size": size});
                Ok((self.with_logical_type(fixed, schema)?, Shape::Fixed(size)))
            }
            _ => {
                let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
                let (mut fields, mut shapes) = (Vec::new(), Vec::new());
                for field in schema["fields"].as_array().ok_or("a record has no `fields` in it")? {
                    let (inlined, shape) = self.inline(&field["type"], namespace, depth)?;
                    let field_name = self.name_of(field)?;
                    fields.push(json!({"name": field_name, "type": inlined}));
                    shapes.push(shape);
                }
                // `arrow-avro` cannot count the rows of a record without fields.
                if fields.is_empty() {
                    fields.push(json!({"name": FILLER, "type": ["null", "boolean"]}));
                }
                Ok((json!({"type": kind, "name": name, "fields": fields}), Shape::Record(shapes)))
            }
        }
    }

    /// Copies a logical type into an object.
    fn with_logical_type(&mut self, mut object: Value, schema: &Value) -> Result<Value, String> {
        for attribute in ["logicalType", "precision", "scale"] {
            if let (Some(value), Some(object)) = (schema.get(attribute), object.as_object_mut()) {
                self.spend(value.to_string().len())?;
                object.insert(attribute.into(), value.clone());
            }
        }
        Ok(object)
    }

    fn name_of(&mut self, named: &'a Value) -> Result<&'a str, String> {
        let name = named["name"].as_str().ok_or("a `name` is missing in it")?;
        self.spend(name.len()).map(|()| name)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left =
            left.ok_or("it is too large once each name of a type is replaced by its definition")?;
        Ok(())
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}
