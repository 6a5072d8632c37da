//! Authorization checks that operations run on the caller of their request.

use lineate_ledger::graph::Node;
use lineate_state::meta::ModelState;
use lineate_types::{AccessRole, Name, NodeRef, RunRef};

use crate::{
    App, Error, Result,
    access::{
        CLOSED_MEANWHILE,
        rules::{self, Rule},
    },
    messages::parse,
};

/// Where a caller lacks a role.
enum Place<'a> {
    /// In this project.
    Project(&'a Name),
    /// In a project that is not known yet.
    SomeProject,
    /// In the whole store.
    Store,
}

impl App {
    /// The project of a name, if the caller has the required role there. If it has the role in all projects, the name stays as it is.
    ///
    /// # Errors
    /// It may not, or nothing is defined yet.
    pub fn project(&self, named: Option<Name>) -> Result<Option<Name>> {
        if self.caller().has_everywhere(self.role()) {
            return Ok(named);
        }
        if let Some(project) = &named {
            return self.check_project(project).map(|()| named);
        }
        // Resolved once, so that the default project cannot change between the check and the use.
        let project = self.node().meta().read().catalog().project(None)?;
        self.check_project(&project)?;
        Ok(Some(project))
    }

    /// Whether the caller has the required role in a project.
    pub fn may_use(&self, project: &Name) -> bool {
        self.caller().has_in(self.role(), project)
    }

    /// # Errors
    /// The caller lacks the required role in a project.
    pub(crate) fn check_project(&self, project: &Name) -> Result<()> {
        if self.may_use(project) { Ok(()) } else { Err(self.missing_role(Place::Project(project))) }
    }

    /// # Errors
    /// The caller lacks the required role in the project of a node, or there is no record with the id of the node. Agents belong to all
    /// projects.
    pub fn check_node(&self, wanted: &NodeRef) -> Result<()> {
        if self.caller().has_everywhere(self.role()) {
            return Ok(());
        }
        // A name is not looked up here. The error would tell which names there are in the project.
        if let NodeRef::Named { project, .. } | NodeRef::Alias { project, .. } = wanted {
            return self.project(project.clone()).map(drop);
        }
        let project = self.node().meta().read().resolve(wanted)?.project;
        project.map_or_else(|| self.check_everywhere(), |project| self.check_project(&project))
    }

    /// The node that a reference means to the caller. If several projects have a file, this is the newest source in those in which the
    /// caller has the required role.
    ///
    /// # Errors
    /// As [`Self::check_node`]. A file that only other projects have is unknown.
    pub(crate) fn own_node(&self, wanted: &NodeRef) -> Result<NodeRef> {
        if self.caller().has_everywhere(self.role()) {
            return Ok(wanted.clone());
        }
        let sources = self.node().meta().read().ledger().graph().sources_of_file(wanted);
        if sources.is_empty() {
            return self.check_node(wanted).map(|()| wanted.clone());
        }
        let own = sources.iter().rev().find(|source| self.may_see(source));
        own.map(|source| NodeRef::Id(source.id)).ok_or_else(|| {
            let hint = lineate_ledger::Error::UNKNOWN_FILE.to_owned();
            lineate_ledger::Error::UnknownNode { node: wanted.clone(), hint }.into()
        })
    }

    /// Resolves `[project/]name`, with `@vN` or `@ALIAS` unless it is the newest version.
    ///
    /// # Errors
    /// There is no such model, or the caller lacks the role in its project.
    pub(crate) fn model(&self, text: &str) -> Result<ModelState> {
        let wanted = parse::node(&format!("model:{text}"))?;
        self.check_node(&wanted)?;
        let found = {
            let meta = self.node().meta().read();
            let node = meta.resolve(&wanted)?;
            let versions =
                node.project.zip(node.name).map(|(project, name)| meta.model_versions(&project, &name));
            versions.into_iter().flatten().find(|state| state.record == node.id).cloned()
        };
        let found =
            found.ok_or_else(|| lineate_node::Error::NotFound(format!("model `{text}` was removed")))?;
        // The default project can have changed since the first check.
        self.check_project(&found.draft.project).map(|()| found)
    }

    /// Whether the caller has the required role in the project of a node. Agents belong to all projects.
    pub fn may_see(&self, node: &Node) -> bool {
        node.project.as_ref().is_none_or(|project| self.may_use(project))
    }

    /// # Errors
    /// As [`Self::check_node`], for a run.
    pub fn check_run(&self, wanted: &RunRef) -> Result<()> {
        match wanted {
            RunRef::Node(node) => self.own_node(node).map(drop),
            RunRef::Uuid(_) if self.caller().has_everywhere(self.role()) => Ok(()),
            RunRef::Uuid(_) => self.check_node(&NodeRef::Id(self.node().records().run(wanted)?)),
        }
    }

