//! `lineate health`.

use std::time::Duration;

use clap::Args;
use lineate_client::{Client, ConnectOptions};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Outcome;
use crate::{
    cli::Global,
    connection,
    error::Error,
    output::{Output, Page, Report},
    target::Target,
};

const EXAMPLES: &str = "\
Examples:
  lineate health
  lineate health --addr db1:7401 --tls-ca authority.pem

Asks /health/ready once, and needs no token. The exit code is 0 if the server is ready, and 1 if it is not, or does not \
answer within 3 seconds (--timeout). With several addresses, all must be ready.";

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks that a server is ready for requests
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {}

/// The answer of a readiness probe.
#[derive(Deserialize)]
struct Probe {
    state: String,
    reads: bool,
    reasons: Vec<String>,
}

/// Each address with its answer.
struct ReadyServers(Vec<(String, Probe)>);

pub(crate) async fn run(global: &Global, output: &mut Output) -> Result<Outcome, Error> {
    let environment = |name: &str| std::env::var(name).ok();
    let target = Target::resolve(global.data_dir.clone(), global.addr.clone(), environment("LINEATE_ADDR"))?;
    let Target::Address(addresses) = target else {
        return Err(Error::Usage("`lineate health` asks a server; use --addr instead of --data-dir".into()));
    };
    // The file of a token may not exist before the server is ready.
    let without_token = |name: &str| environment(name).filter(|_| name != "LINEATE_TOKEN");
    let options = connection::options(global, &without_token)?;
    let longest = connection::timeout(global, &environment)?.unwrap_or(ANSWER_TIMEOUT);
    let mut servers = Vec::new();
    for address in addresses.split(',').map(str::trim) {
        let silent = |_| Error::Cluster(format!("{address} did not answer within {longest:?}"));
        let probe = timeout(longest, check(address, &options)).await.map_err(silent)??;
        servers.push((address.to_owned(), probe));
    }
    output.report(&ReadyServers(servers))?;
    Ok(Outcome::Done)
}

/// Returns the answer of a server that is ready.
async fn check(address: &str, options: &ConnectOptions) -> Result<Probe, Error> {
    let (is_ready, body) = Client::connect_with(address, options).await?.probe_readiness().await?;
    let why = match serde_json::from_slice::<Probe>(&body) {
        Ok(probe) if is_ready => return Ok(probe),
        Ok(probe) if probe.reads => "it is reading rows into memory".to_owned(),
        Ok(probe) => probe.reasons.join("; "),
        Err(_) => format!("it answered {:?}", String::from_utf8_lossy(&body).trim()),
    };
    Err(Error::Cluster(format!("{address} is not ready: {why}")))
}

impl Report for ReadyServers {
    fn text(&self, page: &mut Page) {
        for (address, probe) in &self.0 {
            page.verdict(true, address, &probe.state);
            for reason in &probe.reasons {
                page.note(reason);
            }
        }
    }

    fn json(&self) -> Value {
        let server = |(address, probe): &(String, Probe)| json!({"address": address, "state": probe.state, "reasons": probe.reasons});
        json!({"servers": self.0.iter().map(server).collect::<Vec<_>>()})
    }
}
