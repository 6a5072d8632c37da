//! The sizes of texts and lists: of those in a batch, and of those that expressions would compute from it.
//!
//! Estimates are computed for the average row. That is enough for their sum, because no estimate grows faster than its arguments.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, OffsetSizeTrait, RecordBatch},
    datatypes::{DataType, Schema},
};
use datafusion::{
    common::ScalarValue,
    logical_expr::ColumnarValue,
    physical_expr::{
        PhysicalExpr, ScalarFunctionExpr,
        expressions::{BinaryExpr, CastExpr, Column, Literal, TryCastExpr},
    },
};

use super::long_values::COPIED_BYTES;
use crate::functions::LongText;

/// What a number or a time counts as an argument.
const FIXED_BYTES: usize = 16;
/// What a computed text counts at least, such as that of a number.
const TEXT_BYTES: usize = 32;
/// What a text or a list takes even if it is empty.
pub(crate) const OFFSET_BYTES: usize = 4;

pub(super) type Expression = Arc<dyn PhysicalExpr>;

/// A number of bytes that depends on the rows of a batch: all that is made to compute some values, and so many copies of each.
#[derive(Debug, Clone, Default)]
pub(super) struct Size(Vec<(Value, usize)>);

/// What the size of a value depends on.
#[derive(Debug, Clone)]
pub(super) enum Value {
    /// The column at a position.
    Column(usize),
    /// So many bytes.
    Constant(usize),
    /// The result of a subquery. It is known before the first row.
    Subquery(Expression),
    /// A number or the like, with the arguments for which texts or lists are made.
    Short(Vec<Value>),
    /// A text or a list that is made for each row.
    Made { arguments: Vec<Value>, growth: Growth, least_bytes: usize },
}

/// How long a value is, compared with its arguments.
#[derive(Debug, Clone)]
pub(super) enum Growth {
    Times(usize),
    Function(LongText),
}

impl Size {
    /// The size of the texts and lists in these columns.
    pub(super) fn of_columns(schema: &Schema, is_wanted: impl Fn(usize) -> bool) -> Self {
        let columns = schema.fields().iter().enumerate();
        let long = columns.filter(|(position, field)| can_be_long(field.data_type()) && is_wanted(*position));
        Self(long.map(|(position, _)| (Value::Column(position), 1)).collect())
    }

    /// Adds what is made to compute a value, and so many copies of it.
    pub(super) fn add(&mut self, value: Value, copies: usize) {
        if copies > 0 || value.makes_long_values() {
            self.0.push((value, copies));
        }
    }

    /// Adds what is made to compute an expression, and so many copies of its value.
    pub(super) fn add_expression(&mut self, expression: &Expression, input: &Schema, copies: usize) {
        // A constant is copied to each row.
        self.add(Value::of(expression, input, &Some).for_each_row(), copies);
    }

    pub(super) fn is_zero(&self) -> bool {
        self.0.is_empty()
    }

    /// The bytes for some rows of a batch.
    pub(super) fn bytes(&self, columns: &[ArrayRef], rows: &Range<usize>) -> usize {
        let mut made = 0_usize;
        for (value, copies) in &self.0 {
            let bytes = value.average(columns, rows, &mut made);
            made = made.saturating_add(bytes.saturating_mul(*copies));
        }
        made.saturating_mul(rows.len())
    }
}

