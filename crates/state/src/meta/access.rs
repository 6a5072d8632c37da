//! Changes what callers may do, and which projects are governed. From level 12 on, each change is recorded before it takes effect.

use std::sync::Arc;

use lineate_ledger::{
    Record,
    record::{Access, AccessAction, ScopedRole},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{AccessRole, GrantedRole, Hash, Name, TimestampUs, limits};

use super::{Meta, layout, ledger::ledger_state::erasable};
use crate::{
    Error, Position, Result,
    access::{
        AccessChange, CallerAccess, Callers, Governed, GovernedProjects, Grant, RoleGrant, check_services,
    },
    codec,
    command::Reply,
    level::Level,
};

const DAY_US: i64 = 86_400_000_000;

/// When and by whom access is changed.
#[derive(Clone, Copy)]
struct Origin {
    commit_time: TimestampUs,
    /// The real time of the commit.
    now: TimestampUs,
    agent: Hash,
}

impl Origin {
    fn record(self, action: AccessAction) -> Access {
        Access::new(action, self.commit_time, erasable(self.agent))
    }

    fn record_of(self, action: AccessAction, caller: Hash, roles: Vec<ScopedRole>) -> Access {
        Access { caller: Some(erasable(caller)), roles, ..self.record(action) }
    }
}

impl Meta {
    /// What callers may do. Each change makes a new allocation, so pointers can be compared.
    pub fn callers(&self) -> &Arc<Callers> {
        &self.callers
    }

    /// The governed projects. Each change makes a new allocation, so pointers can be compared.
    pub fn governed(&self) -> &Arc<GovernedProjects> {
        &self.governed
    }

    /// Changes what a caller may do, or how a project is governed. There is always one caller left that may do this.
    pub(crate) fn change_access(
        &mut self,
        at: Position,
        agent: Hash,
        change: AccessChange,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let now = self.clock_corrections().time_of(at.commit_time);
        let origin = Origin { commit_time: at.commit_time, now, agent };
        match change {
            AccessChange::Grant(Grant { caller, role, projects, token, replaces_token, expires }) => {
                let role = GrantedRole::Ordered(role);
                let grant = RoleGrant { role, projects, services: [].into(), token, replaces_token, expires };
                self.grant(origin, caller, false, &grant, batch)?;
            }
            AccessChange::GrantRole { caller, signed_in, grant } => {
                self.check_level(Level::GOVERNANCE, "granting `serve` or `audit`, or to users and groups,")?;
                if grant.role.is_for_store() {
                    self.check_level(Level::SHARES, "granting `backup` or `metrics`")?;
                }
                grant.check(signed_in)?;
                self.grant(origin, caller, signed_in, &grant, batch)?;
            }
            AccessChange::Revoke { caller } => {
                self.check_revocation(&caller)?;
                let lost = self.caller(&caller)?.roles();
                self.record_access(origin.record_of(AccessAction::Revoke, caller, lost), batch)?;
                batch.delete(layout::caller(&caller));
                Arc::make_mut(&mut self.callers).remove(&caller);
            }
            AccessChange::RevokeRole { caller, project } => {
                self.revoke_roles(origin, caller, &project, batch)?
            }
            AccessChange::NameReader { reader, project } => {
                self.check_level(Level::GOVERNANCE, "recording a reader")?;
                if !self.ledger.graph().contains(reader) {
                    let record = Origin { agent: reader, ..origin }.record(AccessAction::Reader);
                    self.record_access(Access { governed: Some(project), ..record }, batch)?;
                }
            }
            AccessChange::Govern { project, keep_us } => self.govern(origin, project, keep_us, batch)?,
            AccessChange::Share(change) => self.share(origin.record(AccessAction::Share), change, batch)?,
            AccessChange::Unshare(change) => {
                self.unshare(origin.record(AccessAction::Unshare), change, batch)?;
            }
        }
        Ok(Reply::Done)
    }

    /// Records the roles that callers have when the store reaches level 12.
    pub(super) fn record_existing_access(&mut self, at: Position, batch: &mut KvBatch) -> Result<()> {
        for (caller, access) in self.callers.iter() {
            let record = Access {
                caller: Some(erasable(*caller)),
                roles: access.roles(),
                expires: access.expires,
                granted_at: Some(access.granted_at),
                ..Access::new(AccessAction::Existing, at.commit_time, erasable(access.granted_by))
            };
            self.ledger.append(&Record::Access(record), at.commit_time, batch)?;
        }
        Ok(())
    }

    fn grant(
        &mut self,
        origin: Origin,
        caller: Hash,
        signed_in: bool,
        grant: &RoleGrant,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let access = self.granted(origin, caller, signed_in, grant)?;
        // A new token or expiry affects all roles of the caller, so the auditors of its other projects must see it, too.
        let is_renewed =
            |before: &CallerAccess| (before.token, before.expires) != (access.token, access.expires);
        let roles = match self.callers.get(&caller).is_some_and(is_renewed) {
            true => access.roles(),
            false => grant.alone(origin.agent, origin.now).roles(),
        };
        let record =
            Access { expires: access.expires, ..origin.record_of(AccessAction::Grant, caller, roles) };
        self.record_access(record, batch)?;
        self.store_caller(caller, access, batch);
        Ok(())
    }

    /// What a caller may do after a grant. Access that has expired counts as none.
    fn granted(
        &self,
        origin: Origin,
        caller: Hash,
        signed_in: bool,
        grant: &RoleGrant,
    ) -> Result<CallerAccess> {
        let Origin { now, agent, .. } = origin;
        let RoleGrant { role, token, replaces_token, expires, .. } = *grant;
        if self.callers.is_empty() && signed_in {
            return Err(Error::Invalid(
                "the first access must be that of an operator with a token or a certificate, who does not depend on an identity \
                 provider; run `lineate access grant admin --role operate` first"
                    .into(),
            ));
        }
        if self.callers.is_empty()
            && (role.ordered() != Some(AccessRole::Operate) || !grant.projects.is_empty())
        {
            return Err(Error::Invalid(
                "the first access must be that of an operator (`--role operate`, for all projects), or no caller could grant any \
                 more"
                    .into(),
            ));
        }
        if expires.is_some_and(|expires| expires <= now) {
            return Err(Error::Invalid("the access would have expired already".into()));
        }
        let known = self.callers.get(&caller).filter(|access| !access.has_expired(now));
        if known.is_some_and(|known| known.is_signed_in() != signed_in) {
            return Err(Error::Conflict(
                "a caller with a token or a certificate cannot share its name with a user or group of an identity provider; revoke \
                 the access of this name first"
                    .into(),
            ));
        }
        if !self.callers.contains_key(&caller) && self.callers.len() >= limits::CALLERS {
            return Err(Error::ResourceExhausted(format!("there are {} callers already", limits::CALLERS)));
        }
        let mut has_token = self.callers.iter().filter(|(other, _)| **other != caller);
        if token.is_some() && has_token.any(|(_, other)| other.token == token) {
            return Err(Error::Conflict("another caller has this token; make a new one".into()));
        }
        let mut access = known.cloned().unwrap_or_else(|| CallerAccess::without_roles(agent, now));
        access.add_roles(&grant.alone(agent, now));
        if access.projects.len().max(access.audited().count()) > limits::CALLER_PROJECTS {
            let most = limits::CALLER_PROJECTS;
            return Err(Error::ResourceExhausted(format!(
                "a caller can have access to {most} projects, or to all of them"
            )));
        }
        check_services(access.served().count())?;
        if replaces_token || access.token.is_none() {
            access.token = token.or(access.token);
        }
        let (expires, signed_in) = (expires.or(access.expires), signed_in.then_some(true));
        let access = CallerAccess { expires, granted_by: agent, granted_at: now, signed_in, ..access };
        if !access.may_always_grant() && !self.may_others_always_grant(&caller) {
            return Err(Error::Conflict(
                "when this access ends, no caller could grant any more; first make one an operator of all projects whose access does \
                 not end (`--role operate` without `--expires`)"
                    .into(),
            ));
        }
        Ok(access)
    }

    /// Revokes the roles of a caller for a project. Only a role for all projects allows granting, so no operator is lost.
    fn revoke_roles(
        &mut self,
        origin: Origin,
        caller: Hash,
        project: &Name,
        batch: &mut KvBatch,
    ) -> Result<()> {
        self.check_level(Level::REMAINING_ROWS, "revoking the role for one project")?;
        let mut access = self.caller(&caller)?.clone();
        let (lost, kept): (Vec<ScopedRole>, Vec<ScopedRole>) =
            access.roles().into_iter().partition(|scoped| scoped.project.as_ref() == Some(project));
        if lost.is_empty() {
            let everywhere =
                kept.iter().find(|scoped| scoped.project.is_none() && !scoped.role.is_for_store());
            return Err(match everywhere {
                Some(ScopedRole { role, .. }) => Error::Conflict(format!(
                    "the caller has the role {role} for all projects, and `{project}` cannot be left out of it; revoke all its \
                     access, and grant it the other projects"
                )),
                None => Error::NotFound {
                    what: "role in the project".into(),
                    name: project.to_string(),
                    hint: "; `lineate access list` shows the roles of the caller".into(),
                },
            });
        }
        self.record_access(origin.record_of(AccessAction::Revoke, caller, lost), batch)?;
        access.remove_roles_in(project);
        let access = CallerAccess { granted_by: origin.agent, granted_at: origin.now, ..access };
        self.store_caller(caller, access, batch);
        Ok(())
    }

    /// Governs a project, or ends that. Nothing is recorded if it is governed in this way already.
    fn govern(
        &mut self,
        origin: Origin,
        project: Name,
        keep_us: Option<i64>,
        batch: &mut KvBatch,
    ) -> Result<()> {
        self.check_level(Level::GOVERNANCE, "governing a project")?;
        let most = limits::KEPT_READS_DAYS;
        if keep_us.is_some_and(|keep_us| !(1..=most * DAY_US).contains(&keep_us)) {
            return Err(Error::Invalid(format!(
                "reads must be kept for more than 0 and at most {most} days, such as `--keep 400d`"
            )));
        }
        let before = self.governed.get(&project).copied();
        if before.is_none() && keep_us.is_none() {
            return Err(Error::NotFound {
                what: "governed project".into(),
                name: project.to_string(),
                hint: "; `lineate access list` shows the governed projects".into(),
            });
        }
        if before.map(|before| before.keep_us) == keep_us {
            return Ok(());
        }
        let record =
            Access { governed: Some(project.clone()), keep_us, ..origin.record(AccessAction::Govern) };
        self.record_access(record, batch)?;
        if let Some(keep_us) = keep_us {
            let governed = Governed { keep_us, since: before.map_or(origin.now, |before| before.since) };
            batch.put(layout::governed(&project), codec::encode(&(&project, governed)));
            Arc::make_mut(&mut self.governed).insert(project, governed);
            // Definitions that are on their way were not judged by the rules of governed projects.
            self.catalog.outdate_plans();
            self.put_catalog(batch);
        } else {
            batch.delete(layout::governed(&project));
            Arc::make_mut(&mut self.governed).remove(&project);
        }
        Ok(())
    }

    /// Records a change, unless the store is below level 12.
    fn record_access(&mut self, access: Access, batch: &mut KvBatch) -> Result<()> {
        if self.level() >= Level::GOVERNANCE {
            let commit_time = access.commit_time;
            self.ledger.append(&Record::Access(access), commit_time, batch)?;
        }
        Ok(())
    }

    fn store_caller(&mut self, caller: Hash, access: CallerAccess, batch: &mut KvBatch) {
        batch.put(layout::caller(&caller), codec::encode(&access));
        Arc::make_mut(&mut self.callers).insert(caller, access);
    }

    fn caller(&self, caller: &Hash) -> Result<&CallerAccess> {
        let unknown =
            || Error::NotFound { what: "caller".into(), name: caller.to_string(), hint: String::new() };
        self.callers.get(caller).ok_or_else(unknown)
    }

    fn may_others_always_grant(&self, caller: &Hash) -> bool {
        self.callers.iter().any(|(other, access)| other != caller && access.may_always_grant())
    }

    fn check_revocation(&self, caller: &Hash) -> Result<()> {
        self.caller(caller)?;
        let is_signed_in_operator =
            |access: &CallerAccess| access.is_signed_in() && access.everywhere == Some(AccessRole::Operate);
        match self.may_others_always_grant(caller) {
            true => Ok(()),
            false if self.callers.values().any(is_signed_in_operator) => Err(Error::Conflict(
                "without this caller, no caller could grant any more while the identity provider is down; first make another one with \
                 a token or a certificate an operator of all projects whose access does not end"
                    .into(),
            )),
            false => Err(Error::Conflict(
                "without this caller, no caller could grant any more; first make another one an operator of all projects whose access \
                 does not end"
                    .into(),
            )),
        }
    }
}
