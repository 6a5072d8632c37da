//! Compares the predicted effect of late rows with the stored training sets and with those that are made again. Which row wins for a
//! label follows from the contract alone.
//! `LINEATE_RECALL_ROUNDS` says how many random cases are tried. They are faster with `TMPDIR` in memory.

use std::{cell::Cell, collections::BTreeSet, env, fmt::Write as _, sync::Arc};

use arrow::util::display::array_value_to_string;
use lineate_node::{Node, api::Freshness};
use lineate_state::meta::DatasetState;
use lineate_training::{Corrections, DatasetRows, recall};
use lineate_types::{MatchMode, Name, TimestampUs};
use proptest::{collection::vec, option, prelude::*, test_runner::TestRunner};
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

use crate::{
    contract::definitions,
    store::{apply_with_given_times, create_named, ingest, open, tester},
};

/// The views of the service `s`, and the aliases under which it uses them.
const VIEWS: [(&str, &[&str]); 2] = [("marks", &["marks", "other"]), ("plain", &["plain"])];

const CASES_IN_A_STORE: u32 = 100;
/// The microseconds of a step.
const STEP_US: i64 = 20_000;

/// A row, with times in steps from the beginning of the case.
#[derive(Debug, Clone)]
struct Row {
    key: usize,
    event: i64,
    created: Option<i64>,
    value: Option<u8>,
    deleted: bool,
}

/// A load, after which a training set is made.
#[derive(Debug, Clone)]
struct Step {
    view: usize,
    rows: Vec<Row>,
    labels: Vec<(usize, i64)>,
    mode: Option<MatchMode>,
}

fn step() -> impl Strategy<Value = Step> {
    let row = (
        0..3_usize,
        -6..3_i64,
        option::weighted(0.7, -6..3_i64),
        option::weighted(0.8, 0..3_u8),
        any::<u8>(),
    )
        .prop_map(|(key, event, created, value, chance)| Row {
            key,
            event,
            created,
            value,
            deleted: chance < 40,
        });
    let mode = prop::sample::select(vec![
        None,
        Some(MatchMode::Event),
        Some(MatchMode::Known),
        Some(MatchMode::Served),
    ]);
    (0..VIEWS.len(), vec(row, 1..5), vec((0..4_usize, -6..9_i64), 1..8), mode)
        .prop_map(|(view, rows, labels, mode)| Step { view, rows, labels, mode })
}

/// A training set, with what is needed to make it again.
struct Pinned {
    state: DatasetState,
    spine: String,
    labels: Vec<(usize, i64)>,
    mode: Option<MatchMode>,
}

/// The loads of a case.
struct History {
    /// The time of step 0.
    begun: i64,
    /// Each with its view and its commit time.
    loads: Vec<(usize, TimestampUs, Vec<Row>)>,
}

/// The number of labels that change, and the same for each column.
type Changes = (u64, Vec<(String, u64)>);

impl History {
    /// The commit time of the row that wins for a label at a snapshot.
    fn winner(
        &self,
        view: usize,
        (key, step): (usize, i64),
        mode: Option<MatchMode>,
        snapshot: TimestampUs,
    ) -> Option<TimestampUs> {
        let time = |step: i64| TimestampUs(self.begun + step * STEP_US);
        let (at, has_created) = (time(step), view == 0);
        let mut ranks = Vec::new();
        for (_, commit, rows) in
            self.loads.iter().filter(|(of, commit, _)| *of == view && *commit <= snapshot)
        {
            for row in rows.iter().filter(|row| row.key == key && row.event <= step) {
                let created = row.created.filter(|_| has_created).map(time);
                let is_known = created.unwrap_or(*commit) <= at;
                let is_visible = match mode {
                    Some(MatchMode::Event) => true,
                    Some(MatchMode::Known) => is_known,
                    Some(MatchMode::Served) => *commit <= at && is_known,
                    None => !has_created || is_known,
                };
                ranks.extend(is_visible.then_some((row.event, created, *commit)));
            }
        }
        ranks.into_iter().max().map(|(_, _, commit)| commit)
    }
}

