//! What callers may do. A caller is its agent here, so that no name is in the state.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::record::ScopedRole;
use lineate_types::{AccessRole, GrantedRole, Hash, Name, TimestampUs, limits};
use minicbor::{Decode, Encode};

use crate::{Error, Result};

/// All callers that have access, by their agents. There are none until access is granted for the first time. From then on, one of them
/// may always grant access ([`CallerAccess::may_always_grant`]).
pub type Callers = BTreeMap<Hash, CallerAccess>;

/// The projects whose reads are recorded.
pub type GovernedProjects = BTreeMap<Name, Governed>;

/// How a project is governed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Governed {
    /// How long its reads are kept. It is positive.
    #[n(0)]
    pub keep_us: i64,
    /// Since when it has been governed without a break. Changing `keep_us` does not change this.
    #[n(1)]
    pub since: TimestampUs,
}

/// The projects in which a caller was granted the role `audit`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Audits {
    /// Whether it audits all projects, also those that are defined later.
    #[n(0)]
    pub everywhere: bool,
    /// Single projects.
    #[n(1)]
    pub projects: BTreeSet<Name>,
}

/// What a caller may do. The fields since level 12 are `None` instead of empty, so that a caller without them keeps its bytes.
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
    /// Where it has the role `audit`. Since level 12.
    #[n(6)]
    pub audit: Option<Audits>,
    /// The services for which it has the role `serve`, by project. Since level 12.
    #[n(7)]
    pub serve: Option<BTreeMap<Name, BTreeSet<Name>>>,
    /// `Some(true)` for a user or group of an identity provider ([`Self::is_signed_in`]). Since level 12.
    #[n(8)]
    pub signed_in: Option<bool>,
    /// `Some(true)` if it was granted the role `backup`. Since level 17.
    #[n(9)]
    pub backup: Option<bool>,
    /// `Some(true)` if it was granted the role `metrics`. Since level 17.
    #[n(10)]
    pub metrics: Option<bool>,
}

impl CallerAccess {
    /// A caller without roles, token and expiry.
    pub const fn without_roles(granted_by: Hash, granted_at: TimestampUs) -> Self {
        Self {
            everywhere: None,
            projects: BTreeMap::new(),
            token: None,
            expires: None,
            granted_by,
            granted_at,
            audit: None,
            serve: None,
            signed_in: None,
            backup: None,
            metrics: None,
        }
    }

    /// The ordered role in a project. Other roles do not count.
    pub fn role_in(&self, project: &Name) -> Option<AccessRole> {
        self.everywhere.max(self.projects.get(project).copied())
    }

    /// The greatest ordered role in any project.
    pub fn greatest_role(&self) -> Option<AccessRole> {
        self.everywhere.max(self.projects.values().max().copied())
    }

    /// Whether it has the role `audit` or `operate` in a project.
    pub fn audits_in(&self, project: &Name) -> bool {
        self.role_in(project) == Some(AccessRole::Operate)
            || self.audit.as_ref().is_some_and(|audit| audit.everywhere || audit.projects.contains(project))
    }

    /// Whether it has the role `audit` or `operate` in some project.
    pub fn audits_anywhere(&self) -> bool {
        self.audits_everywhere()
            || self.audited().next().is_some()
            || self.greatest_role() == Some(AccessRole::Operate)
    }

    /// Whether it has the role `audit` or `operate` for all projects.
    pub fn audits_everywhere(&self) -> bool {
        self.everywhere == Some(AccessRole::Operate)
            || self.audit.as_ref().is_some_and(|audit| audit.everywhere)
    }

    /// The single projects for which it was granted `audit`.
    pub fn audited(&self) -> impl Iterator<Item = &Name> {
        self.audit.iter().flat_map(|audit| &audit.projects)
    }

    /// Whether it has the role `serve` for a service, or `operate` in its project.
    pub fn serves(&self, project: &Name, service: &Name) -> bool {
        self.services_in(project).is_some_and(|services| services.contains(service))
            || self.role_in(project) == Some(AccessRole::Operate)
    }

    /// Whether it has the role `serve` for some service of a project, or `operate` in the project.
    pub fn serves_in(&self, project: &Name) -> bool {
        self.services_in(project).is_some() || self.role_in(project) == Some(AccessRole::Operate)
    }

    /// Whether it has the role `serve` or `operate` in some project.
    pub fn serves_anywhere(&self) -> bool {
        self.served().next().is_some() || self.greatest_role() == Some(AccessRole::Operate)
    }

    /// The project and the name of each service for which it was granted `serve`.
    pub fn served(&self) -> impl Iterator<Item = (&Name, &Name)> {
        let projects = self.serve.iter().flatten();
        projects.flat_map(|(project, services)| services.iter().map(move |service| (project, service)))
    }

