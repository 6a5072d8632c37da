//! Shows when a correction can be deleted, and that the first revision does without them.

use arrow::{
    array::{ArrayRef, RecordBatch},
    util::display::array_value_to_string,
};
use datafusion::{
    error::Result as EngineResult,
    prelude::{SessionConfig, SessionContext},
};
use lineate_node::expressions::with_revision;
use lineate_types::Revision;

use crate::compile;

/// The section, the SQL and the right value of each case.
pub(super) fn cases() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let sections = include_str!("../../../tests/corrections.txt").split("\n[").skip(1);
    sections.filter_map(|section| section.split_once(']')).flat_map(|(name, lines)| {
        lines.lines().filter_map(|line| line.split_once(" => ")).map(move |(sql, right)| (name, sql, right))
    })
}

async fn run(engine: &SessionContext, sql: &str) -> EngineResult<RecordBatch> {
    Ok(engine
        .sql(sql)
        .await?
        .collect()
        .await?
        .into_iter()
        .next()
        .unwrap_or_else(|| RecordBatch::new_empty(arrow::datatypes::Schema::empty().into())))
}

pub(super) async fn row() -> RecordBatch {
    let columns: Vec<String> =
        cases().filter(|case| case.0 == "row").map(|(_, name, sql)| format!("{sql} AS {name}")).collect();
    let engine = SessionContext::new_with_config(
        SessionConfig::new().set_str("datafusion.execution.time_zone", "UTC"),
    );
    run(&engine, &format!("SELECT {}", columns.join(", "))).await.expect("a row")
}

fn text(values: &ArrayRef) -> String {
    if values.is_null(0) { "NULL".to_owned() } else { array_value_to_string(values, 0).expect("a text") }
}

#[tokio::test]
async fn the_engine_alone_still_needs_each_correction() {
    let (stock, mut needless) = (SessionContext::new(), Vec::new());
    stock.register_batch("v", row().await).expect("a table");
    for (section, sql, right) in cases().filter(|case| !["row", "kept"].contains(&case.0)) {
        let query = if sql.starts_with("SELECT") { sql.to_owned() } else { format!("SELECT {sql} FROM v") };
        let is_right = match run(&stock, &query).await {
            Ok(rows) => rows.columns().first().is_some_and(|values| text(values) == right),
            Err(_) => right.starts_with('!'),
        };
        needless.extend(is_right.then_some((section, sql)));
    }
    assert!(needless.is_empty(), "delete the corrections for these, and move them to [kept]: {needless:#?}");
}

#[tokio::test]
async fn the_first_revision_keeps_its_values() {
    let row = row().await;
    for (sql, value, is_corrected, warnings) in [
        ("cents * cents", "-1794967296", true, 0),
        ("t - signup < INTERVAL '7 days'", "true", true, 0),
        ("t - signup > INTERVAL '1 year'", "false", true, 1),
        ("single = 0.1", "false", true, 0),
        ("nan <= 1", "true", true, 0),
        ("x ^ 2", "0", true, 1),
        ("ok IS DISTINCT FROM true AND n > 0", "true", true, 0),
        ("extract(hour FROM to_timestamp(n) AT TIME ZONE 'Asia/Tokyo')", "0", true, 0),
        ("s SIMILAR TO 'a'", "true", true, 0),
        ("x * 2.0", "5.0", false, 0),
        ("x / nullif(id, 0)", "2.5", false, 0),
        ("s = 'DE'", "false", false, 0),
        ("cents > 5 AND s IN ('a', 'b')", "false", false, 0),
        ("cents / 7", "7142", false, 1),
    ] {
        let compiled = compile(sql, &with_revision(&row.schema(), Revision::FIRST)).expect(sql);
        let values =
            compiled.expression.evaluate(&row.project(&compiled.inputs).expect("has them")).expect(sql);
        let review = compiled.expression.review();
        assert_eq!(
            (text(&values).as_str(), review.is_corrected, review.warnings.len()),
            (value, is_corrected, warnings),
            "{sql}"
        );
    }
}

#[tokio::test]
async fn text_that_is_read_as_an_integer_and_the_index_0_get_a_warning() {
    let columns = row().await.schema();
    let (text, index) = (Some("read as an integer"), Some("lists start at 1"));
    for (sql, expected) in [
        ("doc ->> 'f' > 1", None),
        ("1 = doc ->> 'f'", None),
        ("doc ->> 'f' IN (1, 2)", None),
        ("doc ->> 'f' BETWEEN 1 AND cents", None),
        ("coalesce(doc ->> 'f', 0)", text),
        ("CAST(x AS TEXT) > 1", None),
        ("doc ->> 'f' > 1.0", None),
        ("doc ->> 'f' = '1'", None),
        ("CAST(doc ->> 'f' AS DOUBLE) > 1", None),
        ("CAST(doc ->> 'long' AS BIGINT) > 1", None),
        ("cents > '5'", None),
        ("make_array(n, id)[0]", index),
        ("make_array(n, id)[1]", None),
        ("doc ->> 0", None),
        ("greatest(doc ->> 'f', doc ->> 'long') > 5", Some("ordered as a text")),
        ("greatest(doc ->> 'f', 0.5)", None),
    ] {
        let warnings = compile(sql, &columns).expect(sql).expression.review().warnings;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{sql}: {warnings:?}");
        assert!(warnings.iter().zip(expected).all(|(warning, part)| warning.message.contains(part)), "{sql}");
    }
}

