//! Every role on every route of the table, in each of its protocols.
//!
//! A request in [`ABOUT_SHOP`] or [`PAGES_ABOUT_SHOP`] reaches its operation, which checks the project. Any other one has a body or
//! a method of HTTP that is refused, so it only shows whether its caller is admitted, and changes nothing.

use arrow_flight::Action;
use axum::http::Request;
use bytes::{BufMut, Bytes};
use futures::future::join_all;
use http_body_util::{BodyExt, Full};
use lineate_harness::Deadline;
use lineate_proto::{any, v1::CreateDatasetRequest};
use lineate_service::routes::{self, Route, Rule};
use lineate_types::{AccessRole, GrantedRole};
use prost::Message;
use tonic::{Code, Status, body::Body, transport::Channel};
use tower::ServiceExt;

use super::{Cluster, Member};
use crate::served::connect;

/// All that needs no credentials.
const OPEN: &[&str] = &[
    "/lineate.v1.Admin/Health",
    "/health",
    "/health/ready",
    "/signin",
    "/signin/done",
    "/signin/token",
    "/signout",
];

/// All that the role `serve` reaches, beside RESP.
const SERVE: &[&str] = &[
    "/lineate.v1.Online/GetFeatures",
    "/lineate.v1.Online/GetFeaturesInPieces",
    "/lineate.v1.Serving/Lookup",
    "/v1/lookup/*",
    "/get-online-features",
    "/feast/*/get-online-features",
    "/lineate.v1.Models/Show",
    "/lineate.v1.Models/DownloadFile",
    "/lineate.v1.Serving/LogPredictionRows",
    "/lineate.v1.Serving/LogPredictions",
    "/v1/predictions",
    "/lineate.v1.Store/OpenSession",
];

/// All that the role `audit` reaches, and `read` does not.
const AUDIT: &[&str] = &[
    "/lineate.v1.Approvals/Approve",
    "/lineate.v1.Lineage/Approve",
    "/approve",
    "/lineate.v1.Models/Evaluate",
    "/lineate.v1.Store/HoldUploads",
    "/lineate.v1.Store/Upload",
    "/lineate.v1.Store/OpenSession",
    "/lineate.v1.Store/Withdraw",
    "/lineate.v1.Lineage/Erase",
    "/lineate.v1.Lineage/EraseRows",
    "/lineate.v1.Exclusions/Erase",
    "/lineate.v1.Explanations/Archive",
    "/lineate.v1.Reports/Report",
    "/archive",
    "/report",
];

/// All that the role `backup` reaches.
const BACKUP: &[&str] = &["/lineate.v1.Backups/Copy", "/lineate.v1.Backups/ListErased"];

