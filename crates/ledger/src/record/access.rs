//! Changes of access: roles that were granted or revoked, governed projects, and shares.
//!
//! Only auditors may learn who has access. So these records have no edges, and no record can refer to them: no trace reaches one, and no
//! evidence of another record contains one. Deliberately absent: the hashes of tokens.

use lineate_types::{GrantedRole, Name, TimestampUs};
use minicbor::{Decode, Encode};

use crate::{Commitment, canonical::words};

/// A change of access. Since level 12.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Access {
    /// What was done.
    #[n(0)]
    pub action: AccessAction,
    /// The commit time of the change. Without it, a change that is repeated later would have the same id.
    #[n(1)]
    pub commit_time: TimestampUs,
    /// The principal who made the change. For existing roles, the one who changed them last.
    #[n(2)]
    pub principal: Commitment,
    /// The caller whose roles changed. `None` if a project is governed.
    #[n(3)]
    pub caller: Option<Commitment>,
    /// The roles that the caller got, lost or had.
    #[n(4)]
    pub roles: Vec<ScopedRole>,
    /// When all access of the caller ends. `None` if it does not, and for a revocation.
    #[n(5)]
    pub expires: Option<TimestampUs>,
    /// For existing roles, when they were changed last.
    #[n(6)]
    pub granted_at: Option<TimestampUs>,
    /// The project that is governed.
    #[n(7)]
    pub governed: Option<Name>,
    /// How long its reads are kept. `None` ends the governing.
    #[n(8)]
    pub keep_us: Option<i64>,
    /// The features that are shared, or no longer. Since level 17.
    #[n(9)]
    pub shared: Option<SharedFeatures>,
}

/// Features of a view that another project got or lost.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SharedFeatures {
    /// The project of the view.
    #[n(0)]
    pub project: Name,
    /// The view.
    #[n(1)]
    pub view: Name,
    /// The other project.
    #[n(2)]
    pub with: Name,
    /// The features, ascending.
    #[n(3)]
    pub features: Vec<Name>,
}

/// A role, and where it applies.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ScopedRole {
    /// The role.
    #[n(0)]
    pub role: GrantedRole,
    /// The project. `None` means all.
    #[n(1)]
    pub project: Option<Name>,
    /// The services of the role `serve`, ascending. Empty for other roles.
    #[n(2)]
    pub services: Vec<Name>,
}

/// What a change of access did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessAction {
    /// A caller got roles.
    Grant,
    /// A caller lost roles.
    Revoke,
    /// A project is governed from now on, or no longer.
    Govern,
    /// A caller had roles when the store began to record changes of access.
    Existing,
    /// The principal has read a governed project, and no earlier record names it. No access changed.
    Reader,
    /// A project got features of another one. Since level 17.
    Share,
    /// It lost them. Since level 17.
    Unshare,
}

impl AccessAction {
    /// All actions.
    pub const ALL: [Self; 7] =
        [Self::Grant, Self::Revoke, Self::Govern, Self::Existing, Self::Reader, Self::Share, Self::Unshare];

    /// Returns the name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Grant => "grant",
            Self::Revoke => "revoke",
            Self::Govern => "govern",
            Self::Existing => "existing",
            Self::Reader => "reader",
            Self::Share => "share",
            Self::Unshare => "unshare",
        }
    }
}

words!(AccessAction, "change of access");

impl Access {
    /// A record without a caller, roles and a project.
    pub const fn new(action: AccessAction, commit_time: TimestampUs, principal: Commitment) -> Self {
        Self {
            action,
            commit_time,
            principal,
            caller: None,
            roles: Vec::new(),
            expires: None,
            granted_at: None,
            governed: None,
            keep_us: None,
            shared: None,
        }
    }

    /// Whether it has the fields of its action, and no others.
    pub(super) fn fits_its_action(&self) -> bool {
        let of_caller = self.caller.is_some() && self.governed.is_none() && self.keep_us.is_none();
        let of_project = self.governed.is_some() && self.caller.is_none() && self.roles.is_empty();
        let fits = match self.action {
            AccessAction::Grant | AccessAction::Existing => of_caller,
            AccessAction::Revoke => of_caller && self.expires.is_none(),
            AccessAction::Govern => of_project && self.expires.is_none(),
            AccessAction::Reader => of_project && self.expires.is_none() && self.keep_us.is_none(),
            AccessAction::Share | AccessAction::Unshare => {
                *self
                    == Self {
                        shared: self.shared.clone(),
                        ..Self::new(self.action, self.commit_time, self.principal)
                    }
            }
        };
        let is_of_share = matches!(self.action, AccessAction::Share | AccessAction::Unshare);
        fits && self.shared.is_some() == is_of_share
            && self.granted_at.is_some() == (self.action == AccessAction::Existing)
    }
}
