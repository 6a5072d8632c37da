//! Within their routes, the roles `serve` and `audit` do what they are for, and nothing beside it.

use lineate_client::{Client, GrantToken};
use lineate_proto::v1::{EraseRequest, EraseRowsRequest, WithdrawRequest, erase_rows_request::EntityKey};
use lineate_types::{AccessRole, ErrorKind, GrantedRole, HasKind, Name};
use serde_json::json;

use super::{Cluster, Member, WEIGHTS};

const ENTITY: &str = r#"{"entities": [{"sku": "a"}], "receipt": true}"#;
/// What a caller that serves `shelf` must not learn.
const OTHER_NAMES: [&str; 4] = ["secret", "hidden", "cost", "of_shelf"];

#[tokio::test(flavor = "multi_thread")]
async fn a_scorer_only_serves_and_an_auditor_only_plans() {
    let cluster = Cluster::start().await;
    let scorer = cluster.grant("scorer", GrantedRole::Serve, "shop").await.expect("a token");
    // It may also use a service that is not defined yet.
    let in_shop = cluster.root.clone().in_project(Some(Name::new("shop").expect("a name")));
    let services = ["secrets".to_owned()];
    in_shop
        .grant_role("scorer", GrantedRole::Serve, &services, GrantToken::IfMissing, None)
        .await
        .expect("grants");
    let auditor = cluster.grant("auditor", GrantedRole::Audit, "shop").await.expect("a token");
    // A role in another project admits it to the routes of readers.
    let both = cluster.grant("both", GrantedRole::Serve, "shop").await.expect("a token");
    cluster.grant("both", GrantedRole::Ordered(AccessRole::Read), "other").await;
    drop(in_shop);
    for node in &cluster.nodes {
        scores(node, &scorer).await;
        sees_nothing_else(node, &scorer).await;
        pulls_only_its_models(&node.client(&scorer).await).await;
        assert_eq!(node.http(Some(&both), "/v1/lookup/shop/shelf", ENTITY).await.0, 200);
        for path in ["/node?name=service:shop/shelf", "/node?name=model:shop/ranker"] {
            assert_eq!(node.http(Some(&both), path, "").await.0, 403, "{path}");
        }
        only_plans(&node.client(&auditor).await).await;
    }
    cluster.stop().await;
}

/// Looks up by service and by model, and logs a prediction.
async fn scores(node: &Member, token: &str) {
    for target in ["shelf", "shop/shelf@v1", "model:ranker", "model:shop/ranker@production"] {
        let (status, answer) = node.http(Some(token), &format!("/v1/lookup/{target}"), ENTITY).await;
        assert!(status == 200 && answer.contains(r#""value":3"#), "{target}: {answer}");
        let receipt = answer.split(r#""receipt":""#).nth(1).and_then(|rest| rest.split('"').next());
        for (model, expected) in [("ranker@v1", 200), ("hidden@v1", 403)] {
            let request = json!({"receipt": receipt.expect("a receipt"), "outputs": [0.5], "model": model});
            let (status, answer) = node.http(Some(token), "/v1/predictions", &request.to_string()).await;
            assert_eq!(status, expected, "{target}, {model}: {answer}");
        }
    }
}

async fn sees_nothing_else(node: &Member, token: &str) {
    let past = r#"{"entities": [{"sku": "a"}], "at": "2014-01-01T00:00:00Z"}"#;
    for (path, body, expected, why) in [
        ("/v1/lookup/shelf", past, 403, "only looks up the present"),
        ("/v1/lookup/model:ranker", past, 403, "only looks up the present"),
        ("/v1/lookup/secre", ENTITY, 403, "--role serve --project shop --service secre`"),
        ("/v1/lookup/secrets", ENTITY, 404, "`shop/secrets` does not exist"),
        ("/v1/lookup/other/shelf", ENTITY, 403, "if you mean project `shop`"),
        ("/v1/lookup/model:hidden", ENTITY, 403, "does not exist, or was not trained"),
        ("/v1/lookup/model:hidde", ENTITY, 403, "does not exist, or was not trained"),
        (
            "/get-online-features",
            r#"{"features": ["sales:sold"], "entities": {"sku": ["a"]}}"#,
            403,
            "`read`",
        ),
    ] {
        let (status, answer) = node.http(Some(token), path, body).await;
        assert!(status == expected && answer.contains(why), "{path}: {status} {answer}");
        let told = answer.replace("secrets", "");
        assert!(!OTHER_NAMES.iter().any(|name| told.contains(name)), "{path}: {answer}");
    }
    assert_eq!(node.http(Some(token), "/v1/lookup/secret", ENTITY).await.0, 403);
    let mut redis = node.redis().await;
    assert_eq!(redis.ask(&["AUTH", token]).await, "+OK");
    assert_eq!(redis.ask(&["HGET", "shelf:a", "sales__sold"]).await, "3");
    for words in [["HGET", "secret:a", "sales__cost"], ["EXISTS", "shelf:a", "secret:a"]] {
        let answer = redis.ask(&words).await;
        assert!(answer.starts_with("-NOPERM"), "{words:?}: {answer}");
    }
}

async fn pulls_only_its_models(scorer: &Client) {
    let mut model = scorer.show_model("ranker@production").await.expect("shows it");
    assert!(model.datasets.is_empty() && model.run.is_empty(), "{model:?}");
    let mut download = scorer.download_model_file(&model, "model.bin");
    assert_eq!(download.next().await.expect("downloads").as_deref(), Some(WEIGHTS));
    let (hidden, missing) = (scorer.show_model("hidden").await, scorer.show_model("hidde").await);
    let (hidden, missing) = (hidden.expect_err("is refused"), missing.expect_err("is refused"));
    assert_eq!((hidden.kind(), hidden.to_string()), (ErrorKind::PermissionDenied, missing.to_string()));
    model.name = "hidden".to_owned();
    let refusal = scorer.download_model_file(&model, "model.bin").next().await.expect_err("is refused");
    assert_eq!(refusal.kind(), ErrorKind::PermissionDenied, "{refusal}");
}

async fn only_plans(auditor: &Client) {
    super::upload(auditor, "outputs.csv", b"output\n0.5\n").await;
    for plan in [true, false] {
        let (node, order) = ("view:shop/sales".to_owned(), "ticket 1".to_owned());
        let rows = WithdrawRequest { node, since_us: Some(0), until_us: None, reason: order.clone(), plan };
        let entities = vec![EntityKey { entity: "shop/item".into(), values: vec!["a".into()] }];
        let person = EraseRowsRequest { entities, plan, order: order.clone(), ..EraseRowsRequest::default() };
        let (node, what) = ("model:shop/ranker@v1".to_owned(), vec!["file_list".to_owned()]);
        let texts = EraseRequest { node, what, plan, order, position: None };
        let refusals = [
            auditor.withdraw(rows, |_| ()).await.err(),
            auditor.erase_rows(person, |_| ()).await.err(),
            auditor.erase(texts).await.err(),
        ];
        let expected = (!plan).then_some(ErrorKind::PermissionDenied);
        let kinds = refusals.each_ref().map(|refusal| refusal.as_ref().map(HasKind::kind));
        assert_eq!(kinds, [expected; 3], "{refusals:?}");
    }
}
