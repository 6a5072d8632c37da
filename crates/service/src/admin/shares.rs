//! Features that the services of another project may select.

use std::collections::BTreeSet;

use lineate_proto::v1::{ShareListing, ShareRequest, SharedView, UnshareReply, UnshareRequest};
use lineate_state::{access::ShareChange, meta::Unsharing};
use lineate_types::{AccessRole, Name};

use crate::{App, Error, Result, blocking, catalog::governed::log_named, messages::parse};

/// Shares features of a view, beside those that it shares already.
///
/// # Errors
/// The caller lacks the role in the project of the view, or the view cannot share these features.
pub async fn share(app: &App, request: ShareRequest) -> Result<SharedView> {
    let requester = parse::requester(app.principal(), request.position)?;
    let change = checked(app, &request.view, &request.consumer, &request.features)?;
    let ShareChange { project, view, with, .. } = &change;
    if log_named(&app.catalog(), project, view).is_some() {
        return Err(Error::Invalid(format!(
            "`{view}` is a log of predictions, which cannot be shared; share a view that is derived from it"
        )));
    }
    app.node().access().share(requester, change.clone()).await?;
    let catalog = app.catalog();
    let features = catalog.share(project, view, with).map(|share| catalog.names_in(share));
    Ok(message(project, view, with, &features.unwrap_or_default()))
}

/// Revokes shared features, or only says what that would affect.
///
/// # Errors
/// The caller lacks the role in the project of the view, or the features are not shared.
pub async fn unshare(app: &App, request: UnshareRequest) -> Result<UnshareReply> {
    let change = checked(app, &request.view, &request.consumer, &request.features)?;
    let (node, wanted) = (app.node().clone(), change.clone());
    let planned: Result<Unsharing> = blocking(move || Ok(node.meta().read().unsharing(&wanted)?)).await;
    let ShareChange { project, view, with, .. } = &change;
    let Unsharing { remaining, services, models, datasets } = if request.plan_only {
        planned?
    } else {
        let requester = parse::requester(app.principal(), request.position)?;
        app.node().access().unshare(requester, change.clone()).await?;
        // A repeated request has no plan, because the features are revoked already.
        let catalog = app.catalog();
        let remaining = catalog.share(project, view, with).map(|share| catalog.names_in(share));
        Unsharing { remaining: remaining.unwrap_or_default(), ..planned.unwrap_or_default() }
    };
    let models = models.into_iter().map(|(of, title)| {
        let may_see = of == *with || app.caller().has_in(AccessRole::Read, &of);
        if may_see { title } else { "a model of another project".to_owned() }
    });
    Ok(UnshareReply {
        remaining: Some(message(project, view, with, &remaining)),
        services,
        models: models.collect(),
        datasets,
        applied: !request.plan_only,
    })
}

/// The shares from and to the projects that the caller may read.
pub fn list(app: &App) -> ShareListing {
    let catalog = app.catalog();
    let visible = catalog.shares().filter(|share| app.may_use(&share.project) || app.may_use(&share.with));
    let shares =
        visible.map(|share| message(&share.project, &share.view, &share.with, &catalog.names_in(share)));
    ShareListing { shares: shares.collect() }
}

/// Parses a request, and checks the role of the caller.
fn checked(app: &App, view: &str, consumer: &str, features: &[String]) -> Result<ShareChange> {
    let (project, view) = parse::unversioned("view", view)?;
    let project = app.catalog().project(project.as_ref())?;
    app.check_project(&project)?;
    let name =
        |what: &str, text: &str| Name::new(text).map_err(|cause| Error::Invalid(format!("{what} {cause}")));
    let features = features.iter().map(|feature| name("feature", feature)).collect::<Result<_>>()?;
    Ok(ShareChange { project, view, with: name("project", consumer)?, features })
}

fn message(project: &Name, view: &Name, with: &Name, features: &BTreeSet<Name>) -> SharedView {
    SharedView {
        view: format!("{project}/{view}"),
        consumer: with.to_string(),
        features: features.iter().map(Name::to_string).collect(),
    }
}
