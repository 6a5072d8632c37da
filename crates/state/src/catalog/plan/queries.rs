//! Lets a query engine plan the queries of a file, each after those of the views that it reads.
//!
//! This comes before the plan of the file, which then needs no query engine. That plan checks that the inputs are still the same.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use lineate_types::{Name, Revision, VersionedName};

use super::Planner;
use crate::{
    Error,
    catalog::{
        Catalog,
        authored::{Definitions, QueryPlan, View, ViewKind},
        on_demand,
        revisions::{OnlyCheck, Revising},
    },
};

/// What a query engine says about a query.
#[derive(Debug)]
pub struct QueryOutcome {
    /// The views that it looked for until it failed or was done, found or not.
    pub named: BTreeSet<Name>,
    /// The plan, or why there is none.
    pub plan: Result<QueryPlan, Error>,
}

impl Catalog {
    /// Returns a file in which each derived view has the plan of its query, and comes after its inputs. [`Self::plan_with`] needs that.
    /// `plan_query` gets the name and the revision of each view.
    ///
    /// # Errors
    /// A query or one of its inputs is invalid, or views read each other.
    pub fn plan_queries(
        &self,
        file: &Definitions,
        revising: Revising,
        mut plan_query: impl FnMut(&Catalog, &Name, &str, Revision) -> QueryOutcome,
    ) -> Result<Definitions, Error> {
        // An upgrade must give the same inputs a new version here as in the plan of the file.
        let engine = OnlyCheck { check: &on_demand::refuse, knows_revisions: true };
        let mut planner = Planner::begin(self, file, &engine, revising)?;
        for view in file.views.iter().filter(|view| view.is_written()) {
            planner.any_view(view)?;
        }
        let (derived, mut views): (Vec<View>, Vec<View>) =
            file.views.iter().cloned().partition(|view| view.sql.is_some());
        let positions: BTreeMap<Name, usize> =
            derived.iter().map(|view| view.name.clone()).zip(0..).collect();
        let mut waiting: BTreeMap<usize, View> = derived.into_iter().enumerate().collect();
        // Each of these reads the next one.
        let mut path: Vec<View> = Vec::new();
        while let Some(mut view) = path.pop().or_else(|| waiting.pop_first().map(|(_, view)| view)) {
            let within = |error: Error| error.within(&format!("view `{}`: sql", view.name));
            let within_inputs = |error: Error| error.within(&format!("view `{}`: inputs", view.name));
            let pinned = pinned_inputs(&view).map_err(within_inputs)?;
            let QueryOutcome { named, plan } = plan_query(
                &without_later_versions(&planner.catalog, &file.project, &pinned),
                &view.name,
                view.sql.as_deref().unwrap_or_default(),
                planner.revision_of(&view.name),
            );
            check_named(&planner.in_file, &path, &view, &named).map_err(within)?;
            let inputs: BTreeSet<&usize> = named.iter().filter_map(|name| positions.get(name)).collect();
            if let Some(input) = inputs.into_iter().find_map(|position| waiting.remove(position)) {
                path.extend([view, input]);
                continue;
            }
            let plan = plan.map_err(within)?;
            check_pinned_are_read(&pinned, &plan).map_err(within_inputs)?;
            view.query_plan = Some(plan);
            planner.any_view(&view)?;
            views.push(view);
        }
        Ok(Definitions { views, ..file.clone() })
    }
}

/// The view versions that a view names in `inputs`.
fn pinned_inputs(view: &View) -> Result<Vec<VersionedName>, Error> {
    let parse = |text: &String| {
        let pinned = text.parse::<VersionedName>().ok().filter(|pinned| pinned.version.is_some());
        pinned.ok_or_else(|| {
            Error::Invalid(format!("`{text}` is no version of a view; write it like `sales@v1`"))
        })
    };
    view.inputs.iter().map(parse).collect()
}

/// A catalog in which these versions are the newest ones of their views, so that a query finds them by their names.
fn without_later_versions<'c>(
    catalog: &'c Catalog,
    project: &Name,
    pinned: &[VersionedName],
) -> Cow<'c, Catalog> {
    let mut visible = Cow::Borrowed(catalog);
    for input in pinned {
        for view in catalog.view_versions(project, &input.name) {
            if Some(view.version) > input.version {
                visible.to_mut().remove_view(view.id);
            }
        }
    }
    visible
}

/// Refuses an entry of `inputs` that would have no effect.
fn check_pinned_are_read(pinned: &[VersionedName], plan: &QueryPlan) -> Result<(), Error> {
    for input in pinned {
        if !plan.inputs.iter().any(|read| read.name == input.name && Some(read.version) == input.version) {
            return Err(Error::Invalid(format!(
                "the query does not read {input}; name a version that exists, of a view in `sql`, or remove it"
            )));
        }
    }
    Ok(())
}

/// Checks that a view reads no aggregates of its file, and none of the views in `path`, which read it.
fn check_named(
    in_file: &BTreeMap<&Name, &View>,
    path: &[View],
    view: &View,
    named: &BTreeSet<Name>,
) -> Result<(), Error> {
    for other in named.iter().filter_map(|name| in_file.get(name)) {
        if let ViewKind::Aggregates { events, .. } = other.kind() {
            return Err(Error::Invalid(format!(
                "`{}` has no rows, since aggregates are computed for a key and a time; read the events in `{events}`",
                other.name
            )));
        }
    }
    let readers = path.iter().chain([view]).map(|reader| &reader.name);
    let circle: Vec<&str> = readers.skip_while(|name| !named.contains(*name)).map(Name::as_str).collect();
    match circle.first() {
        Some(first) => Err(cycle(&format!("{} -> {first}", circle.join(" -> ")))),
        None => Ok(()),
    }
}

/// The error for views that read each other.
pub(super) fn cycle(path: &str) -> Error {
    Error::Invalid(format!(
        "a view cannot be computed from itself ({path}); compute it from the `__history` table of its inputs"
    ))
}