#[tokio::test]
async fn a_product_without_room_gets_a_warning_whose_cast_helps() {
    let row = row().await;
    let long = "CAST(price AS DECIMAL(38, 18))";
    for (sql, value, is_warned) in [
        (format!("{long} * {long}"), None, true),
        (
            format!("CAST(CAST({long} AS DECIMAL(76, 18)) * {long} AS DECIMAL(38, 18))"),
            Some("370.562500000000000000"),
            false,
        ),
        (format!("{long} * price"), Some("370.56250000000000000000"), false),
        ("price * price * cents".to_owned(), Some("18528125.0000"), false),
    ] {
        let compiled = compile(&sql, &row.schema()).expect(&sql);
        let values = compiled.expression.evaluate(&row.project(&compiled.inputs).expect("has them"));
        assert_eq!(values.ok().as_ref().map(text).as_deref(), value, "{sql}");
        let warnings = compiled.expression.review().warnings;
        let advice = "`CAST(CAST(a AS DECIMAL(76, 18)) * b AS DECIMAL(38, 18))`";
        assert_eq!(warnings.len(), usize::from(is_warned), "{sql}: {warnings:?}");
        assert!(warnings.iter().all(|warning| warning.message.contains(advice)), "{warnings:?}");
    }
}

#[tokio::test]
async fn the_fourth_revision_keeps_its_parts_of_intervals() {
    let row = row().await;
    for (sql, value, is_revised) in [
        ("extract(epoch FROM INTERVAL '1 year')", "31104000.0", true),
        ("hour(t - signup)", "38734", false),
        ("extract(millisecond FROM age(t, signup))", "10000", true),
        ("extract(epoch FROM INTERVAL '11 months')", "28512000.0", false),
        ("extract(epoch FROM t - signup) + hour(t)", "139444232.9", false),
    ] {
        let compiled = compile(sql, &with_revision(&row.schema(), Revision::FOURTH)).expect(sql);
        let values =
            compiled.expression.evaluate(&row.project(&compiled.inputs).expect("has them")).expect(sql);
        let since_fourth = compiled.expression.review().difference_since(Revision::FOURTH);
        assert_eq!((text(&values).as_str(), since_fourth.is_some()), (value, is_revised), "{sql}");
    }
}

#[tokio::test]
async fn only_comparisons_of_numbers_in_texts_change_after_the_fifth_revision() {
    let columns = with_revision(&row().await.schema(), Revision::FIFTH);
    for (sql, is_revised, warnings) in [
        ("doc ->> 'f' > 1", true, 1),
        ("doc ->> 'f' IN (1, 2)", true, 1),
        ("doc ->> 'f' BETWEEN 1 AND cents", true, 1),
        ("doc ->> 'f' = price", true, 0),
        ("doc ->> 'f' < doc ->> 'long'", true, 0),
        ("doc ->> 'f' = doc ->> 'long'", false, 0),
        ("doc ->> 'f' > 1.0", false, 0),
        ("doc ->> 'f' = '1'", false, 0),
        ("CAST(doc ->> 'f' AS BIGINT) > 1", false, 0),
        ("cents > '5' AND s < zone", false, 0),
    ] {
        let review = compile(sql, &columns).expect(sql).expression.review();
        assert_eq!(review.difference_since(Revision::FIFTH).is_some(), is_revised, "{sql}");
        assert_eq!(review.warnings.len(), warnings, "{sql}");
    }
}

#[tokio::test]
async fn only_exact_arithmetic_lengths_and_local_days_change_in_the_seventh_revision() {
    let columns = with_revision(&row().await.schema(), Revision::SIXTH);
    for (sql, is_revised) in [
        ("round(price * 0.5, 2)", true),
        ("price - 19.98 = 0.01", true),
        ("CAST(ceil(CAST(price * 5 - 90 AS DECIMAL(3, 2))) AS BIGINT)", true),
        ("cardinality([price]) + 1", true),
        ("hour(date_bin(INTERVAL '1 day', LOCAL))", true),
        ("hour(LOCAL - INTERVAL '1 day')", true),
        (
            "hour(CAST(date_trunc('day', (t + INTERVAL '46 days') AT TIME ZONE 'Africa/Cairo') AS TIMESTAMP))",
            true,
        ),
        ("price * 0.5", false),
        ("price > 19.98", false),
        ("round(price, 1)", false),
        ("CASE WHEN price > 0 THEN 0.5 ELSE 1 END = 1", false),
        ("round(CAST(price AS DOUBLE) * 0.5, 2)", false),
        ("floor(CAST(price AS DOUBLE))", false),
        ("cardinality([price])", false),
        ("coalesce(cardinality([price]), 0) > 1", false),
        ("3 / (coalesce(cardinality([price]), 0) + 1)", false),
        ("hour(LOCAL - INTERVAL '1 hour')", false),
        ("CAST(date_trunc('day', LOCAL) AS TIMESTAMP)", false),
        ("date(t - INTERVAL '1 day')", false),
    ] {
        let sql = sql.replace("LOCAL", "(t AT TIME ZONE 'America/Denver')");
        let changes = compile(&sql, &columns).expect(&sql).expression.review().changes;
        assert_eq!(changes.iter().any(|(revision, _)| *revision == Revision::SEVENTH), is_revised, "{sql}");
    }
}

