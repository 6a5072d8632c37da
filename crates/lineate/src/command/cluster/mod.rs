//! `lineate cluster`.

mod certificates;
mod compare;
mod complete;
mod condition;
mod grow;
mod recover;
mod status;
mod up;

use clap::{Args, Subcommand};
use lineate_client::{Client, v1::FoundClusterReply};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report, progress::patiently},
};

/// Runs or founds a cluster, and shows the status of a store
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a whole cluster on this machine, for trying it out
    Up(up::Arguments),
    /// Make certificates for the nodes of a cluster and for its clients
    Certificates(certificates::Arguments),
    /// Form a cluster from new servers that are running and know each other's addresses
    Found,
    /// Make the store of a single server the first node of a cluster
    Grow(grow::Arguments),
    /// Add a node to a running cluster: one that lost its disk, or a new one
    Replace(Replaced),
    /// Remove a node from a running cluster
    Remove(Removed),
    /// Transfer leadership to a node, for example before the leader is stopped
    Lead(Chosen),
    /// Continue with the data of one node, after most nodes are lost for good
    Recover(recover::Arguments),
    /// Check that all nodes have the same data, while they keep working
    Compare,
    /// Show the health of the cluster, the progress of each node, and what a store contains
    Status,
}

const REPLACE: &str = "\
Start the node with an empty data directory and the settings of the cluster. It then waits, and this command lets it in. It \
copies what it needs while the others serve. The command ends when that is done; it can be interrupted and repeated.

A node with a new number must first be in the settings (`nodes`) of all others.

With --without-vote, the node answers lookups and checks of training sets like the others, but never leads, and no write waits \
for it. So any number of such nodes can be added. Repeat the command without the option to give the node a vote.

A node gets its vote when it has caught up, also if this command is interrupted. With --vote-of, another node loses its vote in \
the same step, so the number of votes stays the same. `cluster remove` can take that node out afterwards.";

/// Adds a node to a running cluster: one that lost its disk, or a new one
#[derive(Debug, Args)]
#[command(after_help = REPLACE)]
pub(crate) struct Replaced {
    /// The number of the node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(u16).range(1..))]
    node: u16,
    /// Let it answer requests, but neither vote nor lead
    #[arg(long)]
    without_vote: bool,
    /// Let it take the vote of this node, which stays without one
    #[arg(long, value_name = "NODE", conflicts_with = "without_vote")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    vote_of: Option<u16>,
}

/// Transfers leadership to a node, which must be a voter
#[derive(Debug, Args)]
pub(crate) struct Chosen {
    /// The number of the node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(u16).range(1..))]
    node: u16,
}

/// Removes a node from a running cluster, once the others have all files. `cluster replace` adds it again
#[derive(Debug, Args)]
pub(crate) struct Removed {
    /// The number of the node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(u16).range(1..))]
    node: u16,
}

pub(crate) use certificates::run as run_certificates;
pub(crate) use grow::run as run_grow;
pub(crate) use recover::run as run_recover;
pub(crate) use up::run as run_up;

pub(crate) async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    match command {
        // They need no store.
        Command::Up(_) | Command::Certificates(_) | Command::Grow(_) | Command::Recover(_) => {}
        Command::Found => output.report(&patiently("founding the cluster", client.found_cluster()).await?)?,
        Command::Replace(Replaced { node, without_vote, vote_of }) => {
            let changed = match vote_of {
                Some(other) => patiently("adding the node", client.replace_voter(node, other)).await?,
                None => patiently("adding the node", client.replace_node(node, !without_vote)).await?,
            };
            complete::wait(client, node).await?;
            let role = match vote_of {
                Some(other) => Role::VoterInsteadOf(other),
                None if without_vote => Role::WithoutVote,
                None => Role::Voter,
            };
            output.report(&Membership { node, role, changed })?;
        }
        Command::Remove(Removed { node }) => {
            let changed = patiently("removing the node", client.remove_node(node)).await?;
            output.report(&Membership { node, role: Role::Outside, changed })?;
        }
        Command::Lead(Chosen { node }) => {
            let changed = patiently("changing the leader", client.choose_leader(node)).await?;
            output.report(&Leading { node, changed })?;
        }
        Command::Compare => return compare::run(client, output).await,
        Command::Status => output.report(&client.status().await?)?,
    }
    Ok(Outcome::Done)
}

impl Report for FoundClusterReply {
    fn text(&self, page: &mut Page) {
        let Self { store_id, nodes, existed } = self;
        let what = if *existed { "the cluster exists" } else { "founded the cluster" };
        page.verdict(true, &format!("{what}: {} nodes", nodes.len()), store_id);
    }

    fn json(&self) -> Value {
        json!({"store_id": self.store_id, "nodes": self.nodes, "existed": self.existed})
    }
}

/// What a node is to its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Voter,
    /// It has the vote of this node.
    VoterInsteadOf(u16),
    WithoutVote,
    Outside,
}

/// Whether a node belongs to its cluster now, and whether it votes.
struct Membership {
    node: u16,
    role: Role,
    changed: bool,
}

impl Report for Membership {
    fn text(&self, page: &mut Page) {
        let Self { node, role, changed } = *self;
        let what = match (role != Role::Outside, changed) {
            (true, true) => "is in the cluster now, and has copied its files",
            (true, false) => "was in the cluster already, and has copied its files",
            (false, true) => "is out of the cluster; stop it",
            (false, false) => "was not in the cluster",
        };
        let vote = match role {
            Role::Voter => "; it has a vote".to_owned(),
            Role::VoterInsteadOf(other) => format!("; it has a vote, and node {other} has none"),
            Role::WithoutVote => "; it has no vote".to_owned(),
            Role::Outside => String::new(),
        };
        page.verdict(true, &format!("node {node} {what}{vote}"), "");
    }

    fn json(&self) -> Value {
        json!({"node": self.node, "is_member": self.role != Role::Outside, "changed": self.changed})
    }
}

/// The node that leads now.
struct Leading {
    node: u16,
    changed: bool,
}

impl Report for Leading {
    fn text(&self, page: &mut Page) {
        let when = if self.changed { "now" } else { "already" };
        page.verdict(true, &format!("node {} leads {when}", self.node), "");
    }

    fn json(&self) -> Value {
        json!({"node": self.node, "changed": self.changed})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_members_says_who_votes() {
        for (role, expected) in [
            (Role::Voter, "files; it has a vote"),
            (Role::VoterInsteadOf(3), "files; it has a vote, and node 3 has none"),
            (Role::WithoutVote, "files; it has no vote"),
            (Role::Outside, "node 4 is out of the cluster; stop it"),
        ] {
            let mut page = Page::default();
            Membership { node: 4, role, changed: true }.text(&mut page);
            assert!(page.as_str().contains(expected), "{}", page.as_str());
        }
    }
}
