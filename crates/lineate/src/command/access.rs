//! `lineate access`.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use lineate_client::{
    Client, GrantToken, Granted, Token,
    v1::{Caller, CallerListing},
};
use lineate_types::{AccessRole, DurationUs};
use serde_json::{Value, json};

use super::Outcome;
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
  lineate access grant serving --project flights --certificate
  lineate access grant trainer --new-token                     the old one ends

Roles, each including those before it:
  read      look up features, and see definitions, training sets, models and lineage
  write     define, load and push, create training sets, record runs and models
  operate   erase and remove; in all projects also grant access, and run the cluster

Without --project the role is for all projects. A caller keeps the roles that it has.";

const REVOKE_EXAMPLES: &str = "\
Examples:
  lineate access revoke trainer                  all roles and the token
  lineate access revoke trainer --only flights   it keeps its other roles and its token

--project and LINEATE_PROJECT are ignored: without --only, access ends in all projects.";

/// Manage who may use the store, and for what
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Grant a role to a caller, and print its token
    #[command(after_help = GRANT_EXAMPLES)]
    Grant(Grant),
    /// List callers and their roles
    List,
    /// Revoke all roles and the token of a caller immediately, or with --only its role for one project
    #[command(after_help = REVOKE_EXAMPLES)]
    Revoke(Revoke),
}

#[derive(Debug, Args)]
pub(crate) struct Grant {
    /// The caller: any name, or the one in its certificate
    #[arg(value_name = "NAME")]
    caller: String,
    /// What it may do: read, write or operate [default: what it may do already; at first read]
    #[arg(long, value_name = "ROLE")]
    role: Option<AccessRole>,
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
    /// Revoke only its role for this project
    #[arg(long, value_name = "PROJECT")]
    only: Option<String>,
}

pub(crate) async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Outcome, Error> {
    match command {
        Command::Grant(Grant { caller, role, expires, certificate, new_token }) => {
            let token = match (certificate, new_token) {
                (true, _) => GrantToken::Never,
                (false, true) => GrantToken::New,
                (false, false) => GrantToken::IfMissing,
            };
            let expires_us = expires.map(from_now).transpose()?;
            let has_role = role.is_some();
            let (client, role) = match role {
                Some(role) => (client.clone(), role),
                None => present_role(client, &caller).await?,
            };
            let granted = client.grant_access(&caller, role, token, expires_us).await?;
            output.report(&granted)?;
            if let Some(kept) = greater_role(&granted.caller, &client, role).filter(|_| has_role) {
                let text = format!(
                    "{caller} keeps the role {kept}, which includes {role}; to lower it, run `lineate access revoke {caller}` and grant again"
                );
                failure::warn(&text, output.format());
            }
        }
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

/// A warning if the client names a project, and revoking a caller ends its roles in others, too.
async fn loss_in_other_projects(client: &Client, caller: &str) -> Result<Option<String>, Error> {
    let Some(project) = client.project() else { return Ok(None) };
    let known = client.list_callers().await?.callers.into_iter().find(|known| known.name == caller);
    let Some(mut known) = known else { return Ok(None) };
    known.projects.remove(project.as_str());
    let lost = roles(&known);
    Ok((!lost.is_empty()).then(|| {
        format!(
            "the project `{project}` is ignored, because a revocation without `--only {project}` ends all access: {caller} also lost `{lost}`; \
             `lineate access grant {caller} --role ROLE --project PROJECT` grants a role again, with a new token"
        )
    }))
}

/// A role that a caller has, with a client for the project of that role, so that granting it again changes no role. For a new
/// caller, or in a project where it has none, the role is to read.
async fn present_role(client: &Client, caller: &str) -> Result<(Client, AccessRole), Error> {
    let known = client.list_callers().await?.callers.into_iter().find(|known| known.name == caller);
    let (project, role) = match (known, client.project()) {
        (Some(known), Some(project)) => {
            (Some(project.clone()), known.projects.get(project.as_str()).cloned().unwrap_or_default())
        }
        (Some(known), None) if known.role.is_empty() => match known.projects.into_iter().next() {
            Some((project, role)) => (Some(project.parse().map_err(wrong_answer)?), role),
            None => (None, String::new()),
        },
        (Some(known), None) => (None, known.role),
        (None, project) => (project.cloned(), String::new()),
    };
    let role = if role.is_empty() { AccessRole::Read } else { role.parse().map_err(wrong_answer)? };
    Ok((client.clone().in_project(project), role))
}

/// The greatest role of a caller where a client grants, if that is greater than the granted one.
fn greater_role(caller: &Caller, client: &Client, granted: AccessRole) -> Option<AccessRole> {
    let is_meant = |project: &str| client.project().is_none_or(|meant| meant.as_str() == project);
    let in_projects = caller.projects.iter().filter(|(project, _)| is_meant(project)).map(|(_, role)| role);
    let roles = in_projects.chain([&caller.role]).filter_map(|role| role.parse().ok());
    roles.max().filter(|greatest| *greatest > granted)
}

fn wrong_answer(cause: impl std::fmt::Display) -> Error {
    Error::Client(lineate_client::Error::Answer(format!("this release does not know its roles: {cause}")))
}

fn from_now(duration: DurationUs) -> Result<i64, Error> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    let end = i64::try_from(now).ok().and_then(|now| now.checked_add(duration.0));
    end.ok_or_else(|| Error::Usage(format!("--expires: {duration} is too long")))
}

/// `operate *, read flights`: the role for all projects first.
fn roles(caller: &Caller) -> String {
    let everywhere = (!caller.role.is_empty()).then(|| format!("{} *", caller.role));
    let in_projects = caller.projects.iter().map(|(project, role)| format!("{role} {project}"));
    everywhere.into_iter().chain(in_projects).collect::<Vec<_>>().join(", ")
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
            return;
        }
        let mut table = Table::new([
            ("CALLER", Side::Left),
            ("ROLES", Side::Left),
            ("KNOWN BY", Side::Left),
            ("EXPIRES", Side::Left),
            ("GRANTED BY", Side::Left),
        ]);
        for caller in &self.callers {
            let known_by = if caller.has_token { "token" } else { "certificate" };
            table.row([
                caller.name.clone(),
                roles(caller),
                known_by.to_owned(),
                end(caller),
                caller.granted_by.clone(),
            ]);
        }
        page.table(&table);
        page.note("* means all projects");
    }

    fn json(&self) -> Value {
        json!({"callers": self.callers.iter().map(Report::json).collect::<Vec<_>>()})
    }
}

impl Report for Caller {
    fn text(&self, page: &mut Page) {
        page.line(&format!("{}: {}", self.name, roles(self)));
    }

    fn json(&self) -> Value {
        json!({
            "caller": self.name,
            "role": number::text_or_null(&self.role),
            "projects": self.projects,
            "has_token": self.has_token,
            "expires": self.expires_us.map(number::time),
            "granted_by": self.granted_by,
            "granted_at": number::time(self.granted_at_us),
        })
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
    fn the_role_for_all_projects_comes_first() {
        let projects = [("flights".to_owned(), "write".to_owned())].into();
        let caller = Caller { role: "read".into(), projects, ..Caller::default() };
        assert_eq!(roles(&caller), "read *, write flights");
        assert_eq!(roles(&Caller { role: String::new(), ..caller }), "write flights");
    }

    #[test]
    fn access_cannot_end_after_the_end_of_time() {
        assert!(from_now(DurationUs(1)).is_ok() && from_now(DurationUs(i64::MAX)).is_err());
    }
}
