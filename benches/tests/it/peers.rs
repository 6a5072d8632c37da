//! DuckDB, Polars and PostgreSQL, where there is a Python for them.

use std::{
    collections::BTreeSet,
    io::Write,
    path::{Path, PathBuf},
};

use lineate_bench::{
    data::{file, histories::Histories, history_rows::LastRow, payments},
    peer::{
        graph::{Graph, SCRIPTS, trace},
        postgresql, python,
    },
    scale::Scale,
};

#[test]
fn the_peers_make_the_same_training_set() {
    let root = xtask::tree::root();
    let Some(interpreter) = find_python(&root) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let data = Scale::smoke().data;
    let job = payments::write(&root, directory.path(), &data).expect("writes");
    let output = directory.path().join("out.parquet");
    let answers = python::SCRIPTS
        .map(|script| python::run(&root, &interpreter, script, &job, &output).expect("it runs"));
    for answer in &answers {
        assert_eq!(answer.rows, data.labels);
        assert_eq!(answer.nulls.len(), 15);
        assert!(answer.nulls.values().all(|nulls| *nulls < data.labels), "{answer:?}");
    }
    let [duckdb, polars, streaming] = answers;
    assert_eq!((&duckdb.nulls, &duckdb.nulls), (&polars.nulls, &streaming.nulls));
    assert_eq!((duckdb.engine.as_str(), polars.engine.as_str()), ("DuckDB", "Polars"));
}

#[test]
fn generated_histories_have_the_rows_asked_for_and_are_used_again() {
    let root = xtask::tree::root();
    let Some(interpreter) = find_python(&root) else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let write = |histories: Histories| histories.write(&root, &interpreter, "few", directory.path());
    let few = Histories::W4.scaled(0.000_1).with_labels(300);
    let job = write(few.clone()).expect("writes");
    let rows: Vec<u64> = job.files().map(|path| file::decode(path).expect("reads")).collect();
    assert_eq!(rows, [10_000, 300]);
    let last_day = 1_743_379_200_000_000..1_743_465_600_000_000;
    assert!(last_day.contains(&LastRow::of(&job.logs[0]).expect("reads").time_us));
    let written = || job.spine.metadata().and_then(|file| file.modified()).expect("is there");
    let before = written();
    let shorter = write(few.with_rows(70)).expect("writes");
    assert_eq!((file::decode(&shorter.logs[0].path).expect("reads"), written()), (70, before));
}

#[test]
fn the_peers_find_the_jobs_that_one_was_made_from() {
    let root = xtask::tree::root();
    let Some(interpreter) = find_python(&root) else { return };
    if postgresql::programs().is_none() {
        let _ = writeln!(std::io::stderr(), "skip[no-postgresql]: its server is not installed");
        return;
    }
    // The last job reads what the one before made, and the first one.
    let edges = [vec![], vec![0], vec![1], vec![0, 2]].map(BTreeSet::from_iter).to_vec();
    let graph = Graph { edges, starts: vec![3, 2], steps: 1 };
    let [duckdb, postgresql, _] = SCRIPTS.map(|script| python::command(&root, &interpreter, script));
    for peer in trace(&graph, [duckdb, postgresql]).expect("they trace") {
        assert_eq!((&peer.found, peer.milliseconds.len()), (&Some(vec![3, 2]), 2), "{peer:?}");
    }
}

/// The Python that runs the peers. If there is none, it reports the skip.
fn find_python(root: &Path) -> Option<PathBuf> {
    let found = python::prepare(root).expect("the environment can be made");
    if found.is_none() {
        let _ =
            writeln!(std::io::stderr(), "skip[no-python3]: no python3 of 3.14 or later with the venv module");
    }
    found
}
