//! Changes what callers may do.

use std::sync::Arc;

use lineate_storage::kv::KvBatch;
use lineate_types::{AccessRole, Hash, Name, TimestampUs, limits};

use super::{Meta, layout};
use crate::{
    Error, Position, Result,
    access::{AccessChange, CallerAccess, Callers, Grant},
    codec,
    command::Reply,
    level::Level,
};

impl Meta {
    /// What callers may do. Each change makes a new allocation, so pointers can be compared.
    pub fn callers(&self) -> &Arc<Callers> {
        &self.callers
    }

    /// Changes what a caller may do. There is always one left that may do this.
    pub(crate) fn change_access(
        &mut self,
        at: Position,
        agent: Hash,
        change: AccessChange,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let now = self.clock_corrections().time_of(at.commit_time);
        match change {
            AccessChange::Grant(grant) => {
                let caller = grant.caller;
                let access = self.granted(now, agent, grant)?;
                batch.put(layout::caller(&caller), codec::encode(&access));
                Arc::make_mut(&mut self.callers).insert(caller, access);
            }
            AccessChange::Revoke { caller } => {
                self.check_revocation(&caller)?;
                batch.delete(layout::caller(&caller));
                Arc::make_mut(&mut self.callers).remove(&caller);
            }
            AccessChange::RevokeRole { caller, project } => {
                let access = self.without_role(&caller, &project)?;
                let access = CallerAccess { granted_by: agent, granted_at: now, ..access };
                batch.put(layout::caller(&caller), codec::encode(&access));
                Arc::make_mut(&mut self.callers).insert(caller, access);
            }
        }
        Ok(Reply::Done)
    }

    /// What a caller may do after a grant. Access that has expired counts as none.
    fn granted(&self, now: TimestampUs, agent: Hash, grant: Grant) -> Result<CallerAccess> {
        let Grant { caller, role, projects, token, replaces_token, expires } = grant;
        if self.callers.is_empty() && (role != AccessRole::Operate || !projects.is_empty()) {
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
        if !self.callers.contains_key(&caller) && self.callers.len() >= limits::CALLERS {
            return Err(Error::ResourceExhausted(format!("there are {} callers already", limits::CALLERS)));
        }
        let mut has_token = self.callers.iter().filter(|(other, _)| **other != caller);
        if token.is_some() && has_token.any(|(_, other)| other.token == token) {
            return Err(Error::Conflict("another caller has this token; make a new one".into()));
        }
        let mut access = known.cloned().unwrap_or_else(|| CallerAccess {
            everywhere: None,
            projects: [].into(),
            token: None,
            expires: None,
            granted_by: agent,
            granted_at: now,
        });
        if projects.is_empty() {
            access.everywhere = access.everywhere.max(Some(role));
        }
        for project in projects {
            let known = access.projects.entry(project).or_insert(role);
            *known = role.max(*known);
        }
        if access.projects.len() > limits::CALLER_PROJECTS {
            let most = limits::CALLER_PROJECTS;
            return Err(Error::ResourceExhausted(format!(
                "a caller can have access to {most} projects, or to all of them"
            )));
        }
        if replaces_token || access.token.is_none() {
            access.token = token.or(access.token);
        }
        let expires = expires.or(access.expires);
        let access = CallerAccess { expires, granted_by: agent, granted_at: now, ..access };
        if !access.may_always_grant() && !self.may_others_always_grant(&caller) {
            return Err(Error::Conflict(
                "when this access ends, no caller could grant any more; first make one an operator of all projects whose access does \
                 not end (`--role operate` without `--expires`)"
                    .into(),
            ));
        }
        Ok(access)
    }

    /// What a caller may do without its role for a project. Only a role for all projects allows granting, so no operator is lost.
    fn without_role(&self, caller: &Hash, project: &Name) -> Result<CallerAccess> {
        self.check_level(Level::REMAINING_ROWS, "revoking the role for one project")?;
        let mut access = self.caller(caller)?.clone();
        match (access.projects.remove(project), access.everywhere) {
            (Some(_), _) => Ok(access),
            (None, Some(role)) => Err(Error::Conflict(format!(
                "the caller has the role {role} for all projects, and `{project}` cannot be left out of it; revoke all its access, \
                 and grant it the other projects"
            ))),
            (None, None) => Err(Error::NotFound {
                what: "role in the project".into(),
                name: project.to_string(),
                hint: "; `lineate access list` shows the roles of the caller".into(),
            }),
        }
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
        match self.may_others_always_grant(caller) {
            true => Ok(()),
            false => Err(Error::Conflict(
                "without this caller, no caller could grant any more; first make another one an operator of all projects whose access \
                 does not end"
                    .into(),
            )),
        }
    }
}
