//! What the metrics about the state of a server are computed from.

use std::{collections::BTreeMap, fs, time::Instant};

use lineate_node::api::SourceStatus;
use lineate_node::{
    KeptOutputs, Node, OutputCounts,
    api::{CacheStats, FileStatus, Follower, LogCounts, NodeStatus, ObjectStatus, Status},
};
use lineate_state::rows::History;
use lineate_tls::Acceptor;
use lineate_types::{HistoryId, Name, PeerId, TimestampUs};

use super::{CommitTimes, lookups::LookupCounts};
use crate::certificates;

/// Views whose age is measured: the first ones by project and name.
const VIEWS: usize = 200;

/// A snapshot of the state.
#[derive(Clone)]
pub(crate) struct MetricsSnapshot {
    pub(super) status: NodeStatus,
    pub(super) cache: CacheStats,
    /// Includes those that are being finished or undone after their client has left.
    pub(super) long_requests: u64,
    pub(super) log: LogCounts,
    pub(super) read_confirmations: u64,
    pub(super) files: FileStatus,
    pub(super) objects: ObjectStatus,
    /// Ranges of training sets that other nodes joined.
    pub(super) remote_joins: u64,
    /// Ranges of training sets that other nodes failed to join.
    pub(super) failed_joins: u64,
    pub(super) kept_outputs: OutputCounts,
    /// Nodes whose state differed at the last comparison by this one.
    pub(super) differing_nodes: u64,
    /// Checks whose last result is failed or unknown; none if this node does not lead.
    pub(super) failing_checks: u64,
    /// Requests to erase rows that have missed their deadlines.
    pub(super) overdue_erasures: u64,
    /// What the port for other nodes refused before it reached the log.
    pub(super) refused_by_network: u64,
    /// The other nodes; none if this one does not lead.
    pub(super) followers: Vec<FollowerLag>,
    /// How old the newest row of each view is, in seconds, by `project/view`.
    pub(super) ages: Vec<(String, f64)>,
    /// None if this node does not lead.
    pub(super) sources: Vec<SourceStatus>,
    /// Values that lookups returned, by project and service.
    pub(super) lookups: Vec<(String, String, Status, u64)>,
    /// The seconds until the certificates of the server expire.
    pub(super) certificates: Vec<(&'static str, f64)>,
    /// The Unix time of the last complete backup, or 0.
    pub(super) last_backup_seconds: u64,
    /// The memory of this process; 0 on other systems than Linux.
    pub(super) resident_bytes: u64,
    /// Its processor time; 0 on other systems than Linux.
    pub(super) processor_ms: u64,
}

/// How far another node is behind this leader.
#[derive(Debug, Clone, Copy)]
pub(super) struct FollowerLag {
    pub(super) node: u16,
    pub(super) is_reached: bool,
    /// Entries and seconds; none if the node did not answer this leader yet.
    pub(super) behind: Option<(u64, f64)>,
}

impl MetricsSnapshot {
    /// Reads the state of a node. This may scan the files of the store, so it must run on a blocking thread.
    pub(crate) fn of(
        node: &Node,
        refused_by_network: u64,
        commit_times: &CommitTimes,
        lookups: &LookupCounts,
        differing_nodes: u64,
        failing_checks: u64,
        tls: Option<&Acceptor>,
    ) -> Self {
        let now = node.time().now();
        let overdue_erasures = node.rows().read().erasures().requests().overdue(now).count() as u64;
        Self {
            status: node.health().status(),
            cache: node.lookups().cache_stats(),
            long_requests: node.tasks().unfinished().work as u64,
            log: node.health().log_counts(),
            read_confirmations: node.health().read_confirmations(),
            files: node.health().file_status(),
            objects: node.health().object_status(),
            remote_joins: node.cluster().remote_joins(),
            failed_joins: node.cluster().failed_joins(),
            kept_outputs: node.cluster().kept_outputs().map(KeptOutputs::counts).unwrap_or_default(),
            differing_nodes,
            failing_checks,
            overdue_erasures,
            refused_by_network,
            followers: followers(node, commit_times),
            ages: ages(node),
            sources: node.sources().of_leader(),
            lookups: lookups.all(),
            certificates: certificates::seconds_left(tls),
            last_backup_seconds: node
                .exports()
                .last_backup()
                .map_or(0, |time| time.0.max(0).unsigned_abs() / 1_000_000),
            resident_bytes: lineate_os::memory().map_or(0, |memory| memory.resident_bytes),
            processor_ms: processor_ms().unwrap_or(0),
        }
    }
}

/// The sum of `utime` and `stime` in `proc_pid_stat(5)`, which count hundredths of a second.
fn processor_ms() -> Option<u64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program comes before them, and can contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|ticks| ticks.parse::<u64>().ok()?.checked_mul(10)).sum()
}

fn followers(node: &Node, commit_times: &CommitTimes) -> Vec<FollowerLag> {
    let (committed, now) = (node.health().log().commit, Instant::now());
    commit_times.note(committed, now);
    let lag = |follower: Follower| {
        let behind = (follower.matched > 0).then(|| {
            let entries = committed.saturating_sub(follower.matched);
            (entries, commit_times.since_first_after(follower.matched, now).as_secs_f64())
        });
        FollowerLag { node: PeerId(follower.peer).node(), is_reached: follower.is_alive, behind }
    };
    node.cluster().followers().into_iter().map(lag).collect()
}

/// The age of the newest row of each view, by the time of its commit. Views without rows are left out.
fn ages(node: &Node) -> Vec<(String, f64)> {
    let newest: BTreeMap<(Name, Name), HistoryId> = {
        let meta = node.meta().read();
        // Later versions replace earlier ones.
        let views = meta.catalog().views();
        views.map(|view| ((view.project.clone(), view.name.clone()), view.history)).collect()
    };
    let (now, corrections) = (node.time().now(), node.time().clock_corrections());
    let rows = node.rows().read();
    let age = |((project, view), history): (&(Name, Name), &HistoryId)| {
        let time = corrections.time_of(last_commit(rows.history(*history)?)?);
        Some((format!("{project}/{view}"), now.0.saturating_sub(time.0).max(0) as f64 / 1e6))
    };
    newest.iter().take(VIEWS).filter_map(age).collect()
}

fn last_commit(history: &History) -> Option<TimestampUs> {
    let unsealed = history.unsealed().map(|(_, run)| run.summary.last_commit);
    let sealed = history.sealed.values().filter_map(|run| run.segment.commit_times());
    unsealed.chain(sealed.map(|times| times.max)).max()
}
