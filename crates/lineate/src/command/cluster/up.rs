//! `lineate cluster up`: all nodes of a cluster on this machine, for trying it out.

use std::{
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use clap::Args;
use lineate_client::{
    Client, ConnectOptions,
    v1::{HealthReply, status_reply::Member},
};
use lineate_types::{ErrorKind, HasKind};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Outcome;
use crate::{
    cli::Global,
    command::{interruption::interrupted, required_directory, signals},
    connection,
    error::Error,
    output::{Output, Page, Report, failure, silence::Watch},
};

const EXAMPLES: &str = "\
Examples:
  lineate cluster up --data-dir cluster
  lineate cluster up --data-dir cluster --nodes 5

Each node is a `lineate serve` process with its data in node-N of the directory, and its log in node-N.log. Kill one and see what \
happens: the others go on, and it is started again after five seconds. Ctrl-C stops all of them; the same command starts them \
again.

To add a fourth node, stop the cluster and start it again with --nodes 4. Then run `lineate cluster replace 4` in another terminal.

For real use, start one server on each machine (`lineate serve --help`), then run `lineate cluster found` once.";

/// How long all nodes may take until they serve.
const START_PATIENCE: Duration = Duration::from_secs(60);
/// How long a node may take to stop.
const STOP_PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);
/// How long to wait before restarting a node that exited.
const RESTART_PAUSE: Duration = Duration::from_secs(5);
/// The distance between the ports of two nodes.
const PORTS_PER_NODE: u16 = 10;
const NODES_DEFAULT: u16 = 3;
const NODES_MAX: u16 = 9;

/// Runs a whole cluster on this machine, for trying it out
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// How many nodes [default: as many as the directory has, or 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// Port of the first node; the next ones take every tenth, and the port after each for the other nodes
    #[arg(long, value_name = "PORT", default_value_t = 7411, value_parser = clap::value_parser!(u16).range(1024..=65000))]
    port: u16,
}

/// One node and its process.
struct Node {
    number: u16,
    address: String,
    command: Command,
    log: PathBuf,
    /// None while it is not running.
    child: Option<Child>,
    ended: Option<Instant>,
}

pub(crate) async fn run(
    arguments: Arguments,
    global: &Global,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let directory = required_directory(global, "cluster up")?;
    let token = connection::token(global, &|name| std::env::var(name).ok())?;
    let connection = ConnectOptions { tls: None, token };
    let mut interrupted = std::pin::pin!(async {
        let terminated = signals::termination();
        tokio::select! {
            () = interrupted() => {}
            () = terminated => {}
        }
    });
    let mut nodes = nodes(&arguments, &directory)?;
    let outcome = tokio::select! {
        served = serve(&mut nodes, &directory, &connection, output) => served,
        () = &mut interrupted => Ok(Outcome::Done),
    };
    for node in &mut nodes {
        node.ask_to_stop();
    }
    let since = Instant::now();
    while nodes.iter_mut().any(Node::is_running) && since.elapsed() < STOP_PATIENCE {
        sleep(PAUSE).await;
    }
    outcome
}

fn data_dir(directory: &Path, number: u16) -> PathBuf {
    directory.join(format!("node-{number}"))
}

/// How many nodes ran in a directory before, or the default if none did. A node that lost its disk still has its log.
fn usual_count(directory: &Path) -> u16 {
    let has_run = |number: &u16| {
        let data = data_dir(directory, *number);
        data.is_dir() || data.with_extension("log").is_file()
    };
    (1..=NODES_MAX).rfind(has_run).unwrap_or(NODES_DEFAULT)
}

fn nodes(arguments: &Arguments, directory: &Path) -> Result<Vec<Node>, Error> {
    let unwritten = |source| Error::File { action: "write", path: directory.to_owned(), source };
    fs::create_dir_all(directory).map_err(unwritten)?;
    let program = std::env::current_exe().map_err(unwritten)?;
    let count = arguments.nodes.unwrap_or_else(|| usual_count(directory));
    let port = |number: u16| arguments.port + (number - 1) * PORTS_PER_NODE;
    let peers: Vec<String> =
        (1..=count).map(|number| format!("{number}=127.0.0.1:{}", port(number) + 1)).collect();
    let node = |number: u16| {
        let address = format!("127.0.0.1:{}", port(number));
        let mut command = Command::new(&program);
        command.arg("serve").arg("--data-dir").arg(data_dir(directory, number));
        command.args(["--listen", &address, "--node", &number.to_string(), "--nodes", &peers.join(",")]);
        // They are for one server: all nodes would listen on the same address, or take the settings of another cluster.
        command.env_remove("LINEATE_RESP").env_remove("LINEATE_CONFIG");
        let log = data_dir(directory, number).with_extension("log");
        Node { number, address, command, log, child: None, ended: None }
    };
    Ok((1..=count).map(node).collect())
}