/// Requests about something in `shop`: the method, the texts of its first fields, and the number of its flag `plan`. Those that would change
/// it name what does not exist.
const ABOUT_SHOP: &[(&str, &[&str], Option<u8>)] = &[
    ("Approvals/Approve", &["model:shop/none@v1", "production"], None),
    ("Catalog/Describe", &["view:shop/sales"], None),
    ("Checks/Run", &["", "view:shop/none"], None),
    ("Datasets/Download", &["shop/none"], None),
    ("Datasets/Show", &["shop/of_shelf"], None),
    ("Datasets/Verify", &["shop/none"], None),
    ("DerivedViews/RefreshOutdated", &["", "shop/none"], None),
    ("Erasures/Schedule", &["\x0a\x09shop/none"], None),
    ("Erasures/Sweep", &["\x0a\x09shop/none"], None),
    ("Exclusions/Admit", &["\x0a\x09shop/none"], None),
    ("Exclusions/Erase", &["\x0a\x09shop/none"], Some(2)),
    ("Exclusions/Schedule", &["\x0a\x09shop/none"], None),
    ("Explanations/Archive", &["none", "shop"], None),
    ("Explanations/ChangedPredictions", &["load:shop/l999"], None),
    ("Explanations/Explain", &["none", "shop"], None),
    ("Explanations/RecallPredictions", &["load:shop/l999"], None),
    ("Leaks/Find", &["shop/none"], None),
    ("Ledger/Collect", &["model:shop/none"], None),
    ("Ledger/Prove", &["model:shop/none"], None),
    ("Lineage/Approve", &["model:shop/none"], None),
    ("Lineage/Diff", &["view:shop/sales", "view:shop/sales"], None),
    ("Lineage/DiffWithProgress", &["view:shop/sales", "view:shop/sales"], None),
    ("Lineage/Erase", &["view:shop/none"], Some(3)),
    // The first field is a message, with the name of an entity.
    ("Lineage/EraseRows", &["\x0a\x09shop/none"], Some(2)),
    ("Lineage/Link", &["view:shop/none", "was_derived_from", "view:shop/none"], None),
    ("Lineage/Recall", &["load:shop/l999"], None),
    ("Lineage/RecallWithProgress", &["load:shop/l999"], None),
    ("Lineage/Remove", &["view:shop/none"], Some(2)),
    ("Lineage/RemoveWithProgress", &["view:shop/none"], Some(2)),
    ("Lineage/Retire", &["service:shop/none"], Some(2)),
    ("Lineage/Show", &["view:shop/sales"], None),
    ("Lineage/Trace", &["view:shop/sales"], None),
    ("Lineage/Verify", &["model:shop/none"], None),
    ("Models/DownloadFile", &["shop/ranker", "model.bin"], None),
    ("Models/Promote", &["shop/none@v1", "production"], None),
    ("Models/Register", &["shop/none", "shop/none"], None),
    ("Models/Show", &["shop/ranker"], None),
    ("Online/GetBatch", &["shop/none"], None),
    ("Online/GetFeatures", &["shop/shelf"], None),
    ("Parts/Begin", &["shop/none", "shop/none"], None),
    ("Parts/List", &["shop/of_shelf"], None),
    ("Parts/WaitForRefreshes", &["shop/none", "shop/none"], None),
    ("RowHashes/Check", &["shop/none"], None),
    ("RowHashes/Record", &["shop/none"], None),
    ("Serving/LogPredictionRows", &["shop/ranker"], None),
    ("Serving/Lookup", &["shop/shelf"], None),
    ("Shares/Share", &["shop/none", "other"], None),
    ("Shares/Unshare", &["shop/none", "other"], None),
    ("Sources/Pause", &["shop/none"], None),
    ("Sources/Replay", &["shop/none"], None),
    ("Sources/Resume", &["shop/none"], None),
    ("Sources/Retry", &["shop/none"], None),
    ("Sources/Wait", &["shop/none"], None),
    ("Store/Backdate", &["shop/none"], None),
    ("Store/CountRows", &["shop/sales"], None),
    ("Store/Fill", &["shop/none"], None),
    ("Store/LinkDeltaTable", &["shop/none"], None),
    ("Store/Refresh", &["shop/none"], None),
    ("Store/Withdraw", &["load:shop/l999"], Some(5)),
];

const FEAST_LOOKUP: &str = r#"{"feature_service": "shelf", "entities": {"sku": ["a"]}}"#;

