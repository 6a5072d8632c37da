//! Changes what callers may do. The state knows a caller by its agent; here it has a name.

use std::collections::BTreeSet;

use lineate_ledger::Commitment;
use lineate_replica::{Replica, system};
use lineate_state::{
    access::{AccessChange, Grant, RoleGrant},
    command::{Command, Reply},
};
use lineate_types::{
    AccessRole, GrantedRole, Hash, Name, Principal, Requester, TimestampUs, is_signed_in_name, limits,
};
use uuid::Uuid;

use crate::{Error, Result};

/// A role to grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessGrant {
    /// The name of the caller.
    pub caller: Principal,
    /// The role.
    pub role: AccessRole,
    /// The projects. None means all, also those that are defined later.
    pub projects: BTreeSet<Name>,
    /// The BLAKE3 hash of a token for the caller. It is ignored if the caller has one that is not replaced.
    pub token: Option<Hash>,
    /// Whether it replaces the earlier token.
    pub replaces_token: bool,
    /// When all access of the caller ends. None changes nothing, and means never for a new caller.
    pub expires: Option<TimestampUs>,
}

impl AccessGrant {
    /// Whether a caller with a token or a certificate can have this name: letters, digits and `.`, `_`, `-`, `@`. Other principals have other names.
    pub fn is_name(text: &str) -> bool {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
        let is_reserved = text == system().0 || text == "anonymous";
        (1..=limits::CALLER_NAME_BYTES).contains(&text.len()) && text.chars().all(is_allowed) && !is_reserved
    }
}

/// Grants an additional role to a caller.
///
/// # Errors
/// The name cannot be that of a caller, or the first grant is not that of an operator.
pub(crate) async fn grant(replica: &Replica, requester: &Requester, grant: AccessGrant) -> Result<()> {
    let AccessGrant { caller, role, projects, token, replaces_token, expires } = grant;
    let (role, services) = (GrantedRole::Ordered(role), BTreeSet::new());
    let grant = RoleGrant { role, projects, services, token, replaces_token, expires };
    grant_role(replica, requester, &caller, grant).await
}

/// Grants an additional role of any kind to a caller, which can be a user or group of an identity provider.
///
/// # Errors
/// Those of [`grant`].
pub(crate) async fn grant_role(
    replica: &Replica,
    requester: &Requester,
    caller: &Principal,
    grant: RoleGrant,
) -> Result<()> {
    let signed_in = is_signed_in_name(&caller.0);
    check_name(&caller.0)?;
    grant.check(signed_in)?;
    if is_repeated(replica, requester).await? {
        return Ok(());
    }
    let caller = replica.commands.agent(caller).await?;
    let granted = match grant.role.ordered().filter(|_| !signed_in) {
        Some(role) => {
            let RoleGrant { projects, token, replaces_token, expires, .. } = grant;
            AccessChange::Grant(Grant { caller, role, projects, token, replaces_token, expires })
        }
        None => AccessChange::GrantRole { caller, signed_in, grant },
    };
    change(replica, requester, granted).await
}

/// Governs a project and keeps its reads for some time. `None` ends that.
///
/// # Errors
/// The time is out of range, or there is nothing to end.
pub(crate) async fn govern(
    replica: &Replica,
    requester: &Requester,
    project: Name,
    keep_us: Option<i64>,
) -> Result<()> {
    if is_repeated(replica, requester).await? {
        return Ok(());
    }
    change(replica, requester, AccessChange::Govern { project, keep_us }).await
}

/// Shares features, or revokes them.
///
/// # Errors
/// There are no such features.
pub(crate) async fn change_share(
    replica: &Replica,
    requester: &Requester,
    wanted: AccessChange,
) -> Result<()> {
    if is_repeated(replica, requester).await? {
        return Ok(());
    }
    change(replica, requester, wanted).await
}

/// Revokes all roles and the token of a caller.
///
/// # Errors
/// It has none, or no caller could grant access any more.
pub(crate) async fn revoke(replica: &Replica, requester: &Requester, caller: &Principal) -> Result<()> {
    if is_repeated(replica, requester).await? {
        return Ok(());
    }
    let (reader, wanted) = (replica.clone(), caller.0.clone());
    let found = tokio::task::spawn_blocking(move || find(&reader, &wanted)).await??;
    change(replica, requester, AccessChange::Revoke { caller: found }).await
}

