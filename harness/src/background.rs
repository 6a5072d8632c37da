//! A cluster in the background, to be broken by hand or by a script.
//!
//! Its directory says what it consists of, so that each call finds it again:
//!
//! | file | contents |
//! |---|---|
//! | `cluster.json` | the program, and the ports |
//! | `node-N`, `node-N.log`, `node-N.pid` | data, output and process of a node |
//! | `network.log`, `network.pid` | output and process of the network between the nodes |
//! | `partition`, `partition.set` | where the network is to be cut, and where it is cut |

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::{
    Error, Partition, Result,
    detached::{Alive, Detached},
    network::Network,
    page,
    ports::Ports,
};

const SETTINGS: &str = "cluster.json";
const PARTITION: &str = "partition";
const PARTITION_SET: &str = "partition.set";

/// How long anything may take, such as starting, electing a leader, or ending.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long a node may take to serve a page before it counts as unresponsive.
const PAGE_PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(20);

/// A cluster whose processes outlive this one.
#[derive(Debug)]
pub struct BackgroundCluster {
    directory: PathBuf,
    settings: Settings,
}

#[derive(Debug, Serialize, Deserialize)]
struct Settings {
    program: PathBuf,
    ports: Ports,
    /// Whether the nodes were made a cluster.
    is_founded: bool,
}

/// What a node is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doing {
    /// It leads.
    Leads,
    /// It runs, and does not lead.
    Follows,
    /// It was paused.
    Paused,
    /// It does not run.
    Stopped,
}

impl BackgroundCluster {
    /// Makes a cluster in a directory, or takes the one that is there. `program` is `lineate`. The first node listens on
    /// `port`, and each further one ten ports higher; 0 picks free ports.
    ///
    /// # Errors
    /// The directory has a cluster of another size, or cannot be written.
    pub fn make(directory: &Path, program: PathBuf, nodes: u16, port: u16) -> Result<Self> {
        if directory.join(SETTINGS).exists() {
            let mut cluster = Self::open(directory)?;
            let there = cluster.numbers().count();
            if there != usize::from(nodes) {
                let path = directory.display();
                return Err(Error::Refused(format!("{path} has a cluster of {there} nodes, not of {nodes}")));
            }
            cluster.settings.program = program;
            return Ok(cluster);
        }
        if !(1..=Ports::NODES_MAX).contains(&nodes) {
            return Err(Error::Refused(format!("a cluster here has 1 to {} nodes", Ports::NODES_MAX)));
        }
        fs::create_dir_all(directory).map_err(Error::io("make", directory))?;
        let directory = directory.canonicalize().map_err(Error::io("find", directory))?;
        let ports = match port {
            // The cluster outlives this process, and so any reservation.
            0 => Ports::reserve(nodes).map_err(Error::io("find free ports for", &directory))?.0,
            first => Ports::from(first, nodes),
        };
        Ok(Self { directory, settings: Settings { program, ports, is_founded: false } })
    }

    /// The cluster in a directory.
    ///
    /// # Errors
    /// There is none.
    pub fn open(directory: &Path) -> Result<Self> {
        let path = directory.join(SETTINGS);
        let text = fs::read_to_string(&path).map_err(Error::io("read", &path))?;
        let wrong = |cause: serde_json::Error| Error::Refused(format!("{}: {cause}", path.display()));
        let settings = serde_json::from_str(&text).map_err(wrong)?;
        let directory = directory.canonicalize().map_err(Error::io("find", directory))?;
        Ok(Self { directory, settings })
    }

    /// The numbers of the nodes.
    pub fn numbers(&self) -> impl Iterator<Item = usize> + use<> {
        1..=self.settings.ports.clients.len()
    }

    /// Where clients reach a node.
    pub fn address(&self, number: usize) -> String {
        let client = self.settings.ports.clients.get(number.wrapping_sub(1));
        client.map(ToString::to_string).unwrap_or_default()
    }