/// Starts the nodes, founds the cluster if it is new, and keeps them running.
async fn serve(
    nodes: &mut [Node],
    directory: &Path,
    connection: &ConnectOptions,
    output: &mut Output,
) -> Result<Outcome, Error> {
    for node in nodes.iter_mut() {
        node.start()?;
    }
    let (since, watch) = (Instant::now(), Watch::start());
    let Ready { store, problem } = loop {
        for node in nodes.iter_mut() {
            if !node.is_running() {
                return Err(Error::Cluster(format!(
                    "node {} ended; see {}",
                    node.number,
                    node.log.display()
                )));
            }
        }
        match ready(nodes, connection).await {
            Ok(ready) => break ready,
            Err(error) if error.kind() == ErrorKind::Unauthenticated => return Err(error),
            Err(error) if since.elapsed() > START_PATIENCE => return Err(error),
            Err(_) => sleep(PAUSE).await,
        }
    };
    drop(watch);
    let addresses: Vec<String> = nodes.iter().map(|node| node.address.clone()).collect();
    let processes = nodes.iter().filter_map(|node| node.child.as_ref().map(Child::id)).collect();
    output.report(&Running { directory: directory.to_owned(), store, addresses, processes })?;
    if let Some(problem) = problem {
        failure::warn(&problem, output.format());
    }
    loop {
        sleep(PAUSE).await;
        for node in nodes.iter_mut() {
            if node.is_running() {
                continue;
            }
            let ended = *node.ended.get_or_insert_with(|| {
                let text = format!(
                    "node {} ended; it is started again in {} s",
                    node.number,
                    RESTART_PAUSE.as_secs()
                );
                failure::warn(&text, output.format());
                Instant::now()
            });
            if ended.elapsed() >= RESTART_PAUSE {
                node.start()?;
            }
        }
    }
}

/// A cluster that serves.
struct Ready {
    store: String,
    /// Why a node does not belong to it, such as a lost disk.
    problem: Option<String>,
}

/// Founds the cluster, if it is new and all nodes can be asked.
///
/// # Errors
/// A node does not serve yet, although it belongs to the cluster. If one does not, a majority is enough.
async fn ready(nodes: &[Node], connection: &ConnectOptions) -> Result<Ready, Error> {
    let mut clients = Vec::new();
    for node in nodes {
        clients.push(Client::connect_with(&node.address, connection).await?);
    }
    let first = clients.first().ok_or_else(|| Error::Usage("a cluster has at least one node".into()))?;
    let problem = match first.found_cluster().await {
        Ok(_) => None,
        Err(error) if error.kind() == ErrorKind::Invalid => Some(error.to_string()),
        Err(error) => return Err(error.into()),
    };
    let (mut serving, mut reasons) = (Vec::new(), Vec::new());
    for client in &clients {
        match client.health().await? {
            HealthReply { reads: true, .. } => serving.push(client),
            HealthReply { reasons: others, .. } => reasons.extend(others),
        }
    }
    if let Some(client) = serving.first() {
        let status = client.status().await?;
        let needed = match problem {
            Some(_) => clients.len() / 2 + 1,
            None => clients.len().saturating_sub(taken_out(&status.members)),
        };
        if serving.len() >= needed {
            return Ok(Ready { store: status.store_id, problem });
        }
    }
    Err(Error::Cluster(problem.into_iter().chain(reasons).collect::<Vec<_>>().join("; ")))
}

/// How many nodes are not in the cluster. They do not serve, so nothing waits for them.
fn taken_out(members: &[Member]) -> usize {
    members.iter().filter(|member| !member.is_member).count()
}

impl Node {
    fn start(&mut self) -> Result<(), Error> {
        let unwritten = |source| Error::File { action: "write", path: self.log.clone(), source };
        let log: File = OpenOptions::new().create(true).append(true).open(&self.log).map_err(unwritten)?;
        let errors = log.try_clone().map_err(unwritten)?;
        self.command.stdin(Stdio::null()).stdout(log).stderr(errors);
        self.child = Some(self.command.spawn().map_err(unwritten)?);
        self.ended = None;
        Ok(())
    }

    fn is_running(&mut self) -> bool {
        let Some(child) = &mut self.child else { return false };
        let is_running = matches!(child.try_wait(), Ok(None));
        if !is_running {
            self.child = None;
        }
        is_running
    }

    fn ask_to_stop(&self) {
        if let Some(child) = &self.child {
            lineate_os::ask_to_stop(child);
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // It may have ended meanwhile.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

struct Running {
    directory: PathBuf,
    store: String,
    addresses: Vec<String>,
    processes: Vec<u32>,
}

impl Report for Running {
    fn text(&self, page: &mut Page) {
        let Self { directory, store, addresses, processes } = self;
        page.verdict(
            true,
            &format!("a cluster of {} nodes serves {}", addresses.len(), directory.display()),
            "",
        );
        page.facts([("store", store.as_str())]);
        for (number, (address, process)) in (1..).zip(addresses.iter().zip(processes)) {
            page.facts([(format!("node {number}"), format!("{address} · process {process}"))]);
        }
        page.gap();
        page.line(&format!("In another terminal:  export LINEATE_ADDR={}", addresses.join(",")));
        page.line("                      lineate cluster status");
        page.line("Kill any process to see the others go on. Press Ctrl-C to stop all of them.");
    }

    fn json(&self) -> Value {
        json!({
            "data_dir": self.directory.display().to_string(),
            "store_id": self.store,
            "addresses": self.addresses,
            "processes": self.processes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_says_how_to_add_a_node() {
        assert!(EXAMPLES.contains("--nodes 4") && EXAMPLES.contains("lineate cluster replace 4"));
    }

    #[test]
    fn only_nodes_that_were_taken_out_need_not_serve() {
        let member = |is_member: bool| Member { is_member, ..Member::default() };
        assert_eq!(taken_out(&[member(true), member(false), member(true)]), 1);
    }

    #[test]
    fn all_nodes_that_ran_in_a_directory_are_started_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        assert_eq!(usual_count(path), 3);
        fs::create_dir(path.join("node-4")).expect("creates");
        assert_eq!(usual_count(path), 4);
        fs::write(path.join("node-5.log"), "").expect("writes");
        assert_eq!(usual_count(path), 5, "it lost its disk");
    }
}
