//! `lineate access`.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use lineate_client::{
    Client, GrantToken, Granted, Token,
    v1::{Caller, CallerListing, CallerRole, GovernReply, GovernedProject},
};
use lineate_types::{AccessRole, DurationUs, GrantedRole, is_signed_in_name};
use serde_json::{Value, json};

use super::{Outcome, shares};
use crate::{
    error::Error,
    output::{
        Output, Page, Report, failure, number,
        table::{Side, Table},
    },
};

const GRANT_EXAMPLES: &str = "\
Examples:
  lineate access grant admin --role operate                    first: refuses all other callers
  lineate access grant trainer --role write --project flights --expires 90d
  lineate access grant scorer --role serve --project flights --service delays
  lineate access grant validator --role audit --project flights
  lineate access grant group:corp:analysts --project flights   signs in, and gets no token
  lineate access grant dashboard --project flights --certificate
  lineate access grant trainer --new-token                     the old one ends

Roles:
  read      look up features, and see definitions, training sets, models and lineage
  write     read; define, load and push, create training sets, record runs and models
  serve     only look up the present in some services, pull their models, log predictions
  audit     read; approve and evaluate, and see who was granted what and who read what
  backup    only back up the whole store, which reads all its data
  metrics   only scrape /metrics
  operate   all of these; erase and remove; in all projects also back up, grant, run the cluster

Without --project the role is for all projects. A caller keeps the roles that it has.";

const REVOKE_EXAMPLES: &str = "\
Examples:
  lineate access revoke trainer                  all roles and the token
  lineate access revoke trainer --only flights   it keeps its other roles and its token

--project and LINEATE_PROJECT are ignored: without --only, access ends in all projects.";

const GOVERN_EXAMPLES: &str = "\
Examples:
  lineate access govern credit --keep 400d
  lineate access govern credit --stop

Auditors find the reads of a governed project in the table system.reads. Withdrawing rows, replacing loads and shortening a retention \
need the role operate there, and the first row of a prediction id is the only one that enters the log. Later ones are held.";

/// Manage who may use the store, and for what
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Grant a role to a caller, and print its token
    #[command(after_help = GRANT_EXAMPLES)]
    Grant(Grant),
    /// List callers and their roles, and the governed projects
    List,
    /// Revoke all roles and the token of a caller immediately, or with --only its roles for one project
    #[command(after_help = REVOKE_EXAMPLES)]
    Revoke(Revoke),
    /// Record the reads of a project, and keep its writers from removing rows
    #[command(after_help = GOVERN_EXAMPLES)]
    Govern(Govern),
    /// Let the services of another project select some features of a view
    #[command(after_help = shares::EXAMPLES)]
    Share(shares::Share),
    /// Revoke shared features; the services that read them are refused from then on
    #[command(after_help = shares::EXAMPLES)]
    Unshare(shares::Unshare),
    /// List the features that projects share with each other
    Shares,
}

