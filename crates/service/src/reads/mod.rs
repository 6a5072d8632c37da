//! Records the reads of governed projects under the name of their caller (`docs/audit/reads.md`).
//!
//! An operation records its read after it has checked the role, and before it opens a row. Queries in SQL are recorded by the query engine,
//! which alone knows their tables.

use std::{collections::BTreeSet, sync::Arc};

use lineate_node::{
    LookupKeys, LookupPlan,
    api::EntityKeys,
    read_log::Read,
    sql::{Query, QueryCaller},
};
use lineate_state::meta::DatasetState;
use lineate_types::{Name, Principal, ViewDefinition};

use crate::{App, Result, access::Need};

pub use lineate_node::read_log::Action;

impl App {
    /// Notes a lookup. That of a caller with only `serve` is counted, without its keys. Never waits.
    #[inline]
    pub(crate) fn note_lookup(&self, plan: &LookupPlan, keys: &LookupKeys) {
        let (recorder, project) = (self.node().read_recorder(), &plan.service().service.project);
        if plan.objects().iter().any(|object| recorder.records(&object.project)) {
            recorder.note_lookup(self.principal(), plan, (!self.only_serves(project)).then_some(keys));
        }
    }

    /// Notes a read of what is about some entities, in each of their projects. Never waits.
    pub(crate) fn note_read_of(&self, action: Action, object: &str, keys: &EntityKeys) {
        let mut projects: Vec<&Name> = keys.keys().map(|(project, _)| project).collect();
        projects.dedup();
        for project in projects {
            self.node().read_recorder().note_keys(self.read_of(action, project, object), keys);
        }
    }

    /// Notes a query that returns only counts or hashes of rows. Unlike a scan, it also works while the disk is full. Locks the state.
    pub(crate) fn note_summary(&self, project: &Name, object: &str) {
        let recorder = self.node().read_recorder();
        let owners = recorder.governed_owners(object);
        for recording in owners.iter().chain([project]) {
            recorder.note_without_keys(self.read_of(Action::Query, recording, object));
        }
    }

    /// Notes a lookup by keys that are all of other projects. Never waits.
    pub(crate) fn note_foreign_lookup(&self, project: &Name, object: &str) {
        self.node().read_recorder().note_without_keys(self.read_of(Action::Lookup, project, object));
    }

    /// Notes that a read was refused. Never waits.
    pub(crate) fn note_refusal(&self, action: Action, project: &Name, object: &str) {
        self.node().read_recorder().note_refusal(self.read_of(action, project, object));
    }

    /// Commits a read that can have any entity. The read must not begin before this returns.
    ///
    /// # Errors
    /// It cannot be committed. The kind is always `Unavailable`.
    pub(crate) async fn record_scan(&self, action: Action, project: &Name, object: &str) -> Result<()> {
        Ok(self.node().read_recorder().record_scan(self.read_of(action, project, object)).await?)
    }

    /// [`Self::record_scan`] of a query whose title does not tell which shared views it reads, in its project and for their `owners`.
    pub(crate) async fn record_query(
        &self,
        project: &Name,
        mut owners: BTreeSet<Name>,
        object: &str,
    ) -> Result<()> {
        owners.insert(project.clone());
        for recording in &owners {
            self.record_scan(Action::Query, recording, object).await?;
        }
        Ok(())
    }

    /// [`Self::record_scan`] of a view.
    pub(crate) async fn record_scan_of_view(&self, action: Action, view: &ViewDefinition) -> Result<()> {
        self.record_scan(action, &view.project, &format!("view:{}/{view}", view.project)).await
    }

    /// [`Self::record_scan`] of a training set.
    pub(crate) async fn record_scan_of_dataset(&self, action: Action, dataset: &DatasetState) -> Result<()> {
        self.record_scan(action, &dataset.draft.project, &title_of_dataset(dataset)).await
    }

    /// A statement whose rows the caller gets.
    pub(crate) fn query(&self, statement: String) -> Query {
        Query { caller: Some(Arc::new(self.clone())), ..Query::new(statement, self.may_read()) }
    }

    fn read_of<'a>(&'a self, action: Action, project: &'a Name, object: &'a str) -> Read<'a> {
        Read { caller: self.principal(), action, project, object }
    }
}

impl QueryCaller for App {
    fn principal(&self) -> &Principal {
        Self::principal(self)
    }

    fn audits(&self, project: Option<&Name>) -> bool {
        let audits = match project {
            Some(project) => Self::audits(self, project),
            None => self.caller().meets_everywhere(Need::Audit),
        };
        audits && self.check_access().is_ok()
    }

    fn check_auditor(&self) -> std::result::Result<(), String> {
        self.check_access().map_err(|refusal| refusal.to_string())?;
        match self.caller().meets_anywhere(Need::Audit) {
            true => Ok(()),
            false => Err(format!(
                "`{}` needs the role `audit` for this table; an operator can grant it: `lineate access grant NAME --role audit \
                 --project PROJECT`",
                Self::principal(self)
            )),
        }
    }
}

/// Such as `dataset:credit/loans@v1`.
pub(crate) fn title_of_dataset(DatasetState { draft, version, .. }: &DatasetState) -> String {
    format!("dataset:{}/{}@v{version}", draft.project, draft.name)
}