/// The same over HTTP: the route, the path and the body. `shop` is the default project.
const PAGES_ABOUT_SHOP: &[(&str, &str, &str)] = &[
    ("/api/v1/jobs/*", "/api/v1/jobs/runs/none", ""),
    ("/approve", "/approve", "name=model:shop/none"),
    ("/archive", "/archive", "project=shop&prediction=none"),
    ("/feast/*/get-online-features", "/feast/shop/get-online-features", FEAST_LOOKUP),
    ("/feast/*/push", "/feast/shop/push", r#"{"push_source_name": "none", "df": {"sku": ["a"]}}"#),
    ("/get-online-features", "/get-online-features", FEAST_LOOKUP),
    ("/lineage", "/lineage?name=view:shop/none", ""),
    ("/lineage.csv", "/lineage.csv?name=view:shop/none", ""),
    ("/node", "/node?name=view:shop/none", ""),
    ("/predictions", "/predictions?project=shop&before=none", ""),
    ("/promote", "/promote", "name=shop/none@v1&alias=production"),
    ("/report", "/report", "entity=shop/none&key=a"),
    ("/v1/lookup/*", "/v1/lookup/shop/shelf", r#"{"entities": [{"sku": "a"}]}"#),
    ("/v1/push/*", "/v1/push/shop/none", r#"{"sku": "a"}"#),
    ("/verify", "/verify", "name=view:shop/none"),
];

/// A message that ends within the number of its first field.
const UNREADABLE: &[u8] = &[0xff];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Who {
    /// Sends no token.
    Stranger,
    /// Has a valid signed token, and no grant.
    Ungranted,
    /// Has a role in a project, or in the whole store if that is empty.
    Granted(GrantedRole, &'static str),
    /// Operates all projects.
    Root,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Unauthenticated,
    Denied,
    /// Any other answer of a route that exists.
    Passed,
    /// The method does not exist.
    Unimplemented,
}

/// One caller at one node.
struct Tester<'a> {
    who: Who,
    token: Option<&'a str>,
    node: &'a Member,
    channel: Channel,
    /// What differed from the expectations.
    surprises: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_role_reaches_its_routes_and_no_others() {
    let all = || [routes::METHODS, routes::PAGES].into_iter().flatten();
    let listed = [OPEN, SERVE, AUDIT, BACKUP].concat().into_iter().map(str::to_owned);
    let methods = ABOUT_SHOP.iter().map(|(method, ..)| format!("/lineate.v1.{method}"));
    for path in listed.chain(methods).chain(PAGES_ABOUT_SHOP.iter().map(|(path, ..)| (*path).to_owned())) {
        assert!(all().any(|route| route.path == path), "{path} is not in the table");
    }
    let cluster = Cluster::start().await;
    let mut callers = vec![
        (Who::Stranger, None),
        (Who::Ungranted, Some(cluster.signed("guest", &[], 3_600))),
        (Who::Root, Some(cluster.root_token.clone())),
    ];
    for role in
        AccessRole::ALL.map(GrantedRole::Ordered).into_iter().chain([GrantedRole::Serve, GrantedRole::Audit])
    {
        for project in ["shop", "other"] {
            let token = cluster.grant(&format!("caller-{}", callers.len()), role, project).await;
            callers.push((Who::Granted(role, project), token));
        }
    }
    // One has a token of the store, and the other has the role of its group.
    let group = "monitors".to_owned();
    cluster.grant(&format!("group:corp:{group}"), GrantedRole::Metrics, "").await;
    callers.push((Who::Granted(GrantedRole::Metrics, ""), Some(cluster.signed("scraper", &[group], 3_600))));
    callers
        .push((Who::Granted(GrantedRole::Backup, ""), cluster.grant("job", GrantedRole::Backup, "").await));
    let surprises = join_all(cluster.nodes.iter().map(|node| try_node(node, &callers))).await.concat();
    assert!(surprises.is_empty(), "{} surprises:\n{}", surprises.len(), surprises.join("\n"));
    cluster.stop().await;
}

/// Returns what differed from the expectations.
async fn try_node(node: &Member, callers: &[(Who, Option<String>)]) -> Vec<String> {
    let mut surprises = Vec::new();
    for (who, token) in callers {
        let channel = connect(&node.address).await;
        let mut tester = Tester { who: *who, token: token.as_deref(), node, channel, surprises };
        tester.try_methods().await;
        tester.try_actions().await;
        tester.try_pages().await;
        tester.try_resp().await;
        tester.try_unknown_paths().await;
        surprises = tester.surprises;
    }
    surprises
}

impl Who {
    /// What this caller gets on a route. Only for the ordered roles does the table say so.
    fn expects(self, route: &Route, is_about_shop: bool) -> Outcome {
        let is_within =
            |role| route.path == "/metrics" || matches!(route.rule, Rule::Project(needed) if needed <= role);
        let passes = match self {
            _ if OPEN.contains(&route.path) => true,
            Self::Stranger => return Outcome::Unauthenticated,
            Self::Ungranted => false,
            Self::Root => true,
            Self::Granted(GrantedRole::Backup, _) => BACKUP.contains(&route.path),
            Self::Granted(GrantedRole::Metrics, _) => route.path == "/metrics",
            Self::Granted(_, project) if is_about_shop && project != "shop" => false,
            Self::Granted(GrantedRole::Serve, _) => SERVE.contains(&route.path),
            Self::Granted(GrantedRole::Audit, _) => {
                is_within(AccessRole::Read) || AUDIT.contains(&route.path)
            }
            Self::Granted(GrantedRole::Ordered(role), _) => {
                is_within(role) || (role == AccessRole::Operate && AUDIT.contains(&route.path))
            }
        };
        if passes { Outcome::Passed } else { Outcome::Denied }
    }
}

impl Tester<'_> {
    /// Each method over gRPC, and ours as JSON too.
    async fn try_methods(&mut self) {
        for route in routes::METHODS {
            let ours = route.path.strip_prefix("/lineate.v1.");
            let about = ABOUT_SHOP.iter().find(|(method, ..)| Some(*method) == ours);
            let message = about.map_or(UNREADABLE.to_vec(), |(_, texts, plan)| message(texts, *plan));
            let found = self.grpc(route.path, &message).await;
            self.compare("gRPC", route.path, found, self.who.expects(route, about.is_some()));
            if ours.is_some() {
                let found = of_http(self.node.http(self.token, route.path, "[").await);
                self.compare("JSON", route.path, found, self.who.expects(route, false));
            }
        }
    }

    async fn try_actions(&mut self) {
        let body = Bytes::from(any::pack("CreateDatasetRequest", &CreateDatasetRequest::default()));
        for route in routes::FLIGHT_ACTIONS {
            let action = Action { r#type: route.path.to_owned(), body: body.clone() };
            let found =
                self.grpc("/arrow.flight.protocol.FlightService/DoAction", &action.encode_to_vec()).await;
            self.compare("Flight", route.path, found, self.who.expects(route, false));
        }
    }

    /// A page refuses OPTIONS after it has admitted the caller.
    async fn try_pages(&mut self) {
        for route in routes::PAGES {
            let about = PAGES_ABOUT_SHOP.iter().find(|(page, ..)| *page == route.path);
            // MLflow takes any other method for a change.
            let method = if route.path == "/api/2.0/mlflow/*" { "GET" } else { "OPTIONS" };
            let answer = match about {
                Some((_, path, body)) => self.node.http(self.token, path, body).await,
                // Each other pattern has a handler for this word.
                None => self.node.send(self.token, method, &route.path.replace('*', "artifacts"), "").await,
            };
            self.compare("HTTP", route.path, of_http(answer), self.who.expects(route, about.is_some()));
        }
    }

    async fn try_resp(&mut self) {
        let mut redis = self.node.redis().await;
        let mut answer = match self.token {
            Some(token) => redis.ask(&["AUTH", token]).await,
            None => "+OK".to_owned(),
        };
        if answer == "+OK" {
            answer = redis.ask(&["HGET", "shop/shelf:a", "sales__sold"]).await;
        }
        let outcome = match answer.split(' ').next() {
            Some("3") => Outcome::Passed,
            Some("-NOAUTH") => Outcome::Unauthenticated,
            Some("-NOPERM") => Outcome::Denied,
            _ => Outcome::Unimplemented,
        };
        self.compare("RESP", "HGET", (outcome, answer), self.who.expects(&routes::LOOKUP, true));
    }

    /// What is not in the table, and what is there for another protocol.
    async fn try_unknown_paths(&mut self) {
        let expected =
            if self.who == Who::Stranger { Outcome::Unauthenticated } else { Outcome::Unimplemented };
        for path in ["/lineate.v1.Online/MadeUp", "/lineate.v1.MadeUp/Get", "/assets/a/b"] {
            let found = self.grpc(path, &[]).await;
            self.compare("gRPC", path, found, expected);
        }
        let (status, body) = self.node.http(self.token, "/lineate.v1.Online/MadeUp", "{}").await;
        assert_eq!(status, if self.who == Who::Stranger { 401 } else { 404 }, "{:?}: {body}", self.who);
        for path in ["/arrow.flight.protocol.FlightService/DoGet", "/feast/shop/other", "/create_dataset"] {
            assert_eq!(self.node.http(self.token, path, "{}").await.0, 404, "{:?}: {path}", self.who);
        }
    }

    fn compare(&mut self, protocol: &str, path: &str, (found, answer): (Outcome, String), expected: Outcome) {
        if found != expected {
            let (who, node, answer) =
                (self.who, &self.node.address, answer.chars().take(200).collect::<String>());
            self.surprises
                .push(format!("{who:?}, {protocol} {path} at {node}: {found:?}, not {expected:?}: {answer}"));
        }
    }

    /// Sends one message, and reads the answer to its end. It is repeated while the cluster is unavailable or busy.
    async fn grpc(&self, path: &str, message: &[u8]) -> (Outcome, String) {
        let mut frame = vec![0];
        frame.put_u32(message.len() as u32);
        frame.extend_from_slice(message);
        let (frame, deadline) = (Bytes::from(frame), Deadline::start());
        loop {
            let status =
                self.call(path, frame.clone()).await.unwrap_or_else(|| Status::unavailable("cut off"));
            let outcome = match status.code() {
                Code::Unavailable | Code::ResourceExhausted => {
                    deadline.pause_async(format!("{path}: {status}")).await;
                    continue;
                }
                Code::Unauthenticated => Outcome::Unauthenticated,
                Code::PermissionDenied => Outcome::Denied,
                Code::Unimplemented if status.message().is_empty() => Outcome::Unimplemented,
                _ => Outcome::Passed,
            };
            return (outcome, status.message().to_owned());
        }
    }

    /// `None` if a connection broke.
    async fn call(&self, path: &str, frame: Bytes) -> Option<Status> {
        let mut request =
            Request::post(path).header("content-type", "application/grpc").header("te", "trailers");
        if let Some(token) = self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::new(Full::new(frame))).expect("a request");
        let (head, body) = self.channel.clone().oneshot(request).await.ok()?.into_parts();
        match Status::from_header_map(&head.headers) {
            Some(status) => Some(status),
            None => Status::from_header_map(body.collect().await.ok()?.trailers()?),
        }
    }
}

fn of_http((status, answer): (u16, String)) -> (Outcome, String) {
    match status {
        401 => (Outcome::Unauthenticated, answer),
        403 => (Outcome::Denied, answer),
        _ => (Outcome::Passed, answer),
    }
}

/// Encodes short texts as the first fields of a message, and sets a flag.
fn message(texts: &[&str], flag: Option<u8>) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (number, text) in (1_u8..).zip(texts) {
        encoded.extend([(number << 3) | 2, text.len() as u8]);
        encoded.extend_from_slice(text.as_bytes());
    }
    encoded.extend(flag.into_iter().flat_map(|number| [number << 3, 1]));
    encoded
}
