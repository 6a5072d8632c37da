//! Whether a cluster is healthy, and which failures it can tolerate.

use std::time::Duration;

use lineate_client::v1::status_reply::Member;

use crate::output::number;

/// A node that lacks entries for longer than this counts as missing: it could not replace another one at once.
const LATE: Duration = Duration::from_secs(10);

/// The health of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Every node is healthy.
    Fine,
    /// It works, but a node is missing or unhealthy.
    Degraded,
    /// It does not write, and only answers lookups that may be old.
    Stopped,
}

/// The condition of a cluster, in words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Condition {
    pub(super) state: State,
    /// What is wrong, without a full stop.
    pub(super) reason: String,
    /// What another failure would do; empty if nothing is to be said.
    pub(super) outlook: String,
}

impl State {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Fine => "fine",
            Self::Degraded => "degraded",
            Self::Stopped => "stopped",
        }
    }
}

impl Condition {
    /// The condition of a cluster with these nodes; none if there are none, because the store is not a cluster.
    pub(super) fn of(members: &[Member]) -> Option<Self> {
        if members.is_empty() {
            return None;
        }
        let members: Vec<&Member> = members.iter().filter(|member| member.is_member).collect();
        let voters: Vec<&Member> = members.iter().copied().filter(|member| member.votes).collect();
        let needed = voters.len() / 2 + 1;
        let (reached, lost): (Vec<&Member>, Vec<&Member>) =
            voters.iter().copied().partition(|member| member.problem.is_none());
        let Some(leader) = members.iter().find(|member| member.leads) else {
            if let Some(condition) = without_disks(&members, &voters, needed) {
                return Some(condition);
            }
            let (reason, outlook) = match reached.len() < needed {
                true => (
                    format!(
                        "{} cannot be reached, and {needed} of {} are needed",
                        names(&lost),
                        voters.len()
                    ),
                    "it goes on without a loss when enough nodes are back with their disks; \
                     if those are gone for good, see `lineate cluster recover --help`",
                ),
                false => {
                    ("no node leads; an election takes one to two seconds".to_owned(), "nothing is lost")
                }
            };
            return Some(Self { state: State::Stopped, reason, outlook: outlook.to_owned() });
        };
        let complaints = members.iter().filter_map(|member| {
            complaint(member).map(|complaint| format!("node {} {complaint}", member.node))
        });
        let reason = complaints.collect::<Vec<_>>().join("; ");
        let expiring: Vec<&Member> =
            members.iter().copied().filter(|member| !member.certificate_warnings.is_empty()).collect();
        if reason.is_empty() && !expiring.is_empty() {
            let reason = format!("certificates of {} need renewal", names(&expiring));
            let outlook = "neither clients nor nodes accept an expired one".to_owned();
            return Some(Self { state: State::Degraded, reason, outlook });
        }
        if reason.is_empty() {
            let reason =
                format!("node {} leads {}", leader.node, number::counted(members.len() as u64, "node"));
            // Clusters of one or two voters tolerate no failure.
            let outlook = match voters.len() == needed {
                true => format!("it stops if {} fails", alternatives(&voters)),
                false => String::new(),
            };
            return Some(Self { state: State::Fine, reason, outlook });
        }
        let well: Vec<&Member> = voters.into_iter().filter(|member| complaint(member).is_none()).collect();
        Some(Self { state: State::Degraded, reason, outlook: outlook(needed, &well, &reached) })
    }
}

/// The condition of a cluster in which so many voters have lost their disks that the others are no majority.
fn without_disks(members: &[&Member], voters: &[&Member], needed: usize) -> Option<Condition> {
    let emptied: Vec<&Member> = voters.iter().copied().filter(|member| member.has_other_disk).collect();
    if voters.len() - emptied.len() >= needed {
        return None;
    }
    let reached = members.iter().filter(|member| member.problem.is_none());
    let newest = reached.max_by_key(|member| (member.applied_index, member.is_here))?.node;
    let verb = if emptied.len() == 1 { "lacks its disk" } else { "lack their disks" };
    Some(Condition {
        state: State::Stopped,
        reason: format!("{} {verb}, and {needed} of {} are needed", names(&emptied), voters.len()),
        outlook: format!(
            "it cannot go on by itself. Put the disks back or, if they are gone for good, stop node {newest} and run \
             `lineate cluster recover` on it"
        ),
    })
}

/// What another failure would do. `needed` nodes are a majority.
fn outlook(needed: usize, well: &[&Member], reached: &[&Member]) -> String {
    match well.len().checked_sub(needed) {
        Some(0) => format!("it stops if {} fails as well", alternatives(well)),
        Some(spare) => format!("it bears {} more", number::counted(spare as u64, "failure")),
        // It already needs unhealthy nodes.
        None if reached.len() > needed && !well.is_empty() => {
            format!("it may stop if {} fails as well", alternatives(well))
        }
        None => format!("it stops if {} fails as well", alternatives(reached)),
    }
}

/// Why a node could not replace another one now.
fn complaint(member: &Member) -> Option<String> {
    let behind = Duration::from_micros(member.behind_us);
    match member {
        Member { problem: Some(_), .. } => Some("cannot be reached".to_owned()),
        Member { faults, .. } if !faults.is_empty() => Some("needs attention".to_owned()),
        Member { missing_files, .. } if *missing_files > 0 => {
            Some(format!("is copying {}", number::counted(*missing_files, "file")))
        }
        _ if behind > LATE => Some(format!("is {} behind", number::duration(behind))),
        Member { gains_vote: true, .. } => Some("waits for its vote".to_owned()),
        _ => None,
    }
}

