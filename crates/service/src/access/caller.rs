//! Who sent a request, and what it may do.

use lineate_state::access::{CallerAccess, Callers};
use lineate_types::{AccessRole, Hash, Name, Principal, TimestampUs};

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    pub(crate) principal: Principal,
    roles: Roles,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Roles {
    /// No roles.
    None,
    /// All roles in all projects.
    All,
    /// All roles in all projects, until the first grant.
    BeforeGrants,
    /// What was granted to this agent. Without a token if the caller sent none.
    Granted(Hash, CallerAccess),
}

impl Caller {
    /// A caller that may do nothing.
    pub(crate) fn without_roles(principal: Principal) -> Self {
        Self { principal, roles: Roles::None }
    }

    /// A caller that may do everything.
    pub(crate) fn with_all_roles(principal: Principal) -> Self {
        Self { principal, roles: Roles::All }
    }

    /// A caller that may do everything because this node knows of no grant.
    pub(crate) fn before_grants(principal: Principal) -> Self {
        Self { principal, roles: Roles::BeforeGrants }
    }

    /// A caller to which access was granted.
    pub(crate) fn granted(principal: Principal, agent: Hash, access: CallerAccess) -> Self {
        Self { principal, roles: Roles::Granted(agent, access) }
    }

    /// Whether its access can end.
    pub fn can_lose_access(&self) -> bool {
        matches!(self.roles, Roles::BeforeGrants | Roles::Granted(..))
    }

    /// Whether its access was granted, so that it can be revoked or expire.
    pub fn is_granted(&self) -> bool {
        matches!(self.roles, Roles::Granted(..))
    }

    /// Whether it has a role in a project.
    pub(crate) fn has_in(&self, role: AccessRole, project: &Name) -> bool {
        match &self.roles {
            Roles::None => false,
            Roles::All | Roles::BeforeGrants => true,
            Roles::Granted(_, access) => access.role_in(project) >= Some(role),
        }
    }

    /// Whether it has a role in any project.
    pub(crate) fn has_anywhere(&self, role: AccessRole) -> bool {
        match &self.roles {
            Roles::None => false,
            Roles::All | Roles::BeforeGrants => true,
            Roles::Granted(_, access) => access.greatest_role() >= Some(role),
        }
    }

    /// The first project, by name, for which it was granted a role.
    pub(crate) fn first_project_with(&self, role: AccessRole) -> Option<&Name> {
        let Roles::Granted(_, access) = &self.roles else { return None };
        access.projects.iter().find(|(_, granted)| **granted >= role).map(|(project, _)| project)
    }

    /// Whether it has a role in all projects.
    pub(crate) fn has_everywhere(&self, role: AccessRole) -> bool {
        match &self.roles {
            Roles::None => false,
            Roles::All | Roles::BeforeGrants => true,
            Roles::Granted(_, access) => access.everywhere >= Some(role),
        }
    }

    /// Whether its access has expired.
    pub(crate) fn has_expired(&self, now: TimestampUs) -> bool {
        matches!(&self.roles, Roles::Granted(_, access) if access.has_expired(now))
    }

    /// Whether its access has expired. It may have been extended or shortened since its request began.
    pub(crate) fn has_expired_among(&self, callers: &Callers, now: TimestampUs) -> bool {
        let Roles::Granted(agent, _) = &self.roles else { return false };
        callers.get(agent).is_some_and(|access| access.has_expired(now))
    }

    /// Whether it is still a caller, with the token with which its request began. Its roles may have changed.
    pub(crate) fn is_known_among(&self, callers: &Callers) -> bool {
        let Roles::Granted(agent, before) = &self.roles else { return false };
        callers.get(agent).is_some_and(|access| before.token.is_none() || access.token == before.token)
    }

    /// Whether it still has the roles and the token with which its request began.
    pub(crate) fn is_among(&self, callers: &Callers) -> bool {
        let (agent, before) = match &self.roles {
            Roles::None | Roles::All => return true,
            Roles::BeforeGrants => return callers.is_empty(),
            Roles::Granted(agent, before) => (agent, before),
        };
        callers.get(agent).is_some_and(|access| {
            let mut projects = before.projects.iter();
            self.is_known_among(callers)
                && access.everywhere >= before.everywhere
                && projects.all(|(project, role)| access.role_in(project) >= Some(*role))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(role: AccessRole, project: &str) -> CallerAccess {
        CallerAccess {
            everywhere: None,
            projects: [(Name::new(project).expect("a name"), role)].into(),
            token: Some(Hash::of(b"token")),
            expires: None,
            granted_by: Hash::of(b"ann"),
            granted_at: TimestampUs(1),
        }
    }

    #[test]
    fn the_first_grant_ends_the_access_of_those_admitted_before() {
        let callers: Callers = [(Hash::of(b"ann"), access(AccessRole::Operate, "p"))].into();
        let early = Caller::before_grants(Principal("ann".into()));
        assert!(early.can_lose_access() && early.has_everywhere(AccessRole::Operate));
        assert!(early.is_among(&Callers::new()) && !early.is_among(&callers));
        assert!(Caller::with_all_roles(Principal("node-1".into())).is_among(&callers));
    }

    #[test]
    fn a_request_goes_on_only_with_the_roles_and_the_token_it_began_with() {
        let agent = Hash::of(b"trainer");
        let granted = access(AccessRole::Write, "p");
        let caller = Caller::granted(Principal("trainer".into()), agent, granted.clone());
        let is_among = |access: CallerAccess| caller.is_among(&[(agent, access)].into());
        assert!(is_among(granted.clone()));
        assert!(is_among(CallerAccess { everywhere: Some(AccessRole::Operate), ..granted.clone() }));
        let brief = CallerAccess { expires: Some(TimestampUs(9)), ..granted.clone() };
        let callers: Callers = [(agent, brief)].into();
        assert_eq!([8, 9].map(|now| caller.has_expired_among(&callers, TimestampUs(now))), [false, true]);
        assert!(!is_among(access(AccessRole::Read, "p")) && !is_among(access(AccessRole::Write, "q")));
        assert!(!is_among(CallerAccess { token: Some(Hash::of(b"new")), ..granted }));
        assert!(!caller.is_among(&Callers::new()));
    }
}