impl Pinned {
    /// The stored values for which a row of a period wins with another value, if the set is made again at the end of that period.
    async fn changes(
        &self,
        node: &Node,
        history: &History,
        view: usize,
        [after, up_to]: [TimestampUs; 2],
    ) -> Changes {
        let made =
            create_named(node, "again", "s@v1", &self.spine, self.mode, Some(up_to)).await.expect("joins");
        let again = columns(node, &dataset(node, "again", made.versioned.version));
        let (mut labels, mut counts) = (BTreeSet::new(), Vec::new());
        for ((name, stored), (_, again)) in columns(node, &self.state).into_iter().zip(again) {
            let Some(alias) = VIEWS[view].1.iter().find(|alias| name.starts_with(&format!("{alias}__")))
            else {
                continue;
            };
            let changed = self.labels.iter().enumerate().filter(|(label, (key, step))| {
                let key = if *alias == "other" { key / 2 } else { *key };
                stored[*label] != again[*label]
                    && history.winner(view, (key, *step), self.mode, up_to) > Some(after)
            });
            let changed: Vec<usize> = changed.map(|(label, _)| label).collect();
            counts.extend((!changed.is_empty()).then_some((name, changed.len() as u64)));
            labels.extend(changed);
        }
        (labels.len() as u64, counts)
    }
}

fn project() -> Name {
    "p".parse().expect("a name")
}

fn dataset(node: &Node, name: &str, version: u32) -> DatasetState {
    node.records()
        .dataset(&project(), &format!("{name}@v{version}").parse().expect("a name"))
        .expect("exists")
}

/// The names and the values of the columns in the files of a training set. No value of these tests is shown like a null.
fn columns(node: &Node, dataset: &DatasetState) -> Vec<(String, Vec<String>)> {
    let rows = DatasetRows::new(node, dataset).expect("is stored");
    let mut columns: Vec<_> =
        rows.schema().fields().iter().map(|field| (field.name().clone(), Vec::new())).collect();
    for batch in rows {
        for ((_, values), column) in columns.iter_mut().zip(batch.expect("reads").columns()) {
            values.extend(
                (0..column.len()).map(|row| array_value_to_string(column, row).expect("can be shown")),
            );
        }
    }
    columns
}

/// What `recall` says of each of some training sets.
async fn recalled(
    node: &Node,
    view: usize,
    [after, up_to]: [TimestampUs; 2],
    states: Vec<DatasetState>,
) -> Vec<Changes> {
    let corrections =
        Corrections { project: project(), view: VIEWS[view].0.parse().expect("a name"), after, up_to };
    let found = recall(node, corrections, states.clone(), Arc::new(|_| ())).await.expect("compares");
    let changes = |state: &DatasetState| {
        let changed = found.changed.iter().find(|changed| changed.dataset.record == state.record);
        changed.map(|changed| (changed.labels, changed.columns.clone())).unwrap_or_default()
    };
    states.iter().map(changes).collect()
}

/// The period of one load.
const fn only(commit: TimestampUs) -> [TimestampUs; 2] {
    [TimestampUs(commit.0 - 1), commit]
}

