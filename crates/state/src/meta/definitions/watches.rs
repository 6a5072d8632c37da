//! Stores rules, checks and monitors, and records each change.

use lineate_ledger::{
    Record,
    record::{Assertion, Review},
};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, Name};

use crate::{
    Error, Position, Result,
    catalog::watches::{DefinedWatch, Watch, WatchChange},
    codec,
    level::Level,
    meta::{Meta, layout, ledger::ledger_state::erasable, unrecorded},
    scan::scan_kind,
};

impl Meta {
    /// Checks changes before anything is changed.
    pub(super) fn check_watches(&self, changes: &[WatchChange]) -> Result<()> {
        for WatchChange { name, watch, note, .. } in changes {
            self.check_level(Level::WATCHES, "a rule, check or monitor")?;
            if matches!(watch, Some(Watch::Source(_))) {
                self.check_level(Level::SOURCES, "a source")?;
            }
            if matches!(watch, Some(Watch::Source(source)) if source.needs_level_15()) {
                self.check_level(
                    Level::FEEDS,
                    "a source with `changes`, `compare`, `where`, `deleted` or Protobuf",
                )?;
            }
            if watch.as_ref().is_some_and(Watch::has_metric_of_level_14) {
                self.check_level(Level::SKEW, "a condition on `average_precision`, `log_loss` or `r2`")?;
            }
            if watch.as_ref().is_some_and(Watch::needs_level_11) {
                self.check_level(Level::RANKING_FEATURES, "a monitor with these metrics or this gate")?;
            }
            if watch.as_ref().is_some_and(Watch::limits_skew) {
                self.check_level(Level::SKEW, "a monitor with `max_skew`")?;
            }
            if watch.as_ref().is_some_and(Watch::limits_drift) {
                self.check_level(Level::DRIFT, "a source with `max_drift`")?;
            }
            if watch.as_ref().is_some_and(Watch::has_past_or_unique_ids) {
                self.check_level(Level::KEPT_PAST, "a view with `past` or `unique_ids`")?;
            }
            if watch.as_ref().is_some_and(Watch::has_counts_from) {
                self.check_level(Level::V0_20, "a view with `counts_from`")?;
            }
            if matches!(watch, Some(Watch::Accept(_))) {
                self.check_level(Level::KEPT_PAST, "a view or service with `accept`")?;
            }
            if let Some((_, approvers)) = watch.as_ref().and_then(Watch::approvers) {
                self.check_level(Level::GOVERNANCE, "a gate with approvers")?;
                let is_agent = |approver: &Hash| self.agents.values().any(|agent| agent == approver);
                if approvers.is_empty() || !approvers.iter().all(is_agent) {
                    return Err(Error::Conflict(format!(
                        "an approver of `{name}` is unknown, or its name was just erased; apply the file again"
                    )));
                }
            }
            if note.is_none() || watch.as_ref().is_some_and(|watch| watch.name() != *name) {
                return Err(Error::Invalid(format!(
                    "the change of `{name}` lacks its description, or is of another watch"
                )));
            }
        }
        Ok(())
    }

    /// Applies changes that were checked. Watches have no records of their own, so the assertions are about the first one of the ledger.
    pub(super) fn change_watches(
        &mut self,
        at: Position,
        agent: Hash,
        changes: Vec<WatchChange>,
        batch: &mut KvBatch,
    ) -> Result<()> {
        for WatchChange { project, name, watch, note } in changes {
            let review = watch.as_ref().and_then(Watch::approvers).map(|(alias, approvers)| Review {
                alias: alias.clone(),
                approvers: approvers.iter().copied().map(erasable).collect(),
            });
            let assertion = Record::Assertion(Assertion {
                project: project.clone(),
                about: self.ledger.entry_at(0).ok_or_else(|| unrecorded("the store".to_owned()))?.record,
                predicate: Name::new(Assertion::WATCH).expect("invariant: lowercase letters are a name"),
                value: note.map(erasable),
                replaces: self.catalog.watch(&project, &name).map(|present| present.record),
                principal: erasable(agent),
                foreign: None,
                review,
            });
            let record = self.ledger.append(&assertion, at.commit_time, batch)?;
            let watch = watch.map(|watch| DefinedWatch { project: project.clone(), watch, record });
            self.put_watch(project, name, watch, batch);
        }
        Ok(())
    }

    /// Forgets the watches of views and projects that were removed.
    pub(in crate::meta) fn forget_orphaned_watches(&mut self, batch: &mut KvBatch) {
        for (project, name) in self.catalog.orphaned_watches() {
            self.put_watch(project, name, None, batch);
        }
    }

    fn put_watch(&mut self, project: Name, name: String, watch: Option<DefinedWatch>, batch: &mut KvBatch) {
        match &watch {
            Some(watch) => batch.put(layout::watch(&project, &name), codec::encode(watch)),
            None => batch.delete(layout::watch(&project, &name)),
        };
        self.catalog.set_watch(project, name, watch);
    }

    pub(in crate::meta) fn restore_watches(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::WATCH, |_, value| {
            let defined: DefinedWatch = codec::decode("watch", value)?;
            self.catalog.set_watch(defined.project.clone(), defined.watch.name(), Some(defined));
            Ok(())
        })
    }
}
