//! Lookups with a signed token in a governed project, beside those with a plain token in a project that is not governed.

use std::{
    fs,
    path::PathBuf,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use lineate_client::{Client, ConnectOptions, GrantToken, Granted, Token};
use lineate_types::{AccessRole, DurationUs, GrantedRole, Name};
use serde_json::{Value, json};

use super::{
    prepared::{DEPTH, Prepared, Wire},
    target::{Asked, Lookup, Order},
};
use crate::{
    Error, Result,
    load::{Closed, CpuTime, Spread},
    report::{Goal, Section, Table, cell, whole},
    server::{self, Server},
    workload::{Bench, tell},
};

const PLAIN: &str = "payments";
const GOVERNED: &str = "governed";
const ISSUER: &str = "https://jobs.example.com";
const CONNECTIONS: usize = 8;
/// Groups in a token. They make it as long as those of common providers.
const GROUPS: usize = 10;
const KEEP: DurationUs = DurationUs(30 * 86_400 * 1_000_000);
/// The ways to ask. `None` is the Rust client.
const PROTOCOLS: [(&str, Option<Wire>); 3] =
    [("HTTP/1.1", Some(Wire::Http)), ("RESP", Some(Wire::Resp)), ("the Rust client", None)];

struct Caller {
    name: &'static str,
    token: Token,
    service: &'static str,
}

/// One run of one caller.
struct Run {
    per_second: f64,
    /// Processor time for one lookup.
    server_us: f64,
    client_us: f64,
}

/// Signs tokens, as a provider would.
struct Issuer {
    key: EcdsaKeyPair,
    random: SystemRandom,
}

pub(in crate::workload) async fn run(bench: &Bench) -> Result<Section> {
    tell("signed lookups, loading");
    let issuer = Issuer::new()?;
    let server = start(bench, &issuer).await?;
    let callers = grant(&server, &issuer).await?;
    let mut section =
        Section { title: "Lookups with a signed token in a governed project".into(), ..Section::default() };
    let headings = ["way", "caller", "lookups a second", "us of the server", "us of the client"];
    let mut table = Table::new("Lookups of one entity in a closed loop", &headings);
    for (protocol, wire) in PROTOCOLS {
        tell(&format!("signed lookups with {protocol}"));
        let runs = take_turns(bench, &server, &callers, wire).await?;
        for (caller, runs) in callers.iter().zip(&runs) {
            let figure = |of: fn(&Run) -> f64| cell(Spread::of(runs.iter().map(of)));
            let figures =
                [figure(|run| run.per_second), figure(|run| run.server_us), figure(|run| run.client_us)];
            table.row([protocol.to_owned(), caller.name.to_owned()].into_iter().chain(figures));
        }
        for (caller, signed) in callers.iter().zip(&runs).skip(1) {
            let pairs = signed.iter().zip(runs.first().into_iter().flatten());
            // The Rust client needs as much time as the server, and shares the processors with it.
            let (what, ratios) = match wire {
                Some(_) => (
                    "lookups a second",
                    Spread::of(pairs.map(|(own, plain)| own.per_second / plain.per_second)),
                ),
                None => (
                    "lookups in a second of the server's processor time",
                    Spread::of(pairs.map(|(own, plain)| plain.server_us / own.server_us)),
                ),
            };
            let what = format!("{what} with {protocol} and {}, times those with a plain token", caller.name);
            section.goals.push(Goal::at_least(0.9, "x", what, ratios));
        }
    }
    let token_bytes = callers.iter().map(|caller| caller.token.reveal().len()).max().unwrap_or_default();
    section.paragraphs.push(format!(
        "One server has the payments in two projects, of which one is governed. A plain token with the role `read` asks the other one. \
         A signed token has about {} bytes, and its key is in a `keys_file`. The callers take turns, and each ratio is that of two runs \
         of one turn. Over HTTP/1.1 and RESP, {CONNECTIONS} connections each send {DEPTH} prepared lookups at a time, so that the server \
         limits the rate. Its processor time includes what it does after a run, until it is idle.",
        whole(token_bytes as u64)
    ));
    section.tables.push(table);
    Ok(section)
}

/// Starts a server that knows the issuer, and loads the same rows into both projects.
async fn start(bench: &Bench, issuer: &Issuer) -> Result<Server> {
    let write = |name: &str, text: String| -> Result<PathBuf> {
        let path = bench.scratch.join(name);
        fs::write(&path, text).map_err(Error::file(&path))?;
        Ok(path)
    };
    let keys = write("jobs.jwks", issuer.public_keys().to_string())?;
    let provider = json!({"name": "jobs", "issuer": ISSUER, "audience": "lineate", "keys_file": keys.display().to_string()});
    let settings = write("settings.yaml", json!({"oidc": [provider]}).to_string())?.display().to_string();
    let definitions = &bench.payments.definitions;
    let variables = [("LINEATE_CONFIG", settings.as_str())];
    let server = Server::start_with(&bench.lineate, &bench.scratch, definitions, &variables).await?;
    let yaml = fs::read_to_string(definitions).map_err(Error::file(definitions))?;
    let copy =
        write("governed.yaml", yaml.replace(&format!("project: {PLAIN}"), &format!("project: {GOVERNED}")))?;
    server::define(server.client(), &copy).await?;
    for project in [PLAIN, GOVERNED] {
        server::ingest(&in_project(server.client(), project), &bench.payments).await?;
    }
    server.settle().await?;
    Ok(server)
}

/// Governs one project, and returns the callers, the one with a plain token first.
async fn grant(server: &Server, issuer: &Issuer) -> Result<[Caller; 3]> {
    let token_of =
        |granted: Granted| granted.token.ok_or_else(|| Error::Wrong("a grant without a token".into()));
    let admin = server.client().grant_access("admin", AccessRole::Operate, GrantToken::New, None).await?;
    let admin = connect(server, &token_of(admin)?).await?;
    let plain =
        in_project(&admin, PLAIN).grant_access("reader", AccessRole::Read, GrantToken::New, None).await?;
    let governed = in_project(&admin, GOVERNED);
    governed.grant_access("group:jobs:analysts", AccessRole::Read, GrantToken::Never, None).await?;
    let services = ["fraud_model".to_owned()];
    governed.grant_role("user:jobs:scorer", GrantedRole::Serve, &services, GrantToken::Never, None).await?;
    if !admin.govern(GOVERNED, Some(KEEP)).await?.is_defined {
        return Err(Error::Wrong("the governed project is empty".into()));
    }
    let service = "governed/fraud_model";
    Ok([
        Caller { name: "a plain token", token: token_of(plain)?, service: "payments/fraud_model" },
        Caller { name: "a signed token for `read`", token: issuer.sign("ann", "analysts")?, service },
        Caller { name: "a signed token for `serve`", token: issuer.sign("scorer", "workloads")?, service },
    ])
}

/// The runs of each caller. Each turn begins with another one, and the first turn only warms the server up.
async fn take_turns(
    bench: &Bench,
    server: &Server,
    callers: &[Caller],
    wire: Option<Wire>,
) -> Result<Vec<Vec<Run>>> {
    let mut runs: Vec<Vec<Run>> = callers.iter().map(|_| Vec::new()).collect();
    for turn in 0..=bench.scale.runs {
        let mut order: Vec<_> = callers.iter().zip(&mut runs).collect();
        order.rotate_left(turn % callers.len());
        for (caller, runs) in order {
            let run = measure(bench, server, caller, wire).await?;
            runs.extend((turn > 0).then_some(run));
        }
    }
    Ok(runs)
}

/// One run, on new connections: the server closes those of HTTP/1.1 that are idle.
async fn measure(bench: &Bench, server: &Server, caller: &Caller, wire: Option<Wire>) -> Result<Run> {
    let scale = &bench.scale;
    let asked = Asked { entities: 1, order: Order::Skewed, data: scale.data };
    let closed = |concurrency| Closed { concurrency, warm_up: scale.warm_up / 5, time: scale.lookup_time };
    let watch = || -> Result<[CpuTime; 2]> {
        Ok([CpuTime::watch(server.serving.process.id())?, CpuTime::watch(std::process::id())?])
    };
    let ([server_cpu, client_cpu], outcome, lookups) = match wire {
        Some(wire) => {
            let address = match wire {
                Wire::Http => &server.serving.address,
                Wire::Resp => &server.resp,
            };
            let target =
                Prepared::open(wire, address, CONNECTIONS, caller.token.reveal(), caller.service, asked)
                    .await?;
            (watch()?, closed(CONNECTIONS).run(&Arc::new(target)).await, DEPTH as f64)
        }
        None => {
            let mut clients = Vec::new();
            for _ in 0..CONNECTIONS {
                clients.push(connect(server, &caller.token).await?);
            }
            let target = Lookup { clients, service: caller.service, asked };
            (watch()?, closed(scale.lookup_concurrency).run(&Arc::new(target)).await, 1.0)
        }
    };
    if let Some(error) = outcome.error {
        return Err(error);
    }
    let client_s = client_cpu.used_s()?;
    server.settle().await?;
    let each_us = |seconds: f64| seconds * 1e6 / (outcome.answered as f64 * lookups);
    Ok(Run {
        per_second: outcome.per_second * lookups,
        server_us: each_us(server_cpu.used_s()?),
        client_us: each_us(client_s),
    })
}

async fn connect(server: &Server, token: &Token) -> Result<Client> {
    let options = ConnectOptions { tls: None, token: Some(token.clone()) };
    Ok(Client::connect_with(&server.serving.address, &options).await?)
}

fn in_project(client: &Client, project: &str) -> Client {
    client.clone().in_project(Name::new(project).ok())
}

impl Issuer {
    fn new() -> Result<Self> {
        let key = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING);
        Ok(Self {
            key: key.map_err(|cause| Error::program("aws-lc-rs", cause))?,
            random: SystemRandom::new(),
        })
    }

    fn public_keys(&self) -> Value {
        // A point is a tag, and then x and y.
        let point: &[u8] = self.key.public_key().as_ref();
        let [x, y] =
            [1..33, 33..65].map(|range| URL_SAFE_NO_PAD.encode(point.get(range).unwrap_or_default()));
        json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "one", "x": x, "y": y}]})
    }

    /// A token for an hour.
    fn sign(&self, subject: &str, group: &str) -> Result<Token> {
        let expires_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() + 3_600;
        let others = (1..GROUPS).map(|number| format!("00000000-0000-4000-8000-{number:012}"));
        let groups: Vec<String> = others.chain([group.to_owned()]).collect();
        let claims =
            json!({"iss": ISSUER, "aud": "lineate", "sub": subject, "exp": expires_s, "groups": groups});
        let parts = [json!({"alg": "ES256", "kid": "one"}), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self
            .key
            .sign(&self.random, message.as_bytes())
            .map_err(|cause| Error::program("aws-lc-rs", cause))?;
        Ok(Token::new(&format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature)))?)
    }
}