#[derive(Debug, Args)]
pub(crate) struct Grant {
    /// The caller: any name, the one in its certificate, user:PROVIDER:SUB or group:PROVIDER:GROUP
    #[arg(value_name = "NAME")]
    caller: String,
    /// What it may do: read, write, serve, audit, backup, metrics or operate [default: what it may do already; at first read]
    #[arg(long, value_name = "ROLE")]
    role: Option<GrantedRole>,
    /// A service that the role serve is for; required with that role, and can be repeated
    #[arg(long = "service", value_name = "NAME")]
    services: Vec<String>,
    /// When all of its access ends, from now: 90d, 12h [default: as before; at first never]
    #[arg(long, value_name = "DURATION")]
    expires: Option<DurationUs>,
    /// Make no token: the caller has a certificate for its name
    #[arg(long, conflicts_with = "new_token")]
    certificate: bool,
    /// Replace the token that it has
    #[arg(long)]
    new_token: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// The caller
    #[arg(value_name = "NAME")]
    caller: String,
    /// Revoke only its roles for this project
    #[arg(long, value_name = "PROJECT")]
    only: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Govern {
    /// The project
    #[arg(value_name = "PROJECT")]
    name: String,
    /// How long its reads are kept: 400d, 12w
    #[arg(long, value_name = "DURATION", required_unless_present = "stop")]
    keep: Option<DurationUs>,
    /// Stop governing it
    #[arg(long, conflicts_with = "keep")]
    stop: bool,
}

pub(crate) async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    match command {
        Command::Grant(arguments) => grant(arguments, client, output).await?,
        Command::Govern(Govern { name, keep, stop }) => {
            let reply = client.govern(&name, keep.filter(|_| !stop)).await?;
            let warning = (!stop && !reply.is_defined).then(|| {
                format!("nothing is defined in the project `{name}` yet; if the name is wrong, run `lineate access govern {name} --stop`")
            });
            output.report(&Governing { project: name, reply })?;
            if let Some(text) = warning {
                failure::warn(&text, output.format());
            }
        }
        Command::Share(arguments) => shares::share(arguments, client, output).await?,
        Command::Unshare(arguments) => shares::unshare(arguments, client, output).await?,
        Command::Shares => output.report(&client.list_shares().await?)?,
        Command::List => output.report(&client.list_callers().await?)?,
        Command::Revoke(Revoke { caller, only: Some(project) }) => {
            let left = client.revoke_role(&caller, &project).await?;
            let everywhere = left.iter().map(|left| &left.role).find(|role| !role.is_empty());
            let warning = everywhere.map(|role| {
                format!("{caller} still has the role {role} in `{project}`, because it has that role for all projects")
            });
            output.report(&RevokedRole { caller, project, left })?;
            if let Some(text) = warning {
                failure::warn(&text, output.format());
            }
        }
        Command::Revoke(Revoke { caller, only: None }) => {
            let warning = loss_in_other_projects(client, &caller).await?;
            client.revoke_access(&caller).await?;
            output.report(&Revoked { caller })?;
            if let Some(text) = warning {
                failure::warn(&text, output.format());
            }
        }
    }
    Ok(Outcome::Done)
}

async fn grant(arguments: Grant, client: &Client, output: &mut Output) -> Result<(), Error> {
    check(&arguments, client.project().is_some())?;
    let Grant { caller, role, services, expires, certificate, new_token } = arguments;
    let token = match (certificate, new_token) {
        (true, _) => GrantToken::Never,
        (false, true) => GrantToken::New,
        (false, false) => GrantToken::IfMissing,
    };
    let expires_us = expires.map(from_now).transpose()?;
    let has_role = role.is_some();
    let (client, role, services) = match role {
        Some(role) => (client.clone(), role, services),
        None => present_role(client, &caller).await?,
    };
    let (granted, undefined) = client.grant_role(&caller, role, &services, token, expires_us).await?;
    output.report(&granted)?;
    if let Some(kept) = greater_role(&granted.caller, &client, role).filter(|_| has_role) {
        let how = if role == GrantedRole::Serve { "allows more than" } else { "includes" };
        let text = format!(
            "{caller} keeps the role {kept}, which {how} {role}; to lower it, run `lineate access revoke {caller}` and grant again"
        );
        failure::warn(&text, output.format());
    }
    for service in undefined {
        let text = format!("the service `{service}` is not defined; the role applies as soon as it is");
        failure::warn(&text, output.format());
    }
    Ok(())
}

/// Checks that the options of a grant fit its role and its caller.
fn check(grant: &Grant, has_project: bool) -> Result<(), Error> {
    let serves = grant.role == Some(GrantedRole::Serve);
    let problem = if serves && (grant.services.is_empty() || !has_project) {
        "the role serve is for some services of a project; name them with --project PROJECT and --service NAME"
    } else if !serves && !grant.services.is_empty() {
        "--service needs --role serve; the other roles are for whole projects"
    } else if is_signed_in_name(&grant.caller) && (grant.certificate || grant.new_token) {
        "a user or group signs in with its identity provider; leave out --certificate and --new-token"
    } else {
        return Ok(());
    };
    Err(Error::Usage(problem.to_owned()))
}

/// A warning if the client names a project, and revoking a caller ends its roles in others, too.
async fn loss_in_other_projects(client: &Client, caller: &str) -> Result<Option<String>, Error> {
    let Some(project) = client.project() else { return Ok(None) };
    let known = client.list_callers().await?.callers.into_iter().find(|known| known.name == caller);
    let Some(known) = known else { return Ok(None) };
    let mut lost = known.roles.clone();
    lost.retain(|role| role.project != project.as_str());
    let (lost, token) = (in_words(&lost), if known.signed_in { "" } else { ", with a new token" });
    Ok((!lost.is_empty()).then(|| {
        format!(
            "the project `{project}` is ignored, because a revocation without `--only {project}` ends all access: {caller} also lost `{lost}`; \
             `lineate access grant {caller} --role ROLE --project PROJECT` grants a role again{token}"
        )
    }))
}

