//! Clients learn which node of a cluster to ask for lookups.

use lineate_client::{
    Client,
    v1::{EntityColumn, EntityColumns, entity_column},
};
use lineate_harness::Deadline;

use crate::cluster::Three;

/// The lookups that a node answered.
fn answered(three: &mut Three, number: usize) -> u64 {
    let page = three.cluster.server(number).expect("runs").get("/metrics").expect("answers").body;
    let name = "lineate_requests_total{method=\"/lineate.v1.Online/GetFeatures\",code=\"Ok\"} ";
    page.lines().find_map(|line| line.strip_prefix(name)).map_or(0, |count| count.parse().expect("a number"))
}

#[test]
fn lookups_go_to_the_leader_once_it_is_known_and_to_others_when_it_dies() {
    let mut three = Three::founded();
    let leader = three.leader();
    let mut numbers: Vec<usize> = three.cluster.numbers().collect();
    // The client begins with a follower.
    numbers.sort_by_key(|number| *number == leader);
    let addresses: Vec<&str> = numbers.iter().map(|number| three.cluster.address(*number)).collect();
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let client = runtime.block_on(Client::connect(&addresses.join(","))).expect("connects");
    let look_up = || {
        let values = entity_column::Texts { values: vec!["k1".into()] };
        let values = Some(entity_column::Values::Texts(values));
        let entities = EntityColumns { columns: vec![EntityColumn { name: "k".into(), values }] };
        runtime.block_on(client.get_features("s", entities, None)).expect("some node answers")
    };
    let deadline = Deadline::start();
    while answered(&mut three, leader) < 5 {
        look_up();
        deadline.pause("the leader is not asked");
    }
    three.cluster.kill(leader).expect("did not panic");
    for _ in 0..5 {
        look_up();
    }
}
