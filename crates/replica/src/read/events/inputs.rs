//! Computes the inputs of aggregates from stored columns. Inputs that have a value, a filter or a bucket in common compute it once.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array},
    buffer::BooleanBuffer,
    compute::nullif,
    datatypes::{DataType as ArrowType, Field, Int32Type, Int64Type, Schema, SchemaRef},
};
use lineate_aggregate::Input;
use lineate_segment::schema::{arrow_field, arrow_type};
use lineate_types::{BucketValue, EventExpression, Name, Notice, ViewDefinition};

use crate::{
    Error, Result,
    expressions::CompileExpression,
    read::row_expression::{ExpressionSource, RowExpression},
};

/// The inputs of some aggregates.
#[derive(Debug)]
pub(super) struct EventInputs {
    columns: SchemaRef,
    terms: Vec<Term>,
    inputs: Vec<InputTerms>,
}

/// A distinct value or condition. It refers to stored columns by their positions.
#[derive(Debug)]
enum Term {
    Column(usize),
    Expression { columns: Vec<usize>, expression: RowExpression },
    Bucket { column: usize, value: String },
}

/// The positions of the terms of an input.
#[derive(Debug)]
struct InputTerms {
    value: Option<usize>,
    conditions: Vec<usize>,
}

/// What a term is resolved from.
#[derive(Clone, Copy, PartialEq)]
enum Written<'a> {
    Expression(&'a EventExpression),
    Bucket(&'a BucketValue),
}

/// Collects the stored columns of terms.
struct Resolver<'a> {
    events: &'a ViewDefinition,
    view: &'a ViewDefinition,
    compile: Option<CompileExpression>,
    columns: Vec<Field>,
}

impl EventInputs {
    /// Resolves inputs of the aggregates of `view`.
    pub(super) fn of(
        inputs: &[Input],
        events: &ViewDefinition,
        view: &ViewDefinition,
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let mut written = Vec::new();
        let inputs = inputs.iter().map(|input| {
            let value =
                input.value.as_ref().map(|value| position_in(&mut written, Written::Expression(value)));
            let conditions =
                input.filter.iter().map(Written::Expression).chain(input.bucket.iter().map(Written::Bucket));
            InputTerms { value, conditions: conditions.map(|term| position_in(&mut written, term)).collect() }
        });
        let inputs = inputs.collect();
        let mut resolver = Resolver { events, view, compile, columns: Vec::new() };
        let terms = written.into_iter().map(|term| resolver.term(term)).collect::<Result<_>>()?;
        Ok(Self { columns: Arc::new(Schema::new(resolver.columns)), terms, inputs })
    }

    pub(super) fn columns(&self) -> &SchemaRef {
        &self.columns
    }

