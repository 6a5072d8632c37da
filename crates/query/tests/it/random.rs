//! Random statements. `LINEATE_SQL_ROUNDS` says how many each test tries, or `LINEATE_SQL_MINUTES` for how long. A failure names the round
//! that repeats it.

use std::{
    env, iter,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::TryStreamExt;
use lineate_node::{
    Error,
    sql::{MayRead, Query},
};
use lineate_storage::SeededRng;
use lineate_types::{ErrorKind, HasKind, Name};

use crate::{
    files::{asked, texts},
    store::{Store, query},
};

/// The generators of the rounds, by number. After the last one, this prints how many there were.
fn rounds(what: &'static str, usually: u64) -> impl Iterator<Item = (u64, SeededRng)> {
    let minutes = env::var("LINEATE_SQL_MINUTES").ok().map(|text| text.parse::<f64>().expect("a number"));
    let time = minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    let wanted = env::var("LINEATE_SQL_ROUNDS").map_or(usually, |text| text.parse().expect("a number"));
    let (begun, mut done) = (Instant::now(), 0_u64);
    iter::from_fn(move || {
        if time.map_or(done >= wanted, |time| begun.elapsed() >= time) {
            eprintln!("{done} rounds of {what} in {} s", begun.elapsed().as_secs());
            return None;
        }
        let round = done;
        done += 1;
        Some((round, SeededRng::new(round)))
    })
}

/// Plans a statement and reads its rows, as a driver does.
async fn plan_and_read(store: &Store, asked: Query) -> Result<(), Error> {
    let statement = asked.statement.clone();
    let planned = store.engine.plan(asked.clone()).await?;
    let mut rows = store.engine.run(asked).await?;
    assert_eq!(planned.columns, rows.schema, "{statement}");
    while rows.batches.try_next().await?.is_some() {}
    Ok(())
}

/// Whether a task of the query panicked, or its executor ended without being stopped. The engine returns both as errors.
fn is_panic(error: &Error) -> bool {
    ["panicked", "the process of the query ended"].iter().any(|words| error.to_string().contains(words))
}

fn one_of<'t>(random: &mut SeededRng, texts: &[&'t str]) -> &'t str {
    texts[random.below(texts.len() as u64) as usize]
}

/// A condition for rows of weather. Segments and runs apply some of its parts.
fn condition(random: &mut SeededRng, depth: usize) -> String {
    if depth > 0 && random.chance(600) {
        let (left, right) = (condition(random, depth - 1), condition(random, depth - 1));
        return match random.below(3) {
            0 => format!("({left} AND {right})"),
            1 => format!("({left} OR {right})"),
            _ => format!("NOT ({left})"),
        };
    }
    let comparison = one_of(random, &["=", "<>", "<", "<=", ">", ">="]);
    let (column, values): (&str, &[&str]) = match random.below(4) {
        0 => ("origin", &["'ATL'", "'JFK'", "'LGA'", "'nowhere'", "NULL"]),
        1 => ("happened", &["'2024-01-01T01:00:00Z'", "'2024-01-01T02:00:00Z'", "'2024-01-02'", "NULL"]),
        2 => ("temp", &["1.0", "2.5", "wind", "99", "NULL"]),
        _ => ("wind", &["1", "3", "7", "temp * 2", "NULL"]),
    };
    let (value, other) = (one_of(random, values), one_of(random, values));
    match random.below(5) {
        0 => format!("{column} IS NULL"),
        1 => format!("{column} IN ({value}, {other})"),
        2 => format!("{column} BETWEEN {value} AND {other}"),
        _ => format!("{column} {comparison} {value}"),
    }
}