#[tokio::test]
async fn only_functions_with_rare_mistakes_change_after_the_seventh_revision() {
    let columns = with_revision(&row().await.schema(), Revision::SEVENTH);
    for (sql, is_revised) in [
        ("regexp_instr(s, 'a(.)', 1, 2, '', 1)", true),
        ("array_distance([x], [0])", true),
        ("power(2, log(2, x))", true),
        ("round(price * 0.5, 2)", false),
        ("cardinality([price]) + 1", false),
        ("x / nullif(id, 0)", false),
        ("hour(t AT TIME ZONE 'America/Denver')", false),
    ] {
        let review = compile(sql, &columns).expect(sql).expression.review();
        assert_eq!(review.difference_since(Revision::SEVENTH).is_some(), is_revised, "{sql}");
    }
}

#[tokio::test]
async fn a_query_that_orders_fields_as_texts_gets_a_warning() {
    let engine = SessionContext::new();
    engine.register_batch("v", row().await).expect("a table");
    for function in crate::additions::functions() {
        engine.register_udf(function.as_ref().clone());
    }
    for (sql, is_warned) in [
        ("SELECT max(FIELD) FROM v", true),
        ("SELECT FIELD AS f FROM v ORDER BY f LIMIT 1", true),
        ("SELECT row_number() OVER (ORDER BY FIELD) FROM v", true),
        ("SELECT first_value(id ORDER BY FIELD) FROM v", true),
        ("SELECT a < b FROM (SELECT FIELD AS a, FIELD AS b FROM v)", true),
        ("SELECT max(CAST(FIELD AS VARCHAR)), count(FIELD) FROM v WHERE FIELD < FIELD", false),
        ("SELECT max(f) FROM (SELECT CAST(f AS DOUBLE) AS f FROM (SELECT FIELD AS f FROM v))", false),
    ] {
        let sql = sql.replace("FIELD", "json_field_string(doc, 'f')");
        let plan = engine.state().create_logical_plan(&sql).await.expect(&sql);
        let warning = crate::corrections::warnings::of_ordered_fields(&plan).expect(&sql);
        assert_eq!(warning.is_some(), is_warned, "{sql}");
    }
}

#[tokio::test]
async fn the_checker_is_not_expected_to_compare_fractions_with_lists() {
    let row = row().await;
    let columns = with_revision(&row.schema(), Revision::CHECKER);
    for (sql, has_value) in
        [("doc ->> 'f' > 1", true), ("doc ->> 'f' > ALL([0, 1])", false), ("doc ->> 'k.k' > ANY([1])", true)]
    {
        let compiled = compile(&Revision::SIXTH.for_checker(sql), &columns).expect(sql);
        let inputs = row.project(&compiled.inputs).expect(sql);
        assert_eq!(compiled.expression.evaluate(&inputs).is_ok(), has_value, "{sql}");
    }
}

#[tokio::test]
async fn a_review_says_if_only_rare_values_differ() {
    let columns = row().await.schema();
    for (sql, differs_only) in [
        ("x > 0", Some("for NaN or -0.0")),
        ("cents * cents + 1", Some("for an overflow")),
        ("big - n > 5 AND x < 2.5", Some("for NaN, -0.0 or an overflow")),
        ("single > 0.1", None),
        ("x > 0 AND t - signup < INTERVAL '7 days'", None),
        ("price / (n + 1)", None),
    ] {
        let review = compile(sql, &columns).expect(sql).expression.review();
        assert_eq!((review.is_corrected, review.differs_only), (true, differs_only), "{sql}");
    }
}

#[tokio::test]
async fn single_expressions_are_right_or_fail_with_the_reason() {
    let (row, mut wrong) = (row().await, Vec::new());
    for (_, sql, right) in cases().filter(|case| case.0 != "row" && !case.1.starts_with("SELECT")) {
        let found = compile(&format!("CAST(({sql}) AS TEXT)"), &row.schema()).and_then(|compiled| {
            compiled.expression.evaluate(&row.project(&compiled.inputs).expect("has them"))
        });
        match (found.map(|values| text(&values)), right.strip_prefix('!')) {
            (Ok(value), None) if value == right => {}
            (Err(error), Some(reason)) if error.to_string().contains(reason) => {}
            (other, _) => wrong.push((sql, other)),
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
