//! Retired services. Their definitions stay, so that their training sets can be verified. But they answer no more, so no earlier version of a
//! view gets rows or keeps old ones for them.

use std::collections::BTreeSet;

use lineate_types::{HistoryId, Name, ServiceDefinition, VersionedName, ViewDefinition};

use super::Catalog;
use crate::Error;

impl Catalog {
    /// All service versions that were neither removed nor retired, by project, name and version.
    pub fn live_services(&self) -> impl Iterator<Item = &ServiceDefinition> {
        self.services().filter(|service| !self.is_retired(service))
    }

    /// Like [`Self::service`], for lookups and new training sets.
    ///
    /// # Errors
    /// It does not exist, is retired, or reads features that are no longer shared.
    pub fn live_service(&self, project: &Name, wanted: &VersionedName) -> Result<&ServiceDefinition, Error> {
        let service = self.unretired_service(project, wanted)?;
        self.check_shares(service)?;
        Ok(service)
    }

    /// Like [`Self::service`], but refuses a retired one.
    pub(crate) fn unretired_service(
        &self,
        project: &Name,
        wanted: &VersionedName,
    ) -> Result<&ServiceDefinition, Error> {
        let service = self.service(project, wanted)?;
        if !self.is_retired(service) {
            return Ok(service);
        }
        let mut versions = self.versions_of_service(project, &wanted.name).iter().rev();
        let instead = match versions.find(|other| !self.is_removed(other) && !self.is_retired(other)) {
            Some(live) => format!("use {live}"),
            None => "apply its definition for a new version".to_owned(),
        };
        Err(Error::Conflict(format!("service {service} is retired, and answers no more; {instead}")))
    }

    /// Whether a service version was retired.
    pub fn is_retired(&self, service: &ServiceDefinition) -> bool {
        let ServiceDefinition { project, name, version, .. } = service;
        !self.retired_services.is_empty()
            && self.retired_services.contains(&(project.clone(), name.clone(), *version))
    }

    /// The live services that read the rows of an earlier version of a view, also through aggregates and derived views.
    ///
    /// # Errors
    /// The newest version of the view has the same rows, or another project reads them through a share.
    pub fn readers_of_earlier(&self, view: &ViewDefinition) -> Result<Vec<&ServiceDefinition>, Error> {
        let newest = self.view(&view.project, &VersionedName { name: view.name.clone(), version: None })?;
        if newest.history == view.history {
            return Err(Error::Conflict(format!(
                "{view} has the rows of the newest version of `{}`, which always gets them; name an earlier version with other rows, \
                 or a service",
                view.name
            )));
        }
        let has_rows =
            |read: &ViewDefinition| [read.history, read.recorded_history()].contains(&view.history);
        let readers = self.live_readers(self.with_dependents(self.every_view_in(view.history)));
        if let Some(consumer) = readers.into_iter().find(|service| service.project != view.project) {
            return Err(Error::Conflict(format!(
                "{view} cannot be retired: service:{}/{consumer} reads it; ask that project to retire its service, or end the share \
                 with `lineate access unshare`",
                consumer.project
            )));
        }
        let own = self.live_services().filter(|service| service.project == view.project);
        Ok(own.filter(|service| self.inputs_of(service).any(has_rows)).collect())
    }

    /// Says what changes for views if some services are retired.
    pub fn effects_of_retiring(&self, services: &[&ServiceDefinition]) -> Vec<String> {
        let mut after = self.clone();
        services.iter().for_each(|service| after.retire_service(service));
        // The inputs of a shared view are private.
        let read = services
            .iter()
            .flat_map(|service| self.inputs_of(service).filter(move |view| view.project == service.project));
        let read: BTreeSet<HistoryId> = read.map(ViewDefinition::recorded_history).collect();
        let mut effects = Vec::new();
        for history in read {
            let Some(view) = self.views().filter(|view| view.history == history).last() else { continue };
            if self.gets_rows(view) && !after.gets_rows(view) {
                effects.push(format!("{view} gets no more rows, unless they are written to `{view}`"));
            }
            if let Some(kept_for) =
                after.kept_for(history).filter(|kept| Some(*kept) != self.kept_for(history))
            {
                effects
                    .push(format!("rows of {view} older than {kept_for} are removed, as its retention says"));
            }
        }
        for consumer in self.live_services() {
            if after.check_shares(consumer).is_err() && self.check_shares(consumer).is_ok() {
                let project = &consumer.project;
                effects.push(format!("service {project}/{consumer} needs these rows, and no longer answers"));
            }
        }
        effects
    }

    /// Marks a service version as retired.
    pub(crate) fn retire_service(&mut self, service: &ServiceDefinition) {
        self.retired_services.insert((service.project.clone(), service.name.clone(), service.version));
    }

    /// Whether the history of a view version gets the rows that are written to the view, or is refreshed on a schedule.
    fn gets_rows(&self, view: &ViewDefinition) -> bool {
        let newest = VersionedName { name: view.name.clone(), version: None };
        let written =
            self.receivers(&view.project, &newest).into_iter().flatten().map(|receiver| receiver.view);
        written.chain(self.scheduled_views()).any(|other| other.history == view.history)
    }
}
