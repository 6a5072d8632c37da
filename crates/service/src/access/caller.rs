//! Who sent a request, and what it may do.

use std::sync::Arc;

use lineate_signin::{Identity, Providers};
use lineate_state::access::{CallerAccess, Callers};
use lineate_types::{AccessRole, Hash, Name, Principal, TimestampUs};

use super::Need;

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
    /// What was granted to the user of a signed token, and to its groups.
    SignedIn(SignedIn),
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct SignedIn {
    /// The roles of all its grants. It expires with the first of them, or with the token.
    access: CallerAccess,
    token: Hash,
    token_expires: TimestampUs,
    /// The agents of its grants. There may be none.
    agents: Vec<Hash>,
    /// The names of the groups among them.
    groups: Vec<String>,
    /// Whether its token lists any group, with or without a grant.
    lists_groups: bool,
    /// The access list that they are from.
    callers: Arc<Callers>,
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

    /// The user of a verified token, with the roles of the grants that have not expired. `agent_of` finds a user or group in `callers`.
    pub(crate) fn signed_in(
        token: Hash,
        identity: &Identity,
        callers: &Arc<Callers>,
        agent_of: impl Fn(&str) -> Option<Hash>,
        now: TimestampUs,
    ) -> Self {
        let mut access = CallerAccess::without_roles(Hash::of(identity.user.as_bytes()), now);
        let (mut agents, mut groups, mut expires) = (Vec::new(), Vec::new(), identity.expires);
        for name in std::iter::once(&identity.user).chain(&identity.groups) {
            let Some(agent) = agent_of(name).filter(|agent| !agents.contains(agent)) else { continue };
            let Some(granted) = callers.get(&agent).filter(|granted| !granted.has_expired(now)) else {
                continue;
            };
            access.add_roles(granted);
            expires = granted.expires.map_or(expires, |end| end.min(expires));
            agents.push(agent);
            if *name != identity.user {
                groups.push(name.clone());
            }
        }
        access.expires = Some(expires);
        let (token_expires, callers) = (identity.expires, callers.clone());
        let lists_groups = !identity.groups.is_empty();
        let roles =
            Roles::SignedIn(SignedIn { access, token, token_expires, agents, groups, lists_groups, callers });
        Self { principal: Principal(identity.user.clone()), roles }
    }

    /// Whether its access can end.
    pub fn can_lose_access(&self) -> bool {
        matches!(self.roles, Roles::BeforeGrants) || self.is_granted()
    }

    /// Whether its access was granted, so that it can be revoked or expire.
    pub fn is_granted(&self) -> bool {
        self.access().is_some()
    }

    /// The full names of its groups that have a grant. Empty without a signed token.
    pub fn groups(&self) -> &[String] {
        match &self.roles {
            Roles::SignedIn(signed) => &signed.groups,
            _ => &[],
        }
    }

    /// Whether it has a signed token that lists no groups. The cookie of a browser only lists those that had a grant.
    pub(crate) fn is_signed_in_without_groups(&self) -> bool {
        matches!(&self.roles, Roles::SignedIn(signed) if !signed.lists_groups)
    }

    /// Whether it has a role in a project. `audit` counts as `read`.
    pub(crate) fn has_in(&self, role: AccessRole, project: &Name) -> bool {
        self.meets_in(Need::Role(role), project)
    }

    /// Whether it has a role in any project.
    pub(crate) fn has_anywhere(&self, role: AccessRole) -> bool {
        self.meets_anywhere(Need::Role(role))
    }

    /// Whether it has what a request needs in a project.
    pub(crate) fn meets_in(&self, need: Need, project: &Name) -> bool {
        self.has(|access| {
            access.role_in(project) >= Some(need.role())
                || (need.accepts_audit() && access.audits_in(project))
        })
    }

    /// Whether it has what a request needs in any project.
    pub(crate) fn meets_anywhere(&self, need: Need) -> bool {
        self.has(|access| {
            access.greatest_role() >= Some(need.role()) || (need.accepts_audit() && access.audits_anywhere())
        })
    }

    /// Whether it has what a request needs in all projects.
    pub(crate) fn meets_everywhere(&self, need: Need) -> bool {
        self.has(|access| {
            access.everywhere >= Some(need.role()) || (need.accepts_audit() && access.audits_everywhere())
        })
    }

    /// Whether it has `serve` for a service, or `operate` in its project.
    pub(crate) fn serves(&self, project: &Name, service: &Name) -> bool {
        self.has(|access| access.serves(project, service))
    }

    /// Whether it has `serve` for some service of a project, or `operate` there.
    pub(crate) fn serves_in(&self, project: &Name) -> bool {
        self.has(|access| access.serves_in(project))
    }

    /// Whether it has `serve` or `operate` in any project.
    pub(crate) fn serves_anywhere(&self) -> bool {
        self.has(CallerAccess::serves_anywhere)
    }

    /// Whether it has `backup`, or `operate` for all projects.
    pub(crate) fn backs_up(&self) -> bool {
        self.has(CallerAccess::backs_up)
    }

    /// Whether it has `metrics`, or may read some project.
    pub(crate) fn scrapes(&self) -> bool {
        self.has(CallerAccess::scrapes)
    }

    /// The project of each service for which it was granted `serve`.
    pub(crate) fn served_projects(&self) -> impl Iterator<Item = &Name> {
        self.access().into_iter().flat_map(|access| access.served()).map(|(project, _)| project)
    }

    /// A project for which it was granted what a request needs.
    pub(crate) fn first_project_with(&self, need: Need) -> Option<&Name> {
        let access = self.access()?;
        let ordered = access.projects.iter().find(|(_, granted)| **granted >= need.role());
        ordered.map(|(project, _)| project).or_else(|| access.audited().find(|_| need.accepts_audit()))
    }

    /// Whether its access has expired. That of a signed token must be found again when one of its grants has.
    pub(crate) fn has_expired(&self, now: TimestampUs) -> bool {
        self.access().is_some_and(|access| access.has_expired(now))
    }

    /// Whether its access has expired. It may have been extended or shortened since its request began.
    pub(crate) fn has_expired_among(&self, callers: &Callers, now: TimestampUs) -> bool {
        let has_ended = |agent: &Hash| callers.get(agent).is_some_and(|access| access.has_expired(now));
        match &self.roles {
            Roles::None | Roles::All | Roles::BeforeGrants => false,
            Roles::Granted(agent, _) => has_ended(agent),
            Roles::SignedIn(signed) if signed.is_from(callers) => signed.access.has_expired(now),
            Roles::SignedIn(signed) => signed.token_expires <= now || signed.agents.iter().any(has_ended),
        }
    }

    /// Whether its sign-in was renewed since its request began, with all the grants that it had then.
    pub(crate) fn is_renewed(&self, providers: &Providers, callers: &Callers, now: TimestampUs) -> bool {
        let Roles::SignedIn(signed) = &self.roles else { return false };
        let lasts = |agent: &Hash| callers.get(agent).is_some_and(|access| !access.has_expired(now));
        signed.agents.iter().all(lasts) && providers.is_renewed(signed.token, &signed.groups, now)
    }

    /// Whether it is still a caller, with the token with which its request began. Its roles may have changed.
    pub(crate) fn is_known_among(&self, callers: &Callers) -> bool {
        match &self.roles {
            Roles::None | Roles::All | Roles::BeforeGrants => false,
            Roles::Granted(agent, before) => callers
                .get(agent)
                .is_some_and(|access| before.token.is_none() || access.token == before.token),
            Roles::SignedIn(signed) => signed.agents.iter().any(|agent| callers.contains_key(agent)),
        }
    }

    /// Whether it still has the roles and the token with which its request began.
    pub(crate) fn is_among(&self, callers: &Callers) -> bool {
        let keeps =
            |agent: &Hash, before: &CallerAccess| callers.get(agent).is_some_and(|now| now.includes(before));
        match &self.roles {
            Roles::None | Roles::All => true,
            Roles::BeforeGrants => callers.is_empty(),
            Roles::Granted(agent, before) => self.is_known_among(callers) && keeps(agent, before),
            Roles::SignedIn(signed) if signed.is_from(callers) => true,
            Roles::SignedIn(signed) => {
                let is_kept = |agent: &Hash| signed.callers.get(agent).is_some_and(|then| keeps(agent, then));
                signed.agents.iter().all(is_kept)
            }
        }
    }

    fn access(&self) -> Option<&CallerAccess> {
        match &self.roles {
            Roles::None | Roles::All | Roles::BeforeGrants => None,
            Roles::Granted(_, access) | Roles::SignedIn(SignedIn { access, .. }) => Some(access),
        }
    }

    /// Whether it has all roles, or its grants pass a test.
    fn has(&self, test: impl FnOnce(&CallerAccess) -> bool) -> bool {
        matches!(self.roles, Roles::All | Roles::BeforeGrants) || self.access().is_some_and(test)
    }
}

