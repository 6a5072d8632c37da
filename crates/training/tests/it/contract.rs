//! Compares training sets with a direct implementation of the point-in-time contract, which looks at every row for every label. The
//! histories are random. They have equal event times in several loads, late rows, tombstones, expired rows and nulls.

use std::{cell::Cell, collections::BTreeSet, fmt::Write as _};

use arrow::{
    array::{Array, ArrayRef},
    util::display::{ArrayFormatter, FormatOptions},
};
use lineate_node::Node;
use lineate_state::catalog::authored::Definitions;
use lineate_training::DatasetRows;
use lineate_types::{CountsFrom, DurationUs, MatchMode, TimestampUs};
use proptest::{collection::vec, option, prelude::*, test_runner::TestRunner};
use serde_json::json;

use crate::store::{apply_counting_from, apply_with_given_times, create_named, ingest, open};

const TTL: DurationUs = DurationUs(60_000);
/// The views with their features. Only the first one has a created time and a time to live.
const VIEWS: [(&str, [&str; 2]); 2] = [("marks", ["number", "text"]), ("plain", ["flag", "share"])];

/// Composite keys, and a view that is used twice with different keys.
pub(crate) fn definitions() -> Definitions {
    let features =
        |features: [(&str, &str); 2]| features.map(|(name, kind)| json!({"name": name, "type": kind}));
    serde_json::from_value(json!({
        "project": "p",
        "entities": [{"name": "pair", "keys": [{"name": "a", "type": "string"}, {"name": "b", "type": "int64"}]}],
        "views": [
            {
                "name": "marks", "entity": "pair", "event_time": "happened", "created_time": "created",
                "ttl": TTL.to_string(), "features": features([("number", "int64"), ("text", "string")])
            },
            {
                "name": "plain", "entity": "pair", "event_time": "happened",
                "features": features([("flag", "bool"), ("share", "float32")])
            }
        ],
        "services": [{
            "name": "s",
            "features": ["marks.*", "plain.*", {"view": "marks", "as": "other", "keys": {"a": "c"}}]
        }]
    }))
    .expect("valid definitions")
}

/// A time in microseconds, as an offset from the beginning of the case.
fn offset() -> impl Strategy<Value = i64> {
    (-6..3_i64).prop_map(|step| step * 20_000)
}

/// A row to load.
#[derive(Debug, Clone)]
struct Draft {
    key: (usize, i64),
    event: i64,
    created: Option<i64>,
    value: Option<u8>,
    deleted: bool,
}

fn draft() -> impl Strategy<Value = Draft> {
    let key = (0..2_usize, 0..2_i64);
    let value = option::weighted(0.8, 0..9_u8);
    (key, offset(), option::weighted(0.7, offset()), value, prop::bool::weighted(0.15))
        .prop_map(|(key, event, created, value, deleted)| Draft { key, event, created, value, deleted })
}

/// The time of a label.
#[derive(Debug, Clone)]
enum When {
    Offset(i64),
    /// Close to the commit time of a load.
    Commit {
        load: usize,
        later: i64,
    },
}

#[derive(Debug, Clone)]
struct Label {
    a: Option<usize>,
    b: Option<i64>,
    c: Option<usize>,
    when: When,
}

fn label() -> impl Strategy<Value = Label> {
    let when = prop_oneof![
        offset().prop_map(When::Offset),
        (0..8_usize, -1..2_i64).prop_map(|(load, later)| When::Commit { load, later }),
    ];
    let name = || option::weighted(0.9, 0..3_usize);
    (name(), option::weighted(0.9, 0..3_i64), name(), when).prop_map(|(a, b, c, when)| Label {
        a,
        b,
        c,
        when,
    })
}

#[derive(Debug, Clone)]
struct Case {
    /// Each with the number of its view.
    loads: Vec<(usize, Vec<Draft>)>,
    labels: Vec<Label>,
    mode: Option<MatchMode>,
    /// The load at whose commit time the snapshot is taken; `None` means now.
    snapshot: Option<usize>,
}