/// A role that a caller has and its services, with a client for the project of that role, so that granting it again changes no role.
/// For a new caller, or in a project where it has none, the role is to read.
async fn present_role(client: &Client, caller: &str) -> Result<(Client, GrantedRole, Vec<String>), Error> {
    let known = client.list_callers().await?.callers.into_iter().find(|known| known.name == caller);
    let is_meant = |role: &CallerRole| client.project().is_none_or(|meant| meant.as_str() == role.project);
    let Some(CallerRole { role, project, services }) =
        known.iter().flat_map(|caller| caller.roles.clone()).find(is_meant)
    else {
        return Ok((client.clone(), GrantedRole::Ordered(AccessRole::Read), Vec::new()));
    };
    let project = if project.is_empty() { None } else { Some(project.parse().map_err(wrong_answer)?) };
    Ok((client.clone().in_project(project), role.parse().map_err(wrong_answer)?, services))
}

/// The greatest ordered role of a caller where a client grants, if that allows more than the granted one.
fn greater_role(caller: &Caller, client: &Client, granted: GrantedRole) -> Option<AccessRole> {
    let is_meant = |project: &str| client.project().is_none_or(|meant| meant.as_str() == project);
    let in_projects = caller.projects.iter().filter(|(project, _)| is_meant(project)).map(|(_, role)| role);
    let roles = in_projects.chain([&caller.role]).filter_map(|role| role.parse::<AccessRole>().ok());
    roles.max().filter(|greatest| match granted {
        GrantedRole::Ordered(granted) => *greatest > granted,
        GrantedRole::Audit => *greatest == AccessRole::Operate,
        GrantedRole::Backup => caller.role == AccessRole::Operate.as_str(),
        GrantedRole::Serve | GrantedRole::Metrics => true,
    })
}

fn wrong_answer(cause: impl std::fmt::Display) -> Error {
    Error::Client(lineate_client::Error::Answer(format!("this release does not know its roles: {cause}")))
}

fn from_now(duration: DurationUs) -> Result<i64, Error> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    let end = i64::try_from(now).ok().and_then(|now| now.checked_add(duration.0));
    end.ok_or_else(|| Error::Usage(format!("--expires: {duration} is too long")))
}

/// `read *, write flights, serve credit/scoring`.
fn in_words(roles: &[CallerRole]) -> String {
    let mut words = Vec::new();
    for CallerRole { role, project, services } in roles {
        let place = if project.is_empty() { "*" } else { project.as_str() };
        if services.is_empty() {
            words.push(format!("{role} {place}"));
        }
        words.extend(services.iter().map(|service| format!("{role} {place}/{service}")));
    }
    words.join(", ")
}

fn roles(caller: &Caller) -> String {
    in_words(&caller.roles)
}

fn end(caller: &Caller) -> String {
    caller.expires_us.map_or_else(|| "never".to_owned(), number::time)
}

impl Report for Granted {
    fn text(&self, page: &mut Page) {
        let Self { caller, token } = self;
        page.verdict(true, &format!("{} has access", caller.name), &roles(caller));
        let token = token.as_ref().map_or("", Token::reveal);
        page.facts([("expires", end(caller).as_str()), ("token", token)]);
        if !token.is_empty() {
            page.note("it is shown only now; send it with --token @FILE or LINEATE_TOKEN");
        } else if caller.signed_in {
            page.note("it signs in with its identity provider, and gets no token here");
        } else if caller.has_token {
            page.note("it keeps its token; --new-token replaces it");
        }
    }

    fn json(&self) -> Value {
        let mut document = self.caller.json();
        if let Some(fields) = document.as_object_mut() {
            let token = self.token.as_ref().map(Token::reveal);
            fields.insert("token".to_owned(), token.into());
        }
        document
    }
}

impl Report for CallerListing {
    fn text(&self, page: &mut Page) {
        if self.callers.is_empty() {
            page.line("everyone who can connect may do everything; see `lineate access grant --help`");
        } else {
            page.table(&callers_table(&self.callers));
            page.note("* means all projects");
        }
        if self.governed.is_empty() {
            return;
        }
        let mut table =
            Table::new([("GOVERNED", Side::Left), ("KEEPS READS", Side::Left), ("SINCE", Side::Left)]);
        for GovernedProject { project, keep_us, since_us } in &self.governed {
            table.row([project.clone(), DurationUs(*keep_us).to_string(), number::time(*since_us)]);
        }
        page.gap();
        page.table(&table);
    }

