//! The roles `serve` and `audit`, which are not in the order of the others. Operations refuse them unless they use one of these checks.

use lineate_state::meta::ModelState;
use lineate_types::{AccessRole, Name, NodeRef};

use super::served_models::trained_services;
use crate::{App, Result, access::Need, messages::parse};

impl App {
    /// Whether the caller has the role `audit` or `operate` in a project.
    pub fn audits(&self, project: &Name) -> bool {
        self.caller().meets_in(Need::Audit, project)
    }

    ///
    /// # Errors
    /// The caller has neither `audit` nor `operate` in a project.
    pub fn require_audit(&self, project: &Name) -> Result<()> {
        self.needing(Need::Audit).check_project(project)
    }

    ///
    /// # Errors
    /// The caller has neither this role nor `audit` in a project.
    pub fn require_or_audit(&self, role: AccessRole, project: &Name) -> Result<()> {
        self.needing(Need::RoleOrAudit(role)).check_project(project)
    }

    ///
    /// # Errors
    /// The caller has neither `write` nor `audit` in a project.
    pub fn require_write_or_audit(&self, project: &Name) -> Result<()> {
        self.require_or_audit(AccessRole::Write, project)
    }

    /// The same request, whose checks accept `audit` beside its role if `is_open`, such as for a plan.
    #[must_use]
    pub fn open_to_auditors(&self, is_open: bool) -> Self {
        match is_open && self.route.admits_audit {
            true => self.needing(Need::RoleOrAudit(self.need.role())),
            false => self.clone(),
        }
    }

    /// # Errors
    /// The caller may not write in any project, and does not upload as an auditor, which evaluates models.
    pub(crate) fn check_uploader(&self) -> Result<()> {
        match self.route.admits_audit && self.caller().meets_anywhere(Need::Audit) {
            true => Ok(()),
            false => self.for_writing().map(drop),
        }
    }

    ///
    /// # Errors
    /// The caller has neither `write` in a project, nor `serve` for this service of it.
    pub fn require_logging(&self, project: &Name, service: &Name) -> Result<()> {
        let writer = self.with_role(AccessRole::Write);
        match writer.may_use(project) || self.caller().serves(project, service) {
            true => Ok(()),
            false => Err(writer.missing_service(project, service)),
        }
    }

    /// Whether the caller has `serve` in a project, and may not read it.
    pub fn only_serves(&self, project: &Name) -> bool {
        self.caller().serves_in(project) && !self.caller().has_in(AccessRole::Read, project)
    }

    /// Whether the caller has `serve` for a service, and the route of its request admits that role.
    pub(crate) fn serves(&self, project: &Name, service: &Name) -> bool {
        self.route.admits_serve && self.caller().serves(project, service)
    }

    /// Like [`Self::project`], for a lookup in a service. If it is of the present, `serve` is enough.
    ///
    /// # Errors
    /// The caller may not look the service up, or nothing is defined yet.
    pub(crate) fn project_of_lookup(
        &self,
        named: Option<Name>,
        service: &Name,
        is_past: bool,
    ) -> Result<Option<Name>> {
        if self.may_use_all() {
            return Ok(named);
        }
        let project = self.named_or_default(named)?;
        if self.may_use(&project) {
            return Ok(Some(project));
        }
        let refusal = match self.serves(&project, service) {
            true if !is_past => return Ok(Some(project)),
            true => self.missing_past(&project),
            false => self.missing_service(&project, service),
        };
        self.count_refusal(&project, Some(service));
        Err(refusal)
    }

    /// The project of a model, if the caller lacks the required role there, and may use some of its models because it has `serve`.
    pub(crate) fn project_served_for(&self, model: &NodeRef) -> Option<Name> {
        let (NodeRef::Named { project, .. } | NodeRef::Alias { project, .. }) = model else { return None };
        if !self.route.admits_serve || self.may_use_all() {
            return None;
        }
        let project = self.named_or_default(project.clone()).ok()?;
        (!self.may_use(&project) && self.caller().serves_in(&project)).then_some(project)
    }

    /// Like [`Self::model`], but it is enough to have `serve` for all services that the version was trained on. Blocks.
    ///
    /// # Errors
    /// Those of [`Self::model`]. A caller with only `serve` does not learn whether another model exists.
    pub(crate) fn served_model(&self, text: &str) -> Result<ModelState> {
        let wanted = parse::node(&format!("model:{text}"))?;
        let Some(project) = self.project_served_for(&wanted) else { return self.model(text) };
        if let Ok(Some(found)) = self.find_model(&wanted)
            && found.draft.project == project
        {
            let services = trained_services(&self.node().meta().read(), &found.record)?;
            if !services.is_empty() && services.iter().all(|(of, service)| self.serves(of, &service.name)) {
                return Ok(found);
            }
        }
        self.count_refusal(&project, None);
        Err(self.missing_model())
    }
}
