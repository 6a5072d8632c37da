//! What each role reaches, on both nodes of a cluster in this process. One of them leads, and the other one follows.
//!
//! The project `shop` has the services `shelf` and `secret`. The model `ranker` was trained on the first, and `hidden` on the second. The
//! project `other` has the same definitions.

mod matrix;
mod serve_and_audit;
mod signed_tokens;

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use lineate_client::{Client, ConnectOptions, GrantToken, Token, UploadSource, Uploaded};
use lineate_harness::{Deadline, ReservedPorts, eventually_async};
use lineate_proto::v1::{CreateDatasetRequest, DefinitionFile, RegisterModelRequest};
use lineate_server::{Bounds, ClusterOptions, Release, RemoteJoins, ServeOptions, Server, SigningOptions};
use lineate_signin::{ProviderOptions, Providers};
use lineate_types::{AccessRole, GrantedRole, Name};
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    task::JoinHandle,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use crate::{
    resp::command,
    served::{DEADLINE, page, send},
};

const ISSUER: &str = "https://login.test";
const WEIGHTS: &[u8] = b"weights";
const DEFINITIONS: &str = "\
entities:
  - {name: item, keys: [{name: sku, type: string}]}
views:
  - {name: sales, entity: item, event_time: at, features: [{name: sold, type: int64}, {name: cost, type: int64}]}
services:
  - {name: shelf, features: [sales.sold]}
  - {name: secret, features: [sales.cost]}
";

/// A cluster that is closed to strangers, and accepts the tokens that its own key signs as those of the provider `corp`.
struct Cluster {
    nodes: Vec<Member>,
    /// Has the role `operate` for all projects.
    root: Client,
    root_token: String,
    key: EcdsaKeyPair,
    stop: CancellationToken,
    _directory: TempDir,
    _ports: ReservedPorts,
}

struct Member {
    address: String,
    resp_address: String,
    running: JoinHandle<lineate_server::Result<()>>,
}

/// A connection of a Redis client.
struct Redis(BufReader<TcpStream>);

impl Cluster {
    async fn start() -> Self {
        let (directory, ports) =
            (tempfile::tempdir().expect("a directory"), ReservedPorts::new(2).expect("ports"));
        let (key, keys_file) = (new_key(), directory.path().join("corp.jwks"));
        std::fs::write(&keys_file, key_set(&key)).expect("writes");
        let peers: BTreeMap<u16, String> =
            (1..=2).map(|node| (node, format!("127.0.0.1:{}", ports.first() + node - 1))).collect();
        let (stop, mut nodes) = (CancellationToken::new(), Vec::new());
        for node in 1..=2 {
            let options = ServeOptions {
                data_dir: directory.path().join(format!("node-{node}")),
                listen: "127.0.0.1:0".parse().expect("an address"),
                resp: Some("127.0.0.1:0".parse().expect("an address")),
                insecure: false,
                tls: None,
                cache_bytes: None,
                log_bytes: None,
                bounds: Bounds::default(),
                cluster: Some(ClusterOptions {
                    node,
                    nodes: peers.clone(),
                    listen: None,
                    copies: 2,
                    remote_joins: RemoteJoins::Never,
                    release: Release::THIS,
                }),
                signing: SigningOptions::default(),
                sql: None,
                objects: None,
            };
            let provider = ProviderOptions {
                name: Name::new("corp").expect("a name"),
                issuer: ISSUER.to_owned(),
                audience: "lineate".to_owned(),
                groups_claim: None,
                keys_file: Some(keys_file.clone()),
                console: None,
            };
            let providers = Providers::new(vec![provider]).expect("is valid");
            let server = Server::bind(options).await.expect("binds").with_providers(Some(providers));
            let address = server.local_address().to_string();
            let resp_address = server.resp_address().expect("listens").to_string();
            let running = tokio::spawn(server.run(stop.clone().cancelled_owned()));
            nodes.push(Member { address, resp_address, running });
        }
        let first = Client::connect(&nodes[0].address).await.expect("connects");
        first.found_cluster().await.expect("founds it");
        for Member { address, .. } in &nodes {
            eventually_async!(
                page(address, "/health/ready").await.starts_with("HTTP/1.1 200"),
                "it is ready"
            );
        }
        fill(&first, &nodes[0]).await;
        let granted = first.grant_access("root", AccessRole::Operate, GrantToken::New, None).await;
        let root_token = granted.expect("grants").token.expect("a token").reveal().to_owned();
        let root = nodes[0].client(&root_token).await;
        // Until a node knows of the first grant, it admits strangers on its machine.
        for Member { address, .. } in &nodes {
            eventually_async!(page(address, "/metrics").await.starts_with("HTTP/1.1 401"), "it is closed");
        }
        Self { nodes, root, root_token, key, stop, _directory: directory, _ports: ports }
    }

    /// Grants a role in a project, or in all if that is empty, and `serve` for its service `shelf`. Returns the token, unless the
    /// caller signs in.
    async fn grant(&self, caller: &str, role: GrantedRole, project: &str) -> Option<String> {
        let services = if role == GrantedRole::Serve { vec!["shelf".to_owned()] } else { Vec::new() };
        let project = (!project.is_empty()).then(|| Name::new(project).expect("a name"));
        let root = self.root.clone().in_project(project);
        let (granted, _) =
            root.grant_role(caller, role, &services, GrantToken::IfMissing, None).await.expect("grants");
        granted.token.map(|token| token.reveal().to_owned())
    }