    fn json(&self) -> Value {
        let governed = self.governed.iter().map(|governed| governing(&governed.project, Some(governed)));
        json!({
            "callers": self.callers.iter().map(Report::json).collect::<Vec<_>>(),
            "governed": governed.collect::<Vec<_>>(),
        })
    }
}

fn callers_table(callers: &[Caller]) -> Table {
    let mut table = Table::new([
        ("CALLER", Side::Left),
        ("ROLES", Side::Left),
        ("KNOWN BY", Side::Left),
        ("EXPIRES", Side::Left),
        ("GRANTED BY", Side::Left),
    ]);
    for caller in callers {
        let known_by = match (caller.signed_in, caller.has_token) {
            (true, _) => "sign-in",
            (false, true) => "token",
            (false, false) => "certificate",
        };
        table.row([
            caller.name.clone(),
            roles(caller),
            known_by.to_owned(),
            end(caller),
            caller.granted_by.clone(),
        ]);
    }
    table
}

/// How a project is governed. `keep` and `since` are null if it is not.
fn governing(project: &str, governed: Option<&GovernedProject>) -> Value {
    json!({
        "project": project,
        "keep": governed.map(|governed| DurationUs(governed.keep_us).to_string()),
        "since": governed.map(|governed| number::time(governed.since_us)),
    })
}

impl Report for Caller {
    fn text(&self, page: &mut Page) {
        page.line(&format!("{}: {}", self.name, roles(self)));
    }

    fn json(&self) -> Value {
        let roles = self.roles.iter().map(|CallerRole { role, project, services }| {
            json!({"role": role, "project": number::text_or_null(project), "services": services})
        });
        json!({
            "caller": self.name,
            "role": number::text_or_null(&self.role),
            "projects": self.projects,
            "roles": roles.collect::<Vec<_>>(),
            "has_token": self.has_token && !self.signed_in,
            "signed_in": self.signed_in,
            "expires": self.expires_us.map(number::time),
            "granted_by": self.granted_by,
            "granted_at": number::time(self.granted_at_us),
        })
    }
}

struct Governing {
    project: String,
    reply: GovernReply,
}

impl Report for Governing {
    fn text(&self, page: &mut Page) {
        let project = &self.project;
        match &self.reply.governed {
            Some(governed) => {
                let kept = format!("reads are kept for {}", DurationUs(governed.keep_us));
                page.verdict(true, &format!("{project} is governed"), &kept);
            }
            None => page.verdict(true, &format!("{project} is no longer governed"), ""),
        }
    }

    fn json(&self) -> Value {
        governing(&self.project, self.reply.governed.as_ref())
    }
}

struct Revoked {
    caller: String,
}

impl Report for Revoked {
    fn text(&self, page: &mut Page) {
        page.verdict(true, &format!("{} has no access any more", self.caller), "");
    }

    fn json(&self) -> Value {
        json!({"revoked": self.caller})
    }
}

struct RevokedRole {
    caller: String,
    project: String,
    left: Option<Caller>,
}

impl Report for RevokedRole {
    fn text(&self, page: &mut Page) {
        let Self { caller, project, left } = self;
        let kept = left.as_ref().map(roles).filter(|kept| !kept.is_empty());
        let kept = kept.map_or_else(|| "it has no role left".to_owned(), |kept| format!("it keeps {kept}"));
        page.verdict(true, &format!("{caller} has lost its role for {project}"), &kept);
    }

    fn json(&self) -> Value {
        json!({"revoked": self.caller, "project": self.project, "left": self.left.as_ref().map(Report::json)})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_roles_of_a_project_are_shown_with_their_services() {
        let role = |role: &str, services: Vec<String>| CallerRole {
            role: role.into(),
            project: "credit".into(),
            services,
        };
        let both = vec![role("audit", Vec::new()), role("serve", vec!["limits".into(), "scoring".into()])];
        let caller = Caller { roles: both, ..Caller::default() };
        assert_eq!(roles(&caller), "audit credit, serve credit/limits, serve credit/scoring");
    }

    #[test]
    fn access_cannot_end_after_the_end_of_time() {
        assert!(from_now(DurationUs(1)).is_ok() && from_now(DurationUs(i64::MAX)).is_err());
    }
}
