//! The on-demand features of a service. Lookups and training sets compute them with the same code.
//!
//! Invariant: a value depends only on the inputs of its row, not on the rows that are computed together with it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, TimestampMicrosecondArray},
    datatypes::{Field, FieldRef, Schema, SchemaRef},
};
use lineate_segment::schema::{arrow_field, timestamp_type};
use lineate_types::{DataType, Name, Notice, OnDemand, OnDemandFeature, Revision, TimestampUs};

use super::row_expression::{ExpressionSource, ROWS_AT_ONCE, RowExpression};
use crate::{Error, Result, expressions::CompileExpression};

/// The on-demand features of a service version.
#[derive(Debug)]
pub struct OnDemandPlan {
    /// What requests and labels must have beside the keys.
    pub request: Vec<(Name, DataType)>,
    /// The features that are not hidden, in the order of the output. Their columns follow those of the stored features.
    pub columns: Vec<OnDemandColumn>,
    /// The stored features that they use, given by their positions in the service, in ascending order.
    pub features: Vec<usize>,
    /// The columns of these stored features.
    pub stored: SchemaRef,
    /// All expressions, in the order of the definition.
    steps: Vec<Arc<Step>>,
}

/// One of the features.
#[derive(Debug)]
pub struct OnDemandColumn {
    /// What it is computed from, also through earlier expressions.
    pub inputs: Vec<OnDemandInput>,
    /// These expressions, followed by its own.
    steps: Vec<Arc<Step>>,
    /// The numbers of those that no earlier column has. It counts their failures.
    counted: BTreeSet<usize>,
}

/// A column that an expression uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDemandInput {
    /// A position in [`OnDemandPlan::request`].
    Request(usize),
    /// The position of a stored feature in the service ([`ServicePlan::field`](super::ServicePlan::field)).
    Feature(usize),
    /// The time of the label or the lookup ([`OnDemandPlan::times`]).
    Time,
}

/// The expression of a feature, which can be hidden.
#[derive(Debug)]
struct Step {
    /// Its position in the definition.
    number: usize,
    arguments: Vec<Argument>,
    field: FieldRef,
    is_hidden: bool,
    expression: RowExpression,
}

#[derive(Debug, Clone, Copy)]
enum Argument {
    Input(OnDemandInput),
    /// The result of the step with this number.
    Earlier(usize),
}

/// The columns that an expression can use, by their names.
type Columns = BTreeMap<String, (Argument, Field)>;

impl OnDemandPlan {
    /// Rows that are computed at a time. Their intermediate results fit into the CPU cache.
    pub const ROWS_AT_ONCE: usize = ROWS_AT_ONCE;

    /// Resolves the features, given the columns of the stored ones with their positions, which ascend. Without `compile` they cannot be
    /// computed.
    ///
    /// # Errors
    /// Returns an error if an expression uses a column that the service lacks. That would be a bug.
    pub(super) fn of(
        on_demand: &OnDemand,
        revision: Revision,
        stored: &[(usize, &Field)],
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let request: Vec<(Name, DataType)> =
            on_demand.request.iter().map(|column| (column.name.clone(), column.data_type.clone())).collect();
        let of_request = request.iter().enumerate().map(|(position, (name, data_type))| {
            (OnDemandInput::Request(position), arrow_field(name.as_str(), data_type, true))
        });
        let of_service =
            stored.iter().map(|(position, field)| (OnDemandInput::Feature(*position), (*field).clone()));
        let time = (OnDemandInput::Time, arrow_field(OnDemandFeature::AS_OF, &DataType::Timestamp, true));
        let inputs = of_service.chain(of_request).chain([time]);
        let mut known: Columns =
            inputs.map(|(input, field)| (field.name().clone(), (Argument::Input(input), field))).collect();
        let mut steps = Vec::new();
        for (number, feature) in on_demand.features.iter().enumerate() {
            let step = Step::of(number, feature, revision, &known, compile)?;
            let result = (Argument::Earlier(number), step.field.as_ref().clone());
            known.entry(feature.name.to_string()).or_insert(result);
            steps.push(Arc::new(step));
        }
        let returned = steps.iter().filter(|step| !step.is_hidden);
        let mut seen = BTreeSet::new();
        let columns: Vec<OnDemandColumn> =
            returned.map(|step| OnDemandColumn::of(step.number, &steps, &mut seen)).collect();
        let is_used = |feature: usize| {
            columns.iter().any(|column| column.inputs.contains(&OnDemandInput::Feature(feature)))
        };
        let used = stored.iter().filter(|(feature, _)| is_used(*feature));
        let (features, fields): (Vec<usize>, Vec<Field>) =
            used.map(|(feature, field)| (*feature, (*field).clone())).unzip();
        Ok(Self { request, columns, features, stored: Arc::new(Schema::new(fields)), steps })
    }

    /// The columns of the features that are not hidden.
    pub(super) fn fields(&self) -> impl Iterator<Item = &FieldRef> {
        self.steps.iter().filter(|step| !step.is_hidden).map(|step| &step.field)
    }

