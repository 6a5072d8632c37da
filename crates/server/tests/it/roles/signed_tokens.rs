//! The roles of a signed token, and how they end. `lineate-signin` tests which tokens are valid.

use lineate_harness::{Deadline, eventually_async};
use lineate_types::{AccessRole, GrantedRole};

use super::{Cluster, Member};

const ENTITY: &str = r#"{"entities": [{"sku": "a"}]}"#;
const HGET: [&str; 3] = ["HGET", "shelf:a", "sales__sold"];

#[tokio::test(flavor = "multi_thread")]
async fn roles_of_a_user_and_its_groups_add_up_and_end() {
    let cluster = Cluster::start().await;
    let groups: Vec<String> =
        (0..200).map(|number| format!("a-group-with-a-rather-long-name-{number}")).collect();
    let token = cluster.signed("id|7", &groups, 3_600);
    assert!(token.len() > 8 * 1024);
    let sent = Some(token.as_str());
    let (status, answer) = cluster.nodes[0].http(sent, "/v1/lookup/shelf", ENTITY).await;
    assert!(
        status == 403 && answer.contains("lineate access grant 'user:corp:id|7' --role read"),
        "{answer}"
    );
    assert!(!answer.contains("_claim_names"), "{answer}");
    let without_groups = cluster.signed("id|7", &groups[..0], 3_600);
    let (status, answer) =
        cluster.nodes[0].http(Some(without_groups.as_str()), "/v1/lookup/shelf", ENTITY).await;
    assert!(status == 403 && answer.contains("`_claim_names` are not read"), "{answer}");

    let group = format!("group:corp:{}", groups[150]);
    cluster.grant(&group, GrantedRole::Ordered(AccessRole::Write), "shop").await;
    cluster.grant("user:corp:id|7", GrantedRole::Ordered(AccessRole::Read), "other").await;
    let mut sessions = Vec::new();
    for node in &cluster.nodes {
        // One of them passes this on to the leader.
        let approval = r#"{"node": "model:shop/ranker@v1"}"#;
        let (status, answer) = node.http(sent, "/lineate.v1.Lineage/Approve", approval).await;
        assert!(status == 200 && answer.contains(r#""principal":"user:corp:id|7""#), "{answer}");
        assert_eq!(node.http(sent, "/v1/lookup/other/shelf", ENTITY).await.0, 200);
        node.client(&token).await.show_model("shop/ranker").await.expect("shows it");
        let mut redis = node.redis().await;
        assert_eq!(redis.ask(&["AUTH", token.as_str()]).await, "+OK");
        assert_eq!(redis.ask(&HGET).await, "3");
        sessions.push(redis);
    }

    cluster.root.revoke_access(&group).await.expect("revokes");
    for (node, redis) in cluster.nodes.iter().zip(&mut sessions) {
        assert_eq!(node.http(sent, "/v1/lookup/shelf", ENTITY).await.0, 403);
        assert_eq!(node.http(sent, "/v1/lookup/other/shelf", ENTITY).await.0, 200);
        let answer = redis.ask(&HGET).await;
        assert!(answer.starts_with("-NOPERM"), "{answer}");
    }

    cluster.grant("user:corp:job", GrantedRole::Serve, "shop").await;
    a_session_ends_with_its_token(&cluster, &cluster.nodes[0]).await;
    drop(sessions);
    cluster.stop().await;
}

async fn a_session_ends_with_its_token(cluster: &Cluster, node: &Member) {
    let (mut redis, deadline) = (node.redis().await, Deadline::start());
    // On a busy machine, a token can expire before it is used.
    loop {
        let token = cluster.signed("job", &[], 2);
        if redis.ask(&["AUTH", token.as_str()]).await == "+OK" && redis.ask(&HGET).await == "3" {
            break;
        }
        deadline.pause_async("a new token is accepted").await;
    }
    eventually_async!(redis.ask(&HGET).await.starts_with("-NOAUTH"), "the session ends");
}
