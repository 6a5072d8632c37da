//! Compares lookups of now, which the hot table answers, with lookups of the same time in the past, which read runs and segments. The
//! histories are random, and have values of many types, late rows, rows with future times, tombstones, withdrawals and erasures.

use std::{cell::Cell, path::Path, sync::Arc};

use lineate_node::{Node, api::LookupReply};
use lineate_state::catalog::authored::Definitions;
use lineate_types::{TimestampUs, limits};
use proptest::{collection::vec, option, prelude::*, test_runner::TestRunner};
use serde_json::{Value, json};

use crate::{
    row_files::files,
    store::{
        compact, erase, folded, line, load_request, look, look_at, open, open_with, push, push_as, seal,
        tester, view, withdraw,
    },
};

const KEYS: usize = 4;

#[derive(Debug, Clone)]
struct Draft {
    key: usize,
    /// The event time, in microseconds from the time of writing.
    event: i64,
    value: Option<i64>,
    deleted: bool,
}

#[derive(Debug, Clone)]
enum Step {
    Push(Vec<Draft>),
    Load(Vec<Draft>),
    /// Withdraws one of the last commits.
    Withdraw(usize),
    Erase(usize),
    Look,
    Fill,
    Seal,
    Compact,
    AddFeature,
    Restart,
}

/// A view with so many additional features, and a service that reads all of them.
fn definitions(additional: usize) -> Definitions {
    let types = [
        ("value", "int64"),
        ("label", "string"),
        ("share", "float64"),
        ("flag", "bool"),
        ("cost", "decimal(10,2)"),
        ("tags", "list<string>"),
        ("size", "struct<w:int64,unit:string>"),
        ("point", "vector<float32,2>"),
        ("seen", "timestamp"),
    ];
    let mut features: Vec<Value> =
        types.iter().map(|(name, data_type)| json!({"name": name, "type": data_type})).collect();
    features.extend((0..additional).map(|number| json!({"name": format!("extra{number}"), "type": "int32"})));
    serde_json::from_value(json!({
        "project": "p",
        "entities": [{"name": "thing", "keys": [{"name": "id", "type": "string"}]}],
        "views": [{"name": "counters", "entity": "thing", "event_time": "happened", "features": features}],
        "services": [{"name": "s", "features": ["counters.*"]}]
    }))
    .expect("valid definitions")
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let event = prop_oneof![-200_000..20_000_i64, Just(-50_000), Just(0), 0..4_000_i64];
    let draft = (0..KEYS, event, option::weighted(0.8, 0..100_i64), prop::bool::weighted(0.15));
    let draft = draft.prop_map(|(key, event, value, deleted)| Draft { key, event, value, deleted });
    let rows = || vec(draft.clone(), 1..6);
    let step = prop_oneof![
        5 => rows().prop_map(Step::Push),
        2 => rows().prop_map(Step::Load),
        2 => (0..3_usize).prop_map(Step::Withdraw),
        1 => (0..KEYS).prop_map(Step::Erase),
        6 => Just(Step::Look),
        1 => Just(Step::Fill),
        1 => Just(Step::Seal),
        1 => Just(Step::Compact),
        1 => Just(Step::AddFeature),
        1 => Just(Step::Restart),
    ];
    vec(step, 6..20)
}

/// Compares a lookup of now with one of the same time, which reads runs and segments.
async fn compare(node: &Node, ids: &[String]) {
    let now = look(node, ids).await;
    let then = look_at(node, ids, Some(now.as_of)).await;
    let parts = |reply: &LookupReply| (reply.features.clone(), reply.statuses.clone());
    assert_eq!(parts(&now), parts(&then), "as of {}", now.as_of);
}

struct Run<'a> {
    path: &'a Path,
    cache_bytes: usize,
    /// `None` only during a restart, because the last handle must be dropped to unlock the directory.
    node: Option<Node>,
    additional: usize,
    /// The commit times of the writes that are not withdrawn.
    commits: Vec<TimestampUs>,
}