    /// Whether all expressions are compiled, which takes longer than most lookups.
    #[inline]
    pub fn is_compiled(&self) -> bool {
        self.steps.iter().all(|step| step.expression.is_compiled())
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = Notice> {
        self.steps.iter().filter_map(|step| step.expression.failures())
    }

    /// Whether a stored feature, given by its position in the service, is an input.
    pub fn uses(&self, feature: usize) -> bool {
        self.features.binary_search(&feature).is_ok()
    }

    /// Whether an expression calls `as_of()`.
    pub fn uses_time(&self) -> bool {
        self.columns.iter().any(|column| column.inputs.contains(&OnDemandInput::Time))
    }

    /// The values of [`OnDemandInput::Time`] for rows with these times.
    pub fn times(times: impl IntoIterator<Item = TimestampUs>) -> ArrayRef {
        let times = TimestampMicrosecondArray::from_iter_values(times.into_iter().map(|time| time.0));
        Arc::new(times.with_data_type(timestamp_type()))
    }

    /// Computes [`Self::columns`] for some rows, given the columns of the request and those of [`Self::features`]. If it
    /// [uses the time](Self::uses_time), `request` ends with the [`Self::times`].
    ///
    /// # Errors
    /// As [`OnDemandColumn::compute`].
    pub fn compute(&self, request: &[ArrayRef], stored: &[ArrayRef], rows: usize) -> Result<Vec<ArrayRef>> {
        let find = |input: OnDemandInput| match input {
            OnDemandInput::Request(position) => request.get(position).cloned(),
            OnDemandInput::Feature(feature) => {
                stored.get(self.features.binary_search(&feature).ok()?).cloned()
            }
            OnDemandInput::Time => request.get(self.request.len()).cloned(),
        };
        let results = evaluate(&self.steps, find, rows, |_| true)?.into_iter().zip(&self.steps);
        Ok(results.filter(|(_, step)| !step.is_hidden).map(|(values, _)| values).collect())
    }
}

impl OnDemandColumn {
    /// The feature of one of all steps. Adds the numbers of its steps to those that were `seen`.
    fn of(number: usize, all: &[Arc<Step>], seen: &mut BTreeSet<usize>) -> Self {
        let (mut inputs, mut steps, mut needed) = (Vec::new(), Vec::new(), BTreeSet::from([number]));
        // A step only uses earlier ones.
        while let Some(step) = needed.pop_last().and_then(|number| all.get(number)) {
            for argument in &step.arguments {
                match *argument {
                    Argument::Input(input) if inputs.contains(&input) => {}
                    Argument::Input(input) => inputs.push(input),
                    Argument::Earlier(earlier) => {
                        needed.insert(earlier);
                    }
                }
            }
            steps.push(step.clone());
        }
        steps.reverse();
        let counted = steps.iter().map(|step| step.number).filter(|number| seen.insert(*number)).collect();
        Self { inputs, steps, counted }
    }

    /// Computes the values of some rows, given the columns of [`Self::inputs`]. If an expression fails for a row, such as after a
    /// division by zero, its value is null, so that one entity of a request does not affect the others.
    ///
    /// # Errors
    /// Returns an error if this program cannot compile the expression, or if an input has another type.
    pub fn compute(&self, inputs: Vec<ArrayRef>, rows: usize) -> Result<ArrayRef> {
        let find =
            |input: OnDemandInput| inputs.get(self.inputs.iter().position(|known| *known == input)?).cloned();
        let mut results = evaluate(&self.steps, find, rows, |number| self.counted.contains(&number))?;
        Ok(results.pop().expect("invariant: its own expression is the last step"))
    }
}

impl Step {
    fn of(
        number: usize,
        feature: &OnDemandFeature,
        revision: Revision,
        columns: &Columns,
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let (mut arguments, mut fields) = (Vec::new(), Vec::new());
        for name in &feature.inputs {
            let (argument, field) = columns.get(name).ok_or_else(|| {
                Error::Internal(format!(
                    "on-demand feature `{}` uses `{name}`, which the service lacks",
                    feature.name
                ))
            })?;
            arguments.push(*argument);
            fields.push(field.clone());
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
        let expression = RowExpression::new(source, compile);
        Ok(Self { number, arguments, field, is_hidden: feature.is_hidden(), expression })
    }
}

/// Returns the result of each of some steps. They ascend, and include all that they use. `counts` says, given the number of a step,
/// whether its failures count.
fn evaluate(
    steps: &[Arc<Step>],
    find: impl Fn(OnDemandInput) -> Option<ArrayRef>,
    rows: usize,
    counts: impl Fn(usize) -> bool,
) -> Result<Vec<ArrayRef>> {
    let mut results: Vec<ArrayRef> = Vec::with_capacity(steps.len());
    for step in steps {
        let arguments = step.arguments.iter().filter_map(|argument| match *argument {
            Argument::Input(input) => find(input),
            Argument::Earlier(number) => {
                results.get(steps.binary_search_by_key(&number, |step| step.number).ok()?).cloned()
            }
        });
        let values = step.expression.compute_counting(arguments.collect(), rows, counts(step.number))?;
        results.push(values);
    }
    Ok(results)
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
                hidden: None,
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