    /// Whether it has the role `backup`, or `operate` for all projects.
    pub fn backs_up(&self) -> bool {
        self.backup == Some(true) || self.everywhere == Some(AccessRole::Operate)
    }

    /// Whether it has the role `metrics`, or may read some project.
    pub fn scrapes(&self) -> bool {
        self.metrics == Some(true) || self.greatest_role().is_some() || self.audits_anywhere()
    }

    /// The roles as they were granted: first those for all projects, then by project. In each place, the ordered role comes first.
    pub fn roles(&self) -> Vec<ScopedRole> {
        let scoped = |role, project: Option<&Name>| ScopedRole {
            role,
            project: project.cloned(),
            services: Vec::new(),
        };
        let mut roles = Vec::new();
        roles.extend(self.everywhere.map(|role| scoped(GrantedRole::Ordered(role), None)));
        roles.extend(
            self.projects.iter().map(|(project, role)| scoped(GrantedRole::Ordered(*role), Some(project))),
        );
        if self.audit.as_ref().is_some_and(|audit| audit.everywhere) {
            roles.push(scoped(GrantedRole::Audit, None));
        }
        roles.extend(self.audited().map(|project| scoped(GrantedRole::Audit, Some(project))));
        roles.extend(self.serve.iter().flatten().map(|(project, services)| ScopedRole {
            services: services.iter().cloned().collect(),
            ..scoped(GrantedRole::Serve, Some(project))
        }));
        for (role, granted) in [(GrantedRole::Backup, self.backup), (GrantedRole::Metrics, self.metrics)] {
            if granted == Some(true) {
                roles.push(scoped(role, None));
            }
        }
        roles.sort_by(|one, next| one.project.cmp(&next.project));
        roles
    }

    /// Whether it has every role of another caller.
    pub fn includes(&self, other: &Self) -> bool {
        self.everywhere >= other.everywhere
            && other.projects.iter().all(|(project, role)| self.role_in(project) >= Some(*role))
            && (self.audits_everywhere() || !other.audits_everywhere())
            && other.audited().all(|project| self.audits_in(project))
            && other.served().all(|(project, service)| self.serves(project, service))
            && (self.backs_up() || !other.backs_up())
            && (self.scrapes() || !other.scrapes())
    }

    /// Adds the roles of another caller. Its token and its expiry are ignored.
    pub fn add_roles(&mut self, other: &Self) {
        self.everywhere = self.everywhere.max(other.everywhere);
        self.backup = self.backup.max(other.backup);
        self.metrics = self.metrics.max(other.metrics);
        for (project, role) in &other.projects {
            let known = self.projects.entry(project.clone()).or_insert(*role);
            *known = (*known).max(*role);
        }
        if let Some(added) = &other.audit {
            let audit = self.audit.get_or_insert_default();
            audit.everywhere |= added.everywhere;
            audit.projects.extend(added.projects.iter().cloned());
        }
        for (project, service) in other.served() {
            self.serve.get_or_insert_default().entry(project.clone()).or_default().insert(service.clone());
        }
    }

    /// Whether this is the access of `user:PROVIDER:SUB` or `group:PROVIDER:GROUP`. Only a signed token of that provider has it: it has no
    /// token of its own, and matches no certificate.
    pub fn is_signed_in(&self) -> bool {
        self.signed_in == Some(true)
    }

    /// Whether the access has ended.
    pub fn has_expired(&self, now: TimestampUs) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// Whether the caller may change what others may do, and its access neither ends by itself nor depends on an identity provider.
    pub fn may_always_grant(&self) -> bool {
        self.everywhere == Some(AccessRole::Operate) && self.expires.is_none() && !self.is_signed_in()
    }

    /// Removes all roles that were granted for one project.
    pub(crate) fn remove_roles_in(&mut self, project: &Name) {
        self.projects.remove(project);
        if let Some(audit) = &mut self.audit {
            audit.projects.remove(project);
        }
        if let Some(serve) = &mut self.serve {
            serve.remove(project);
        }
        self.audit.take_if(|audit| !audit.everywhere && audit.projects.is_empty());
        self.serve.take_if(|serve| serve.is_empty());
    }

    fn services_in(&self, project: &Name) -> Option<&BTreeSet<Name>> {
        self.serve.as_ref()?.get(project)
    }
}

