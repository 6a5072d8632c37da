//! A rolling upgrade: the nodes of a cluster under load get the next release, one after the other (`docs/design/cluster.md#levels`).

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use lineate_harness::program;

use super::{PATIENCE, PAUSE, Run, answered};
use crate::{Error, Result, check::Depth, nodes, request::ask, workload::Workload};

/// If this variable is set, the next release uses its new command before all nodes can read it.
pub const TOO_EARLY: &str = "LINEATE_TOO_EARLY";

/// The error message of a release that does not support the level of a store.
const REFUSAL: &str = "or a later one";

impl Run {
    /// Upgrades all nodes. `next` is the program of the next release.
    pub(super) async fn upgrade(&mut self, next: &Path) -> Result<()> {
        let earlier = program()?;
        self.begin().await?;
        let (client, _) = self.leader().await?;
        let members = ask("the status", client.status()).await?.members;
        let supported = members.iter().map(|member| member.supported_level).max().unwrap_or_default();
        self.wait_for_level(supported).await?;
        // Until the last node is upgraded, the others can be downgraded.
        for (node, release) in [(1, next), (1, earlier.as_path()), (1, next), (2, next)] {
            self.install(node, release).await?;
            self.wait_for_level(supported).await?;
        }
        self.install(3, next).await?;
        self.wait_for_level(supported + 1).await?;
        self.work().await?;
        self.expect_refusal(1, &earlier).await?;
        self.install(1, next).await?;
        self.finish().await
    }

    /// Restarts a node with a program while clients work, and then lets it lead.
    async fn install(&mut self, node: usize, program: &Path) -> Result<()> {
        let workload = self.begin_work().await?;
        self.cluster.stop(node)?;
        set_program(self.cluster.command(node), program);
        self.cluster.start(node)?;
        workload.join().await?;
        self.wait_for_all().await?;
        nodes::let_lead(&self.cluster, node).await?;
        self.work().await
    }

    /// Lets clients work for a while. From then on, they may be interrupted.
    async fn begin_work(&mut self) -> Result<Workload> {
        let (client, leader) = self.leader().await?;
        let asked = self.cluster.address(leader);
        let workload = Workload::start(&self.history, &client, asked, &mut self.random);
        tokio::time::sleep(self.random.pause_ms(20, self.options.longest_life_ms)).await;
        workload.expect_the_end();
        Ok(workload)
    }

    /// Lets clients work, and checks that every node can read what the leader writes.
    async fn work(&mut self) -> Result<()> {
        self.begin_work().await?.join().await?;
        self.wait_for_all().await?;
        answered("a check during an upgrade", self.check(Depth::Recent)).await
    }

    /// Waits until all nodes are ready. One that cannot read what the leader wrote ends by itself.
    pub(super) async fn wait_for_all(&mut self) -> Result<()> {
        let since = Instant::now();
        loop {
            let mut are_ready = true;
            for node in self.cluster.numbers() {
                let Some(server) = self.cluster.server(node) else { continue };
                if let Some(status) = server.process.wait(Duration::ZERO)? {
                    return Err(server.process.error(format!("ended by itself with {status}")).into());
                }
                are_ready &= server.get("/health/ready").is_ok_and(|page| page.status == 200);
            }
            if are_ready {
                return Ok(());
            }
            if since.elapsed() > PATIENCE {
                return Err(Error::violation(format!("not all nodes are ready after {PATIENCE:?}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until the store has a level, which is the greatest that all nodes support.
    async fn wait_for_level(&self, wanted: u32) -> Result<()> {
        let since = Instant::now();
        loop {
            let (client, _) = self.leader().await?;
            let level = ask("the status", client.status()).await?.level;
            if level == wanted {
                return Ok(());
            }
            if level > wanted || since.elapsed() > PATIENCE {
                return Err(Error::violation(format!("the store is at level {level}, and not at {wanted}")));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Starts a node with a release that cannot read the store any more. It must end, and say which release can.
    async fn expect_refusal(&mut self, node: usize, program: &Path) -> Result<()> {
        self.cluster.stop(node)?;
        set_program(self.cluster.command(node), program);
        let said = match self.cluster.start(node) {
            Ok(()) => {
                let server = self.cluster.server(node);
                let server = server.ok_or_else(|| Error::Harness(format!("node {node} is down")))?;
                if server.process.wait(PATIENCE)?.is_none() {
                    return Err(server.process.error("runs with a store that it cannot read").into());
                }
                server.process.output()?
            }
            // It ended so soon that it does not count as started.
            Err(error) => error.to_string(),
        };
        self.cluster.kill(node)?;
        match said.contains(REFUSAL) {
            true => Ok(()),
            false => {
                Err(Error::violation(format!("node {node} does not say which release it needs: {said}")))
            }
        }
    }
}

/// Lets a command run another program, with the same arguments and variables.
fn set_program(command: &mut Command, program: &Path) {
    let mut other = Command::new(program);
    other.args(command.get_args());
    other.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    *command = other;
}
