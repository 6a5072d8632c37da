//! Certificates that expire, and their renewal.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use lineate_harness::{Cluster, Serial, eventually};
use lineate_tls::{Authority, Issued};
use serde_json::{Value, json};

use crate::{
    cluster::STEADY_LEADER,
    program::{Place, Run, run_in},
};

const LIFETIME: Duration = Duration::from_secs(5 * 365 * 24 * 3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn run(place: &Place, line: &str) -> Run {
    run_in(place.path(), &format!("{line} --format json").split(' ').collect::<Vec<_>>(), "")
}

/// Replaces the certificate of a node by one that expires after some time.
fn expire(place: &Place, node: usize, after: Duration) {
    let files = Issued { certificate: place.read("c/authority.pem"), key: place.read("c/authority.key") };
    let names =
        [format!("node-{node}"), "127.0.0.1".to_owned(), "::1".to_owned(), "db.example.com".to_owned()];
    let issued = Authority::read(&files).expect("reads").issue(&names, SystemTime::now() + after - LIFETIME);
    let Issued { certificate, key } = issued.expect("signs");
    place.write(&format!("c/node-{node}.key"), &key);
    place.write(&format!("c/node-{node}.pem"), &certificate);
}

#[test]
fn certificates_warn_before_they_expire_and_are_renewed_while_the_cluster_runs() {
    let (_serial, place) = (Serial::acquire(), Place::new());
    run(&place, "cluster certificates --output c --nodes 2").json();
    fs::copy(place.path().join("c/authority.pem"), place.path().join("old.pem")).expect("copies");
    expire(&place, 1, 61 * DAY);
    expire(&place, 2, 59 * DAY);
    let program = crate::program::path();
    let mut cluster = Cluster::new(program, place.path(), 2).expect("free ports");
    let directory = place.path().join("c");
    for node in cluster.numbers() {
        let command = cluster.command(node).envs([STEADY_LEADER]);
        command.arg("--tls-ca").arg(directory.join("authority.pem"));
        command.arg("--tls-cert").arg(directory.join(format!("node-{node}.pem")));
        command.arg("--tls-key").arg(directory.join(format!("node-{node}.key")));
        cluster.start(node).expect("starts");
    }
    // The client keeps the first certificate of the authority.
    let ask = |line: &str| run(&place, &format!("{line} --addr {} --tls-ca old.pem", cluster.address(1)));
    ask("cluster found").json();
    let condition = || ask("cluster status").json()["cluster"].clone();
    eventually!(condition()["reason"] == "certificates of node 2 need renewal", "{}", condition());
    let warnings =
        |status: &Value, place: usize| status["members"][place]["certificate_warnings"].to_string();
    let status = ask("cluster status").json();
    assert_eq!(warnings(&status, 0), "[]");
    assert!(warnings(&status, 1).contains("its certificate expires at 20"), "{status}");
    eventually!(
        place.read("node-2.log").contains("a certificate needs renewal"),
        "{}",
        place.read("node-2.log")
    );
    assert!(!place.read("node-1.log").contains("needs renewal"));

    run(&place, "cluster certificates --output other --nodes 1").json();
    place.write("c/keyless.pem", &place.read("c/client.pem"));
    for extension in ["pem", "key"] {
        place.write(&format!("c/stranger.{extension}"), &place.read(&format!("other/client.{extension}")));
    }
    let (key, before) = (place.read("c/node-2.key"), place.read("c/authority.pem"));
    let renewed = run(&place, "cluster certificates --output c --renew").json();
    assert_eq!(renewed["written"], json!(["authority", "client", "node-1", "node-2"]));
    assert_eq!(renewed["kept"], json!(["keyless", "stranger"]));
    let issued = Issued { certificate: place.read("c/node-2.pem"), key: place.read("c/node-2.key") };
    assert!(["node-2", "127.0.0.1", "::1", "db.example.com"].iter().all(|name| issued.is_for(name)));
    assert!(issued.key == key && place.read("c/authority.pem") != before);
    eventually!(condition()["state"] == "fine", "{}", condition());

    fs::remove_file(directory.join("authority.key")).expect("removes");
    let (_, message) = run(&place, "cluster certificates --output c --renew").error();
    assert!(message.contains("authority.key"), "{message}");
}
