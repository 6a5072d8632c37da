//! Targets in messages.

use lineate_proto::v1;
use lineate_state::command::TargetDraft;
use lineate_training::{Target, Targets};
use lineate_types::{DurationUs, Name, VersionedName};

use crate::{App, Error, Result, messages::parse};

/// Parses the targets of a request.
pub(crate) fn of_request(targets: &[v1::Target], complete_until_us: Option<i64>) -> Result<Targets> {
    let columns = targets.iter().map(target).collect::<Result<_>>()?;
    Ok(Targets { columns, complete_until: parse::time(complete_until_us) })
}

/// Describes the targets of a training set.
pub(super) fn messages(app: &App, targets: &[TargetDraft]) -> Vec<v1::Target> {
    let meta = app.node().meta().read();
    let message = |target: &TargetDraft| {
        Some(v1::Target {
            name: target.name.to_string(),
            feature: format!("{}.{}", meta.catalog().view_by_id(target.view)?, target.feature),
            after_us: target.after.0,
        })
    };
    targets.iter().filter_map(message).collect()
}

fn target(sent: &v1::Target) -> Result<Target> {
    let invalid = |why: String| Error::Invalid(format!("target `{}`: {why}", sent.name));
    let (view, feature) = sent.feature.split_once('.').ok_or_else(|| {
        invalid(format!("`{}` is not a feature; write VIEW.FEATURE, such as `stats.trips_28d`", sent.feature))
    })?;
    Ok(Target {
        name: Name::new(sent.name.as_str()).map_err(|cause| invalid(cause.to_string()))?,
        view: view.parse::<VersionedName>().map_err(|cause| invalid(cause.to_string()))?,
        feature: Name::new(feature).map_err(|cause| invalid(cause.to_string()))?,
        after: DurationUs(sent.after_us),
    })
}
