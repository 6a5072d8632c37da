//! `lineate serve`.

mod connections;
mod file;
mod oidc;
mod settings;
mod size;

use std::{
    env,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use clap::Args;
use lineate_client::DEFAULT_ADDRESS;
use lineate_server::{AllowedHost, ListenAddress, Server, TlsOptions};
use lineate_sources::Sources;
use lineate_storage::is_world_accessible;
use serde_json::{Value, json};

use super::{OPENING, Outcome, signals};
use crate::{
    cli::Global,
    error::Error,
    output::{Output, Page, Report, failure, progress},
    telemetry, this_build,
};

const EXAMPLES: &str = "\
Examples:
  lineate serve --data-dir store --listen 127.0.0.1:9000     or unix:PATH, a socket for you alone
  lineate serve --data-dir store --listen 0.0.0.0:7401 --tls-cert node-1.pem --tls-key node-1.key
  lineate serve --config single-node.yaml --resp         lookups with redis-cli -p 7403
  lineate serve --data-dir one --node 1 --nodes 1=10.0.0.1:7402,2=10.0.0.2:7402,3=10.0.0.3:7402

Options override the environment, which overrides the file, which overrides the defaults:
  data_dir            --data-dir   LINEATE_DATA_DIR
  listen              --listen     LINEATE_LISTEN        127.0.0.1:7401
  resp                --resp       LINEATE_RESP          none
  insecure            --insecure   LINEATE_INSECURE      false
  allowed_hosts       --allowed-host (LINEATE_ALLOWED_HOSTS), besides localhost and IP addresses
  tls:                certificate --tls-cert, key --tls-key, authority --tls-ca
  cache_bytes                      LINEATE_CACHE_BYTES   1/4 of a memory limit, or 256MiB
  log_bytes                        LINEATE_LOG_BYTES     256MiB
  keep_for_backups                 LINEATE_KEEP_FOR_BACKUPS  1d
  training_set_retention           LINEATE_TRAINING_SET_RETENTION
  protect_records                  LINEATE_PROTECT_RECORDS   true
                                   LINEATE_SCALE_SQL_MEMORY  true
  cluster:            node --node, nodes --nodes, listen, copies, election_timeout,
                      remote_joins, spread_joins
  signing:            keys --signing-key (LINEATE_SIGNING_KEY), command, last_signed
  objects:            url --objects (LINEATE_OBJECTS), after, cache_bytes
  alerts:             a list of url, format, secret_file, projects
  connections:        a list of name, projects, url or kafka or database, registry,
                      allow, options, secret_files
  oidc:               a list of name, issuer, audience, groups_claim, keys_file, console
  bounds:             connections, idle_timeout, send_timeout, query_timeout, drain_timeout
  telemetry:          endpoint (OTEL_EXPORTER_OTLP_ENDPOINT), such as http://host:4317,
                      log (LINEATE_LOG) info, log_format (LINEATE_LOG_FORMAT) text or json

One port serves gRPC, Arrow Flight and HTTP: / for the console, /v1 for JSON, /health and /health/ready for probes, /metrics for \
Prometheus. Logs go to standard error. On Ctrl-C or SIGTERM the server finishes requests in flight, then exits.";

/// Where Redis clients are answered, if no other address is given.
const RESP_ADDRESS: &str = "127.0.0.1:7403";

/// Starts a server for a store
#[derive(Debug, Default, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Read settings from this YAML file [env: LINEATE_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address and port, or unix:PATH [default: 127.0.0.1:7401]
    #[arg(long, value_name = "ADDR")]
    listen: Option<ListenAddress>,
    /// Also answer lookups of Redis clients, on this address [default: 127.0.0.1:7403]
    #[arg(long, value_name = "ADDR", num_args = 0..=1, default_missing_value = RESP_ADDRESS)]
    resp: Option<ListenAddress>,
    /// Allow an address that other machines can reach without TLS, and let everyone in before access is granted
    #[arg(long)]
    insecure: bool,
    /// Answer requests for this name before the first grant, or *
    #[arg(long = "allowed-host", value_name = "NAME", value_delimiter = ',')]
    allowed_hosts: Vec<AllowedHost>,
    /// Take part in a cluster, as this one of its nodes
    #[arg(long, value_name = "NUMBER")]
    node: Option<u16>,
    /// Where each node, also this one, listens for the others
    #[arg(long, value_name = "NUMBER=HOST:PORT,...", value_delimiter = ',', value_parser = settings::parse_node)]
    nodes: Vec<(u16, String)>,
    /// Sign checkpoints with this key; can be repeated
    #[arg(long = "signing-key", value_name = "FILE")]
    signing_keys: Vec<PathBuf>,
    /// Move old files to s3://BUCKET/PREFIX, az://... or gs://...
    #[arg(long, value_name = "URL")]
    objects: Option<String>,
}

pub(crate) async fn run(
    arguments: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let settings = settings::resolve(&arguments, global, &|name| env::var(name).ok())?;
    serve(settings, output, |serving, output| output.report(&serving)).await
}

