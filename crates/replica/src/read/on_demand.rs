//! The on-demand features of a service. Lookups and training sets compute them with the same code.
//!
//! Invariant: a value depends only on the inputs of its row, not on the rows that are computed together with it.

use std::sync::Arc;

use arrow::{
    array::ArrayRef,
    datatypes::{Field, FieldRef, Schema, SchemaRef},
};
use lineate_intake::Notice;
use lineate_segment::schema::arrow_field;
use lineate_types::{DataType, Name, OnDemand, OnDemandFeature, Revision};

use super::row_expression::{ExpressionSource, ROWS_AT_ONCE, RowExpression};
use crate::{Error, Result, expressions::CompileExpression};

/// The on-demand features of a service version.
#[derive(Debug)]
pub struct OnDemandPlan {
    /// What requests and labels must have beside the keys.
    pub request: Vec<(Name, DataType)>,
    /// The features, in the order of the output. Their columns follow those of the stored features.
    pub columns: Vec<OnDemandColumn>,
    /// The stored features that they use, given by their positions in the output, in ascending order.
    pub features: Vec<usize>,
    /// The columns of these stored features.
    pub stored: SchemaRef,
}

/// One of the features.
#[derive(Debug)]
pub struct OnDemandColumn {
    /// What it is computed from.
    pub inputs: Vec<OnDemandInput>,
    field: FieldRef,
    expression: RowExpression,
}

/// A column that an expression uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDemandInput {
    /// A position in [`OnDemandPlan::request`].
    Request(usize),
    /// The position of a stored feature in the output of the service.
    Feature(usize),
}

impl OnDemandPlan {
    /// Rows that are computed at a time. Their intermediate results fit into the CPU cache.
    pub const ROWS_AT_ONCE: usize = ROWS_AT_ONCE;

    /// Resolves the features, given the columns of the stored ones. Without `compile` they cannot be computed.
    ///
    /// # Errors
    /// Returns an error if an expression uses a column that the service lacks. That would be a bug.
    pub(super) fn of(
        on_demand: &OnDemand,
        revision: Revision,
        stored: &[Field],
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let request: Vec<(Name, DataType)> =
            on_demand.request.iter().map(|column| (column.name.clone(), column.data_type.clone())).collect();
        let columns = on_demand
            .features
            .iter()
            .map(|feature| OnDemandColumn::of(feature, revision, &request, stored, compile));
        let columns = columns.collect::<Result<Vec<OnDemandColumn>>>()?;
        let is_used = |feature: &usize| {
            columns.iter().any(|column| column.inputs.contains(&OnDemandInput::Feature(*feature)))
        };
        let features: Vec<usize> = (0..stored.len()).filter(is_used).collect();
        let fields = features.iter().filter_map(|feature| stored.get(*feature).cloned());
        let stored = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        Ok(Self { request, columns, features, stored })
    }

    /// The columns of the features.
    pub(super) fn fields(&self) -> impl Iterator<Item = &FieldRef> {
        self.columns.iter().map(|column| &column.field)
    }