    /// Where clients reach the cluster.
    pub fn addresses(&self) -> String {
        self.numbers().map(|number| self.address(number)).collect::<Vec<_>>().join(",")
    }

    /// Starts whatever is not running, forms the cluster if necessary, and waits until all nodes serve. `network` runs
    /// [`Self::serve_network`] in a process of its own.
    ///
    /// # Errors
    /// A program ends, or does not serve within a minute.
    pub fn start(&mut self, network: &mut Command) -> Result<()> {
        self.save()?;
        self.start_network(network)?;
        for number in self.numbers() {
            self.start_node(number)?;
        }
        if !self.settings.is_founded {
            self.found()?;
            self.settings.is_founded = true;
            self.save()?;
        }
        self.numbers().try_for_each(|number| self.wait_until_ready(number))
    }

    /// Starts one node again, and waits until it serves.
    ///
    /// # Errors
    /// It ends, or does not serve within a minute.
    pub fn start_one(&self, number: usize) -> Result<()> {
        self.start_node(number)?;
        self.wait_until_ready(number)
    }

    /// Sends a signal to a node, and waits until SIGKILL or SIGTERM has ended it, or SIGSTOP has paused it.
    ///
    /// # Errors
    /// It does not run, or still runs after a minute.
    pub fn signal(&self, number: usize, signal: Signal) -> Result<()> {
        let node = self.node(number);
        if node.alive().is_none() {
            return Err(Error::Refused(format!("node {number} does not run")));
        }
        node.signal(signal)?;
        let took_effect = match signal {
            Signal::KILL | Signal::TERM => node.wait_for_end(PATIENCE),
            Signal::STOP => node.wait_for_pause(PATIENCE),
            _ => true,
        };
        if !took_effect {
            return Err(Error::Refused(format!("node {number} still runs after {PATIENCE:?}")));
        }
        Ok(())
    }

    /// Waits until exactly one node says that it leads, and returns its number.
    ///
    /// # Errors
    /// There is none within a minute.
    pub fn leader(&self) -> Result<usize> {
        let since = Instant::now();
        loop {
            let leading: Vec<usize> =
                self.numbers().filter(|number| self.doing(*number) == Doing::Leads).collect();
            if let [leader] = leading[..] {
                return Ok(leader);
            }
            if since.elapsed() > PATIENCE {
                return Err(Error::Refused(format!("no node leads after {PATIENCE:?}")));
            }
            thread::sleep(PAUSE);
        }
    }

    /// What a node is doing.
    pub fn doing(&self, number: usize) -> Doing {
        match self.node(number).alive() {
            None => Doing::Stopped,
            Some(Alive { is_paused: true, .. }) => Doing::Paused,
            Some(_) => {
                let metrics = page::get(&self.address(number), "/metrics", PAGE_PATIENCE);
                let leads = metrics.is_ok_and(|page| page.body.lines().any(|line| line == "lineate_leads 1"));
                if leads { Doing::Leads } else { Doing::Follows }
            }
        }
    }

    /// The process of a node, if it runs or is paused.
    pub fn process(&self, number: usize) -> Option<i32> {
        self.node(number).alive().map(|alive| alive.id)
    }

    /// Cuts the network between groups of nodes, such as `1,2|3`, and waits until it is cut. An empty string heals it.
    ///
    /// # Errors
    /// The groups cannot be parsed, or the process of the network does not run, or does not react within a minute.
    pub fn partition(&self, groups: &str) -> Result<()> {
        let partition: Partition = groups.parse().map_err(Error::Refused)?;
        if partition.last_node() > self.numbers().count() {
            return Err(Error::Refused(format!("there is no node {}", partition.last_node())));
        }
        self.write(PARTITION, groups)?;
        self.wait_for_network(groups, PATIENCE)
    }

    /// Where the network is cut: `1,2|3`; empty if there is no partition.
    pub fn cut(&self) -> String {
        fs::read_to_string(self.directory.join(PARTITION_SET)).unwrap_or_default()
    }

