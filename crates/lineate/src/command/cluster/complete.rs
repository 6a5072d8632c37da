//! Shows the progress of a node that was let into a cluster.

use lineate_client::{
    Client,
    v1::{Progress, progress::Unit, status_reply::Member},
};

use crate::{error::Error, output::progress::Bar};

/// Like [`Client::wait_for_node`], with a progress bar.
///
/// # Errors
/// The node cannot be reached for a minute, or no server answers.
pub(super) async fn wait(client: &Client, node: u16) -> Result<(), Error> {
    let (mut bar, mut most_missing) = (Bar::new(), 0_u64);
    let show = |member: &Member| {
        most_missing = member.missing_files.max(most_missing);
        bar.show(&progress_of(member, most_missing));
    };
    client.wait_for_node(node, show).await?;
    Ok(())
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
    fn files_that_are_no_longer_missing_count_as_done() {
        let progress = progress_of(&Member { missing_files: 3, ..Member::default() }, 10);
        assert_eq!((progress.done, progress.total, progress.unit()), (7, Some(10), Unit::Files));
    }
}