impl Value {
    /// The value of an expression. `position` returns where one of its columns is in the batches, or `None` if that does not count.
    pub(super) fn of(
        expression: &Expression,
        input: &Schema,
        position: &dyn Fn(usize) -> Option<usize>,
    ) -> Self {
        let (children, call) = (expression.children(), expression.downcast_ref::<ScalarFunctionExpr>());
        let arguments = children.iter().map(|child| Self::of(child, input, position));
        // Functions may copy their constants to each row. Operators do not.
        let mut arguments: Vec<Self> =
            arguments.map(|value| if call.is_some() { value.for_each_row() } else { value }).collect();
        // Finding the type of each operator of a long chain would take as long as the square of its length.
        let is_arithmetic =
            expression.is::<BinaryExpr>() && arguments.iter().all(|value| matches!(value, Self::Short(_)));
        let found = if is_arithmetic { None } else { expression.data_type(input).ok() };
        let Some(found) = found.filter(can_be_long) else {
            arguments.retain(Self::makes_long_values);
            return Self::Short(arguments);
        };
        if let Some(column) = expression.downcast_ref::<Column>() {
            return position(column.index()).map_or(Self::Constant(0), Self::Column);
        }
        if let Some(constant) = constant(expression) {
            return Self::Constant(constant_bytes(constant));
        }
        if call.is_none() && children.is_empty() {
            return Self::Subquery(expression.clone());
        }
        let constants = children.iter().skip(1).map(|child| constant(child));
        let growth = match call.and_then(|call| LongText::of(call.name(), constants)) {
            Some(function) => Growth::Function(function),
            None => Growth::Times(growth_of_cast(expression, input, &found).unwrap_or(1)),
        };
        Self::Made { arguments, growth, least_bytes: width(&found) }
    }

    fn for_each_row(self) -> Self {
        if matches!(self, Self::Constant(_) | Self::Subquery(_)) {
            return Self::Made { arguments: vec![self], growth: Growth::Times(1), least_bytes: 0 };
        }
        self
    }

    fn makes_long_values(&self) -> bool {
        match self {
            Self::Made { .. } => true,
            Self::Short(arguments) => !arguments.is_empty(),
            Self::Column(_) | Self::Constant(_) | Self::Subquery(_) => false,
        }
    }

    /// Returns the bytes of this value for the average of some rows, and adds all that is made for it to `made`.
    fn average(&self, columns: &[ArrayRef], rows: &Range<usize>, made: &mut usize) -> usize {
        let mut sizes = |arguments: &[Self]| -> Vec<usize> {
            arguments.iter().map(|argument| argument.average(columns, rows, made)).collect()
        };
        match self {
            Self::Column(position) => columns
                .get(*position)
                .map_or(0, |column| value_bytes(column.as_ref(), rows).div_ceil(rows.len().max(1))),
            Self::Constant(bytes) => *bytes,
            Self::Subquery(result) => {
                match result.evaluate(&RecordBatch::new_empty(Arc::new(Schema::empty()))) {
                    Ok(ColumnarValue::Scalar(value)) => constant_bytes(&value),
                    _ => COPIED_BYTES,
                }
            }
            Self::Short(arguments) => {
                sizes(arguments);
                FIXED_BYTES
            }
            Self::Made { arguments, growth, least_bytes } => {
                let arguments = sizes(arguments);
                let bytes = match growth {
                    Growth::Times(factor) => {
                        arguments.into_iter().fold(0, usize::saturating_add).saturating_mul(*factor)
                    }
                    Growth::Function(function) => function.most_bytes(&arguments),
                };
                let bytes = bytes.max(*least_bytes);
                *made = made.saturating_add(bytes);
                bytes
            }
        }
    }
}

fn constant(expression: &Expression) -> Option<&ScalarValue> {
    expression.downcast_ref::<Literal>().map(Literal::value)
}

/// How much longer the items of a list become in a cast. `None` for other expressions.
fn growth_of_cast(expression: &Expression, input: &Schema, to: &DataType) -> Option<usize> {
    if !expression.is::<CastExpr>() && !expression.is::<TryCastExpr>() {
        return None;
    }
    let from = expression.children().first()?.data_type(input).ok()?;
    from.is_nested().then(|| width(to).div_ceil(width(&from)))
}

/// Whether the values of a type can have any size.
pub(super) fn can_be_long(data_type: &DataType) -> bool {
    !data_type.is_primitive() && !matches!(data_type, DataType::Boolean | DataType::Null)
}

/// The bytes of a value whose texts are short, and whose lists have one item. At least 1.
pub(super) fn width(data_type: &DataType) -> usize {
    match data_type {
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => width(item.data_type()),
        DataType::Struct(fields) => fields.iter().map(|field| width(field.data_type())).sum::<usize>().max(1),
        DataType::Boolean | DataType::Null => 1,
        other => other.primitive_width().unwrap_or(TEXT_BYTES),
    }
}

