//! Gives every node what the leader knows about sources.

use lineate_types::Name;

use super::SourcesHandle;
use crate::{
    Result,
    api::{SourceState, SourceStatus},
};

impl SourcesHandle<'_> {
    /// The sources of a project or of all, or the source of one view. Another node asks the leader.
    /// A source that should follow has no lag until it is observed, because the
    /// stored one is outdated if the source was quiet.
    ///
    /// # Errors
    /// The cluster has no leader, it cannot be reached, or rejected messages cannot be read.
    pub async fn known_to_leader(
        self,
        project: Option<&Name>,
        view: Option<&Name>,
    ) -> Result<Vec<SourceStatus>> {
        // Without sources, there is nothing to ask the leader.
        if self
            .node
            .meta()
            .read()
            .catalog()
            .sources()
            .all(|(of, _)| project.is_some_and(|project| project != of))
        {
            return Ok(Vec::new());
        }
        let mut all = match self.node.health().log().leads {
            true => self.status(project, view).await?,
            false => self.node.replica().sources_of_leader(project.cloned()).await?,
        };
        all.retain(|status| view.is_none_or(|view| *view == status.view));
        for status in
            all.iter_mut().filter(|status| status.state == SourceState::Following && !status.is_observed)
        {
            (status.behind, status.lag) = (None, None);
        }
        Ok(all)
    }
}