/// `node 1`, `nodes 1 and 2`, `nodes 1, 2 and 3`.
fn names(members: &[&Member]) -> String {
    let noun = if members.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", joined(members.iter().map(|member| member.node.to_string()), "and"))
}

/// `node 1 or node 2`.
fn alternatives(members: &[&Member]) -> String {
    joined(members.iter().map(|member| format!("node {}", member.node)), "or")
}

fn joined(words: impl Iterator<Item = String>, last: &str) -> String {
    let mut words: Vec<String> = words.collect();
    match words.pop() {
        Some(word) if words.is_empty() => word,
        Some(word) => format!("{} {last} {word}", words.join(", ")),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes that vote and are well; the first one leads.
    fn cluster(nodes: u32) -> Vec<Member> {
        let member =
            |node| Member { node, is_member: true, votes: true, leads: node == 1, ..Member::default() };
        (1..=nodes).map(member).collect()
    }

    fn told(members: &[Member]) -> String {
        let Condition { state, reason, outlook } = Condition::of(members).expect("a cluster");
        format!("{} | {reason} | {outlook}", state.as_str())
    }

    fn lose(members: &mut [Member], nodes: &[usize]) {
        for node in nodes {
            members[node - 1] =
                Member { problem: Some("gone".into()), leads: false, ..members[node - 1].clone() };
        }
    }

    #[test]
    fn a_lost_node_degrades_three_and_stops_two() {
        assert_eq!(Condition::of(&[]), None);
        assert_eq!(told(&cluster(2)), "fine | node 1 leads 2 nodes | it stops if node 1 or node 2 fails");
        let mut three = cluster(3);
        assert_eq!(told(&three), "fine | node 1 leads 3 nodes | ");
        lose(&mut three, &[3]);
        assert_eq!(
            told(&three),
            "degraded | node 3 cannot be reached | it stops if node 1 or node 2 fails as well"
        );
        lose(&mut three, &[1]);
        assert_eq!(
            told(&three),
            "stopped | nodes 1 and 3 cannot be reached, and 2 of 3 are needed | \
             it goes on without a loss when enough nodes are back with their disks; \
             if those are gone for good, see `lineate cluster recover --help`"
        );
        let mut five = cluster(5);
        lose(&mut five, &[4]);
        assert_eq!(told(&five), "degraded | node 4 cannot be reached | it bears 1 failure more");
    }

    #[test]
    fn only_a_lost_majority_of_disks_needs_a_recovery() {
        let mut five = cluster(5);
        lose(&mut five, &[1, 2, 3]);
        (five[0].has_other_disk, five[1].has_other_disk, five[3].applied_index) = (true, true, 9);
        assert!(told(&five).contains("| it goes on without a loss when"), "{}", told(&five));
        five[2].has_other_disk = true;
        assert_eq!(
            told(&five),
            "stopped | nodes 1, 2 and 3 lack their disks, and 3 of 5 are needed | it cannot go on by itself. Put the disks \
             back or, if they are gone for good, stop node 4 and run `lineate cluster recover` on it"
        );
    }

    #[test]
    fn a_majority_without_a_leader_waits_for_no_other_node() {
        let mut three = cluster(3);
        lose(&mut three, &[1]);
        assert_eq!(
            told(&three),
            "stopped | no node leads; an election takes one to two seconds | nothing is lost"
        );
    }

    #[test]
    fn a_node_that_could_not_step_in_counts_as_missing() {
        let outlook = "it stops if node 1 or node 3 fails as well";
        for (change, reason) in [
            (Member { missing_files: 2, ..Member::default() }, "is copying 2 files"),
            (Member { behind_us: 11_000_000, ..Member::default() }, "is 11.0 s behind"),
            (Member { faults: vec!["the disk is full".into()], ..Member::default() }, "needs attention"),
        ] {
            let mut three = cluster(3);
            three[1] = Member { node: 2, is_member: true, votes: true, ..change };
            assert_eq!(told(&three), format!("degraded | node 2 {reason} | {outlook}"));
        }
        let mut three = cluster(3);
        three[1].behind_us = 9_000_000;
        assert_eq!(Condition::of(&three).expect("a cluster").state, State::Fine, "a moment is no trouble");
    }

    #[test]
    fn nodes_that_are_not_well_still_vote() {
        let late = |members: &mut [Member], nodes: &[usize]| {
            nodes.iter().for_each(|node| members[node - 1].behind_us = 20_000_000);
        };
        let mut five = cluster(5);
        late(&mut five, &[2, 3, 4]);
        assert!(told(&five).ends_with("| it may stop if node 1 or node 5 fails as well"), "{}", told(&five));
        lose(&mut five, &[5]);
        assert!(told(&five).ends_with("| it may stop if node 1 fails as well"), "{}", told(&five));
        lose(&mut five, &[4]);
        let expected = "| it stops if node 1, node 2 or node 3 fails as well";
        assert!(told(&five).ends_with(expected), "{}", told(&five));
    }

    #[test]
    fn nodes_without_a_vote_do_not_count() {
        let mut three = cluster(3);
        three.push(Member { node: 4, problem: Some("is not in the cluster".into()), ..Member::default() });
        assert_eq!(told(&three), "fine | node 1 leads 3 nodes | ");
        three.extend((5..=8).map(|node| Member { node, is_member: true, ..Member::default() }));
        assert_eq!(told(&three), "fine | node 1 leads 7 nodes | ");
        lose(&mut three, &[8]);
        assert_eq!(told(&three), "degraded | node 8 cannot be reached | it bears 1 failure more");
        three[0].leads = false;
        assert!(told(&three).starts_with("stopped | no node leads"), "{}", told(&three));
    }
}
