//! What operators do: the state of the server, its clock, the members of its cluster, access and backups.

pub mod backups;
pub mod comparison;
pub mod grants;
pub mod members;
pub mod shares;

use lineate_proto::v1::{
    AcceptClockReply, AcceptClockRequest, ChooseLeaderReply, ChooseLeaderRequest, FoundClusterReply,
    HealthReply, HealthRequest, RemoveNodeReply, RemoveNodeRequest, ReplaceNodeReply, ReplaceNodeRequest,
    StatusReply,
    status_reply::{Clock, Disk, Log},
};
use lineate_types::{TimestampUs, program_version};

use crate::{
    App, Error, Result,
    network::{ClusterNetwork, Vote},
};

/// The state of this node and of its cluster.
///
/// # Errors
/// The process cannot start a thread.
pub async fn status(app: &App) -> Result<StatusReply> {
    let status = app.status().await?;
    let level = app.node().meta().read().level().0;
    let objects = app.node().health().object_status();
    let (node, members) = (app.node().clone(), members::members(app).await?);
    let known_here =
        crate::blocking(move || Ok(node.exports().last_backup().map_or(0, |time| time.0))).await?;
    // A node that was away has missed the backups of that time.
    let last_backup_us = members.iter().map(|member| member.last_backup_us).fold(known_here, i64::max);
    Ok(StatusReply {
        version: program_version::get().to_owned(),
        store_id: status.store,
        data_dir: status.data_dir.display().to_string(),
        started_us: app.started().0,
        log: Some(Log {
            leads: status.log.leads,
            term: status.log.term,
            committed_index: status.log.commit,
            applied_index: status.log.applied,
        }),
        open_rows: status.open_rows,
        sealed_rows: status.sealed_rows,
        segments: status.segments,
        segment_bytes: status.segment_bytes,
        ledger_entries: status.ledger_entries,
        disk: status.disk.map(|disk| Disk {
            available_bytes: disk.available_bytes,
            log_bytes: disk.log_bytes,
            kv_bytes: disk.kv_bytes,
            blob_bytes: disk.blob_bytes,
            tmp_bytes: disk.tmp_bytes,
            quarantine_bytes: disk.quarantine_bytes,
        }),
        clock: Some(Clock {
            now_us: status.clock.now.0,
            system_us: status.clock.system.0,
            fault: status.clock.fault.map(|fault| fault.to_string()),
        }),
        members,
        last_backup_us: Some(last_backup_us),
        level,
        moved_files: objects.files,
        moved_bytes: objects.bytes,
        certificate_warnings: app.certificate_warnings().await?,
        memory_warning: app.node().lookups().memory_warning().unwrap_or_default(),
    })
}

/// The long requests that this node works on, as far as the caller may see them.
pub fn running_work(app: &App) -> Vec<lineate_node::RunningWork> {
    let may_read = app.may_read();
    let mut work = app.node().tasks().running_work();
    work.retain(|work| may_read(work.project.as_ref()).is_ok());
    work
}

/// Whether this node accepts reads and writes.
///
/// # Errors
/// The process cannot start a thread.
pub async fn health(app: &App, request: HealthRequest) -> Result<HealthReply> {
    if request.wait_for_level {
        // If the level stays too low, the reasons of the answer say why.
        let _ = app.node().cluster().wait_for_working_level().await;
    }
    let health = app.health().await?;
    let supported_level = members::supported_level(app.node());
    // A single server has no other node to wait for, even if a full disk has kept it from raising the level.
    let common_level = match app.network() {
        Some(_) => app.node().meta().read().level().0,
        None => supported_level,
    };
    Ok(HealthReply {
        supported_level,
        common_level,
        reads: health.reads(),
        writes: health.writes(),
        state: health.state.as_str().to_owned(),
        available_bytes: health.available_bytes,
        reasons: health.reasons,
        node: app.network().map_or(0, |network| network.node().into()),
    })
}

/// Trusts the system clock again after it jumped.
///
/// # Errors
/// The time in the request is not that of the clock.
pub async fn accept_clock(app: &App, request: AcceptClockRequest) -> Result<AcceptClockReply> {
    let accepted = app.node().time().accept_clock(app.principal(), TimestampUs(request.time_us)).await?;
    Ok(AcceptClockReply { time_us: accepted.time.0, ahead_us: accepted.ahead.map(|ahead| ahead.0) })
}

/// Makes a cluster of the nodes in the settings.
///
/// # Errors
/// The server has no cluster settings, or a node cannot be reached or belongs to another cluster.
pub async fn found_cluster(app: &App) -> Result<FoundClusterReply> {
    network(app)?.found().await
}

/// Adds a node that is new or lost its disk, and sets whether it votes.
///
/// # Errors
/// The node cannot be reached or does not fit the cluster, or a majority of the others cannot be reached.
pub async fn replace_node(app: &App, request: ReplaceNodeRequest) -> Result<ReplaceNodeReply> {
    let wanted = node_number(request.node)?;
    let vote = match (request.without_vote, request.vote_of) {
        (false, None) => Vote::Own,
        (false, Some(other)) => Vote::Of(node_number(other)?),
        (true, None) => Vote::Without,
        (true, Some(_)) => {
            return Err(Error::Invalid("set `without_vote` or `vote_of`, not both".to_owned()));
        }
    };
    let changed = network(app)?.replace(app.node(), wanted, vote).await?;
    Ok(ReplaceNodeReply { changed })
}

/// Takes a node out of the cluster.
///
/// # Errors
/// The others cannot do without it.
pub async fn remove_node(app: &App, request: RemoveNodeRequest) -> Result<RemoveNodeReply> {
    let changed = network(app)?.remove(app.node(), node_number(request.node)?).await?;
    Ok(RemoveNodeReply { changed })
}

/// Transfers leadership to a node.
///
/// # Errors
/// It cannot lead now.
pub async fn choose_leader(app: &App, request: ChooseLeaderRequest) -> Result<ChooseLeaderReply> {
    let changed = network(app)?.choose_leader(app.node(), node_number(request.node)?).await?;
    Ok(ChooseLeaderReply { changed })
}

fn network(app: &App) -> Result<&dyn ClusterNetwork> {
    app.network().ok_or_else(|| {
        Error::Invalid("this server has no cluster settings; see `lineate serve --help`".to_owned())
    })
}

fn node_number(number: u32) -> Result<u16> {
    let number = u16::try_from(number).ok().filter(|number| *number > 0);
    number.ok_or_else(|| Error::Invalid("a node number must be between 1 and 65,535".to_owned()))
}