/// Revokes the roles of a caller for one project.
///
/// # Errors
/// It has none.
pub(crate) async fn revoke_role(
    replica: &Replica,
    requester: &Requester,
    caller: Principal,
    project: Name,
) -> Result<()> {
    if is_repeated(replica, requester).await? {
        return Ok(());
    }
    let reader = replica.clone();
    let caller = tokio::task::spawn_blocking(move || find(&reader, &caller.0)).await??;
    change(replica, requester, AccessChange::RevokeRole { caller, project }).await
}

/// Ends the access that a caller has in a restored store, because its name was erased later. One operator must always be left. If it was
/// the only one, an operator without a token takes its place, whose name no certificate has. So the store stays closed until a person who
/// can read its disk grants access.
///
/// # Errors
/// A write fails.
pub(super) async fn revoke_erased(replica: &Replica, erased: Hash) -> Result<()> {
    let requester = Requester::from(&system());
    let has_other_operator = {
        let callers = replica.meta().callers().clone();
        callers.iter().any(|(caller, access)| *caller != erased && access.may_always_grant())
    };
    if !has_other_operator {
        let substitute = Grant {
            caller: replica.commands.agent(&Principal(format!("restored:{}", Uuid::new_v4()))).await?,
            role: AccessRole::Operate,
            projects: BTreeSet::new(),
            token: None,
            replaces_token: false,
            expires: None,
        };
        change(replica, &requester, AccessChange::Grant(substitute)).await?;
    }
    change(replica, &requester, AccessChange::Revoke { caller: erased }).await
}

/// Checks that access can be granted to a name.
fn check_name(name: &str) -> Result<()> {
    if AccessGrant::is_name(name) {
        return Ok(());
    }
    if !is_signed_in_name(name) {
        return Err(Error::Invalid(format!(
            "`{name}` cannot be the name of a caller; use up to {} letters, digits and . _ - @",
            limits::CALLER_NAME_BYTES
        )));
    }
    // The provider chooses the last part. It can have colons, spaces and any letters.
    let has_parts = name.splitn(3, ':').filter(|part| !part.is_empty()).count() == 3;
    let most = limits::SIGNED_IN_NAME_BYTES;
    match has_parts && name.len() <= most && !name.chars().any(char::is_control) {
        true => Ok(()),
        false => Err(Error::Invalid(format!(
            "this cannot be the name of a user or group; write `user:PROVIDER:SUB` or `group:PROVIDER:GROUP`, with at most {most} bytes \
             and no control characters"
        ))),
    }
}

async fn is_repeated(replica: &Replica, requester: &Requester) -> Result<bool> {
    Ok(replica.answer_if_repeated(requester, |reply| *reply == Reply::Done).await?.is_some())
}

async fn change(replica: &Replica, requester: &Requester, change: AccessChange) -> Result<()> {
    let command = Command::ChangeAccess(change);
    replica.commands.propose(&requester.principal, requester.position, command).await.map(drop)
}

/// The agent of a caller. Names are erasable texts, so that this reads from disk.
fn find(replica: &Replica, wanted: &str) -> Result<Hash> {
    let callers = replica.meta().callers().clone();
    let names = callers.keys().map(|agent| (*agent, replica.text(Commitment(*agent))));
    let names: Vec<(Hash, String)> = names.filter_map(|(agent, name)| Some((agent, name?))).collect();
    match names.iter().find(|(_, name)| name == wanted) {
        Some((agent, _)) => Ok(*agent),
        None => {
            let near = Name::nearest(wanted, names.iter().map(|(_, name)| name.as_str()));
            let hint = near.map_or(String::new(), |near| format!("; did you mean `{near}`?"));
            Err(Error::NotFound(format!("`{wanted}` has no access{hint}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_caller_has_the_name_of_another_principal() {
        for good in ["ann", "ann@example.com", "node-1", "Build.Server_2"] {
            assert!(AccessGrant::is_name(good), "{good}");
        }
        for bad in ["", "system", "anonymous", "local:ann", "a b", "é", "*.example.com", &"a".repeat(129)] {
            assert!(!AccessGrant::is_name(bad), "{bad}");
        }
    }

    #[test]
    fn users_and_groups_name_their_provider_and_no_certificate_has_their_names() {
        for good in ["user:corp:auth0|17", "user:jobs:system:serviceaccount:a:b", "group:corp:/Prüfer Süd"]
        {
            assert!(check_name(good).is_ok() && !AccessGrant::is_name(good), "{good}");
        }
        for bad in ["user:ann", "user::ann", "group:corp:", "group:corp:a\nb", "team:corp:a"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
