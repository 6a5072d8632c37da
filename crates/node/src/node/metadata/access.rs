//! Who the callers are, and what they may do.

use std::sync::Arc;

use lineate_state::access::{AccessChange, Callers, GovernedProjects, RoleGrant, ShareChange};
use lineate_types::{Hash, Name, Principal, Requester};

use crate::{
    Result,
    meta::{self, AccessGrant},
    node::Node,
};

/// Who the callers are, and what they may do. Returned by [`Node::access`].
#[derive(Clone, Copy)]
pub struct AccessHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl AccessHandle<'_> {
    /// Grants an additional role to a caller.
    ///
    /// # Errors
    /// Returns an error if the name is invalid, or if the first grant is not that of an operator.
    pub async fn grant_access(self, requester: impl Into<Requester>, grant: AccessGrant) -> Result<()> {
        let requester = requester.into();
        self.node
            .change(|node| async move { meta::grant_access(&node.inner.replica, &requester, grant).await })
            .await
    }

    /// Grants an additional role of any kind to a caller, which can be a user or group of an identity provider.
    ///
    /// # Errors
    /// Returns the errors of [`Self::grant_access`].
    pub async fn grant_role(self, requester: Requester, caller: Principal, grant: RoleGrant) -> Result<()> {
        self.node
            .change(
                |node| async move { meta::grant_role(&node.inner.replica, &requester, &caller, grant).await },
            )
            .await
    }

    /// Governs a project and keeps its reads for some time. `None` ends that.
    ///
    /// # Errors
    /// Returns an error if the time is out of range, or if there is nothing to end.
    pub async fn govern(self, requester: Requester, project: Name, keep_us: Option<i64>) -> Result<()> {
        self.node
            .change(
                |node| async move { meta::govern(&node.inner.replica, &requester, project, keep_us).await },
            )
            .await
    }

    /// Shares features with another project.
    ///
    /// # Errors
    /// Returns an error if they do not exist.
    pub async fn share(self, requester: Requester, change: ShareChange) -> Result<()> {
        let change = AccessChange::Share(change);
        self.node
            .change(|node| async move { meta::change_share(&node.inner.replica, &requester, change).await })
            .await
    }

    /// Revokes shared features.
    ///
    /// # Errors
    /// Returns an error if they are not shared.
    pub async fn unshare(self, requester: Requester, change: ShareChange) -> Result<()> {
        let change = AccessChange::Unshare(change);
        self.node
            .change(|node| async move { meta::change_share(&node.inner.replica, &requester, change).await })
            .await
    }

    /// Revokes all roles and the token of a caller.
    ///
    /// # Errors
    /// Returns an error if it has none, or if no caller could grant access any more.
    pub async fn revoke_access(self, requester: impl Into<Requester>, caller: Principal) -> Result<()> {
        let requester = requester.into();
        self.node
            .change(|node| async move { meta::revoke_access(&node.inner.replica, &requester, &caller).await })
            .await
    }

    /// Revokes the role of a caller for one project.
    ///
    /// # Errors
    /// Returns an error if it has none.
    pub async fn revoke_role(self, requester: Requester, caller: Principal, project: Name) -> Result<()> {
        self.node
            .change(|node| async move {
                meta::revoke_role(&node.inner.replica, &requester, caller, project).await
            })
            .await
    }

    /// What callers may do, by their agents. Never waits.
    #[inline]
    pub fn callers(self) -> Arc<Callers> {
        self.node.inner.callers.get()
    }

    /// The governed projects. Never waits.
    #[inline]
    pub fn governed(self) -> Arc<GovernedProjects> {
        self.node.inner.callers.governed()
    }

    /// Returns the agent of a principal. `None` if it never caused a record, or if its name was erased. Reads from disk.
    ///
    /// # Errors
    /// Returns an error if the secret of the store cannot be read at the moment.
    pub fn agent(self, principal: &Principal) -> Result<Option<Hash>> {
        self.node.inner.replica.agent(principal)
    }
}
