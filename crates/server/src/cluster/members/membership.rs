//! Membership changes of a running cluster: adds and removes nodes, changes voters, and transfers leadership. They run on the leader.
//!
//! A request writes one entry to the log, and can be repeated. Whichever node leads finishes what the entry plans
//! (`docs/design/cluster.md#changing-the-voters`).
//!
//! Invariants:
//! - a node that is let in supports every level of the store that this leader can raise it to (`docs/design/cluster.md#levels`);
//! - a node is only taken out when the others have all files, unless it cannot be reached any more.

use std::{collections::BTreeMap, time::Duration};

use lineate_node::{Node, peers::Members};
use lineate_service::{Error, Result, admin::members, network::Vote};
use lineate_storage::Member;
use lineate_types::{PeerId, program_version};
use tokio::time::{Instant, sleep};

use super::founding::Joining;
use crate::cluster::Network;

/// How long another node may take to lead.
pub(in crate::cluster) const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the other nodes may take to copy files before one of them is removed. The client asks again after that.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);
const COPY_PAUSE: Duration = Duration::from_millis(500);
/// How long a request waits until a node has caught up and votes. The change goes on after that.
const VOTE_TIMEOUT: Duration = Duration::from_secs(10);
const VOTE_PAUSE: Duration = Duration::from_millis(20);

impl Network {
    /// Adds a node that is new or lost its disk, and sets whether it votes. The peer that it was before is taken out at once, so that a
    /// majority stays small. Returns whether anything changed.
    ///
    /// # Errors
    /// The node cannot be reached, belongs to another cluster or runs an earlier release than this one, it led until now, or a majority of
    /// the others cannot be reached.
    pub(crate) async fn replace(&self, node: &Node, wanted: u16, vote: Vote) -> Result<bool> {
        let founding = self.founding().ok_or_else(|| Error::Invalid("there is no cluster yet".to_owned()))?;
        if !self.nodes().contains_key(&wanted) {
            return Err(Error::Invalid(format!(
                "node {wanted} is not in the settings of node {}; add its address to `nodes` on all nodes, and try again. A \
                 node that was started with --nodes needs a restart",
                self.node()
            )));
        }
        let (Member { peer, cluster }, identity) = self.introduce(wanted).await?;
        if let Some(other) = cluster.filter(|cluster| cluster.store_id != founding.store_id) {
            return Err(Error::Invalid(format!(
                "node {wanted} belongs to cluster {}; start it with an empty data directory",
                other.store_id
            )));
        }
        let members = node.cluster().members();
        let changed = replaced(&members, peer, vote)?;
        if !members.all().contains(&peer) {
            let supported = members::supported_level(node);
            if identity.supported_level < supported {
                return Err(Error::Invalid(format!(
                    "node {wanted} runs lineate {}; install {} on it first, as on the node that leads",
                    identity.version,
                    program_version::get()
                )));
            }
            self.make_member(wanted, &founding, Joining::Later).await?;
        } else if members.voters.contains(&peer) && !changed.voters.contains(&peer) {
            check_majority(&changed, &self.copied_indexes(node).await, wanted)?;
            lead_no_more(node, peer).await?;
        }
        if changed != members {
            node.cluster().change_members(&members, &changed).await?;
            tracing::info!(%peer, ?vote, "let a node in, or changed whether it votes");
        }
        let since = Instant::now();
        while node.cluster().members().promoted.contains(&peer) && since.elapsed() < VOTE_TIMEOUT {
            sleep(VOTE_PAUSE).await;
        }
        Ok(changed != members)
    }

    /// Takes a node out, when the others have all files. Returns whether it was a member.
    ///
    /// # Errors
    /// It is the last one, it led until now, it may have the last copy of a file, or too few of the others can be reached.
    pub(crate) async fn remove(&self, node: &Node, wanted: u16) -> Result<bool> {
        let members = node.cluster().members();
        let Some(peer) = peer_of(&members, wanted) else { return Ok(false) };
        let staying = members.without(peer);
        self.wait_for_copies(node, &staying, wanted).await?;
        lead_no_more(node, peer).await?;
        node.cluster().change_members(&members, &staying).await?;
        tracing::info!(%peer, "took a node out");
        Ok(true)
    }

