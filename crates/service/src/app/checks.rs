//! Authorization checks that operations run on the caller of their request.

use std::{collections::BTreeSet, sync::Arc};

use lineate_ledger::graph::Node;
use lineate_state::meta::ModelState;
use lineate_types::{AccessRole, HasKind, Name, NodeRef, RunRef, ServiceDefinition, phrase};

use super::refusals::Place;
use crate::{
    App, Error, Result,
    access::{CLOSED_MEANWHILE, Caller, Need},
    messages::parse,
    routes::{self, Route, Rule},
};

impl App {
    /// The project of a name, if the caller has the required role there. If it has the role in all projects, the name stays as it is.
    ///
    /// # Errors
    /// It may not, or nothing is defined yet.
    pub fn project(&self, named: Option<Name>) -> Result<Option<Name>> {
        if self.may_use_all() {
            return Ok(named);
        }
        // Resolved once, so that the default project cannot change between the check and the use.
        let project = self.named_or_default(named)?;
        self.check_project(&project)?;
        Ok(Some(project))
    }

    /// # Errors
    /// No project is named, and nothing is defined yet.
    pub(super) fn named_or_default(&self, named: Option<Name>) -> Result<Name> {
        match named {
            Some(project) => Ok(project),
            None => Ok(self.node().meta().read().catalog().project(None)?),
        }
    }

    /// Whether the caller has the required role in a project.
    pub fn may_use(&self, project: &Name) -> bool {
        self.caller().meets_in(self.need, project)
    }

    /// The other projects whose views a service of this one selects, or once did.
    pub(crate) fn owners_read_by(&self, project: &Name) -> BTreeSet<Name> {
        let catalog = self.catalog();
        let services = catalog.every_service().filter(|service| service.project == *project);
        services.flat_map(|service| catalog.foreign_views(service)).map(|view| view.project.clone()).collect()
    }

    /// Checks that the caller may repeat the logged lookups of a service. Its writers can log any key and time, so that is a new lookup.
    ///
    /// # Errors
    /// A feature is no longer shared, and the caller may not read the projects of all its views.
    pub(crate) fn check_repeatable(&self, service: &ServiceDefinition) -> Result<()> {
        let catalog = self.catalog();
        if catalog
            .foreign_views(service)
            .iter()
            .all(|view| self.caller().has_in(AccessRole::Read, &view.project))
        {
            return Ok(());
        }
        Ok(catalog.check_shares(service)?)
    }

    /// Whether the caller has the required role in all projects.
    pub(super) fn may_use_all(&self) -> bool {
        self.caller().meets_everywhere(self.need)
    }

    /// A governed project counts the refusal of a read, so [`Self::may_use`] is the way to only ask.
    ///
    /// # Errors
    /// The caller lacks the required role in a project.
    pub(crate) fn check_project(&self, project: &Name) -> Result<()> {
        if self.may_use(project) {
            return Ok(());
        }
        self.count_refusal(project, None);
        Err(self.missing_role(Place::Project(project)))
    }