/// The bytes that a constant takes in each row to which it is copied.
pub(crate) fn constant_bytes(value: &ScalarValue) -> usize {
    value.to_array().map_or(0, |row| value_bytes(row.as_ref(), &(0..row.len())))
}

/// The bytes that a copy of some rows of a column takes. Arrow would count all items of a list column for each slice of it.
pub(crate) fn value_bytes(values: &dyn Array, rows: &Range<usize>) -> usize {
    // The length is in the low bits of a view.
    let viewed = |views: &[u128]| -> usize {
        views.get(rows.clone()).unwrap_or_default().iter().map(|view| *view as u32 as usize).sum()
    };
    let content = match values.data_type() {
        DataType::Utf8 => span(values.as_string::<i32>().value_offsets(), rows).len(),
        DataType::LargeUtf8 => span(values.as_string::<i64>().value_offsets(), rows).len(),
        DataType::Binary => span(values.as_binary::<i32>().value_offsets(), rows).len(),
        DataType::LargeBinary => span(values.as_binary::<i64>().value_offsets(), rows).len(),
        DataType::Utf8View => viewed(values.as_string_view().views()),
        DataType::BinaryView => viewed(values.as_binary_view().views()),
        DataType::FixedSizeBinary(bytes) => rows.len() * usize::try_from(*bytes).unwrap_or_default(),
        DataType::Dictionary(..) => {
            let known = values.as_any_dictionary().values();
            rows.len() * value_bytes(known.as_ref(), &(0..known.len())).div_ceil(known.len().max(1))
        }
        DataType::Struct(_) => {
            values.as_struct().columns().iter().map(|field| value_bytes(field.as_ref(), rows)).sum()
        }
        other => match items(values, rows) {
            Some((items, positions)) => value_bytes(items, &positions),
            None => return rows.len() * width(other),
        },
    };
    content + OFFSET_BYTES * rows.len()
}

/// The most items that some rows of a column have on one of the first levels of their lists.
pub(super) fn item_count(values: &dyn Array, rows: &Range<usize>, levels: usize) -> usize {
    let Some((items, positions)) = items(values, rows).filter(|_| levels > 0) else { return 0 };
    positions.len().max(item_count(items, &positions, levels - 1))
}

/// The items of a column of lists, and which of them belong to some rows. `None` for other columns.
fn items<'a>(values: &'a dyn Array, rows: &Range<usize>) -> Option<(&'a dyn Array, Range<usize>)> {
    match values.data_type() {
        DataType::List(_) => {
            let lists = values.as_list::<i32>();
            Some((lists.values().as_ref(), span(lists.value_offsets(), rows)))
        }
        DataType::LargeList(_) => {
            let lists = values.as_list::<i64>();
            Some((lists.values().as_ref(), span(lists.value_offsets(), rows)))
        }
        DataType::Map(..) => {
            let maps = values.as_map();
            let entries: &dyn Array = maps.entries();
            Some((entries, span(maps.value_offsets(), rows)))
        }
        DataType::FixedSizeList(_, length) => {
            let length = usize::try_from(*length).unwrap_or_default();
            Some((values.as_fixed_size_list().values().as_ref(), rows.start * length..rows.end * length))
        }
        _ => None,
    }
}

/// The bytes or items of some rows.
fn span<O: OffsetSizeTrait>(offsets: &[O], rows: &Range<usize>) -> Range<usize> {
    let offset = |row: usize| offsets.get(row).map_or(0, |offset| offset.as_usize());
    offset(rows.start)..offset(rows.end)
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ListArray, StringArray},
        buffer::OffsetBuffer,
        datatypes::Field,
    };

    use super::*;

    #[test]
    fn a_row_of_a_list_counts_only_its_own_items() {
        let texts = Arc::new(StringArray::from(vec!["a", "bb", "cccc"]));
        let item = Arc::new(Field::new_list_field(DataType::Utf8, true));
        let lists = ListArray::new(item, OffsetBuffer::from_lengths([2, 1]), texts, None);
        assert_eq!(value_bytes(&lists, &(0..1)), 3 + 3 * OFFSET_BYTES);
        assert_eq!(value_bytes(&lists.slice(1, 1), &(0..1)), 4 + 2 * OFFSET_BYTES);
    }
}
