//! The nodes of the cluster as this one sees them, for `cluster status` and for comparisons.

use std::time::{Duration, Instant};

use lineate_node::Node;
use lineate_proto::{peer::ReportReply, v1::status_reply::Member};
use lineate_types::{PeerId, program_version};

use crate::{
    App, Result, blocking,
    health::{Health, State},
};

/// The fault of a node that reaches the leader, but is not reached by it.
const UNHEARD: &str = "the others answer it, but do not reach it; check its address in their settings (`nodes`), and the firewall";
/// The problem of a node without its disk, while no node leads.
const OTHER_DISK: &str = "its disk is empty, or not that of this cluster";

/// A node and its progress.
pub(crate) struct Reported {
    /// Its number; 0 if the store is not a cluster.
    pub(crate) node: u16,
    address: String,
    is_here: bool,
    /// Or why it cannot be reached.
    pub(crate) report: Result<ReportReply, String>,
}

/// The progress and the problems of a node.
///
/// # Errors
/// The process cannot start a thread.
pub async fn report(node: &Node) -> Result<ReportReply> {
    let node = node.clone();
    blocking(move || {
        let (log, health) = (node.health().log(), Health::of(&node, false));
        let refuses_writes = health.state == State::ReadOnly;
        let Health { reasons, available_bytes, .. } = health;
        let (hashed, files, cache) =
            (node.cluster().state_hash(), node.health().file_status(), node.lookups().cache_stats());
        let supported_level = supported_level(&node);
        Ok(ReportReply {
            version: program_version::get().to_owned(),
            leads: log.leads,
            term: log.term,
            applied_index: log.applied,
            available_bytes,
            missing_files: files.missing,
            faults: reasons,
            hashed_index: hashed.map_or(0, |hashed| hashed.index),
            state_hash: hashed.map_or_else(String::new, |hashed| hashed.hash.to_string()),
            supported_level,
            held_files: files.held,
            held_bytes: files.held_bytes,
            copied_index: files.copied_index,
            forgotten_index: node.erasures().forgotten_index(),
            quarantined: quarantined(&node),
            cached_keys: cache.entries,
            cached_bytes: cache.bytes,
            refuses_writes,
            certificate_warnings: Vec::new(),
            memory_warning: node.lookups().memory_warning().unwrap_or_default(),
            last_backup_us: node.exports().last_backup().map_or(0, |time| time.0),
        })
    })
    .await
}

/// The highest level of the store that a node supports.
pub fn supported_level(node: &Node) -> u32 {
    node.meta().read().supported_level().0
}

/// The names of the directories with damaged files.
fn quarantined(node: &Node) -> Vec<String> {
    let directories = node.data_dir().quarantines().unwrap_or_else(|error| {
        tracing::warn!(%error, "failed to look for quarantined directories");
        Vec::new()
    });
    let names = directories.iter().filter_map(|directory| directory.file_name());
    names.map(|name| name.to_string_lossy().into_owned()).collect()
}

/// Asks all nodes of the cluster, this one among them. Nodes that do not answer take a second.
///
/// # Errors
/// The process cannot start a thread.
pub(crate) async fn reports(app: &App) -> Result<Vec<Reported>> {
    let certificate_warnings = app.certificate_warnings().await?;
    let here = ReportReply { certificate_warnings, ..report(app.node()).await? };
    let Some(network) = app.network() else {
        return Ok(vec![Reported { node: 0, address: String::new(), is_here: true, report: Ok(here) }]);
    };
    let reported = |(node, address, report): (u16, String, Option<Result<ReportReply, String>>)| {
        let is_here = report.is_none();
        Reported { node, address, is_here, report: report.unwrap_or_else(|| Ok(here.clone())) }
    };
    let reports = network.report().await.into_iter().map(reported).collect();
    Ok(with_unlisted(reports, &app.node().cluster().members().all()))
}

/// Adds the members that the settings of this node lack. They cannot be asked, but they still count.
fn with_unlisted(mut reports: Vec<Reported>, members: &[PeerId]) -> Vec<Reported> {
    for node in members.iter().map(|peer| peer.node()) {
        if reports.iter().all(|reported| reported.node != node) {
            let problem = "it is a member, but not in the settings of the node that answers; add its address to `nodes`";
            reports.push(Reported {
                node,
                address: String::new(),
                is_here: false,
                report: Err(problem.to_owned()),
            });
        }
    }
    reports.sort_by_key(|reported| reported.node);
    reports
}

