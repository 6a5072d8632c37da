//! What a request needs in the project that it is about.

use std::fmt;

use lineate_types::AccessRole;

/// The roles that let a caller use a project in one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// This role, or a greater one. `audit` counts as `read`.
    Role(AccessRole),
    /// The same, or `audit`.
    RoleOrAudit(AccessRole),
    /// `audit`, which `operate` includes.
    Audit,
}

impl Need {
    /// The least of the ordered roles that is enough.
    pub(crate) fn role(self) -> AccessRole {
        match self {
            Self::Role(role) | Self::RoleOrAudit(role) => role,
            Self::Audit => AccessRole::Operate,
        }
    }

    /// Whether `audit` is enough.
    pub(crate) fn accepts_audit(self) -> bool {
        !matches!(self, Self::Role(AccessRole::Write | AccessRole::Operate))
    }
}

/// The role that a refused caller is told to ask for.
impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(role) | Self::RoleOrAudit(role) => write!(f, "{role}"),
            Self::Audit => f.write_str("audit"),
        }
    }
}
