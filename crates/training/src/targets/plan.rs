//! Resolves targets, and moves labels to their later times.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::{FieldRef, Schema},
};
use lineate_node::{Node, ServicePlan};
use lineate_segment::schema::timestamp_type;
use lineate_state::{
    catalog::{Catalog, sources::rejects_of, watches::holds_rows_of},
    command::{SpineDraft, TargetDraft},
};
use lineate_types::{
    Action, KeyMapping, Name, Problem, ServiceDefinition, ServiceFeature, TimestampUs, VersionedName,
    ViewDefinition, limits, phrase,
};

use super::{Target, Targets};
use crate::{Error, Result, join::times_of, spine::CLOCK_SKEW};

/// The column with the times of the labels that [`TargetPlan::later`] returns.
pub(crate) const LATER_TIME_COLUMN: &str = "__target_time";

/// A resolved target.
#[derive(Clone)]
pub(crate) struct TargetPlan {
    pub(crate) draft: TargetDraft,
    /// A service with only this feature, whose column has the name of the target.
    pub(crate) plan: Arc<ServicePlan>,
    /// Whether the caller has said until when the rows are complete.
    pub(crate) has_stated_end: bool,
}

impl Targets {
    /// Resolves them for the labels of a service. [`TargetPlan::end_at`] must follow.
    ///
    /// # Errors
    /// A view or a feature does not exist, a name is taken, or there are too many.
    pub(crate) fn resolve(
        &self,
        node: &Node,
        catalog: &Catalog,
        service: &ServicePlan,
    ) -> Result<Vec<TargetPlan>> {
        if self.columns.len() > limits::TARGETS {
            let (count, limit) = (self.columns.len(), limits::TARGETS);
            return Err(Error::Invalid(format!("there are {count} targets, but the limit is {limit}")));
        }
        if self.columns.is_empty() && self.complete_until.is_some() {
            return Err(Problem::invalid(phrase!(
                "{option} is about targets; name one, or leave it out";
                option = Action::option_complete_until()
            ))
            .into());
        }
        let mut names: BTreeSet<&str> =
            service.output.fields().iter().map(|field| field.name().as_str()).collect();
        let mut plans = Vec::new();
        for target in &self.columns {
            if !names.insert(target.name.as_str()) {
                return Err(target.invalid("a feature or another target has this name; choose another one"));
            }
            let draft =
                target.draft(catalog, &service.service, self.complete_until.unwrap_or(TimestampUs::MAX))?;
            plans.push(TargetPlan {
                has_stated_end: self.complete_until.is_some(),
                ..TargetPlan::of(node, catalog, draft)?
            });
        }
        Ok(plans)
    }
}

impl Target {
    fn draft(&self, catalog: &Catalog, service: &ServiceDefinition, end: TimestampUs) -> Result<TargetDraft> {
        if self.after.0 <= 0 {
            return Err(self.invalid("it must be for a time after its label, such as 28d"));
        }
        let used = service.features.iter().find(|feature| feature.alias == self.view.name);
        let view = match used.and_then(|used| catalog.view_by_id(used.view)) {
            Some(view) if view.project != service.project => {
                let why = format!(
                    "`{}` is shared by another project; a target needs a view of `{}`",
                    self.view.name, service.project
                );
                return Err(self.invalid(&why));
            }
            Some(view) if self.view.version.is_none() && view.feature(self.feature.as_str()).is_some() => {
                view
            }
            of_service => {
                let name = of_service.map_or(&self.view.name, |view| &view.name).clone();
                catalog.view(&service.project, &VersionedName { name, version: self.view.version })?
            }
        };
        self.check_view(catalog, view)?;
        let keys = view.keys.iter().map(|key| {
            let mapping = used.and_then(|used| used.keys.iter().find(|mapping| mapping.key == key.name));
            mapping.map_or(&key.name, |mapping| &mapping.column).clone()
        });
        Ok(TargetDraft {
            name: self.name.clone(),
            view: view.id,
            feature: self.feature.clone(),
            keys: keys.collect(),
            after: self.after,
            complete_until: end,
        })
    }

    fn check_view(&self, catalog: &Catalog, view: &ViewDefinition) -> Result<()> {
        if view.feature(self.feature.as_str()).is_none() {
            let names = || view.features.iter().map(|feature| feature.name.as_str());
            let hint = match Name::nearest(self.feature.as_str(), names()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("its features are {}", names().collect::<Vec<_>>().join(", ")),
            };
            return Err(self.invalid(&format!("feature `{}` is not in view `{view}`; {hint}", self.feature)));
        }
        for input in catalog.with_inputs(view) {
            if let Some(original) = holds_rows_of(input).or_else(|| rejects_of(input)) {
                return Err(
                    self.invalid(&format!("{input} has what was kept out of `{original}`; use that view"))
                );
            }
        }
        Ok(())
    }

