//! Loads of many files.

use std::{io, path::Path};

use lineate_harness::{Process, eventually};
use lineate_types::limits;

use crate::{
    cluster::Three,
    program::{Place, command, run_in, serve},
};

/// Writes files with one row each, and returns their names.
fn files(place: &Place, count: usize) -> Vec<String> {
    let write = |number| {
        let name = format!("{number}.csv");
        let row = format!("a{number},2013-06-01T10:00:00Z,2013-06-01T10:00:00Z,1.5,calm");
        place.write(&name, &format!("origin,event_timestamp,created_timestamp,temp,note\n{row}\n"));
        name
    };
    (0..count).map(write).collect()
}

fn wait_for_uploads(data_dir: &Path, expected: usize) {
    let count = || {
        let entries = data_dir.join("tmp").read_dir().expect("is listed").flatten();
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("upload-")).count()
    };
    eventually!(count() == expected, "{} uploads instead of {expected}", count());
}

#[test]
fn a_load_takes_over_a_thousand_files_and_refuses_more_than_its_limit() {
    let place = Place::new();
    place.json("apply weather.yaml");
    let (serving, files) = (serve(place.path()), files(&place, 1_025));
    let load = |files: &[String]| {
        let options = ["ingest", "--addr", &serving.address, "--format", "json", "weather"];
        let arguments: Vec<&str> = options.into_iter().chain(files.iter().map(String::as_str)).collect();
        run_in(place.path(), &arguments, "")
    };
    let (_, message) = load(&vec![files[0].clone(); limits::LOAD_FILES + 1]).error();
    assert_eq!(message, "too many files: 4097, but the limit for one load is 4096; load them in parts");
    assert_eq!(load(&files).json()["rows"], files.len());
}

#[test]
fn a_client_that_is_killed_leaves_no_upload_on_the_leader() {
    let (three, place) = (Three::founded(), Place::new());
    let leader = three.leader();
    let follower = three.cluster.address(leader % 3 + 1);
    // After two files, the client waits for the content of the third.
    let (input, _open) = io::pipe().expect("a pipe");
    let arguments = ["ingest", "--addr", follower, "v", "history.csv", "labels.csv", "/dev/stdin"];
    let log = place.path().join("client.log");
    let loading =
        Process::spawn_reading(&mut command(place.path(), &arguments), input.into(), &log).expect("starts");
    wait_for_uploads(three.cluster.data_dir(leader), 3);
    loading.kill().expect("is killed");
    wait_for_uploads(three.cluster.data_dir(leader), 0);
}
