//! Retires service versions. An assertion about each record says so, and the catalog follows from these.

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    graph::Node,
    record::{Assertion, Kind},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Action, ErrorKind, Hash, Problem, ServiceDefinition, VersionedName, phrase};

use super::remove::removal;
use crate::{
    Error, Position, Result,
    command::Reply,
    level::Level,
    meta::{Meta, ModelState},
};

impl Meta {
    /// Returns the service versions with some records, if they can be retired.
    ///
    /// # Errors
    /// One is not a live service, or a model that has an alias was trained with it.
    pub fn retirable(&self, records: &BTreeSet<Hash>) -> Result<Vec<&ServiceDefinition>> {
        let services: Vec<_> =
            records.iter().map(|record| self.live_service_of(record)).collect::<Result<_>>()?;
        for model in self.models() {
            let Some(alias) = model.aliases.first() else { continue };
            let trained_with = self.services_of_model(model)?;
            let Some((_, service)) = records.iter().zip(&services).find(|(id, _)| trained_with.contains(id))
            else {
                continue;
            };
            let (project, name, version) = (&model.draft.project, &model.draft.name, model.version);
            return Err(Problem::new(ErrorKind::Conflict, phrase!(
                "service:{service} cannot be retired: it serves model:{name}@v{version}, which has the alias `{alias}`; first \
                 promote another version, or run {remove}";
                remove = Action::remove(format!("model:{project}/{name}@{alias}"))
            )).into());
        }
        Ok(services)
    }

    pub(crate) fn retire(
        &mut self,
        at: Position,
        agent: Hash,
        records: &BTreeSet<Hash>,
        note: Hash,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::WITHDRAWALS, "retiring a service")?;
        let services: Vec<ServiceDefinition> = self.retirable(records)?.into_iter().cloned().collect();
        let mut last = None;
        for (record, service) in records.iter().zip(&services) {
            let retirement = removal(&service.project, *record, Assertion::RETIREMENT, note, agent);
            last = Some(self.ledger.append(&retirement, at.commit_time, batch)?);
            self.catalog.retire_service(service);
        }
        let record = last.ok_or_else(|| Error::Invalid("the command has no service".into()))?;
        self.catalog.changed();
        self.put_catalog(batch);
        Ok(Reply::Recorded { record })
    }

    /// Applies the retirements in the ledger to a restored catalog.
    pub(in crate::meta) fn restore_retirements(&mut self) {
        let is_retired = |service: &&ServiceDefinition| {
            self.service_record(service).is_some_and(|id| self.ledger.graph().retirement_of(&id).is_some())
        };
        let retired: Vec<ServiceDefinition> =
            self.catalog.every_service().filter(is_retired).cloned().collect();
        for service in &retired {
            self.catalog.retire_service(service);
        }
    }

    fn live_service_of(&self, record: &Hash) -> Result<&ServiceDefinition> {
        match self.ledger.graph().node(*record) {
            Some(Node {
                kind: Some(Kind::Service),
                project: Some(project),
                name: Some(name),
                version,
                ..
            }) => self.catalog.unretired_service(&project, &VersionedName { name, version }),
            _ => Err(Error::Invalid(format!("{record} is not the record of a service"))),
        }
    }

    /// The records of the services of the training sets that the run of a model had read.
    pub(in crate::meta) fn services_of_model(&self, model: &ModelState) -> Result<BTreeSet<Hash>> {
        let Some(Record::Model(record)) = self.ledger.record(&model.record)? else {
            return Ok(BTreeSet::new());
        };
        let mut services = BTreeSet::new();
        for input in self.run_facts(record.run)?.into_iter().flat_map(|run| run.inputs) {
            if let Some(Record::Dataset(dataset)) = self.ledger.record(&input.record)? {
                services.insert(dataset.service);
            }
        }
        Ok(services)
    }
}