fn case() -> impl Strategy<Value = Case> {
    let mode = prop::sample::select(vec![
        None,
        Some(MatchMode::Event),
        Some(MatchMode::Known),
        Some(MatchMode::Served),
    ]);
    let loads = vec((0..VIEWS.len(), vec(draft(), 1..6)), 1..6);
    (loads, vec(label(), 1..20), mode, option::weighted(0.3, 0..8_usize))
        .prop_map(|(loads, labels, mode, snapshot)| Case { loads, labels, mode, snapshot })
}

impl Case {
    /// Leaves out each row that would correct an earlier one, because the writers of the latest revision date those.
    fn without_corrections(mut self) -> Self {
        let mut seen = BTreeSet::new();
        for (view, drafts) in &mut self.loads {
            drafts.retain(|draft| seen.insert((*view, draft.key, draft.event)));
        }
        self.loads.retain(|(_, drafts)| !drafts.is_empty());
        self
    }
}

/// A committed row.
struct Row {
    view: usize,
    draft: Draft,
    commit: i64,
    ordinal: usize,
    /// Whether its view has the default delay of zero.
    is_known_at_once: bool,
}

/// Returns the values of a view for a label, according to the contract.
fn answer(
    rows: &[Row],
    begun: i64,
    view: usize,
    key: Option<(usize, i64)>,
    at: i64,
    mode: Option<MatchMode>,
    snapshot: i64,
) -> [Option<String>; 2] {
    let has_created = view == 0;
    let created = |row: &Row| match row.is_known_at_once {
        true => Some(begun + row.draft.event),
        false => row.draft.created.filter(|_| has_created).map(|created| begun + created),
    };
    let is_known = |row: &Row| created(row).unwrap_or(row.commit) <= at;
    let is_visible = |row: &&Row| {
        let counts = match mode {
            Some(MatchMode::Event) => true,
            Some(MatchMode::Known) => is_known(row),
            Some(MatchMode::Served) => row.commit <= at && (!has_created || is_known(row)),
            None => !has_created || is_known(row),
        };
        counts && begun + row.draft.event <= at && row.commit <= snapshot
    };
    let of_key = rows.iter().filter(|row| row.view == view && Some(row.draft.key) == key);
    let winner = of_key
        .filter(is_visible)
        .max_by_key(|row| (row.draft.event, created(row).unwrap_or(row.commit), row.commit, row.ordinal));
    let is_live = |row: &&Row| !row.draft.deleted && (view != 0 || begun + row.draft.event >= at - TTL.0);
    match winner.filter(is_live).and_then(|row| row.draft.value) {
        Some(value) if view == 0 => [Some(value.to_string()), Some(format!("text {value}"))],
        Some(value) => [Some((value % 2 == 0).to_string()), Some(format!("{:?}", f32::from(value) / 2.0))],
        None => [None, None],
    }
}