    /// Transfers leadership to a node. Returns whether the leader changed.
    ///
    /// # Errors
    /// It has no vote, refuses writes, cannot be reached, or is too far behind.
    pub(crate) async fn choose_leader(&self, node: &Node, wanted: u16) -> Result<bool> {
        let members = node.cluster().members();
        let Some(peer) = peer_of(&members, wanted) else {
            return Err(Error::Invalid(format!("node {wanted} is not in the cluster")));
        };
        let Some(voter) = members.voters.into_iter().find(|voter| *voter == peer) else {
            return Err(Error::Invalid(format!("node {wanted} has no vote, so it cannot lead")));
        };
        if voter == node.cluster().peer() {
            return Ok(false);
        }
        let mut reports = self.report().await.into_iter();
        let report = reports.find_map(|(other, _, report)| report.filter(|_| other == wanted)?.ok());
        if let Some(report) = report.filter(|report| report.refuses_writes) {
            let why = report.faults.join("; ");
            return Err(Error::Invalid(format!(
                "node {wanted} refuses writes, so it should not lead: {why}"
            )));
        }
        match node.cluster().let_lead(voter, HAND_OVER_TIMEOUT).await {
            true => Ok(true),
            false => Err(refusal(wanted, "it cannot lead now; `lineate cluster status` says why".to_owned())),
        }
    }

    /// Waits until the nodes that stay have the files that they are to hold, because the one that leaves may have the only copy of some.
    /// If it cannot be reached, nothing can be copied from it, so this does not wait.
    async fn wait_for_copies(&self, node: &Node, staying: &Members, leaving: u16) -> Result<()> {
        let (since, index, staying_nodes) = (Instant::now(), node.health().log().commit, staying.all());
        loop {
            let copied = self.copied_indexes(node).await;
            check_majority(staying, &copied, leaving)?;
            if !copied.contains_key(&leaving) {
                return Ok(());
            }
            let (reached, others) = (reached(&staying_nodes, &copied), staying_nodes.len());
            if may_have_last_copy(self.shared.options.copies, others, others - reached) {
                let why = format!(
                    "it may have the only copy of some files, because only {reached} of the other {others} nodes can be \
                     reached; start them, or stop node {leaving} first to remove it anyway"
                );
                return Err(refusal(leaving, why));
            }
            let lacks = |peer: &&PeerId| copied.get(&peer.node()).is_some_and(|complete| *complete < index);
            let Some(lacking) = staying_nodes.iter().find(lacks) else { return Ok(()) };
            if since.elapsed() > COPY_TIMEOUT {
                let why = format!(
                    "it still copies files that only node {leaving} may have; to remove node {leaving} anyway, stop it first"
                );
                return Err(refusal(lacking.node(), why));
            }
            sleep(COPY_PAUSE).await;
        }
    }

    /// The nodes that can be reached, this one among them, and the last log index at which each had all files that it is to hold.
    async fn copied_indexes(&self, node: &Node) -> BTreeMap<u16, u64> {
        let reports = self.report().await.into_iter();
        let others = reports.filter_map(|(other, _, report)| Some((other, report?.ok()?.copied_index)));
        others.chain([(self.node(), node.health().file_status().copied_index)]).collect()
    }
}

/// The members with a peer instead of an earlier one of the same node.
fn replaced(members: &Members, peer: PeerId, vote: Vote) -> Result<Members> {
    let earlier = peer_of(members, peer.node()).filter(|earlier| *earlier != peer);
    let others = earlier.map_or_else(|| members.clone(), |earlier| members.without(earlier));
    let Vote::Of(number) = vote else { return Ok(others.with(peer, vote == Vote::Own)) };
    let Some(giver) = peer_of(&others, number).filter(|giver| *giver != peer) else {
        return Err(Error::Invalid(format!("node {number} is not one of the other nodes of the cluster")));
    };
    match (others.will_vote(giver), others.will_vote(peer)) {
        (true, false) => {
            let both = others.with(peer, true);
            // If the giver still waits for the vote of a third node, that one loses it all the same.
            Ok(Members { demoted: both.demoted.clone(), ..both.with(giver, false) })
        }
        // The request is repeated.
        (false, true) => Ok(others),
        (false, false) => Err(Error::Invalid(format!("node {number} has no vote; name a node that has one"))),
        (true, true) => Err(Error::Invalid(format!(
            "node {} has a vote already; `lineate cluster replace {number} --without-vote` takes the other one away",
            peer.node()
        ))),
    }
}