    /// Connects the nodes until the process ends, and cuts the network whenever [`Self::partition`] says so.
    ///
    /// # Errors
    /// A port is in use, or a file cannot be written.
    pub fn serve_network(&self) -> Result<()> {
        let network = Network::start(&self.settings.ports.links)
            .map_err(Error::io("connect the nodes of", &self.directory))?;
        let mut known = None;
        loop {
            let wanted = fs::read_to_string(self.directory.join(PARTITION)).unwrap_or_default();
            if known.as_ref() != Some(&wanted) {
                network.set(wanted.parse().map_err(Error::Refused)?);
                self.write(PARTITION_SET, &wanted)?;
                known = Some(wanted);
            }
            thread::sleep(PAUSE);
        }
    }

    /// Ends all processes, and returns when they have ended. Nodes that take longer than a minute are killed. The data is kept.
    ///
    /// # Errors
    /// A process belongs to another user, or does not even end when it is killed.
    pub fn stop(&self) -> Result<()> {
        self.stop_within(PATIENCE)
    }

    /// `most` is how long a node may take before it is killed.
    fn stop_within(&self, most: Duration) -> Result<()> {
        let nodes: Vec<Detached> = self.numbers().map(|number| self.node(number)).collect();
        for node in &nodes {
            node.signal(Signal::TERM)?;
            // A paused process does not exit until it is resumed.
            node.signal(Signal::CONT)?;
        }
        for node in &nodes {
            if !node.wait_for_end(most) {
                node.signal(Signal::KILL)?;
            }
        }
        let network = self.network();
        network.signal(Signal::KILL)?;
        for process in nodes.iter().chain([&network]) {
            // The kernel may still be busy for a process that was killed, such as with a write to a slow disk.
            if !process.wait_for_end(PATIENCE) {
                return Err(Error::Refused(format!(
                    "a process was killed, and still runs after {PATIENCE:?}"
                )));
            }
        }
        self.write(PARTITION, "")?;
        self.write(PARTITION_SET, "")
    }

    fn node(&self, number: usize) -> Detached {
        Detached::new(self.directory.join(format!("node-{number}.pid")))
    }

    fn network(&self) -> Detached {
        Detached::new(self.directory.join("network.pid"))
    }

    fn start_network(&self, command: &mut Command) -> Result<()> {
        if self.network().alive().is_some() {
            return Ok(());
        }
        let set = self.directory.join(PARTITION_SET);
        if set.exists() {
            fs::remove_file(&set).map_err(Error::io("remove", &set))?;
        }
        self.write(PARTITION, "")?;
        self.network().start(command, &self.directory.join("network.log"))?;
        self.wait_for_network("", PATIENCE)
    }

