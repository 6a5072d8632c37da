//! Online lookups. Every protocol takes the same steps: it gets a [`time`], then a plan, encodes its keys, and [reads](read).
//!
//! The time comes first, because only then is a follower sure to know the newest callers and definitions.
//!
//! The role `serve` gets plans only for its services, and only for the present. A governed project notes each lookup when its keys are read.

mod batch;
mod columns;
mod large;
mod reply;
mod request;
mod table;
mod target;

use std::sync::Arc;

use lineate_node::{EncodedFeatures, FoundRows, LookupKeys, LookupPlan, Moment, api::Freshness};
use lineate_segment::ipc::IpcLimits;
use lineate_types::{Name, PastTime, VersionedName, limits};

use crate::{App, Error, Login, Result, metrics::StatusCounts};

pub use batch::get_batch;
pub use columns::get_columns;
pub use large::get_features_in_pieces;
pub use reply::{PastLookup, without_features};
pub use request::{STRICT, get_features};
pub use table::{FeatureTable, SentEntities, TableLookup};

/// Limits on the entities of one lookup.
pub const LIMITS: IpcLimits = IpcLimits {
    rows: limits::LOOKUP_ENTITIES,
    fields: limits::FEATURES_PER_VIEW,
    batches: 1,
    ..IpcLimits::PUSH
};

/// Whether this node answers lookups itself. It does not if it is far behind its cluster, or was taken out.
#[inline]
pub fn is_answered_here(app: &App) -> bool {
    app.network().is_none() || (app.node().cluster().keeps_up() && !app.node().cluster().is_removed())
}

/// Whether the hot tables are filled.
pub fn is_hot(app: &App) -> bool {
    app.node().lookups().is_hot()
}

/// The time of a lookup: `at`, or now.
///
/// # Errors
/// The cluster has no leader, `at` is in the future, or the caller has lost its access.
pub async fn time(app: &App, at: Option<PastTime>, freshness: Freshness) -> Result<Moment> {
    app.note_staleness(freshness.max_staleness);
    let time = app.node().lookups().lookup_time(at, freshness).await?;
    app.check_access()?;
    Ok(time)
}

/// The time for repeating a lookup of now with other keys; none if the access of its client or its service has changed since.
pub async fn time_to_repeat(login: &Login, plan: &LookupPlan) -> Option<Result<Moment>> {
    let node = login.server().node();
    let time = node.lookups().lookup_time(None, Freshness::default()).await;
    (login.current().is_some() && node.lookups().is_current(plan)).then(|| time.map_err(Error::from))
}

/// The plan of a service.
///
/// # Errors
/// There is no such service, or the caller lacks the role in its project.
pub fn plan(app: &App, project: Option<Name>, service: &VersionedName) -> Result<Arc<LookupPlan>> {
    let project = app.project_of_lookup(project, &service.name, false)?;
    let planned = app.node().lookups().lookup_plan(project.as_ref(), service);
    planned.map_err(|error| app.without_other_services(project.as_ref(), service, error))
}

/// The plan of the version that a service had at a time, and the time at which it is evaluated.
///
/// # Errors
/// Those of [`plan`].
pub fn plan_at(
    app: &App,
    project: Option<Name>,
    service: &VersionedName,
    time: Moment,
) -> Result<(Arc<LookupPlan>, Moment)> {
    let project = app.project_of_lookup(project, &service.name, time.past().is_some())?;
    let planned = app.node().lookups().lookup_plan_at(project.as_ref(), service, time);
    planned.map_err(|error| app.without_other_services(project.as_ref(), service, error))
}

/// The plan for some features without a service, each given by its view and its name.
///
/// # Errors
/// There is no such feature, or the caller lacks the role in its project.
pub fn plan_of(app: &App, project: Option<Name>, features: &[(Name, Name)]) -> Result<Arc<LookupPlan>> {
    Ok(app.node().lookups().lookup_plan_of(app.project(project)?.as_ref(), features)?)
}

/// Finds the rows of some keys, and passes them to `reply`. `app` must be that of the request. The caller counts the entities and
/// values that it returns.
///
/// # Errors
/// A file is missing or damaged, or there are too many lookups.
pub async fn read<T: Send + 'static>(
    app: &App,
    plan: &Arc<LookupPlan>,
    keys: LookupKeys,
    time: Moment,
    reply: impl FnOnce(&FoundRows<'_>) -> T + Send + 'static,
) -> Result<T> {
    app.note_lookup(plan, &keys);
    Ok(app.node().lookups().look_up(plan, keys, time, reply).await?)
}

/// Like [`read`], with all features encoded as Arrow, and counted.
///
/// # Errors
/// Those of [`read`], or an on-demand feature fails.
pub async fn encoded<T: Send + 'static>(
    app: &App,
    plan: &Arc<LookupPlan>,
    keys: LookupKeys,
    time: Moment,
    reply: impl FnOnce(&FoundRows<'_>, EncodedFeatures) -> T + Send + 'static,
) -> Result<T> {
    app.note_lookup(plan, &keys);
    app.metrics().looked_up(keys.entities() as u64);
    let (planned, metrics) = (plan.clone(), app.metrics().clone());
    let encode = move |rows: &FoundRows<'_>| -> Result<T> {
        let features = rows.encode()?;
        let project = planned.service().service.project.as_str();
        metrics.lookup_counts().in_project(project, planned.name()).add(StatusCounts::of(&features.statuses));
        Ok(reply(rows, features))
    };
    app.node().lookups().look_up(plan, keys, time, encode).await?
}