    /// The run that a change belongs to; none if the text is empty. The change also adds to the run.
    ///
    /// # Errors
    /// The text does not name a run, or as [`Self::check_run`].
    pub fn checked_run(&self, text: &str) -> Result<Option<RunRef>> {
        let run = parse::run(text)?;
        if let Some(run) = &run {
            self.check_run(run)?;
        }
        Ok(run)
    }

    /// Checks again that the caller has the access with which its request began. Lookups do so when they have their time, because only then
    /// is a follower sure to know the newest callers.
    ///
    /// # Errors
    /// The caller has lost its access.
    pub(crate) fn check_access(&self) -> Result<()> {
        let caller = self.caller();
        if !caller.can_lose_access() {
            return Ok(());
        }
        let callers = self.node().access().callers();
        if !caller.is_granted() {
            // Its credentials were never checked, and may be valid.
            return if caller.is_among(&callers) {
                Ok(())
            } else {
                Err(Error::OutdatedCallers(CLOSED_MEANWHILE.to_owned()))
            };
        }
        if !caller.is_among(&callers) {
            return Err(match caller.is_known_among(&callers) {
                // The request may be about a project that it keeps. Its next attempt is checked against the new roles.
                true => Error::OutdatedCallers(CLOSED_MEANWHILE.to_owned()),
                false => Error::Unauthenticated(format!("the access of `{}` was revoked", caller.principal)),
            });
        }
        match caller.has_expired_among(&callers, self.node().time().now()) {
            true => Err(Error::Unauthenticated(format!("the access of `{}` has expired", caller.principal))),
            false => Ok(()),
        }
    }

    /// # Errors
    /// The caller does not have the required role in every project.
    pub fn check_everywhere(&self) -> Result<()> {
        if self.caller().has_everywhere(self.role()) { Ok(()) } else { Err(self.missing_role(Place::Store)) }
    }

    /// The same caller, asking for a Flight action.
    ///
    /// # Errors
    /// It may not do that in any project.
    pub fn for_action(&self, action: &str) -> Result<Self> {
        self.asking(rules::of(action))
    }

    /// The same caller, asking to read what a change refers to, such as the inputs of a run.
    ///
    /// # Errors
    /// It may not do that in any project.
    pub fn for_reading(&self) -> Result<Self> {
        self.asking(Rule::Project(AccessRole::Read))
    }

    /// The same caller, asking to write what a method for reading and writing got.
    ///
    /// # Errors
    /// It may not do that in any project.
    pub fn for_writing(&self) -> Result<Self> {
        self.asking(Rule::Project(AccessRole::Write))
    }

    /// The same caller, asking for what only operators may do.
    ///
    /// # Errors
    /// It may not do that in any project.
    pub(crate) fn for_operating(&self) -> Result<Self> {
        self.asking(Rule::Project(AccessRole::Operate))
    }

    /// # Errors
    /// The caller is no operator of a project. The message begins with `why` it must be.
    pub(crate) fn check_operator(&self, project: &Name, why: &str) -> Result<()> {
        let allowed = self.with_role(AccessRole::Operate).check_project(project);
        allowed.map_err(|error| Error::Forbidden(format!("{why}: {error}")))
    }

    /// The same caller, asking for something with this rule.
    ///
    /// # Errors
    /// It may not do that in any project, or not in all of them if the rule wants that.
    pub(super) fn asking(&self, rule: Rule) -> Result<Self> {
        let (role, is_allowed, place) = match rule {
            Rule::Open => return Ok(self.clone()),
            Rule::Project(role) => (role, self.caller().has_anywhere(role), Place::SomeProject),
            Rule::Store(role) => (role, self.caller().has_everywhere(role), Place::Store),
        };
        let app = self.with_role(role);
        if is_allowed { Ok(app) } else { Err(app.missing_role(place)) }
    }

    /// The error for a caller without the role that its request needs.
    fn missing_role(&self, place: Place<'_>) -> Error {
        let (caller, role): (_, AccessRole) = (&self.caller().principal, self.role());
        let (place, option) = match place {
            Place::Project(project) => {
                // A name without a project means the default one, which can be that of another team.
                let own = self
                    .caller()
                    .first_project_with(role)
                    .filter(|_| !self.caller().has_in(AccessRole::Read, project));
                let advice = own.map(|own| {
                    format!(" (if you mean project `{own}`, write `{own}/NAME`, or use `--project {own}`)")
                });
                (
                    format!("in project `{project}`{}", advice.unwrap_or_default()),
                    format!(" --project {project}"),
                )
            }
            Place::SomeProject => {
                ("in the project that this is about".to_owned(), " --project PROJECT".to_owned())
            }
            Place::Store => ("for all projects".to_owned(), String::new()),
        };
        Error::Forbidden(format!(
            "`{caller}` needs the role `{role}` {place}; an operator can grant it: `lineate access grant {caller} --role {role}{option}`"
        ))
    }
}