/// All nodes of the cluster, in order; none if the store is not a cluster.
///
/// # Errors
/// The process cannot start a thread.
pub(crate) async fn members(app: &App) -> Result<Vec<Member>> {
    let Some(network) = app.network() else { return Ok(Vec::new()) };
    // First, so that a node that keeps up has applied it when it is asked.
    let committed = app.node().health().log().commit;
    app.commit_times().note(committed, Instant::now());
    let (reports, current) = (reports(app).await?, app.node().cluster().members());
    // This node may be the one that lags.
    let answered = reports.iter().filter_map(|reported| reported.report.as_ref().ok());
    let newest = answered.map(|report| report.applied_index).fold(committed, u64::max);
    let member = |Reported { node, address, is_here, report }: Reported| {
        // A node that was taken out does not learn of it from the log.
        let is_removed = is_here && app.node().cluster().is_removed();
        let is_among = |peers: &[PeerId]| !is_removed && peers.iter().any(|peer| peer.node() == node);
        let votes = is_among(&current.voters);
        let is_member = votes || is_among(&current.learners);
        let (gains_vote, loses_vote) = (is_among(&current.promoted), is_among(&current.demoted));
        let member = Member {
            node: node.into(),
            address,
            is_here,
            votes,
            is_member,
            gains_vote,
            loses_vote,
            ..Member::default()
        };
        match report {
            Err(problem) => Member { problem: Some(problem), ..member },
            Ok(report) => {
                let entries_behind = newest.saturating_sub(report.applied_index);
                let behind = match entries_behind {
                    0 => Duration::ZERO,
                    _ => app.commit_times().since_first_after(report.applied_index, Instant::now()),
                };
                Member {
                    leads: report.leads,
                    applied_index: report.applied_index,
                    version: report.version,
                    available_bytes: report.available_bytes,
                    entries_behind,
                    behind_us: u64::try_from(behind.as_micros()).unwrap_or(u64::MAX),
                    missing_files: report.missing_files,
                    faults: report.faults,
                    hashed_index: report.hashed_index,
                    state_hash: report.state_hash,
                    supported_level: report.supported_level,
                    held_files: report.held_files,
                    held_bytes: report.held_bytes,
                    copied_index: report.copied_index,
                    cached_keys: report.cached_keys,
                    cached_bytes: report.cached_bytes,
                    certificate_warnings: report.certificate_warnings,
                    memory_warning: report.memory_warning,
                    last_backup_us: report.last_backup_us,
                    ..member
                }
            }
        }
    };
    let mut members: Vec<Member> = reports.into_iter().map(member).collect();
    if members.iter().any(|member| member.leads) {
        if app.node().cluster().check_majority().is_err() {
            let unheard = members.iter_mut().filter(|member| member.is_here && member.is_member);
            unheard.for_each(|member| member.faults.push(UNHEARD.to_owned()));
        }
        return Ok(members);
    }
    let is_of = |member: &Member, peer: &PeerId| member.node == u32::from(peer.node());
    let mut unreached = current.all();
    unreached.retain(|peer| members.iter().any(|member| is_of(member, peer) && member.problem.is_some()));
    for peer in network.with_other_disks(unreached).await {
        for member in members.iter_mut().filter(|member| is_of(member, &peer)) {
            // Without a leader, it cannot be replaced, as the node itself advises.
            (member.has_other_disk, member.problem) = (true, Some(OTHER_DISK.to_owned()));
        }
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::node_options;

    #[test]
    fn a_member_that_the_settings_lack_is_listed_as_not_reached() {
        let reached = |node: u16| Reported {
            node,
            address: String::new(),
            is_here: false,
            report: Ok(ReportReply::default()),
        };
        let members = [PeerId::new(1, 7), PeerId::new(2, 7), PeerId::new(4, 7)];
        let reports = with_unlisted(vec![reached(1), reached(3), reached(4)], &members);
        let found: Vec<(u16, bool)> =
            reports.iter().map(|reported| (reported.node, reported.report.is_ok())).collect();
        assert_eq!(found, [(1, true), (2, false), (3, true), (4, true)]);
    }

    /// A command that waits for the lock between two reads of one thread would deadlock the node.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_report_never_locks_the_state_twice() {
        let directory = tempfile::tempdir().expect("a directory");
        let options = node_options(directory.path().to_owned(), true, None, None, None, None, None);
        let node = Node::open(options).await.expect("opens");
        // A second lock panics in debug builds. In others, it can wait for ever.
        report(&node).await.expect("is complete");
        node.shutdown().await.expect("ends");
    }
}