/// How many of some nodes are among those that can be reached.
fn reached(nodes: &[PeerId], copied: &BTreeMap<u16, u64>) -> usize {
    nodes.iter().filter(|peer| copied.contains_key(&peer.node())).count()
}

/// Checks that the other voters can decide without a node.
fn check_majority(staying: &Members, copied: &BTreeMap<u16, u64>, leaving: u16) -> Result<()> {
    let (reached, others) = (reached(&staying.voters, copied), staying.voters.len());
    if others == 0 {
        return Err(Error::Invalid(format!(
            "node {leaving} is the only one that votes, and has all data; let another one vote first"
        )));
    }
    match reached > others / 2 {
        true => Ok(()),
        false => Err(refusal(
            leaving,
            format!("it is needed: only {reached} of the other {others} nodes that vote can be reached"),
        )),
    }
}

/// If this node is the peer to be changed, transfers leadership. The new leader makes the change when the client retries.
async fn lead_no_more(node: &Node, changing: PeerId) -> Result<()> {
    if changing != node.cluster().peer() {
        return Ok(());
    }
    node.cluster().hand_over(HAND_OVER_TIMEOUT).await;
    Err(refusal(changing.node(), "it was the leader; the new leader continues this change".to_owned()))
}

/// Whether a node may have the only copy of some files. `copies` nodes hold each file, and some of the `others` cannot be reached.
fn may_have_last_copy(copies: usize, others: usize, unreached: usize) -> bool {
    let other_holders = (copies - 1).min(others);
    unreached >= other_holders
}

fn refusal(node: u16, why: String) -> Error {
    lineate_node::Error::Peer { node, why }.into()
}

fn peer_of(members: &Members, node: u16) -> Option<PeerId> {
    members.all().into_iter().find(|peer| peer.node() == node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_moves_from_a_voter_to_a_node_without_one() {
        let [one, two, three, four] = [1, 2, 3, 4].map(|node| PeerId::new(node, 7));
        let before = Members { voters: vec![one, two], learners: vec![three], ..Members::default() };
        let moved = replaced(&before, four, Vote::Of(2)).expect("node 2 votes");
        assert_eq!((moved.voters, moved.learners), (vec![one, four], vec![two, three]));
        for (peer, giver) in [(four, 3), (four, 4), (four, 9), (one, 2), (one, 1)] {
            assert!(replaced(&before, peer, Vote::Of(giver)).is_err(), "from {giver} to {peer}");
        }
        let planned = Members { promoted: vec![three], demoted: vec![two], ..before };
        for vote in [Vote::Own, Vote::Of(2)] {
            assert_eq!(replaced(&planned, three, vote).expect("is repeated"), planned);
        }
        let passed_on = replaced(&planned, four, Vote::Of(3)).expect("node 3 is to vote");
        assert_eq!([one, two, three, four].map(|peer| passed_on.will_vote(peer)), [true, false, false, true]);
        let dropped = replaced(&planned, three, Vote::Without).expect("drops the plan");
        assert!(!dropped.is_changing() && dropped.will_vote(two));
    }

    #[test]
    fn a_removal_during_two_moves_never_takes_a_vote_from_the_wrong_node() {
        let all = [1, 2, 3, 4, 5].map(|node| PeerId::new(node, 7));
        let [one, two, three, four, five] = all;
        let planned = Members {
            voters: vec![one, two, three],
            learners: vec![four, five],
            promoted: vec![four, five],
            demoted: vec![two, three],
        };
        for (removed, expected) in [(three, vec![one, four, five]), (four, vec![one, two, three, five])] {
            let staying = planned.without(removed);
            let voters: Vec<PeerId> = all.into_iter().filter(|peer| staying.will_vote(*peer)).collect();
            assert_eq!(voters, expected, "without {removed}");
        }
    }

    #[test]
    fn a_node_stays_while_all_other_holders_of_a_file_may_be_gone() {
        for (copies, others, unreached, expected) in [
            (3, 1, 0, false),
            (3, 2, 0, false),
            (3, 2, 1, false),
            (3, 4, 1, false),
            (3, 6, 1, false),
            (3, 6, 2, true),
            (2, 3, 0, false),
            (2, 3, 1, true),
        ] {
            let found = may_have_last_copy(copies, others, unreached);
            assert_eq!(found, expected, "{copies} copies, {unreached} of {others} are not reached");
        }
    }
}