/// Each row meets a condition, or does not, or that is unknown.
#[tokio::test(flavor = "multi_thread")]
async fn a_condition_divides_the_rows() {
    let store = Store::with_rows().await;
    // This one once lost a row.
    let known = [(13_674, SeededRng::new(13_674))];
    for (round, mut random) in known.into_iter().chain(rounds("conditions", 30)) {
        let condition = condition(&mut random, 3);
        let table = one_of(&mut random, &["weather", "weather__history"]);
        let mut parts = Vec::new();
        for part in [condition.clone(), format!("NOT ({condition})"), format!("({condition}) IS NULL")] {
            let rows =
                store.sql(&format!("SELECT origin, happened, temp, wind FROM {table} WHERE {part}")).await;
            parts.extend(rows.lines().skip(1).map(str::to_owned));
        }
        parts.sort();
        let all = store.sql(&format!("SELECT origin, happened, temp, wind FROM {table} ORDER BY 1, 2")).await;
        assert_eq!(parts, all.lines().skip(1).collect::<Vec<_>>(), "round {round}: {table}, {condition}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_asof_join_finds_the_closest_time() {
    let store = Store::open().await;
    for (round, mut random) in rounds("joins", 12) {
        let mut table = |rows: u64| {
            let (a, b, keys) = (1 + 2 * random.below(500), 1 + 2 * random.below(500), 1 + rows / 4);
            format!(
                "SELECT value AS id, nullif(value * {a} % {keys}, 3) AS k, nullif(value * {b} % 50, 7) AS t
                 FROM generate_series(1, {rows})"
            )
        };
        // A batch has 8,192 rows.
        let rows = if round % 4 == 3 { 20_000 } else { 40 };
        let tables = format!("WITH a AS ({}), b AS ({})", table(rows), table(rows));
        let (comparison, closest) =
            [(">=", "max"), (">", "max"), ("<=", "min"), ("<", "min")][random.below(4) as usize];
        let joined = format!(
            "{tables} SELECT a.id, b.t FROM a ASOF JOIN b MATCH_CONDITION (a.t {comparison} b.t) ON a.k = b.k ORDER BY 1"
        );
        let grouped = format!(
            "{tables} SELECT a.id, {closest}(b.t) AS t FROM a LEFT JOIN b ON a.k = b.k AND a.t {comparison} b.t
             GROUP BY 1 ORDER BY 1"
        );
        assert_eq!(store.sql(&joined).await, store.sql(&grouped).await, "round {round}: {joined}");
    }
}

/// Statements with words that are left out, repeated or exchanged. They can be anything, but no task panics, and others are answered after
/// them. DataFusion refuses some invalid statements with an "Internal error". That harms no other query, so these are only printed.
#[tokio::test(flavor = "multi_thread")]
async fn no_statement_stops_the_engine() {
    let store = Store::with_rows().await;
    let texts = texts();
    let statements = texts.iter().flat_map(|text| asked(text)).map(|asked| asked.statement);
    // Without functions that make rows, they end soon.
    let makes_rows = |statement: &String| statement.contains("series") || statement.contains("range");
    let statements: Vec<String> = statements.filter(|statement| !makes_rows(statement)).collect();
    let words: Vec<&str> = statements.iter().flat_map(|statement| statement.split_whitespace()).collect();
    for (round, mut random) in rounds("changed statements", 60) {
        let chosen = random.below(statements.len() as u64) as usize;
        let mut changed: Vec<&str> = statements[chosen].split_whitespace().collect();
        for _ in 0..=random.below(3) {
            let place = random.below(changed.len() as u64) as usize;
            match random.below(3) {
                0 if changed.len() > 1 => {
                    changed.remove(place);
                }
                1 => changed.insert(place, changed[place]),
                _ => changed[place] = one_of(&mut random, &words),
            }
        }
        let statement = changed.join(" ");
        if let Err(error) = plan_and_read(&store, query(&statement)).await {
            assert!(!is_panic(&error), "round {round}: {statement}: {error}");
            if error.kind() == ErrorKind::Internal {
                eprintln!("round {round}: {statement}: {error}");
            }
        }
        assert_eq!(store.sql("SELECT 1 AS one").await, "one\n1\n", "round {round}: {statement}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_of_a_query_is_noticed() {
    let store = Store::open().await;
    // The first call chooses the slot, before the query has its thread.
    let first = std::sync::Mutex::new(Some(()));
    let broken: MayRead = Arc::new(move |_: Option<&Name>| -> Result<(), String> {
        let is_first = first.lock().is_ok_and(|mut first| first.take().is_some());
        assert!(is_first, "on purpose");
        Ok(())
    });
    let asked = Query::new("SELECT * FROM weather".to_owned(), broken);
    let error = plan_and_read(&store, asked).await.expect_err("it panics");
    assert!(is_panic(&error), "{error}");
}
