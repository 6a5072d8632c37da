//! What the plug-ins and the converter keep of a Feast repository in tags (`docs/start/feast.md#use-feasts-remote-clients`).

use std::collections::BTreeMap;

use lineate_service::{App, Error, Result, catalog};
use lineate_types::{Name, NodeKind};

const NAMES: &str = "feast_names";
const PUSH_SOURCE: &str = "feast_push_source";

/// Feast's names, by the columns of a view or service. Those of a service are `VIEW:FEATURE`.
///
/// # Errors
/// The tag has another form.
pub(super) async fn spellings(
    app: &App,
    kind: NodeKind,
    project: &Name,
    name: &Name,
) -> Result<BTreeMap<String, String>> {
    let Some(text) = app.tag(kind, project, name, NAMES).await? else { return Ok(BTreeMap::new()) };
    serde_json::from_str(&text).map_err(|cause| {
        Error::Invalid(format!(
            "the tag `{NAMES}` of `{name}` is not a JSON object of strings ({cause}); correct or remove it"
        ))
    })
}

/// The views that get the rows of a push source.
///
/// # Errors
/// The server is stopping.
pub(super) async fn views_of_push_source(app: &App, project: &Name, source: &str) -> Result<Vec<Name>> {
    let mut views = Vec::new();
    for view in catalog::newest_views(app) {
        if view.project == *project
            && app.tag(NodeKind::View, project, &view.name, PUSH_SOURCE).await?.as_deref() == Some(source)
        {
            views.push(view.name);
        }
    }
    Ok(views)
}