/// A change of what a caller may do, or of how a project is governed.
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
    /// The caller loses the roles that it was granted for one project. It keeps its other roles and its token. Since level 8.
    #[n(2)]
    RevokeRole {
        /// The agent of the caller.
        #[n(0)]
        caller: Hash,
        /// The project.
        #[n(1)]
        project: Name,
    },
    /// The caller gets an additional role of any kind. Since level 12.
    #[n(3)]
    GrantRole {
        /// The agent of the caller.
        #[n(0)]
        caller: Hash,
        /// Whether it is a user or group of an identity provider.
        #[n(1)]
        signed_in: bool,
        /// The role.
        #[n(2)]
        grant: RoleGrant,
    },
    /// A project is governed from now on, or no longer. Since level 12.
    #[n(4)]
    Govern {
        /// The project. It need not be defined yet.
        #[n(0)]
        project: Name,
        /// How long its reads are kept. `None` ends the governing.
        #[n(1)]
        keep_us: Option<i64>,
    },
    /// A caller has read a governed project. Unless the ledger names it, it gets a record, so that its name can be erased. Since level 12.
    #[n(5)]
    NameReader {
        /// The agent of the caller.
        #[n(0)]
        reader: Hash,
        /// The project.
        #[n(1)]
        project: Name,
    },
    /// The services of another project may select some more features of a view. Since level 17.
    #[n(6)]
    Share(#[n(0)] ShareChange),
    /// They may no longer select some features, or any if none is named. Since level 17.
    #[n(7)]
    Unshare(#[n(0)] ShareChange),
}

/// Features of a view that another project gets or loses.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ShareChange {
    /// The project of the view.
    #[n(0)]
    pub project: Name,
    /// The view.
    #[n(1)]
    pub view: Name,
    /// The other project. It need not be defined yet.
    #[n(2)]
    pub with: Name,
    /// The features, by their newest names.
    #[n(3)]
    pub features: BTreeSet<Name>,
}

/// An ordered role to grant.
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

/// A role of any kind to grant.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RoleGrant {
    /// The role.
    #[n(0)]
    pub role: GrantedRole,
    /// The projects. None means all, also those that are defined later. The role `serve` needs one; `backup` and `metrics` take none.
    #[n(1)]
    pub projects: BTreeSet<Name>,
    /// The services in these projects, for the role `serve` only.
    #[n(2)]
    pub services: BTreeSet<Name>,
    /// As [`Grant::token`].
    #[n(3)]
    pub token: Option<Hash>,
    /// As [`Grant::replaces_token`].
    #[n(4)]
    pub replaces_token: bool,
    /// As [`Grant::expires`].
    #[n(5)]
    pub expires: Option<TimestampUs>,
}

impl RoleGrant {
    /// Checks what does not depend on the state. `signed_in` says whether the caller is a user or group of an identity provider.
    ///
    /// # Errors
    /// The projects or services do not fit the role, there are too many, or such a caller would get a token.
    pub fn check(&self, signed_in: bool) -> Result<()> {
        let serves = self.role == GrantedRole::Serve;
        if serves && (self.projects.is_empty() || self.services.is_empty()) {
            return Err(Error::Invalid(
                "the role `serve` is for some services of a project; name them with `--project` and `--service`".into(),
            ));
        }
        if self.role.is_for_store() && !self.projects.is_empty() {
            return Err(Error::Invalid(format!(
                "the role `{}` is for the whole store; grant it without `--project` and LINEATE_PROJECT",
                self.role
            )));
        }
        if !serves && !self.services.is_empty() {
            return Err(Error::Invalid(format!(
                "the role `{}` is for whole projects; only `--role serve` takes `--service`",
                self.role
            )));
        }
        if signed_in && (self.token.is_some() || self.replaces_token) {
            return Err(Error::Invalid(
                "a user or group of an identity provider signs in there, and cannot get a token from the store".into(),
            ));
        }
        check_services(self.projects.len().saturating_mul(self.services.len()))
    }

    /// A caller that has only this role.
    pub(crate) fn alone(&self, granted_by: Hash, granted_at: TimestampUs) -> CallerAccess {
        let mut access = CallerAccess::without_roles(granted_by, granted_at);
        let (everywhere, projects) = (self.projects.is_empty(), self.projects.iter().cloned());
        match self.role {
            GrantedRole::Ordered(role) => {
                access.everywhere = everywhere.then_some(role);
                access.projects = projects.map(|project| (project, role)).collect();
            }
            GrantedRole::Audit => access.audit = Some(Audits { everywhere, projects: projects.collect() }),
            GrantedRole::Backup => access.backup = Some(true),
            GrantedRole::Metrics => access.metrics = Some(true),
            GrantedRole::Serve => {
                access.serve = Some(projects.map(|project| (project, self.services.clone())).collect());
            }
        }
        access
    }
}

/// Checks the number of services for which a caller has the role `serve`.
pub(crate) fn check_services(services: usize) -> Result<()> {
    let most = limits::CALLER_SERVICES;
    match services <= most {
        true => Ok(()),
        false => {
            Err(Error::ResourceExhausted(format!("a caller can have the role `serve` for {most} services")))
        }
    }
}
