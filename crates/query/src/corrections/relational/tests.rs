//! Runs `cases.txt` with and without the corrections.

use arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::{
    execution::{SessionState, SessionStateBuilder, SessionStateDefaults},
    physical_plan::collect,
    prelude::SessionConfig,
    sql::parser::Statement,
};
use lineate_types::Revision;

use super::prepare;
use crate::{
    Result,
    corrections::{Rules, for_statements},
    statement,
};

const TABLES: &str = "WITH t(k) AS (VALUES (1), (2)), u(k) AS (VALUES (1), (3))";

/// The module, the statement, the right result and that of the first revision.
fn cases() -> impl Iterator<Item = (&'static str, Statement, &'static str, &'static str)> {
    include_str!("cases.txt").split("\n\n").skip(1).map(|case| {
        let [module, sql, right, first] = case.lines().collect::<Vec<_>>().try_into().expect("four lines");
        (module, statement::parse(&format!("{TABLES} {sql}")).expect(sql).statement, right, first)
    })
}

fn config() -> SessionConfig {
    statement::config().with_target_partitions(1)
}

/// The values of the first column.
async fn run(state: &SessionState, statement: Statement) -> Result<String> {
    let plan = state.create_physical_plan(&state.statement_to_plan(statement).await?).await?;
    let mut values = Vec::new();
    for batch in collect(plan, state.task_ctx()).await? {
        let column = ArrayFormatter::try_new(batch.column(0), &FormatOptions::new().with_null("null"))?;
        values.extend((0..batch.num_rows()).map(|row| column.value(row).to_string()));
    }
    Ok(format!("[{}]", values.join(", ")))
}

/// Like [`run`], with the engine that an executor has for a revision.
async fn run_in(revision: Revision, mut statement: Statement) -> Result<String> {
    let engine =
        for_statements(Rules::of(revision), config(), SessionStateDefaults::default_scalar_functions());
    let mut state = engine.with_table_function_list(SessionStateDefaults::default_table_functions()).build();
    prepare(revision, &mut state, &mut statement)?;
    run(&state, statement).await
}

#[tokio::test]
async fn derived_views_of_the_first_revision_keep_their_values() {
    for (module, statement, _, first) in cases() {
        match run_in(Revision::FIRST, statement.clone()).await {
            // Whether it fails depends on the number of threads.
            Err(error) if module == "filters_first" => assert!(error.to_string().contains("Divide by zero")),
            result => assert_eq!(result.expect(module), first, "{statement}"),
        }
    }
}

#[tokio::test]
async fn derived_views_of_the_second_revision_keep_their_values() {
    for (module, statement, right, first) in cases().filter(|case| !case.2.contains(" instead of ")) {
        let values = run_in(Revision::SECOND, statement.clone()).await.expect(module);
        assert_eq!(values, if module == "same_names" { first } else { right }, "{statement}");
    }
}

#[tokio::test]
async fn each_correction_is_still_needed() {
    let state = SessionStateBuilder::new().with_default_features().with_config(config()).build();
    let mut fixed = Vec::new();
    for (module, statement, right, _) in cases().filter(|case| case.0 != "kept") {
        let result = run(&state, statement.clone()).await;
        // A case that is refused names the wrong result, because the engine could also learn to compute it.
        let is_wrong = |values: &String| {
            right.split_once(" instead of ").map_or(values != right, |(_, wrong)| values == wrong)
        };
        // Only these corrections are about statements that fail.
        let can_fail = ["correlated", "filters_first", "set_comparisons"].contains(&module);
        if !result.as_ref().map_or(can_fail, is_wrong) {
            fixed.push(format!("{module}: {statement}: {result:?}"));
        }
    }
    assert!(fixed.is_empty(), "the engine is no longer wrong here; delete the correction: {fixed:#?}");
}

#[tokio::test]
async fn corrected_statements_are_right_or_refused() {
    let mut wrong = Vec::new();
    for (module, statement, right, _) in cases() {
        match (run_in(Revision::LATEST, statement.clone()).await, right.split_once(" instead of ")) {
            (Ok(values), None) if values == right => {}
            (Err(error), Some((why, _))) if error.to_string().contains(why) => {}
            (other, _) => wrong.push(format!("{module}: {statement}: {other:?}")),
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
