//! Who may do what, and which projects are governed.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::Commitment;
use lineate_proto::v1::{
    Caller, CallerListing, CallerRole, GovernReply, GovernRequest, GovernedProject, GrantAccessReply,
    GrantAccessRequest, RevokeAccessReply, RevokeAccessRequest, RevokeRoleReply, RevokeRoleRequest,
};
use lineate_state::access::{CallerAccess, Governed, RoleGrant};
use lineate_types::{GrantedRole, Hash, Name, Principal};

use crate::{App, Error, Result, blocking, messages::parse};

/// Gives a caller a role.
///
/// # Errors
/// The role, a project, a service or the hash of the token is invalid.
pub async fn grant(app: &App, request: GrantAccessRequest) -> Result<GrantAccessReply> {
    let requester = parse::requester(app.principal(), request.position)?;
    let role: GrantedRole = request.role.parse().map_err(Error::Invalid)?;
    let token = match &request.token_hash[..] {
        [] => None,
        bytes => Some(Hash::from_bytes(bytes.try_into().map_err(|_| {
            Error::Invalid(format!("the hash of a token must have 32 bytes, not {}", bytes.len()))
        })?)),
    };
    let grant = RoleGrant {
        role,
        projects: request.projects.iter().map(|name| project(name)).collect::<Result<_>>()?,
        services: request.services.iter().map(|name| service(name)).collect::<Result<_>>()?,
        token,
        replaces_token: request.replace_token,
        expires: parse::time(request.expires_us),
    };
    app.node().access().grant_role(requester, Principal(request.caller.clone()), grant.clone()).await?;
    let undefined_services = undefined_services(app, &grant.projects, &grant.services);
    let has_new_token =
        token.is_some() && app.node().access().callers().values().any(|access| access.token == token);
    let app = app.clone();
    let callers = blocking(move || Ok(listed(&app))).await?;
    let caller = callers.into_iter().find(|caller| caller.name == request.caller);
    Ok(GrantAccessReply { caller, has_new_token, undefined_services })
}

/// All callers that were granted access, and the governed projects.
///
/// # Errors
/// The process cannot start a thread.
pub async fn list(app: App) -> Result<CallerListing> {
    let governed = app.node().access().governed();
    let governed = governed.iter().map(|(project, governed)| governed_message(project, *governed)).collect();
    let callers = blocking(move || Ok(listed(&app))).await?;
    Ok(CallerListing { callers, governed })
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

/// Takes the roles for one project from a caller.
///
/// # Errors
/// It has none.
pub async fn revoke_role(app: &App, request: RevokeRoleRequest) -> Result<RevokeRoleReply> {
    let requester = parse::requester(app.principal(), request.position)?;
    let (caller, project) = (Principal(request.caller.clone()), project(&request.project)?);
    app.node().access().revoke_role(requester, caller, project).await?;
    let callers = list(app.clone()).await?.callers;
    Ok(RevokeRoleReply { caller: callers.into_iter().find(|caller| caller.name == request.caller) })
}

/// Governs a project, or ends that.
///
/// # Errors
/// The request is invalid, or there is nothing to end.
pub async fn govern(app: &App, request: GovernRequest) -> Result<GovernReply> {
    let GovernRequest { project: name, keep_us, stop, position } = request;
    let (requester, project) = (parse::requester(app.principal(), position)?, project(&name)?);
    if stop == keep_us.is_some() {
        return Err(Error::Invalid("say either how long reads are kept (`--keep`), or `--stop`".into()));
    }
    if !stop {
        crate::catalog::governed::check_can_govern(app, &project)?;
    }
    app.node().access().govern(requester, project.clone(), keep_us).await?;
    let meta = app.node().meta().read();
    Ok(GovernReply {
        governed: meta.governed().get(&project).map(|governed| governed_message(&project, *governed)),
        is_defined: meta.catalog().projects().contains(&&project),
    })
}

fn service(name: &str) -> Result<Name> {
    Name::new(name)
        .map_err(|cause| Error::Invalid(format!("service {cause}; name it without its project and version")))
}

/// Those of some services in some projects that have no version, as `project/name`.
fn undefined_services(app: &App, projects: &BTreeSet<Name>, services: &BTreeSet<Name>) -> Vec<String> {
    let meta = app.node().meta().read();
    let all = projects.iter().flat_map(|project| services.iter().map(move |service| (project, service)));
    all.filter(|(project, service)| meta.catalog().service_versions(project, service).is_empty())
        .map(|(project, service)| format!("{project}/{service}"))
        .collect()
}

fn governed_message(project: &Name, governed: Governed) -> GovernedProject {
    GovernedProject { project: project.to_string(), keep_us: governed.keep_us, since_us: governed.since.0 }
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
    let roles = access.roles().into_iter().map(|scoped| CallerRole {
        role: scoped.role.to_string(),
        project: scoped.project.map(|project| project.to_string()).unwrap_or_default(),
        services: scoped.services.iter().map(Name::to_string).collect(),
    });
    let roles: Vec<CallerRole> = roles.collect();
    // `role` and `projects` have the first role of each place, also if that is `audit` or `serve`.
    let mut projects = BTreeMap::new();
    for CallerRole { role, project, .. } in &roles {
        projects.entry(project.clone()).or_insert_with(|| role.clone());
    }
    let role = projects.remove("").unwrap_or_default();
    Caller {
        name: app.node().texts().text(Commitment(agent)).unwrap_or_default(),
        role,
        projects,
        // A caller without a token counts as one with a certificate, which a signed-in caller is not.
        has_token: access.token.is_some() || access.is_signed_in(),
        expires_us: access.expires.map(|time| time.0),
        granted_by: app.node().texts().shown_text(Commitment(access.granted_by)),
        granted_at_us: access.granted_at.0,
        roles,
        signed_in: access.is_signed_in(),
    }
}