impl SignedIn {
    /// Whether access has not changed since. Then a lookup is checked in constant time, however many groups its caller has.
    fn is_from(&self, callers: &Callers) -> bool {
        std::ptr::eq(Arc::as_ptr(&self.callers), callers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(role: AccessRole, project: &str) -> CallerAccess {
        CallerAccess {
            projects: [(Name::new(project).expect("a name"), role)].into(),
            token: Some(Hash::of(b"token")),
            ..CallerAccess::without_roles(Hash::of(b"ann"), TimestampUs(1))
        }
    }

    #[test]
    fn the_first_grant_ends_the_access_of_those_admitted_before() {
        let callers: Callers = [(Hash::of(b"ann"), access(AccessRole::Operate, "p"))].into();
        let early = Caller::before_grants(Principal("ann".into()));
        assert!(early.can_lose_access() && early.meets_everywhere(Need::Role(AccessRole::Operate)));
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

    #[test]
    fn a_signed_token_has_the_unexpired_grants_of_its_user_and_groups() {
        let agent = |name: &str| Hash::of(name.as_bytes());
        let until = |end, project: &str| CallerAccess { expires: end, ..access(AccessRole::Read, project) };
        let callers = Arc::new(Callers::from([
            (agent("user:c:ann"), until(None, "own")),
            (agent("group:c:brief"), until(Some(TimestampUs(50)), "brief")),
            (agent("group:c:over"), until(Some(TimestampUs(10)), "over")),
            (agent("group:c:other"), until(None, "other")),
        ]));
        let groups = ["group:c:brief", "group:c:over", "group:c:unknown"].map(str::to_owned).into();
        let identity = Identity { user: "user:c:ann".into(), groups, expires: TimestampUs(100) };
        let at = |now| {
            Caller::signed_in(agent("token"), &identity, &callers, |name| Some(agent(name)), TimestampUs(now))
        };
        let readable = |caller: &Caller| {
            let reads = |project: &str| caller.has_in(AccessRole::Read, &Name::new(project).expect("a name"));
            ["own", "brief", "over", "other"].map(reads)
        };
        let (early, late) = (at(10), at(50));
        assert_eq!(
            (readable(&early), readable(&late)),
            ([true, true, false, false], [true, false, false, false])
        );
        assert_eq!(early.groups(), ["group:c:brief"]);
        assert!(late.groups().is_empty());

        let mut changed = Callers::clone(&callers);
        for among in [&*callers, &changed] {
            assert_eq!([49, 50].map(|now| early.has_expired_among(among, TimestampUs(now))), [false, true]);
            assert_eq!([99, 100].map(|now| late.has_expired_among(among, TimestampUs(now))), [false, true]);
            assert!(early.is_among(among));
        }
        changed.remove(&agent("group:c:brief"));
        assert!(!early.is_among(&changed) && early.is_known_among(&changed) && late.is_among(&changed));
    }
}