impl Run<'_> {
    fn node(&self) -> &Node {
        self.node.as_ref().expect("open")
    }

    async fn open(&mut self) {
        let node = open_with(self.path, self.cache_bytes, limits::LOG_BYTES).await.expect("the store opens");
        node.definitions().apply(&tester(), &definitions(self.additional), false).await.expect("applies");
        self.node = Some(node);
    }

    fn lines(&self, case: usize, drafts: &[Draft]) -> String {
        let now = self.node().time().now().0;
        let line = |Draft { key, event, value, deleted }: &Draft| {
            let text = value.map(|value| format!("text {value}"));
            let mut line = json!({
                "id": format!("case{case}-{key}"), "happened": TimestampUs(now + event).to_string(),
                "__deleted": deleted, "value": value, "label": text, "share": value.map(|value| value as f64 / 3.0),
                "flag": value.map(|value| value % 2 == 0), "cost": value.map(|value| format!("{value}.25")),
                "tags": value.map(|value| vec![Some(value.to_string()), None]),
                "size": value.map(|value| json!({"w": value, "unit": null})),
                "point": value.map(|value| [value as f32, 0.5]),
                "seen": value.map(|value| TimestampUs(value).to_string()),
            });
            for number in 0..self.additional {
                line[format!("extra{number}")] = json!(value.map(|value| value * 2));
            }
            format!("{line}\n")
        };
        drafts.iter().map(line).collect()
    }

    async fn look(&self, case: usize) {
        let ids: Vec<String> = (0..=KEYS).map(|key| format!("case{case}-{key}")).collect();
        compare(self.node(), &ids).await;
    }

    async fn take(&mut self, case: usize, step: &Step) {
        match step {
            Step::Push(rows) => {
                let written =
                    push_as(self.node(), &tester(), &view(self.node()), self.lines(case, rows), None).await;
                let written = written.expect("is written");
                self.commits.extend((written.rows > 0).then_some(written.commit_time));
            }
            Step::Load(rows) => {
                let request = load_request(self.node(), self.lines(case, rows)).await;
                let loaded =
                    self.node().writes().ingest(&tester(), request, Arc::new(|_| ())).await.expect("loads");
                self.commits.extend((loaded.rows > 0).then_some(loaded.commit_time));
            }
            Step::Withdraw(back) => {
                if let Some(position) = self.commits.len().checked_sub(back + 1) {
                    let commit = self.commits.remove(position);
                    withdraw(self.node(), commit).await;
                    self.look(case).await;
                }
            }
            Step::Erase(key) => {
                erase(self.node(), &format!("case{case}-{key}")).await;
                // Their rows may be gone.
                self.commits.clear();
                self.look(case).await;
            }
            Step::Look => self.look(case).await,
            Step::Fill => folded(self.node()).await,
            Step::Seal => seal(self.node()).await,
            Step::Compact => compact(self.node()).await,
            Step::AddFeature => {
                self.additional += 1;
                let file = definitions(self.additional);
                self.node().definitions().apply(&tester(), &file, false).await.expect("applies");
            }
            Step::Restart => {
                self.node().shutdown().await.expect("stops");
                self.node = None;
                self.open().await;
            }
        }
    }
}

/// Returns how many steps began with row files.
fn check(cache_bytes: usize, cases: u32) -> usize {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let directory = tempfile::tempdir().expect("a directory");
    let mut run = Run { path: directory.path(), cache_bytes, node: None, additional: 0, commits: Vec::new() };
    runtime.block_on(run.open());
    let run = std::cell::RefCell::new(run);
    let mut runner = TestRunner::new(ProptestConfig { cases, max_shrink_iters: 50, ..Default::default() });
    let (case, with_files) = (Cell::new(0), Cell::new(0));
    let result = runner.run(&steps(), |steps| {
        case.set(case.get() + 1);
        let mut run = run.borrow_mut();
        runtime.block_on(async {
            for step in &steps {
                with_files.update(|steps| steps + usize::from(!files(run.path).is_empty()));
                run.take(case.get(), step).await;
            }
            run.look(case.get()).await;
        });
        Ok(())
    });
    runtime.block_on(run.borrow().node().shutdown()).expect("stops");
    result.expect("both ways give the same answers");
    with_files.get()
}

#[test]
fn the_hot_table_answers_like_runs_and_segments() {
    check(limits::CACHE_BYTES, 24);
}

#[test]
fn a_table_that_is_too_small_answers_like_runs_and_segments() {
    check(16 * 1_024, 12);
}

#[test]
fn row_files_answer_like_segments() {
    // No row fits.
    assert!(check(1, 12) > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_hot_table_answers_like_runs_and_segments_while_they_change() {
    const WRITES: i64 = 150;
    let directory = tempfile::tempdir().expect("a directory");
    let node = open(directory.path(), limits::CACHE_BYTES).await;
    let (ids, is_done) = (["a", "b", "c"].map(str::to_owned), Cell::new(false));
    let write = async {
        for number in 0..WRITES {
            // Some rows win, and others come too late.
            let lines = ids.iter().map(|id| line(id, number * 37 % WRITES)).collect();
            push(&node, &view(&node), lines).await;
        }
        is_done.set(true);
    };
    let change = async {
        while !is_done.get() {
            seal(&node).await;
            compact(&node).await;
        }
    };
    let read = async || {
        while !is_done.get() {
            compare(&node, &ids).await;
        }
    };
    tokio::join!(write, change, read(), read());
    node.shutdown().await.expect("stops");
}
