//! Waits until a node that was let into a cluster has copied its files. Before that, no other node should be taken away.

use std::time::{Duration, Instant};

use lineate_client::{
    Client,
    v1::{Progress, StatusReply, progress::Unit, status_reply::Member},
};
use tokio::time::sleep;

use crate::{error::Error, output::progress::Bar};

const PAUSE: Duration = Duration::from_millis(500);
/// How long the node may be out of reach.
const PATIENCE: Duration = Duration::from_secs(60);

/// Waits until a node has all entries of this moment, the files that it is to hold, and its vote if it is to get one.
///
/// # Errors
/// The node cannot be reached for a minute, or no server answers.
pub(super) async fn wait(client: &Client, node: u16) -> Result<(), Error> {
    let (mut bar, mut reached, mut index) = (Bar::new(), Instant::now(), None);
    let mut most_missing = 0;
    loop {
        let status = client.status().await?;
        let index = *index.get_or_insert(newest_index(&status));
        let Some(member) = status.members.into_iter().find(|member| member.node == u32::from(node)) else {
            return Ok(());
        };
        match &member.problem {
            None if member.copied_index >= index && !member.gains_vote => return Ok(()),
            None => reached = Instant::now(),
            Some(problem) if reached.elapsed() > PATIENCE => {
                return Err(Error::Cluster(format!(
                    "node {node} is in the cluster, but not reached: {problem}"
                )));
            }
            Some(_) => {}
        }
        most_missing = member.missing_files.max(most_missing);
        bar.show(&progress_of(&member, most_missing));
        sleep(PAUSE).await;
    }
}

/// The last log index that any node knows to be committed. The one that answers may be far behind, above all if it is the new one.
fn newest_index(status: &StatusReply) -> u64 {
    let applied = status.members.iter().map(|member| member.applied_index);
    applied.chain(status.log.map(|log| log.committed_index)).max().unwrap_or(0)
}

/// How far a node is. `most_missing` is the largest number of files that it has lacked, including now.
fn progress_of(Member { node, missing_files, .. }: &Member, most_missing: u64) -> Progress {
    match missing_files {
        0 => Progress { phase: format!("node {node} is catching up"), ..Progress::default() },
        missing => Progress {
            phase: format!("node {node} is copying files"),
            done: most_missing - missing,
            total: Some(most_missing),
            unit: Unit::Files.into(),
            ..Progress::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_is_not_compared_with_itself() {
        let members = [0, 70].map(|applied_index| Member { applied_index, ..Member::default() });
        assert_eq!(newest_index(&StatusReply { members: members.into(), ..StatusReply::default() }), 70);
    }

    #[test]
    fn files_that_are_no_longer_missing_count_as_done() {
        let progress = progress_of(&Member { missing_files: 3, ..Member::default() }, 10);
        assert_eq!((progress.done, progress.total, progress.unit()), (7, Some(10), Unit::Files));
    }
}