/// Returns the number of labels of the first training set that each load changes.
async fn check(node: &Node, number: u32, steps: &[Step]) -> Vec<u64> {
    let begun = node.time().now().0;
    let at = |step: i64| TimestampUs(begun + step * STEP_US).to_string();
    let (mut history, mut pinned) = (History { begun, loads: Vec::new() }, Vec::new());
    for Step { view, rows, labels, mode } in steps {
        let mut lines = String::new();
        for Row { key, event, created, value, deleted } in rows {
            let mut line =
                json!({"a": format!("{number}-{key}"), "b": 1, "happened": at(*event), "__deleted": deleted});
            if *view == 0 {
                line["created"] = json!(created.map(at));
                (line["number"], line["text"]) = (json!(value), json!(value.map(|value| value.to_string())));
            } else {
                (line["flag"], line["share"]) = (json!(value.map(|value| value > 0)), json!(value));
            }
            writeln!(lines, "{line}").expect("memory");
        }
        let loaded = ingest(node, VIEWS[*view].0, &lines).await.expect("loads");
        if !loaded.already_loaded {
            history.loads.push((*view, loaded.commit_time, rows.clone()));
        }
        let mut spine = "event_timestamp,a,b,c\n".to_owned();
        for (key, time) in labels {
            writeln!(spine, "{},{number}-{key},1,{number}-{}", at(*time), key / 2).expect("memory");
        }
        let made = create_named(node, "pinned", "s@v1", &spine, *mode, None).await.expect("joins").versioned;
        let state = dataset(node, "pinned", made.version);
        pinned.push(Pinned { state, spine, labels: labels.clone(), mode: *mode });
    }
    let now = node.lookups().lookup_time(None, Freshness::default()).await.expect("a time").read_point();
    let mut periods: Vec<_> = history.loads.iter().map(|(view, commit, _)| (*view, only(*commit))).collect();
    periods.extend((0..VIEWS.len()).map(|view| (view, [TimestampUs::MIN, now])));
    periods.extend(history.loads.get(1).map(|(view, commit, _)| (*view, [*commit, now])));
    let mut of_first = Vec::new();
    for (view, period) in periods {
        let found =
            recalled(node, view, period, pinned.iter().map(|pinned| pinned.state.clone()).collect()).await;
        for (pinned, found) in pinned.iter().zip(&found) {
            let expected = match pinned.state.draft.snapshot < period[1] {
                true => pinned.changes(node, &history, view, period).await,
                false => Changes::default(),
            };
            assert_eq!(*found, expected, "{} in {period:?}", pinned.spine);
        }
        of_first.push(found[0].0);
    }
    of_first.truncate(history.loads.len());
    of_first
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_is_compared_with_the_set_and_not_with_the_load_before() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    apply_with_given_times(&node, definitions()).await;
    // The key, the event time and the value of each load, and whether it changes the set that was made after the first one.
    let loads = [
        (0, -6, 1, false),
        (0, -5, 2, true),
        // The same value as the load before.
        (0, -4, 2, true),
        // Another entity.
        (1, -4, 0, false),
        // It loses against a load before it.
        (0, -5, 0, false),
        // The value of the set again.
        (0, -3, 1, false),
    ];
    let steps = loads.map(|(key, event, value, _)| Step {
        view: 1,
        rows: vec![Row { key, event, created: None, value: Some(value), deleted: false }],
        labels: vec![(0, 0)],
        mode: None,
    });
    assert_eq!(check(&node, 0, &steps).await, loads.map(|(.., changes)| u64::from(changes)));
    node.shutdown().await.expect("stops");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_is_compared_by_its_files_after_its_rows_were_removed() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path()).await;
    let mut file = definitions();
    node.definitions().apply(&tester(), &file, false).await.expect("applies");
    let now = node.time().now().0;
    let ago = |days: i64| TimestampUs(now - days * 86_400_000_000).to_string();
    let row = |key: &str, days: i64, number: Option<i64>| {
        format!(
            "{}\n",
            json!({"a": key, "b": 1, "happened": ago(days), "created": ago(days), "number": number, "text": null})
        )
    };
    ingest(&node, "marks", &[row("same", 9, Some(1)), row("gone", 9, Some(1))].concat())
        .await
        .expect("loads");
    let spine: String = ["none", "same", "gone"].map(|key| format!("{},{key},1,x\n", ago(9))).concat();
    let made =
        create_named(&node, "pinned", "s", &format!("event_timestamp,a,b,c\n{spine}"), None, None).await;
    let state = dataset(&node, "pinned", made.expect("joins").versioned.version);

    file.views[0].retention = Some("2d".to_owned());
    let plan = node.definitions().apply(&tester(), &file, true).await.expect("plans");
    node.definitions().apply_confirmed(&tester(), &file, plan.catalog_version).await.expect("applies");
    let history = node
        .definitions()
        .service_plan(Some(&project()), &"s".parse().expect("a name"))
        .expect("exists")
        .views[0]
        .view
        .history;
    node.maintenance().remove_old_rows(history).await.expect("removes");
    // Without a retention, the late rows stay.
    file.views[0].retention = None;
    let plan = node.definitions().apply(&tester(), &file, true).await.expect("plans");
    node.definitions().apply_confirmed(&tester(), &file, plan.catalog_version).await.expect("applies");
    assert_eq!(node.health().status().open_rows + node.health().status().sealed_rows, 0);

    for (late, expected) in [(row("same", 9, Some(1)), 0), (row("gone", 9, None), 1)] {
        let commit = ingest(&node, "marks", &late).await.expect("loads").commit_time;
        assert_eq!(recalled(&node, 0, only(commit), vec![state.clone()]).await[0].0, expected, "{late}");
    }
    node.shutdown().await.expect("stops");
}

/// Tries some random cases in a store of their own, because each leaves training sets in it.
fn check_cases(runtime: &Runtime, cases: u32) {
    let directory = tempfile::tempdir().expect("a directory");
    let node = runtime.block_on(async {
        let node = open(directory.path()).await;
        apply_with_given_times(&node, definitions()).await;
        node
    });
    let mut runner = TestRunner::new(ProptestConfig { cases, max_shrink_iters: 20, ..Default::default() });
    let number = Cell::new(0);
    let result = runner.run(&vec(step(), 2..5), |steps| {
        number.set(number.get() + 1);
        runtime.block_on(check(&node, number.get(), &steps));
        Ok(())
    });
    runtime.block_on(node.shutdown()).expect("stops");
    result.expect("the same columns change");
}

#[test]
fn late_rows_change_what_differs_if_it_is_made_again() {
    let runtime = Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let mut left: u32 =
        env::var("LINEATE_RECALL_ROUNDS").map_or(12, |rounds| rounds.parse().expect("a number"));
    while left > 0 {
        let cases = left.min(CASES_IN_A_STORE);
        check_cases(&runtime, cases);
        left -= cases;
    }
}