    /// # Errors
    /// The caller lacks the required role in the project of a node, or there is no record with the id of the node. Agents belong to all
    /// projects.
    pub fn check_node(&self, wanted: &NodeRef) -> Result<()> {
        if self.may_use_all() {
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
        self.check_not_about_access(wanted)?;
        if self.may_use_all() {
            return Ok(wanted.clone());
        }
        let sources = self.node().meta().read().ledger().graph().sources_of_file(wanted);
        if sources.is_empty() {
            return self.check_node(wanted).map(|()| wanted.clone());
        }
        let own = sources.iter().rev().find(|source| self.may_see(source));
        own.map(|source| NodeRef::Id(source.id)).ok_or_else(|| {
            let hint = lineate_ledger::Error::UNKNOWN_FILE.to_owned();
            lineate_ledger::Error::UnknownNode { node: wanted.clone(), hint: hint.into() }.into()
        })
    }

    /// Resolves `[project/]name`, with `@vN` or `@ALIAS` unless it is the newest version.
    ///
    /// # Errors
    /// There is no such model, or the caller lacks the role in its project.
    pub(crate) fn model(&self, text: &str) -> Result<ModelState> {
        let wanted = parse::node(&format!("model:{text}"))?;
        self.check_node(&wanted)?;
        let found = self.find_model(&wanted)?;
        let found =
            found.ok_or_else(|| lineate_node::Error::NotFound(format!("model `{text}` was removed")))?;
        // The default project can have changed since the first check.
        self.check_project(&found.draft.project).map(|()| found)
    }

    /// Finds a version of a model without any check. `None` if it was removed.
    pub(super) fn find_model(&self, wanted: &NodeRef) -> Result<Option<ModelState>> {
        let meta = self.node().meta().read();
        let node = meta.resolve(wanted)?;
        let versions =
            node.project.zip(node.name).map(|(project, name)| meta.model_versions(&project, &name));
        Ok(versions.into_iter().flatten().find(|state| state.record == node.id).cloned())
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
            RunRef::Uuid(_) if self.may_use_all() => Ok(()),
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
                false => {
                    Error::Unauthenticated(format!("the access of `{}` was revoked", caller.principal).into())
                }
            });
        }
        match self.has_expired_among(&callers) {
            true => Err(Error::Unauthenticated(
                format!("the access of `{}` has expired", caller.principal).into(),
            )),
            false => Ok(()),
        }
    }

    /// # Errors
    /// The caller does not have the required role in every project.
    pub fn check_everywhere(&self) -> Result<()> {
        if self.may_use_all() { Ok(()) } else { Err(self.missing_role(Place::Store)) }
    }

    /// The same caller, asking for a Flight action.
    ///
    /// # Errors
    /// It may not do that in any project, or there is no such action.
    pub fn for_action(&self, action: &str) -> Result<Self> {
        let app = self.called_by(self.caller.clone(), routes::labelled(action));
        app.check_route().map(|()| app)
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
        allowed.map_err(|error| Error::Forbidden(phrase!("{why}: {error}"; error = error.phrase())))
    }

    /// The same for a request of a caller on a route. It has not been [admitted](Self::check_route) yet.
    pub(super) fn called_by(&self, caller: Arc<Caller>, route: &'static Route) -> Self {
        Self {
            shared: self.shared.clone(),
            caller,
            need: need_of(route.rule).unwrap_or(self.need),
            route,
            stale_lookups: self.stale_lookups.clone(),
        }
    }

    /// Compares the caller with the route of its request. If only `serve` or `audit` admits it, the request still needs the role of the
    /// rule, unless its operation asks for one of these.
    ///
    /// # Errors
    /// As [`Self::asking`], or the route is not in the table.
    pub(super) fn check_route(&self) -> Result<()> {
        let (route, caller) = (self.route, self.caller());
        let is_admitted_too = (route.admits_serve && caller.serves_anywhere())
            || (route.admits_audit && caller.meets_anywhere(Need::Audit));
        if is_admitted_too { Ok(()) } else { self.check_rule(route.rule) }
    }

    /// The same caller, asking for something with this rule.
    ///
    /// # Errors
    /// It may not do that in any project, or not in all of them if the rule wants that.
    fn asking(&self, rule: Rule) -> Result<Self> {
        let app = self.needing(need_of(rule).unwrap_or(self.need));
        app.check_rule(rule).map(|()| app)
    }

    fn check_rule(&self, rule: Rule) -> Result<()> {
        match rule {
            Rule::Open => Ok(()),
            Rule::Project(_) | Rule::Audit if self.caller().meets_anywhere(self.need) => Ok(()),
            Rule::Project(_) | Rule::Audit => Err(self.missing_role(Place::SomeProject)),
            Rule::Store(_) => self.check_everywhere(),
            Rule::Backup if self.caller().backs_up() => Ok(()),
            Rule::Backup => Err(self.missing_grant("`backup`", "backup")),
            Rule::Metrics if self.caller().scrapes() => Ok(()),
            Rule::Metrics => Err(self.missing_grant("`metrics`", "metrics")),
            Rule::Denied => Err(Error::NoRoute),
        }
    }
}

/// What a request with a rule needs in its project.
fn need_of(rule: Rule) -> Option<Need> {
    match rule {
        Rule::Project(role) | Rule::Store(role) => Some(Need::Role(role)),
        Rule::Audit => Some(Need::Audit),
        Rule::Open | Rule::Backup | Rule::Metrics | Rule::Denied => None,
    }
}
