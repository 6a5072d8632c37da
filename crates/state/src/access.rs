//! What callers may do. A caller is its agent here, so that no name is in the state.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{AccessRole, Hash, Name, TimestampUs};
use minicbor::{Decode, Encode};

/// All callers that have access, by their agents. There are none until access is granted for the first time. From then on, one of them
/// may always grant access ([`CallerAccess::may_always_grant`]).
pub type Callers = BTreeMap<Hash, CallerAccess>;

/// What a caller may do.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CallerAccess {
    /// The role in all projects, also in those that are defined later.
    #[n(0)]
    pub everywhere: Option<AccessRole>,
    /// Further roles, by project.
    #[n(1)]
    pub projects: BTreeMap<Name, AccessRole>,
    /// The BLAKE3 hash of the caller's token; none if it is known by a certificate only.
    #[n(2)]
    pub token: Option<Hash>,
    /// When the access ends.
    #[n(3)]
    pub expires: Option<TimestampUs>,
    /// The agent that changed its roles last.
    #[n(4)]
    pub granted_by: Hash,
    /// When that was.
    #[n(5)]
    pub granted_at: TimestampUs,
}

impl CallerAccess {
    /// The role in a project.
    pub fn role_in(&self, project: &Name) -> Option<AccessRole> {
        self.everywhere.max(self.projects.get(project).copied())
    }

    /// The greatest role in any project.
    pub fn greatest_role(&self) -> Option<AccessRole> {
        self.everywhere.max(self.projects.values().max().copied())
    }

    /// Whether the access has ended.
    pub fn has_expired(&self, now: TimestampUs) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Whether the caller may change what others may do, and its access never ends by itself.
    pub fn may_always_grant(&self) -> bool {
        self.everywhere == Some(AccessRole::Operate) && self.expires.is_none()
    }
}

/// A change of what a caller may do.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum AccessChange {
    /// The caller gets an additional role.
    #[n(0)]
    Grant(#[n(0)] Grant),
    /// The caller loses all roles and its token.
    #[n(1)]
    Revoke {
        /// The agent of the caller.
        #[n(0)]
        caller: Hash,
    },
    /// The caller loses the role that it was granted for one project. It keeps its other roles and its token. Since level 8.
    #[n(2)]
    RevokeRole {
        /// The agent of the caller.
        #[n(0)]
        caller: Hash,
        /// The project.
        #[n(1)]
        project: Name,
    },
}

/// A role to grant.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Grant {
    /// The agent of the caller.
    #[n(0)]
    pub caller: Hash,
    /// The role.
    #[n(1)]
    pub role: AccessRole,
    /// The projects. None means all, also those that are defined later.
    #[n(2)]
    pub projects: BTreeSet<Name>,
    /// The BLAKE3 hash of a token for the caller. It is ignored if the caller has one that is not replaced.
    #[n(3)]
    pub token: Option<Hash>,
    /// Whether it replaces the earlier token.
    #[n(4)]
    pub replaces_token: bool,
    /// When all access of the caller ends. None changes nothing, and means never for a new caller.
    #[n(5)]
    pub expires: Option<TimestampUs>,
}