    fn invalid(&self, why: &str) -> Error {
        Error::Invalid(format!("target `{}`: {why}", self.name))
    }
}

impl TargetPlan {
    /// The targets of a training set.
    pub(crate) fn of_spine(node: &Node, spine: &SpineDraft) -> Result<Vec<Self>> {
        Self::of_drafts(node, spine.targets())
    }

    /// Targets that were resolved before.
    pub(crate) fn of_drafts(node: &Node, drafts: &[TargetDraft]) -> Result<Vec<Self>> {
        let meta = node.meta().read();
        drafts.iter().map(|draft| Self::of(node, meta.catalog(), draft.clone())).collect()
    }

    fn of(node: &Node, catalog: &Catalog, draft: TargetDraft) -> Result<Self> {
        let lacks = || {
            lineate_node::Error::Internal(format!("the catalog lacks the view of target `{}`", draft.name))
        };
        let view = catalog.view_by_id(draft.view).ok_or_else(lacks)?;
        let keys = view.keys.iter().zip(&draft.keys);
        let keys = keys.map(|(key, column)| KeyMapping {
            key: key.name.clone(),
            column: column.clone(),
            from: None,
        });
        let feature = ServiceFeature {
            view: view.id,
            alias: view.name.clone(),
            feature: draft.feature.clone(),
            keys: keys.collect(),
            hidden: None,
            pooling: None,
        };
        let service = ServiceDefinition {
            project: view.project.clone(),
            name: draft.name.clone(),
            version: 1,
            features: vec![feature],
            on_demand: None,
            revision: view.revision,
        };
        let mut plan = node.reads().plan_in(catalog, &service)?;
        plan.output =
            Arc::new(Schema::new(vec![plan.output.field(0).clone().with_name(draft.name.as_str())]));
        Ok(Self { draft, plan: Arc::new(plan), has_stated_end: true })
    }

    /// Sets the time of day of the snapshot, which is the default of `complete_until`.
    ///
    /// # Errors
    /// The caller has stated a later time.
    pub(crate) fn end_at(&mut self, snapshot: TimestampUs) -> Result<()> {
        let stated = self.draft.complete_until;
        if self.has_stated_end && stated > snapshot.saturating_add(CLOCK_SKEW) {
            return Err(Problem::invalid(phrase!(
                "the snapshot of {snapshot} cannot have all rows until {stated}; choose an earlier time for \
                 {option}, or leave it out";
                option = Action::option_complete_until()
            ))
            .into());
        }
        self.draft.complete_until = stated.min(snapshot);
        Ok(())
    }

    /// Its column.
    pub(crate) fn field(&self) -> FieldRef {
        Arc::new(self.plan.output.field(0).clone())
    }

    /// Returns the keys of some labels with their later times, and marks those for which the rows are not complete.
    ///
    /// # Errors
    /// A column is missing.
    pub(crate) fn later(
        &self,
        labels: &RecordBatch,
        time_column: &str,
    ) -> Result<(RecordBatch, BooleanArray)> {
        let TargetDraft { keys, after, complete_until, .. } = &self.draft;
        let times = times_of(std::slice::from_ref(labels), time_column)?;
        let later = || times.iter().map(|time| time.saturating_add(*after));
        let is_incomplete: Vec<bool> = later().map(|time| time > *complete_until).collect();
        // Their values are not used, so their times only have to be harmless.
        let clamped =
            TimestampMicrosecondArray::from_iter_values(later().map(|time| time.min(*complete_until).0));
        let clamped: ArrayRef = Arc::new(clamped.with_data_type(timestamp_type()));
        let mut columns = vec![(LATER_TIME_COLUMN, clamped)];
        for key in keys {
            columns.push((key.as_str(), labels.column(labels.schema_ref().index_of(key.as_str())?).clone()));
        }
        Ok((RecordBatch::try_from_iter(columns)?, BooleanArray::from(is_incomplete)))
    }
}

/// Returns a service with the views and the columns of some targets. It says which keys labels need and what is read, and cannot be joined.
pub(crate) fn with_targets(service: &ServicePlan, targets: &[TargetPlan]) -> ServicePlan {
    let mut all = service.clone();
    all.views.extend(targets.iter().flat_map(|target| target.plan.views.iter().cloned()));
    let fields = service.output.fields().iter().cloned().chain(targets.iter().map(TargetPlan::field));
    all.output = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    all
}
