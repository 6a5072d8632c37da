//! Pins the type and the value of every case in `tests/corrections.txt`, in every revision.
//!
//! Old revisions depend on the mistakes of `DataFusion`, so an update can change the values of stored definitions. `tests/revisions.txt`
//! notices that. `UPDATE_EXPECT=1` adds the lines of new cases and revisions to it, and never changes a line.

use std::{collections::BTreeSet, env, fs, path::Path};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::DataType,
    util::display::{ArrayFormatter, FormatOptions},
};
use datafusion::{
    execution::{SessionState, SessionStateDefaults},
    physical_plan::collect,
    prelude::SessionContext,
};
use lineate_node::expressions::with_revision;
use lineate_types::Revision;

use super::{
    tests::{cases, row},
    with_written_names,
};
use crate::{
    Result, additions, compile,
    corrections::{Rules, for_statements, relational, warnings},
    plan_checks, statement,
};

/// Computes cases by the rules of one revision.
struct RevisionEngine {
    revision: Revision,
    row: RecordBatch,
    /// With ordinary quotients, and with wide ones.
    states: [SessionState; 2],
}

impl RevisionEngine {
    fn new(revision: Revision, row: RecordBatch) -> Self {
        let states = [false, true].map(|is_wide| {
            let config = statement::config().with_target_partitions(1);
            let functions = SessionStateDefaults::default_scalar_functions();
            let state = for_statements(Rules { is_wide, ..Rules::of(revision) }, config, functions)
                .with_table_function_list(SessionStateDefaults::default_table_functions());
            let context = SessionContext::new_with_state(state.build());
            context.register_batch("v", row.clone()).expect("a table");
            context.state()
        });
        Self { revision, row, states }
    }

    /// The outcome as a feature, and as the query of a derived view if that differs. Messages are left out, since they may improve.
    async fn outcome(&self, sql: &str) -> String {
        if sql.starts_with("SELECT") {
            return self.as_query(sql).await;
        }
        let as_feature = self.as_feature(sql);
        let as_query = self.as_query(&format!("SELECT {sql} FROM v")).await;
        if as_query == as_feature { as_feature } else { format!("{as_feature}; in a query: {as_query}") }
    }

    fn as_feature(&self, sql: &str) -> String {
        let Ok(compiled) = compile(sql, &with_revision(&self.row.schema(), self.revision)) else {
            return "refused".to_owned();
        };
        let inputs = self.row.project(&compiled.inputs).expect("has them");
        compiled.expression.evaluate(&inputs).map_or("fails".to_owned(), |values| first_value(&values))
    }

    async fn as_query(&self, sql: &str) -> String {
        let [ordinary, wide] = &self.states;
        match self.run(ordinary.clone(), sql).await {
            Ok(value) => value,
            // An executor tries wide quotients after an overflow, except in the first revision.
            Err(_) if !self.revision.corrects_sql() => "fails".to_owned(),
            Err(_) => {
                self.run(wide.clone(), sql).await.map_or("fails".to_owned(), |value| format!("wide {value}"))
            }
        }
    }

    /// Takes the steps of an executor that depend on the revision.
    async fn run(&self, mut state: SessionState, sql: &str) -> Result<String> {
        let mut statement = statement::parse_in(sql, self.revision)?.statement;
        additions::rewrite_statement(&mut statement, self.revision)?;
        relational::prepare(self.revision, &mut state, &mut statement)?;
        state.execution_props_mut().query_execution_start_time =
            Some("2024-06-02T00:00:00Z".parse().expect("a time"));
        let plan = state.statement_to_plan(statement).await?;
        plan_checks::check(&plan)?;
        let operators = state.create_physical_plan(&with_written_names(plan)?).await?;
        let batches = collect(operators, state.task_ctx()).await?;
        let first = batches.iter().find(|batch| batch.num_rows() > 0);
        Ok(first.map_or("no rows".to_owned(), |batch| first_value(batch.column(0))))
    }
}

fn first_value(values: &ArrayRef) -> String {
    let formatter =
        ArrayFormatter::try_new(values, &FormatOptions::new().with_null("NULL")).expect("a known type");
    let mut text = formatter.value(0).to_string();
    // A sum in the first revision can have more digits than its type. The file has as many as Arrow 59 printed of such a value.
    if let DataType::Decimal128(digits, 0) = values.data_type()
        && values.is_valid(0)
    {
        text.truncate(usize::from(*digits) + usize::from(text.starts_with('-')));
    }
    format!("{} {text:?}", values.data_type())
}

