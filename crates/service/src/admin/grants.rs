//! Who may do what.

use lineate_ledger::Commitment;
use lineate_node::AccessGrant;
use lineate_proto::v1::{
    Caller, CallerListing, GrantAccessReply, GrantAccessRequest, RevokeAccessReply, RevokeAccessRequest,
    RevokeRoleReply, RevokeRoleRequest,
};
use lineate_state::access::CallerAccess;
use lineate_types::{AccessRole, Hash, Name, Principal};

use crate::{App, Error, Result, blocking, messages::parse};

/// Gives a caller a role.
///
/// # Errors
/// The role, a project or the hash of the token is invalid.
pub async fn grant(app: &App, request: GrantAccessRequest) -> Result<GrantAccessReply> {
    let requester = parse::requester(app.principal(), request.position)?;
    let role: AccessRole = request.role.parse().map_err(Error::Invalid)?;
    let token = match &request.token_hash[..] {
        [] => None,
        bytes => Some(Hash::from_bytes(bytes.try_into().map_err(|_| {
            Error::Invalid(format!("the hash of a token must have 32 bytes, not {}", bytes.len()))
        })?)),
    };
    let grant = AccessGrant {
        caller: Principal(request.caller.clone()),
        role,
        projects: request.projects.iter().map(|name| project(name)).collect::<Result<_>>()?,
        token,
        replaces_token: request.replace_token,
        expires: parse::time(request.expires_us),
    };
    app.node().access().grant_access(requester, grant).await?;
    let has_new_token =
        token.is_some() && app.node().access().callers().values().any(|access| access.token == token);
    let app = app.clone();
    let callers = blocking(move || Ok(listed(&app))).await?;
    let caller = callers.into_iter().find(|caller| caller.name == request.caller);
    Ok(GrantAccessReply { caller, has_new_token })
}

/// All callers that were granted access.
///
/// # Errors
/// The process cannot start a thread.
pub async fn list(app: App) -> Result<CallerListing> {
    let callers = blocking(move || Ok(listed(&app))).await?;
    Ok(CallerListing { callers })
}

/// Takes all roles from a caller.
///
/// # Errors
/// It has none, or is needed to operate the store.
pub async fn revoke(app: &App, request: RevokeAccessRequest) -> Result<RevokeAccessReply> {
    let RevokeAccessRequest { caller, position } = request;
    let requester = parse::requester(app.principal(), position)?;
    app.node().access().revoke_access(requester, Principal(caller)).await?;
    Ok(RevokeAccessReply {})
}

/// Takes the role for one project from a caller. Internal.
///
/// # Errors
/// It has none, or a node runs a release that cannot do this.
#[doc(hidden)]
pub async fn revoke_role(app: &App, request: RevokeRoleRequest) -> Result<RevokeRoleReply> {
    let requester = parse::requester(app.principal(), request.position)?;
    let (caller, project) = (Principal(request.caller.clone()), project(&request.project)?);
    app.node().access().revoke_role(requester, caller, project).await?;
    let callers = list(app.clone()).await?.callers;
    Ok(RevokeRoleReply { caller: callers.into_iter().find(|caller| caller.name == request.caller) })
}

fn project(name: &str) -> Result<Name> {
    Name::new(name).map_err(|cause| Error::Invalid(format!("project {cause}")))
}

/// All callers, by name. Reads erasable texts from disk, so it must run on a blocking thread.
fn listed(app: &App) -> Vec<Caller> {
    let callers = app.node().access().callers();
    let mut listed: Vec<Caller> =
        callers.iter().map(|(agent, access)| message(app, *agent, access)).collect();
    listed.sort_by(|one, next| one.name.cmp(&next.name));
    listed
}

fn message(app: &App, agent: Hash, access: &CallerAccess) -> Caller {
    let CallerAccess { everywhere, projects, token, expires, granted_by, granted_at } = access;
    Caller {
        name: app.node().texts().text(Commitment(agent)).unwrap_or_default(),
        role: everywhere.map(|role| role.to_string()).unwrap_or_default(),
        projects: projects.iter().map(|(project, role)| (project.to_string(), role.to_string())).collect(),
        has_token: token.is_some(),
        expires_us: expires.map(|time| time.0),
        granted_by: app.node().texts().shown_text(Commitment(*granted_by)),
        granted_at_us: granted_at.0,
    }
}
