//! What a caller is told if it lacks a role, and the count of such refusals in governed projects.
//!
//! Invariant: a caller with only `serve` is told no name that it did not send, except those of its own grants.

use lineate_node::Error as NodeError;
use lineate_types::{AccessRole, Action, ErrorKind, HasKind, Name, Phrase, VersionedName, phrase};

use crate::{App, Error, access::Need};

/// Where a caller lacks a role.
pub(super) enum Place<'a> {
    /// In this project.
    Project(&'a Name),
    /// In a project that is not known yet.
    SomeProject,
    /// In the whole store.
    Store,
}

const SOME_PROJECT: &str = "in the project that this is about";

impl App {
    /// The error for a caller without the role that its request needs.
    pub(super) fn missing_role(&self, place: Place<'_>) -> Error {
        let (caller, need) = (self.caller(), self.need);
        let (place, option) = match place {
            Place::Project(project) => {
                // A name without a project means the default one, which can be that of another team.
                let is_foreign = !caller.has_in(AccessRole::Read, project) && !caller.serves_in(project);
                let own = caller.first_project_with(need).or_else(|| caller.served_projects().next());
                let advice = own.filter(|_| is_foreign).map_or_else(Phrase::default, |own| {
                    phrase!(" (if you mean project `{own}`, write `{own}/NAME`, or use {option})"; option = Action::use_project(own))
                });
                match is_foreign && !caller.has_anywhere(AccessRole::Read) {
                    true => {
                        (phrase!("{SOME_PROJECT}{advice}"; advice = advice), " --project PROJECT".to_owned())
                    }
                    false => (
                        phrase!("in project `{project}`{advice}"; advice = advice),
                        format!(" --project {project}"),
                    ),
                }
            }
            Place::SomeProject => (Phrase::from(SOME_PROJECT), " --project PROJECT".to_owned()),
            Place::Store => (Phrase::from("for all projects"), String::new()),
        };
        self.missing_grant(phrase!("`{need}` {place}"; place = place), &format!("{need}{option}"))
    }

    /// The error for a caller that may not use a service. If it has `serve` for others of the project, that is the role to ask for.
    pub(super) fn missing_service(&self, project: &Name, service: &Name) -> Error {
        if !(self.route.admits_serve && self.caller().serves_in(project)) {
            return self.missing_role(Place::Project(project));
        }
        self.missing_grant(
            format!("`serve` for service `{project}/{service}`"),
            &format!("serve --project {project} --service {service}"),
        )
    }

    /// The error for a caller with `serve` that looks up a past time.
    pub(crate) fn missing_past(&self, project: &Name) -> Error {
        let missing = self.missing_role(Place::Project(project));
        Error::Forbidden(
            phrase!("the role `serve` only looks up the present: {missing}"; missing = missing.phrase()),
        )
    }

    /// The error for a caller with `serve` that names a model which is not its own, or does not exist. It names no version.
    pub(crate) fn missing_model(&self) -> Error {
        Error::Forbidden(format!(
            "the model or its alias does not exist, or was not trained on the services for which `{}` has the role `serve`; \
             an operator can compare `lineate trace` of the model with `lineate access list`",
            self.principal()
        ).into())
    }

    /// The error about an unknown service suggests the names of others. For a caller with only `serve`, this leaves them out.
    pub(crate) fn without_other_services(
        &self,
        project: Option<&Name>,
        service: &VersionedName,
        error: NodeError,
    ) -> Error {
        match project.filter(|project| error.kind() == ErrorKind::NotFound && self.only_serves(project)) {
            Some(project) => {
                NodeError::NotFound(format!("service `{project}/{service}` does not exist")).into()
            }
            None => error.into(),
        }
    }

    /// Counts that the caller was refused rows or files of a project, which it has asked for by a service or in another way.
    pub(crate) fn count_refusal(&self, project: &Name, service: Option<&Name>) {
        let is_read = matches!(self.need, Need::Role(AccessRole::Read) | Need::Audit);
        let Some(action) = self.route.action.filter(|_| is_read) else { return };
        if !self.node().access().governed().contains_key(project) {
            return;
        }
        // Only names of the catalog are recorded. Others could be personal, and any number of them would fill the buffer.
        let exists = |service: &&Name| {
            let name = VersionedName { name: Name::clone(service), version: None };
            self.node().meta().read().catalog().service(project, &name).is_ok()
        };
        let object = match service.filter(exists) {
            Some(service) => format!("service:{project}/{service}"),
            None => format!("project:{project}"),
        };
        self.note_refusal(action, project, &object);
    }

    /// Counts a refusal at admission. The project of the request is not known then, so it counts for those in which the caller has a role.
    pub(super) fn count_refused_route(&self) {
        let (caller, governed) = (self.caller(), self.node().access().governed());
        let projects = governed
            .keys()
            .filter(|project| caller.serves_in(project) || caller.has_in(AccessRole::Read, project));
        projects.for_each(|project| self.count_refusal(project, None));
    }

    /// The error that names a missing role, and the options that grant it.
    pub(super) fn missing_grant(&self, role: impl Into<Phrase>, options: &str) -> Error {
        let caller = self.principal();
        let about_groups = if self.caller().is_signed_in_without_groups() {
            " (its token lists no group with a grant; if it should, check `groups_claim` and `scopes` in the setting `oidc`; groups \
             that a provider moves to `_claim_names` are not read)"
        } else {
            ""
        };
        Error::Forbidden(phrase!(
            "`{caller}` needs the role {role}{about_groups}; an operator can grant it: `lineate access grant {} --role {options}`",
            shell_word(&caller.0);
            role = role
        ))
    }
}

/// A name as one word of a command. An identity provider chooses those of users, such as `user:corp:auth0|17`.
fn shell_word(name: &str) -> String {
    match name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-@:/".contains(letter)) {
        true => name.to_owned(),
        false => format!("'{}'", name.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_in_a_suggested_command_stays_one_word() {
        assert_eq!(shell_word("user:jobs:system:scorer"), "user:jobs:system:scorer");
        assert_eq!(shell_word("user:corp:auth0|17"), "'user:corp:auth0|17'");
        assert_eq!(shell_word("user:corp:o'neil"), r"'user:corp:o'\''neil'");
    }
}