#[tokio::test]
async fn every_revision_keeps_its_recorded_types_and_values() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/revisions.txt");
    let recorded = fs::read_to_string(&path).expect("the recorded values");
    let mut changed = Vec::new();
    let mut missing = String::new();
    for revision in (1..).map_while(Revision::new) {
        let engine = RevisionEngine::new(revision, row().await);
        let start = format!("{revision}: ");
        let mut seen = BTreeSet::new();
        // A recorded case still counts after it has left `corrections.txt`.
        for line in recorded.lines().filter_map(|line| line.strip_prefix(&start)) {
            let (sql, expected) = line.split_once(" => ").expect("a case and its outcome");
            let outcome = engine.outcome(sql).await;
            if outcome != expected {
                changed.push(format!("{start}{line}, but now {outcome}"));
            }
            seen.insert(sql);
        }
        for (section, sql, _) in cases() {
            if section != "row" && seen.insert(sql) {
                missing += &format!("{start}{sql} => {}\n", engine.outcome(sql).await);
            }
        }
    }
    assert!(changed.is_empty(), "stored definitions would get other values:\n{}", changed.join("\n"));
    if env::var_os("UPDATE_EXPECT").is_some() {
        fs::write(&path, recorded + &missing).expect("is writable");
    } else {
        assert!(missing.is_empty(), "add these with UPDATE_EXPECT=1:\n{missing}");
    }
}

#[tokio::test]
async fn quotients_with_lengths_and_floors_of_38_digits_are_those_of_the_sixth_revision() {
    let row = row().await;
    let [sixth, seventh] =
        [Revision::SIXTH, Revision::SEVENTH].map(|it| RevisionEngine::new(it, row.clone()));
    for sql in [
        "id / cardinality([n, n])",
        "array_length([n]) / 4",
        "cents / nullif(cardinality([n, n, n]), 0)",
        "id / (coalesce(cardinality([n, n]), 0) + 1) * 2",
        "(cents - cardinality([n])) / 7 / cardinality([n, n])",
        "id / CASE WHEN ok THEN array_position([n, id], 1) ELSE 1 END",
        "id / cardinality(array_filter([id, id], item -> item > 0))",
        "price / cardinality([n, n, n])",
        "cardinality([n]) / cardinality([n, n])",
        "id / (cardinality([n]) - cardinality([n, n, n]))",
        "id / CAST(cardinality([n, n]) AS BIGINT)",
        "SELECT sum(cardinality([n])) / (count(*) + 1) FROM v",
        "SELECT id / max(cardinality([n, n])) OVER () FROM v",
        "SELECT sum(id) / cardinality([n, n]) FROM v GROUP BY cardinality([n, n])",
        "SELECT sum(id) / (cardinality([n]) + 1) FROM v GROUP BY cardinality([n]) + 1",
        "floor(CAST(price AS DECIMAL(38, 18))) / 7",
        "ceil(CAST(price AS DECIMAL(38, 9)))",
    ] {
        let expected = sixth.outcome(sql).await;
        assert!(!expected.contains("fails") && !expected.contains("refused"), "{sql}: {expected}");
        assert_eq!(seventh.outcome(sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn a_length_that_is_divided_as_an_integer_gets_a_warning() {
    let engine = RevisionEngine::new(Revision::SEVENTH, row().await);
    for (sql, is_warned) in [
        ("SELECT id / size FROM (SELECT id, cardinality([n, n]) AS size FROM v)", true),
        ("SELECT total / 2 FROM (SELECT sum(cardinality([n]) + 1) AS total FROM v)", true),
        ("SELECT id / (SELECT max(cardinality([n, n])) FROM v) FROM v", true),
        ("SELECT cardinality([n]) / cardinality([n, n]) FROM v", true),
        ("SELECT id / cardinality([n, n]), cents / 7 FROM v", false),
        ("SELECT id / CAST(cardinality([n, n]) AS BIGINT) FROM v", false),
        ("SELECT sum(CASE WHEN cardinality([n]) > 0 THEN 1 END) / 2 FROM v", false),
    ] {
        let plan = engine.states[0].create_logical_plan(sql).await.expect(sql);
        let warning = warnings::of_divided_lengths(&plan, Rules::of(Revision::SEVENTH)).expect(sql);
        assert_eq!(warning.is_some(), is_warned, "{sql}");
    }
}