    /// Waits until the network is cut as wanted.
    fn wait_for_network(&self, wanted: &str, most: Duration) -> Result<()> {
        let set = self.directory.join(PARTITION_SET);
        let since = Instant::now();
        while fs::read_to_string(&set).ok().as_deref() != Some(wanted) {
            let is_alive = self.network().alive().is_some();
            if !is_alive || since.elapsed() > most {
                let did =
                    if is_alive { format!("did not react within {most:?}") } else { "does not run".into() };
                let log = self.directory.join("network.log");
                return Err(Error::Refused(format!("the network {did}; see {}", log.display())));
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn start_node(&self, number: usize) -> Result<()> {
        if !self.numbers().any(|known| known == number) {
            return Err(Error::Refused(format!("there is no node {number}")));
        }
        let Settings { program, ports, .. } = &self.settings;
        let mut command = Command::new(program);
        command.arg("serve").arg("--data-dir").arg(self.directory.join(format!("node-{number}")));
        command.args(["--listen", &self.address(number), "--node", &number.to_string()]);
        command.args(["--nodes", &ports.nodes_for(number)]);
        self.node(number).start(&mut command, &self.log(number))
    }

    fn log(&self, number: usize) -> PathBuf {
        self.directory.join(format!("node-{number}.log"))
    }

    /// Forms the cluster once all nodes respond.
    fn found(&self) -> Result<()> {
        let since = Instant::now();
        loop {
            self.numbers().try_for_each(|number| self.check_runs(number))?;
            let mut found = Command::new(&self.settings.program);
            found.args(["cluster", "found", "--addr", &self.address(1)]);
            let output = found.output().map_err(Error::io("run", &self.settings.program))?;
            if output.status.success() {
                return Ok(());
            }
            if since.elapsed() > PATIENCE {
                let why = String::from_utf8_lossy(&output.stderr).trim().to_owned();
                return Err(Error::Refused(format!("the nodes do not become a cluster: {why}")));
            }
            thread::sleep(PAUSE);
        }
    }

    fn wait_until_ready(&self, number: usize) -> Result<()> {
        let since = Instant::now();
        let ready = || page::get(&self.address(number), "/health/ready", PAGE_PATIENCE);
        while !ready().is_ok_and(|page| page.status == 200) {
            self.check_runs(number)?;
            if since.elapsed() > PATIENCE {
                let log = self.log(number);
                return Err(Error::Refused(format!(
                    "node {number} does not serve after {PATIENCE:?}; see {}",
                    log.display()
                )));
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    fn check_runs(&self, number: usize) -> Result<()> {
        match self.node(number).alive() {
            Some(_) => Ok(()),
            None => {
                let log = self.log(number);
                Err(Error::Refused(format!("node {number} has ended; see {}", log.display())))
            }
        }
    }

    fn save(&self) -> Result<()> {
        let path = self.directory.join(SETTINGS);
        let wrong = |cause: serde_json::Error| Error::Refused(format!("{}: {cause}", path.display()));
        self.write(SETTINGS, &serde_json::to_string_pretty(&self.settings).map_err(wrong)?)
    }

    /// Writes a file atomically, since another process may be reading it.
    fn write(&self, name: &str, text: &str) -> Result<()> {
        let (path, new) = (self.directory.join(name), self.directory.join(format!("{name}.new")));
        fs::write(&new, text).and_then(|()| fs::rename(&new, &path)).map_err(Error::io("write", &path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(100);

    /// A cluster whose network and only node are these scripts, in a directory that must be kept.
    fn running(network: &str, node: &str) -> (tempfile::TempDir, BackgroundCluster) {
        let directory = tempfile::tempdir().expect("a directory");
        let cluster = BackgroundCluster::make(directory.path(), "lineate".into(), 1, 0).expect("free ports");
        let log = directory.path().join("log");
        for (process, script) in [(cluster.network(), network), (cluster.node(1), node)] {
            process.start(Command::new("sh").args(["-c", script]), &log).expect("starts");
        }
        (directory, cluster)
    }

    #[test]
    fn a_network_that_does_not_react_is_an_error() {
        let (_directory, cluster) = running("exec sleep 600", "exec sleep 600");
        let error = cluster.wait_for_network("1", SOON).expect_err("it is never cut").to_string();
        assert!(error.contains("did not react within 100ms"), "{error}");
        cluster.stop().expect("both end");
        let error = cluster.wait_for_network("1", SOON).expect_err("it has ended").to_string();
        assert!(error.contains("does not run"), "{error}");
    }

    #[test]
    fn nothing_runs_any_more_when_a_cluster_is_stopped() {
        let (directory, cluster) = running("exec sleep 600", "trap '' TERM; echo deaf; exec sleep 600");
        let log = directory.path().join("log");
        while !fs::read_to_string(&log).expect("a log").contains("deaf") {
            thread::sleep(PAUSE);
        }
        cluster.stop_within(SOON).expect("the node is killed");
        assert!(cluster.node(1).alive().is_none() && cluster.network().alive().is_none());
    }
}