    pub(super) fn is_compiled(&self) -> bool {
        self.terms.iter().all(|term| match term {
            Term::Expression { expression, .. } => expression.is_compiled(),
            Term::Column(_) | Term::Bucket { .. } => true,
        })
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = Notice> {
        self.terms.iter().filter_map(|term| match term {
            Term::Expression { expression, .. } => expression.failures(),
            Term::Column(_) | Term::Bucket { .. } => None,
        })
    }

    pub(super) fn compute(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>> {
        let count = rows.num_rows();
        let columns = self.columns.fields().iter().map(|field| match rows.column_by_name(field.name()) {
            None => Ok(new_null_array(field.data_type(), count)),
            Some(column) if column.data_type() == field.data_type() => Ok(column.clone()),
            Some(column) => Err(wrong_type(column)),
        });
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let terms =
            self.terms.iter().map(|term| term.compute(&columns, count)).collect::<Result<Vec<_>>>()?;
        self.inputs.iter().map(|input| input.compute(&terms, count)).collect()
    }
}

impl Resolver<'_> {
    fn term(&mut self, written: Written<'_>) -> Result<Term> {
        let expression = match written {
            Written::Bucket(BucketValue { column, value }) => {
                return Ok(Term::Bucket { column: self.column(column)?.0, value: value.clone() });
            }
            Written::Expression(expression) => expression,
        };
        if let Some(column) = expression.column() {
            return Ok(Term::Column(self.column(column)?.0));
        }
        let inputs = expression.inputs.iter().map(|name| self.column(name));
        let (columns, fields): (Vec<_>, Vec<_>) = inputs.collect::<Result<_>>()?;
        let source = ExpressionSource {
            name: expression.text.clone(),
            role: format!("an expression in the aggregates of view `{}`", self.view.name),
            text: expression.text.clone(),
            revision: self.view.revision,
            inputs: Arc::new(Schema::new(fields)),
            data_type: arrow_type(&expression.data_type),
        };
        Ok(Term::Expression { columns, expression: RowExpression::new(source, self.compile) })
    }

    /// Returns the position of the stored column for a column of the events, and its field under the name that expressions use.
    fn column(&mut self, name: &Name) -> Result<(usize, Field)> {
        let (stored, data_type) = self.events.stored_column(name.as_str()).ok_or_else(|| {
            Error::Internal(format!("view `{}` uses `{name}`, which `{}` lacks", self.view, self.events))
        })?;
        let position = position_in(&mut self.columns, arrow_field(stored.as_str(), &data_type, true));
        Ok((position, arrow_field(name.as_str(), &data_type, true)))
    }
}

impl Term {
    fn compute(&self, stored: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        match self {
            Self::Column(column) => Ok(at(stored, *column).clone()),
            Self::Expression { columns, expression } => {
                expression.compute(columns.iter().map(|column| at(stored, *column).clone()).collect(), rows)
            }
            Self::Bucket { column, value } => Ok(Arc::new(equals(at(stored, *column), value)?)),
        }
    }
}

impl InputTerms {
    fn compute(&self, terms: &[ArrayRef], rows: usize) -> Result<ArrayRef> {
        let all = || Arc::new(BooleanArray::new(BooleanBuffer::new_set(rows), None)) as ArrayRef;
        let values = self.value.map_or_else(all, |value| at(terms, value).clone());
        if self.conditions.is_empty() || rows == 0 {
            return Ok(values);
        }
        let mut counts = BooleanBuffer::new_set(rows);
        for condition in self.conditions.iter().map(|condition| at(terms, *condition)) {
            counts = &counts & condition.as_boolean_opt().ok_or_else(|| wrong_type(condition))?.values();
            if let Some(nulls) = condition.nulls() {
                counts = &counts & nulls.inner();
            }
        }
        Ok(nullif(&values, &BooleanArray::new(!&counts, None))?)
    }
}

/// Compares a column with the value of a bucket.
fn equals(column: &ArrayRef, value: &str) -> Result<BooleanArray> {
    let (integer, boolean) = (value.parse::<i64>().ok(), value.parse::<bool>().ok());
    Ok(match column.data_type() {
        ArrowType::Utf8 => BooleanArray::from_unary(column.as_string::<i32>(), |text| text == value),
        ArrowType::Int64 => {
            BooleanArray::from_unary(column.as_primitive::<Int64Type>(), |own| Some(own) == integer)
        }
        ArrowType::Int32 => {
            BooleanArray::from_unary(column.as_primitive::<Int32Type>(), |own| Some(own.into()) == integer)
        }
        ArrowType::Boolean => BooleanArray::from_unary(column.as_boolean(), |own| Some(own) == boolean),
        _ => return Err(wrong_type(column)),
    })
}

/// Returns the position of an item, which is added if it is new.
fn position_in<T: PartialEq>(items: &mut Vec<T>, item: T) -> usize {
    items.iter().position(|known| *known == item).unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}

fn at(columns: &[ArrayRef], position: usize) -> &ArrayRef {
    columns.get(position).expect("invariant: there is a column for each position that `position_in` returned")
}

fn wrong_type(column: &ArrayRef) -> Error {
    Error::Internal(format!("a column of events has the unexpected type {}", column.data_type()))
}