async fn check(node: &Node, number: u32, case: &Case, is_latest: bool) {
    let begun = node.time().now().0;
    let name = |key: usize| format!("case{number}-{key}");
    let mut rows = Vec::new();
    let mut commits = Vec::new();
    for (view, drafts) in &case.loads {
        let (view_name, [first, second]) = VIEWS[*view];
        let mut lines = String::new();
        for draft in drafts {
            let mut line = json!({
                "a": name(draft.key.0), "b": draft.key.1, "__deleted": draft.deleted,
                "happened": TimestampUs(begun + draft.event).to_string()
            });
            if *view == 0 {
                line["created"] =
                    json!(draft.created.map(|created| TimestampUs(begun + created).to_string()));
                line[first] = json!(draft.value);
                line[second] = json!(draft.value.map(|value| format!("text {value}")));
            } else {
                line[first] = json!(draft.value.map(|value| value % 2 == 0));
                line[second] = json!(draft.value.map(|value| f32::from(value) / 2.0));
            }
            writeln!(lines, "{line}").expect("memory");
        }
        let loaded = ingest(node, view_name, &lines).await.expect("loads");
        // The same file is only loaded once.
        if !loaded.already_loaded {
            let committed = (0..).zip(drafts).map(|(ordinal, draft)| Row {
                view: *view,
                draft: draft.clone(),
                commit: loaded.commit_time.0,
                ordinal,
                is_known_at_once: is_latest && *view == 1,
            });
            rows.extend(committed);
        }
        commits.push(loaded.commit_time.0);
    }
    let commit = |load: usize| commits[load % commits.len()];
    let time = |label: &Label| match label.when {
        When::Offset(offset) => begun + offset,
        When::Commit { load, later } => commit(load) + later,
    };
    let mut spine = "event_timestamp,a,b,c\n".to_owned();
    for label in &case.labels {
        let text = |key: Option<usize>| key.map(name).unwrap_or_default();
        let b = label.b.map(|b| b.to_string()).unwrap_or_default();
        let at = TimestampUs(time(label));
        writeln!(spine, "{at},{},{b},{}", text(label.a), text(label.c)).expect("memory");
    }
    let snapshot = case.snapshot.map(|load| TimestampUs(commit(load)));
    let made = create_named(node, "random", "s@v1", &spine, case.mode, snapshot).await.expect("joins");
    let version = format!("random@v{}", made.versioned.version).parse().expect("a name");
    let dataset = node.records().dataset(&"p".parse().expect("a name"), &version).expect("exists");
    let batches = DatasetRows::new(node, &dataset).expect("stored").map(|batch| batch.expect("readable"));
    let read: Vec<Vec<Option<String>>> = batches
        .flat_map(|batch| {
            (0..batch.num_rows()).map(|row| values(&batch.columns()[4..], row)).collect::<Vec<_>>()
        })
        .collect();
    let snapshot = made.draft.snapshot.0;
    let expected = case.labels.iter().map(|label| {
        let (a, c) = (label.a.zip(label.b), label.c.zip(label.b));
        let of_view = |view, key| answer(&rows, begun, view, key, time(label), case.mode, snapshot);
        [of_view(0, a), of_view(1, a), of_view(0, c)].concat()
    });
    assert_eq!(read, expected.collect::<Vec<_>>(), "{spine}");
    let verified = lineate_training::verify(node, None, &version, crate::store::quiet()).await;
    assert!(verified.expect("verifies").verified);
}

fn values(columns: &[ArrayRef], row: usize) -> Vec<Option<String>> {
    let options = FormatOptions::default();
    let value = |column: &ArrayRef| {
        let formatter = ArrayFormatter::try_new(column.as_ref(), &options).expect("can be shown");
        (!column.is_null(row)).then(|| formatter.value(row).to_string())
    };
    columns.iter().map(value).collect()
}

#[test]
fn training_sets_follow_the_point_in_time_contract() {
    check_cases(48, false);
}

#[test]
fn history_of_the_latest_revision_follows_the_contract() {
    check_cases(24, true);
}

/// `is_latest` is whether the views have the latest revision.
fn check_cases(cases: u32, is_latest: bool) {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    let directory = tempfile::tempdir().expect("a directory");
    let node = runtime.block_on(async {
        let node = open(directory.path()).await;
        match is_latest {
            true => apply_counting_from(&node, definitions(), CountsFrom::OwnTime).await,
            false => apply_with_given_times(&node, definitions()).await,
        }
        node
    });
    let mut runner = TestRunner::new(ProptestConfig { cases, max_shrink_iters: 50, ..Default::default() });
    let number = Cell::new(0);
    let result = runner.run(&case(), |case| {
        number.set(number.get() + 1);
        let case = if is_latest { case.without_corrections() } else { case };
        runtime.block_on(check(&node, number.get(), &case, is_latest));
        Ok(())
    });
    runtime.block_on(node.shutdown()).expect("stops");
    result.expect("every training set follows the contract");
}
