//! Changes what callers may do. The state knows a caller by its agent; here it has a name.

use std::collections::BTreeSet;

use lineate_ledger::Commitment;
use lineate_replica::{Replica, system};
use lineate_state::{
    access::{AccessChange, Grant},
    command::{Command, Reply},
    level::Level,
};
use lineate_types::{AccessRole, Hash, Name, Principal, Requester, TimestampUs, limits};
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
    /// Whether a caller can have this name: letters, digits and `.`, `_`, `-`, `@`. Other principals have other names.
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
    if !AccessGrant::is_name(&caller.0) {
        return Err(Error::Invalid(format!(
            "`{caller}` cannot be the name of a caller; use up to {} letters, digits and . _ - @",
            limits::CALLER_NAME_BYTES
        )));
    }
    if is_repeated(replica, requester).await? {
        return Ok(());
    }
    let caller = replica.commands.agent(&caller).await?;
    change(
        replica,
        requester,
        AccessChange::Grant(Grant { caller, role, projects, token, replaces_token, expires }),
    )
    .await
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

/// Revokes the role of a caller for one project.
///
/// # Errors
/// It has none, or a node runs a release that cannot do this.
pub(crate) async fn revoke_role(
    replica: &Replica,
    requester: &Requester,
    caller: Principal,
    project: Name,
) -> Result<()> {
    replica.require_level(Level::REMAINING_ROWS).await?;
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
}