    /// A token of `user:corp:SUBJECT` that is valid for some seconds.
    fn signed(&self, subject: &str, groups: &[String], valid_s: u64) -> String {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH).expect("is after 1970").as_secs();
        let claims = json!({"iss": ISSUER, "aud": "lineate", "sub": subject, "exp": now_s + valid_s, "groups": groups});
        let parts = [json!({"alg": "ES256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let content = parts.join(".");
        let signature = self.key.sign(&SystemRandom::new(), content.as_bytes()).expect("signs");
        format!("{content}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    async fn stop(self) {
        drop(self.root);
        self.stop.cancel();
        for Member { running, .. } in self.nodes {
            timeout(DEADLINE, running)
                .await
                .expect("ends in time")
                .expect("does not panic")
                .expect("ends well");
        }
    }
}

impl Member {
    async fn client(&self, token: &str) -> Client {
        let options = ConnectOptions { tls: None, token: Some(Token::new(token).expect("a token")) };
        Client::connect_with(&self.address, &options).await.expect("connects")
    }

    /// A GET without a body, or else a POST.
    async fn http(&self, token: Option<&str>, path: &str, body: &str) -> (u16, String) {
        self.send(token, if body.is_empty() { "GET" } else { "POST" }, path, body).await
    }

    /// The status and the body of the answer to a request over HTTP. It is repeated while the cluster is unavailable.
    async fn send(&self, token: Option<&str>, method: &str, path: &str, body: &str) -> (u16, String) {
        let mut headers = token.map_or(String::new(), |token| format!("Authorization: Bearer {token}\r\n"));
        let is_form = body.starts_with("name=");
        headers += if is_form {
            "Content-Type: application/x-www-form-urlencoded"
        } else {
            "Content-Type: application/json"
        };
        headers += "\r\n";
        let deadline = Deadline::start();
        loop {
            let answer = send(&self.address, method, path, &headers, body).await;
            let status = answer.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok());
            match status.zip(answer.split_once("\r\n\r\n")) {
                Some((status, (_, body))) if status != 503 => return (status, body.to_owned()),
                _ => deadline.pause_async(format!("{path}: {answer}")).await,
            }
        }
    }

    async fn redis(&self) -> Redis {
        Redis(BufReader::new(TcpStream::connect(&self.resp_address).await.expect("connects")))
    }
}

impl Redis {
    /// The answer to a command: a status, an error, a number or one short value. It is repeated while the cluster is unavailable.
    async fn ask(&mut self, words: &[&str]) -> String {
        let deadline = Deadline::start();
        loop {
            self.0.get_mut().write_all(command(words).as_bytes()).await.expect("sends");
            let mut answer = self.line().await;
            if answer.starts_with('$') && answer != "$-1" {
                answer = self.line().await;
            }
            if !answer.starts_with("-TRYAGAIN") {
                return answer;
            }
            deadline.pause_async(answer).await;
        }
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(DEADLINE, self.0.read_line(&mut line)).await.expect("in time").expect("reads");
        line.trim_end().to_owned()
    }
}

/// Defines both projects. In `shop`, the item `a` has sold 3 at a cost of 7, and each service has a model.
async fn fill(client: &Client, node: &Member) {
    for project in ["shop", "other"] {
        let yaml = format!("project: {project}\n{DEFINITIONS}");
        client.apply(vec![DefinitionFile { name: "features.yaml".into(), yaml }]).await.expect("applies");
    }
    let rows = r#"{"sku": "a", "at": "2013-06-01T00:00:00Z", "sold": 3, "cost": 7}"#;
    let (status, pushed) = node.http(None, "/v1/push/shop/sales", rows).await;
    assert_eq!(status, 200, "{pushed}");
    for (service, model) in [("shelf", "ranker"), ("secret", "hidden")] {
        let labels =
            upload(client, "labels.csv", b"sku,event_timestamp,bad\na,2014-01-01T00:00:00Z,1\n").await;
        let (name, service) = (format!("of_{service}"), format!("shop/{service}"));
        let datasets = vec![format!("shop/{name}")];
        let request = CreateDatasetRequest { name, service, ..CreateDatasetRequest::default() };
        client.create_dataset(request, labels, |_| ()).await.expect("joins");
        let request =
            RegisterModelRequest { name: model.into(), datasets, ..RegisterModelRequest::default() };
        let files = vec![("model.bin".to_owned(), upload(client, "model.bin", WEIGHTS).await)];
        client.register_model(request, files).await.expect("registers");
        client.promote_model(&format!("shop/{model}@v1"), "production", None).await.expect("promotes");
    }
}

async fn upload(client: &Client, name: &str, content: &'static [u8]) -> Uploaded {
    let source = UploadSource::Bytes { name: name.into(), bytes: content.into() };
    client.upload(source, |_| ()).await.expect("uploads")
}

fn new_key() -> EcdsaKeyPair {
    EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key")
}

/// A public key is a tag of one byte, and its two coordinates.
fn key_set(key: &EcdsaKeyPair) -> String {
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
    json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]}).to_string()
}
