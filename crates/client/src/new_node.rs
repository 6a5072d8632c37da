//! Waits until a node that was let into a cluster has copied its files. Before that, no other node should be taken away.

use std::time::Duration;

use lineate_proto::v1::{StatusReply, status_reply::Member};
use tokio::time::{Instant, sleep};

use crate::{Client, Error, Result};

const PAUSE: Duration = Duration::from_millis(500);
/// How long the node may be out of reach.
const PATIENCE: Duration = Duration::from_secs(60);

impl Client {
    /// Waits until a node has all entries of this moment, the files that it is to hold, and its vote if it is to get one. Until then,
    /// `on_progress` gets its status twice a second. There is no timeout while the node answers, because copying can take hours.
    ///
    /// # Errors
    /// The node cannot be reached for a minute, or no server answers.
    pub async fn wait_for_node(&self, node: u16, mut on_progress: impl FnMut(&Member)) -> Result<()> {
        let (mut reached, mut index) = (Instant::now(), None);
        loop {
            let status = self.status().await?;
            let index = *index.get_or_insert(newest_index(&status));
            let listed = status.members.into_iter().find(|member| member.node == u32::from(node));
            // The node that answers may not know of the new one yet.
            let member = listed.unwrap_or_else(|| Member {
                node: node.into(),
                problem: Some("the cluster does not list it".to_owned()),
                ..Member::default()
            });
            match &member.problem {
                None if member.copied_index >= index && !member.gains_vote => return Ok(()),
                None => reached = Instant::now(),
                Some(problem) if reached.elapsed() > PATIENCE => {
                    return Err(Error::NodeNotReached { node, problem: problem.clone() });
                }
                Some(_) => {}
            }
            on_progress(&member);
            sleep(PAUSE).await;
        }
    }
}

/// The last log index that any node knows to be committed. The one that answers may be far behind, above all if it is the new one.
fn newest_index(status: &StatusReply) -> u64 {
    let applied = status.members.iter().map(|member| member.applied_index);
    applied.chain(status.log.map(|log| log.committed_index)).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_is_not_compared_with_itself() {
        let members = [0, 70].map(|applied_index| Member { applied_index, ..Member::default() });
        assert_eq!(newest_index(&StatusReply { members: members.into(), ..StatusReply::default() }), 70);
    }
}
