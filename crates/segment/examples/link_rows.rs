//! Measures how long it takes to link streamed rows into an open run of 262,144 rows, and to look them up. Rows have
//! an int64 key and 5 float features. There are 100,000 entities, and event times are mostly in ascending order. Rows
//! are prepared on another thread, as in a node.
//!
//! Build it with `cargo build --release -p lineate-segment -p lineate-unify --example link_rows`, and run
//! `target/release/examples/link_rows` on an idle machine.
#![allow(clippy::print_stdout)]

use std::{error::Error, hint::black_box, sync::Arc, thread, time::Duration, time::Instant};

use arrow::array::{
    ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, TimestampMicrosecondArray,
};
use lineate_segment::{
    matcher::Visibility,
    run::{OpenRun, PreparedRows},
    schema::ViewSchema,
};
use lineate_types::{
    ClockCorrections, DataType, EntityKey, Feature, HistoryId, KeyColumn, KeyType, KeyValue, MatchMode, Name,
    TimestampUs, ViewDefinition, ViewId, limits,
};

type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

const ENTITIES: u64 = 100_000;
const ROUNDS: usize = 7;
const FINDS: u64 = 200_000;

fn main() -> Result<()> {
    let schema = ViewSchema::of(&view()?);
    println!("us per row: least, median and greatest of {ROUNDS} runs");
    for rows in [1, 100, 1_000, 60_000] {
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            let commands = prepared(&schema, rows, ENTITIES)?;
            let (run, links) = linked(&commands, rows)?;
            times.push(links.iter().sum::<Duration>().as_secs_f64() * 1e6 / run.rows() as f64);
        }
        times.sort_by(f64::total_cmp);
        let at = |place: usize| times.get(place).copied().unwrap_or_default();
        println!("commands of {rows:6} rows {:8.3} {:8.3} {:8.3}", at(0), at(ROUNDS / 2), at(ROUNDS - 1));
    }
    for (what, entities) in [("100,000 entities", ENTITIES), ("a new entity each row", u64::MAX)] {
        for rows in [1_024, 61_440] {
            let longest = longest_link(&schema, rows, entities)?;
            println!(
                "longest link of 1,024 rows, commands of {rows}, {what}: {:.0} us",
                longest.as_secs_f64() * 1e6
            );
        }
    }
    reads(&schema)
}

/// Returns the longest link of a run. Each link counts with its fastest round, which removes most of the noise of the
/// machine.
fn longest_link(schema: &ViewSchema, rows: usize, entities: u64) -> Result<Duration> {
    let mut quickest: Vec<Duration> = Vec::new();
    for _ in 0..ROUNDS {
        let (_, links) = linked(&prepared(schema, rows, entities)?, 1_024)?;
        quickest.resize(links.len(), Duration::MAX);
        quickest.iter_mut().zip(links).for_each(|(least, link)| *least = link.min(*least));
    }
    Ok(quickest.into_iter().max().unwrap_or_default())
}

fn reads(schema: &ViewSchema) -> Result<()> {
    let (run, _) = linked(&prepared(schema, 1_000, ENTITIES)?, 1_000)?;
    println!("bytes per row: {}", run.bytes() / run.rows());
    timed("find, 100,000 keys", FINDS, || find(&run, ENTITIES))?;
    let (one_key, _) = linked(&prepared(schema, 1_000, 1)?, 1_000)?;
    timed("find, one key", FINDS, || find(&one_key, 1))?;
    for _ in 0..3 {
        timed("take the run to sort it", 1, || Ok(run.unsorted()))?;
        timed("freeze", run.rows() as u64, || Ok(run.freeze()?))?;
    }
    Ok(())
}

/// Looks up keys at arbitrary times.
fn find(run: &OpenRun, entities: u64) -> Result<()> {
    let visibility = Visibility {
        mode: MatchMode::Event,
        default_mode: MatchMode::Event,
        snapshot: TimestampUs::MAX,
        ttl: None,
        corrections: ClockCorrections::default(),
        withdrawals: lineate_types::Withdrawals::default(),
        late_changes: Default::default(),
    };
    for n in 0..FINDS {
        let key = EntityKey::encode(&[KeyValue::Int64((mix(n) % entities) as i64)])?;
        black_box(run.find(
            &key,
            TimestampUs((mix(n ^ 3) % limits::OPEN_RUN_ROWS as u64) as i64),
            &visibility,
        ));
    }
    Ok(())
}

/// Runs a function, and prints the time per item.
fn timed<T>(what: &str, items: u64, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    let result = black_box(work()?);
    println!("{what:32} {:10.3} us each", start.elapsed().as_secs_f64() * 1e6 / items as f64);
    Ok(result)
}

/// Links all commands into a run, and measures each link.
fn linked(commands: &[PreparedRows], rows_of_link: usize) -> Result<(OpenRun, Vec<Duration>)> {
    let (mut run, mut links) = (OpenRun::new(), Vec::new());
    for (commit_time, command) in (1..).map(TimestampUs).zip(commands) {
        for start in (0..command.rows()).step_by(rows_of_link) {
            let end = command.rows().min(start + rows_of_link);
            let begin = Instant::now();
            run.link(command, start..end, commit_time)?;
            links.push(begin.elapsed());
        }
    }
    Ok((run, links))
}

/// Returns the commands of a full run. They are prepared on another thread.
fn prepared(schema: &ViewSchema, rows: usize, entities: u64) -> Result<Vec<PreparedRows>> {
    let prepare = || {
        let starts = (0..limits::OPEN_RUN_ROWS - rows).step_by(rows);
        starts
            .map(|start| Ok(PreparedRows::of(batch(schema, start as u64, rows as u64, entities)?, schema)?))
            .collect()
    };
    thread::scope(|scope| scope.spawn(prepare).join().map_err(|_| "preparing rows failed")?)
}

fn batch(schema: &ViewSchema, start: u64, rows: u64, entities: u64) -> Result<RecordBatch> {
    let rows = || start..start + rows;
    // One row in twenty arrives late.
    let time = |row: u64| row as i64 - if mix(row ^ 9).is_multiple_of(20) { 50_000 } else { 0 };
    let mut columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from_iter_values(rows().map(|row| (mix(row ^ 5) % entities) as i64))),
        Arc::new(TimestampMicrosecondArray::from_iter_values(rows().map(time)).with_timezone("UTC")),
    ];
    for feature in 0..5 {
        let values = rows().map(|row| mix(row * 5 + feature) as f64 / 1e9);
        columns.push(Arc::new(Float64Array::from_iter_values(values)));
    }
    columns.push(Arc::new(BooleanArray::from(vec![false; rows().count()])));
    Ok(RecordBatch::try_new(schema.arrow().clone(), columns)?)
}

/// Returns a pseudorandom number for a seed.
fn mix(seed: u64) -> u64 {
    let mut mixed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn view() -> Result<ViewDefinition> {
    let feature = |n| Ok(Feature::new(Name::new(format!("f{n}"))?, DataType::Float64));
    Ok(ViewDefinition {
        id: ViewId(1),
        history: HistoryId(1),
        project: Name::new("bench")?,
        name: Name::new("bench")?,
        version: 1,
        entity: Name::new("entity")?,
        keys: vec![KeyColumn { name: Name::new("entity")?, key_type: KeyType::Int64 }],
        event_time: Name::new("happened")?,
        created_time: None,
        ttl: None,
        retention: None,
        identity: None,
        computation: None,
        files: None,
        naive_times_are_utc: false,
        sources: None,
        features: (0..5).map(feature).collect::<Result<_>>()?,
        revision: lineate_types::Revision::FIRST,
    })
}
