//! Warns in a plan if a service selects a view with the tag `deprecated`.

use std::collections::{BTreeMap, BTreeSet};

use lineate_replica::Replica;
use lineate_state::catalog::{Catalog, Plan, authored::Definitions};
use lineate_types::{Name, NodeKind, Notice, NoticeCode};

use super::annotations::annotations_of;

const TAG: &str = "deprecated";

/// Adds the warnings to the services of a file, changed or not. Blocks.
pub(super) fn warn(replica: &Replica, before: &Catalog, file: &Definitions, plan: &mut Plan) {
    if file.services.is_empty() {
        return;
    }
    let after = before.with_plan(plan);
    // The tags of the file replace the stored ones.
    let mut tags: BTreeMap<(&Name, &Name), Option<String>> =
        file.views.iter().map(|view| ((&file.project, &view.name), view.tags.get(TAG).cloned())).collect();
    for change in plan.changes.iter_mut().filter(|change| change.what == "service") {
        let name = change.name.split_once('@').and_then(|(name, _)| Name::new(name).ok());
        let Some(service) = name.and_then(|name| after.service_versions(&file.project, &name).pop()) else {
            continue;
        };
        let views = service.features.iter().filter_map(|feature| after.view_by_id(feature.view));
        let views: BTreeSet<(&Name, &Name)> = views.map(|view| (&view.project, &view.name)).collect();
        for (project, name) in views {
            let stored = || annotations_of(replica, NodeKind::View, project, name).tags.remove(TAG);
            let Some(tag) = tags.entry((project, name)).or_insert_with(stored).as_deref() else { continue };
            let advice = match tag.to_ascii_lowercase().as_str() {
                "false" => continue,
                "" | "true" => String::new(),
                _ => format!(": {tag}"),
            };
            let title = if *project == file.project { name.to_string() } else { format!("{project}/{name}") };
            let message = format!("view `{title}` is deprecated{advice}");
            change.notices.push(Notice::new(NoticeCode::Deprecated, message));
        }
    }
}