/// Serves a store on an address, with few lines in the log. `announce` gets the address that was bound, and whether it has TLS.
pub(super) async fn run_on(
    address: ListenAddress,
    global: &Global,
    output: &mut Output,
    announce: impl FnOnce(&ListenAddress, bool, &mut Output) -> Result<(), Error>,
) -> Result<Outcome, Error> {
    let environment =
        |name: &str| env::var(name).ok().or_else(|| (name == "LINEATE_LOG").then(|| "warn".to_owned()));
    let settings = settings::resolve(
        &Arguments { listen: Some(address), ..Arguments::default() },
        global,
        &environment,
    )?;
    serve(settings, output, |serving, output| announce(&serving.address, serving.tls.is_some(), output)).await
}

async fn serve(
    settings: settings::Settings,
    output: &mut Output,
    announce: impl FnOnce(Serving, &mut Output) -> Result<(), Error>,
) -> Result<Outcome, Error> {
    let telemetry = telemetry::start(&settings.telemetry)?;
    let data_dir = settings.serve.data_dir.clone();
    let directory = data_dir.display().to_string();
    let tls = settings.serve.tls.clone();
    // Install the signal handlers before announcing that the server runs.
    let stop = signals::stop();
    let binding = Server::bind_with_progress(settings.serve, progress::advance);
    let server = progress::patiently(OPENING, binding).await?.with_allowed_hosts(settings.allowed_hosts);
    let server = server
        .with_election_timeout(settings.election_timeout)
        .with_nodes_file(settings.nodes_file, |path| {
            file::read(path).map(|file| file.cluster.nodes).map_err(|error| error.to_string())
        })
        .with_alerts(settings.alerts)
        .with_providers(settings.providers)
        .with_sources(Sources::new(settings.connections, this_build::CONNECTORS))
        .with_protect_records(settings.protect_records)
        .with_training_set_retention(settings.training_set_retention)
        .with_keep_for_backups(settings.keep_for_backups);
    if is_world_accessible(&data_dir)? {
        let text = format!(
            "every user of this machine can read {directory}; `chmod -R o= {directory}` prevents that"
        );
        failure::warn(&text, output.format());
    }
    let (address, resp) = (server.local_address().clone(), server.resp_address().cloned());
    announce(Serving { address, resp, directory, tls }, output)?;
    let served = server.run(stop).await;
    telemetry.stop().await;
    served?;
    Ok(Outcome::Done)
}

/// The address as clients on this machine write it.
fn reachable(address: &ListenAddress) -> ListenAddress {
    match address {
        // 0.0.0.0 means all addresses of this machine, and is in no certificate.
        ListenAddress::Tcp(address) if address.ip() == Ipv4Addr::UNSPECIFIED => {
            SocketAddr::from((Ipv4Addr::LOCALHOST, address.port())).into()
        }
        address => address.clone(),
    }
}

struct Serving {
    address: ListenAddress,
    resp: Option<ListenAddress>,
    directory: String,
    tls: Option<TlsOptions>,
}

impl Report for Serving {
    fn text(&self, page: &mut Page) {
        page.verdict(
            true,
            &format!("serving {} on {}", self.directory, self.address),
            "press Ctrl-C to stop",
        );
        let address = reachable(&self.address);
        let mut server = match address.to_string() {
            address if address == DEFAULT_ADDRESS => String::new(),
            address => format!(" --addr {address}"),
        };
        let authority = self.tls.as_ref().map(|TlsOptions { authority, .. }| {
            authority.as_deref().unwrap_or(Path::new("AUTHORITY.pem")).display()
        });
        let browser = match (&address, &authority) {
            // No browser opens a Unix socket.
            (ListenAddress::Unix(_), _) => String::new(),
            (ListenAddress::Tcp(address), None) => format!("http://{address}/"),
            (ListenAddress::Tcp(address), Some(authority)) => {
                server += &format!(" --tls-ca {authority}");
                format!("https://{address}/")
            }
        };
        let redis = self.resp.as_ref().map(|resp| match (reachable(resp), &authority) {
            (ListenAddress::Unix(path), _) => format!("redis-cli -s {}", path.display()),
            (ListenAddress::Tcp(resp), None) => format!("redis-cli -h {} -p {}", resp.ip(), resp.port()),
            (ListenAddress::Tcp(resp), Some(authority)) => {
                format!("redis-cli -h {} -p {} --tls --cacert {authority}", resp.ip(), resp.port())
            }
        });
        page.facts([
            ("in a browser", browser),
            ("in another terminal", format!("lineate{server} show")),
            ("to define features", format!("lineate infer DATA.csv | lineate{server} apply -")),
            ("to look them up", redis.unwrap_or_default()),
        ]);
        if let Some(shortcoming) = this_build::shortcoming() {
            page.note(&shortcoming);
        }
    }

    fn json(&self) -> Value {
        let resp = self.resp.as_ref().map(ToString::to_string);
        json!({"address": self.address.to_string(), "resp": resp, "data_dir": self.directory, "optimised": this_build::IS_OPTIMISED})
    }
}
