//! Definitions, and who may use them.

use std::sync::Arc;

use lineate_state::{access::Callers, catalog::authored};
use lineate_types::{Name, Principal, Requester};

use super::Node;
use crate::{
    Result,
    api::{DefinitionChanges, OnProgress, Progress},
    meta::{self, AccessGrant, Intent, Removable, RemovedNodes},
};

impl Node {
    /// Plans a definition file and, unless `plan_only` is set, applies it.
    ///
    /// # Errors
    /// A definition is wrong or changes what never changes in place, or a live service would answer differently, which requires
    /// [`Self::apply_confirmed`]. Nothing is applied then.
    pub async fn apply(
        &self,
        requester: impl Into<Requester>,
        file: &authored::Definitions,
        plan_only: bool,
    ) -> Result<DefinitionChanges> {
        let intent = if plan_only { Intent::Plan } else { Intent::Apply };
        self.apply_as(requester.into(), file.clone(), intent, Arc::new(|_| ())).await
    }

    /// Plans a definition file. Reports the rows that it reads to count those that a shorter retention removes.
    ///
    /// # Errors
    /// A definition is wrong or changes what never changes in place.
    pub async fn plan_with_progress(
        &self,
        requester: Requester,
        file: authored::Definitions,
        progress: OnProgress,
    ) -> Result<DefinitionChanges> {
        self.apply_as(requester, file, Intent::Plan, progress).await
    }

    /// Applies the plan of a definition file that was made at a version of the catalog and confirmed, whatever it changes.
    ///
    /// # Errors
    /// A definition is wrong, or the catalog has changed since. Nothing is applied then.
    pub async fn apply_confirmed(
        &self,
        requester: impl Into<Requester>,
        file: &authored::Definitions,
        catalog_version: u64,
    ) -> Result<DefinitionChanges> {
        let intent = Intent::ApplyConfirmed(catalog_version);
        self.apply_as(requester.into(), file.clone(), intent, Arc::new(|_| ())).await
    }

    async fn apply_as(
        &self,
        requester: Requester,
        file: authored::Definitions,
        intent: Intent,
        progress: OnProgress,
    ) -> Result<DefinitionChanges> {
        self.change(|node| async move {
            meta::apply(&node.inner.replica, &requester, &file, intent, progress).await
        })
        .await
    }

    /// Sets the project of names that are given without one.
    ///
    /// # Errors
    /// Returns an error if the project does not exist.
    pub async fn set_default_project(&self, requester: impl Into<Requester>, project: Name) -> Result<()> {
        let requester = requester.into();
        self.change(|node| async move {
            meta::set_default_project(&node.inner.replica, &requester, project).await
        })
        .await
    }

    /// Returns what [`Node::remove`] would remove.
    ///
    /// # Errors
    /// It does not exist, or something uses it. The error says what.
    pub fn removable(&self, wanted: &Removable) -> Result<RemovedNodes> {
        meta::removable(&self.inner.replica, wanted)
    }

    /// Removes versions of a training set, model, service or view, an entity or an empty project, and records the removal with its reason.
    /// Their records and all proofs remain.
    ///
    /// # Errors
    /// It does not exist, or something uses it. The error says what. Nothing is removed then.
    pub async fn remove(
        &self,
        requester: impl Into<Requester>,
        wanted: &Removable,
        reason: &str,
        progress: OnProgress,
    ) -> Result<RemovedNodes> {
        let (requester, wanted, reason) = (requester.into(), wanted.clone(), reason.to_owned());
        self.change(|node| async move {
            progress(Progress { phase: "waiting for compaction", ..Progress::default() });
            let _alone = node.compactor().lock().await;
            meta::remove(&node.inner.replica, &requester, &wanted, &reason, &progress).await
        })
        .await
    }

    /// Grants an additional role to a caller.
    ///
    /// # Errors
    /// Returns an error if the name is invalid, or if the first grant is not that of an operator.
    pub async fn grant_access(&self, requester: impl Into<Requester>, grant: AccessGrant) -> Result<()> {
        let requester = requester.into();
        self.change(|node| async move { meta::grant_access(&node.inner.replica, &requester, grant).await })
            .await
    }

    /// Revokes all roles and the token of a caller.
    ///
    /// # Errors
    /// Returns an error if it has none, or if no caller could grant access any more.
    pub async fn revoke_access(&self, requester: impl Into<Requester>, caller: Principal) -> Result<()> {
        let requester = requester.into();
        self.change(|node| async move { meta::revoke_access(&node.inner.replica, &requester, &caller).await })
            .await
    }

    /// What callers may do, by their agents. Never waits.
    pub fn callers(&self) -> Arc<Callers> {
        self.inner.callers.get()
    }
}
