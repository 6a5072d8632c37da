//! A node with the next release of the program, to which clusters are upgraded in tests. It supports one more level of a store, and has one
//! more command (`docs/design/cluster.md#levels`). Everything else is as in this release.

use std::{
    env,
    io::{self, Write},
    path::PathBuf,
};

use clap::Args;
use lineate_jepsen::{Error, Result, scenario::cluster::TOO_EARLY};
use lineate_server::{
    Bounds, ClusterOptions, ListenAddress, Release, RemoteJoins, ServeOptions, Server, SigningOptions,
};
use lineate_types::limits;
use tokio::signal::unix::{SignalKind, signal};

/// What nodes are started with.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[arg(long)]
    data_dir: PathBuf,
    #[arg(long, env = "LINEATE_LISTEN")]
    listen: ListenAddress,
    #[arg(long)]
    node: u16,
    #[arg(long, value_delimiter = ',', value_parser = parse_node)]
    nodes: Vec<(u16, String)>,
    /// It always prints JSON
    #[arg(long)]
    format: Option<String>,
}

fn parse_node(text: &str) -> std::result::Result<(u16, String), String> {
    let (node, address) = text.split_once('=').ok_or("write NUMBER=HOST:PORT")?;
    let node = node.parse().map_err(|_| format!("`{node}` is not the number of a node"))?;
    Ok((node, address.to_owned()))
}

/// Serves until it is asked to end.
///
/// # Errors
/// The server failed.
pub(crate) async fn serve(arguments: Arguments) -> Result<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();
    let Arguments { data_dir, listen, node, nodes, format: _ } = arguments;
    let release = match env::var_os(TOO_EARLY) {
        Some(_) => Release { new_command: Some(Release::THIS.supported), ..Release::NEXT },
        None => Release::NEXT,
    };
    let cluster = ClusterOptions {
        node,
        nodes: nodes.into_iter().collect(),
        listen: None,
        copies: limits::FILE_COPIES,
        remote_joins: RemoteJoins::IfFilesAreMissing,
        release,
    };
    let options = ServeOptions {
        data_dir,
        listen,
        resp: None,
        insecure: false,
        tls: None,
        cache_bytes: None,
        // The smallest allowed limit, so that the log is truncated often.
        log_bytes: Some(0),
        bounds: Bounds::default(),
        cluster: Some(cluster),
        signing: SigningOptions::default(),
        sql: None,
        objects: None,
    };
    let failed = |error: lineate_server::Error| Error::Harness(format!("the server failed: {error}"));
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|cause| Error::Harness(format!("cannot catch SIGTERM: {cause}")))?;
    let server = Server::bind(options).await.map_err(failed)?;
    // The program that started this one waits for the address.
    let _ = writeln!(io::stdout(), "{{\"address\": \"{}\"}}", server.local_address());
    let stopped = async {
        terminate.recv().await;
    };
    server.run(stopped).await.map_err(failed)
}