    /// Whether all expressions are compiled, which takes longer than most lookups.
    #[inline]
    pub fn is_compiled(&self) -> bool {
        self.columns.iter().all(|column| column.expression.is_compiled())
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = Notice> {
        self.columns.iter().filter_map(|column| column.expression.failures())
    }

    /// Whether a stored feature, given by its position in the output, is an input.
    pub fn uses(&self, feature: usize) -> bool {
        self.features.binary_search(&feature).is_ok()
    }

    /// Computes all features of some rows, given the columns of the request and those of [`Self::features`].
    ///
    /// # Errors
    /// As [`OnDemandColumn::compute`].
    pub fn compute(&self, request: &[ArrayRef], stored: &[ArrayRef], rows: usize) -> Result<Vec<ArrayRef>> {
        let find = |input: &OnDemandInput| match input {
            OnDemandInput::Request(position) => request.get(*position).cloned(),
            OnDemandInput::Feature(feature) => {
                stored.get(self.features.binary_search(feature).ok()?).cloned()
            }
        };
        let compute =
            |column: &OnDemandColumn| column.compute(column.inputs.iter().filter_map(find).collect(), rows);
        self.columns.iter().map(compute).collect()
    }
}

impl OnDemandColumn {
    fn of(
        feature: &OnDemandFeature,
        revision: Revision,
        request: &[(Name, DataType)],
        stored: &[Field],
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let (mut inputs, mut fields) = (Vec::new(), Vec::new());
        for name in &feature.inputs {
            let of_request = request.iter().position(|(column, _)| column.as_str() == name);
            let of_service = stored.iter().position(|field| field.name() == name);
            match (of_request, of_service) {
                (Some(position), _) => {
                    inputs.push(OnDemandInput::Request(position));
                    fields.extend(
                        request.get(position).map(|(_, data_type)| arrow_field(name, data_type, true)),
                    );
                }
                (None, Some(position)) => {
                    inputs.push(OnDemandInput::Feature(position));
                    fields.extend(stored.get(position).cloned());
                }
                (None, None) => {
                    let why = format!(
                        "on-demand feature `{}` uses `{name}`, which the service lacks",
                        feature.name
                    );
                    return Err(Error::Internal(why));
                }
            }
        }
        let field = Arc::new(arrow_field(feature.name.as_str(), &feature.data_type, true));
        let source = ExpressionSource {
            name: feature.name.to_string(),
            role: "an on-demand feature".to_owned(),
            text: feature.expression.clone(),
            revision,
            inputs: Arc::new(Schema::new(fields)),
            data_type: field.data_type().clone(),
        };
        Ok(Self { inputs, field, expression: RowExpression::new(source, compile) })
    }

    /// Computes the values of some rows, given the columns of [`Self::inputs`]. If the expression fails for a row, such as after a
    /// division by zero, the value is null, so that one entity of a request does not affect the others.
    ///
    /// # Errors
    /// Returns an error if this program cannot compile the expression, or if an input has another type.
    pub fn compute(&self, inputs: Vec<ArrayRef>, rows: usize) -> Result<ArrayRef> {
        self.expression.compute(inputs, rows)
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Barrier,
            atomic::{AtomicUsize, Ordering},
        },
        thread,
    };

    use arrow::array::{Int64Array, RecordBatch};

    use super::*;
    use crate::expressions::{CompiledExpression, Expression};

    const THREADS: usize = 8;
    static COMPILED: AtomicUsize = AtomicUsize::new(0);

    #[derive(Debug)]
    struct Seven;

    impl Expression for Seven {
        fn evaluate(&self, rows: &RecordBatch) -> Result<ArrayRef> {
            Ok(Arc::new(Int64Array::from_value(7, rows.num_rows())))
        }
    }

    /// Takes as long as the other threads need to ask, too.
    fn compile(text: &str, _: &SchemaRef) -> Result<CompiledExpression> {
        COMPILED.fetch_add(1, Ordering::Relaxed);
        (0..10_000).for_each(|_| thread::yield_now());
        match text {
            "7" => Ok(CompiledExpression {
                data_type: DataType::Int64,
                inputs: vec![],
                expression: Arc::new(Seven),
            }),
            _ => Err(Error::Invalid("it is not 7".to_owned())),
        }
    }

    #[test]
    fn threads_that_need_an_expression_compile_it_once() {
        for (text, compiled) in [("7", 1), ("8", 2)] {
            let feature = OnDemandFeature {
                name: Name::new("seven").expect("a name"),
                data_type: DataType::Int64,
                expression: text.to_owned(),
                inputs: Vec::new(),
            };
            let on_demand = OnDemand { request: Vec::new(), features: vec![feature] };
            let plan = OnDemandPlan::of(&on_demand, Revision::LATEST, &[], Some(compile)).expect("resolves");
            let together = Barrier::new(THREADS);
            thread::scope(|scope| {
                for _ in 0..THREADS {
                    scope.spawn(|| {
                        together.wait();
                        assert_eq!(plan.compute(&[], &[], 3).is_ok(), text == "7");
                    });
                }
            });
            assert!(plan.is_compiled());
            assert_eq!(COMPILED.load(Ordering::Relaxed), compiled);
        }
    }
}
