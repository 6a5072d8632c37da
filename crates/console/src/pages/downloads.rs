//! The archive of a decision and the report about a person, with the forms that ask for them.

use lineate_proto::{
    status,
    v1::{ExplainRequest, ReportRequest, erase_rows_request::EntityKey},
};
use lineate_service::{audit::downloads, catalog, predictions::RowPosition};
use lineate_types::Name;

use crate::{
    failure::{Failure, Result},
    html::Form,
    visit::{Reply, Visit},
};

pub(crate) async fn archive(visit: Visit) -> Result<Reply> {
    let request = ExplainRequest {
        prediction_id: prediction_id(&visit)?,
        project: visit.field("project").to_owned(),
        model: visit.field("near").to_owned(),
        fold: true,
    };
    let row = row(&visit)?;
    let zip = downloads::decision(&visit.app, &request, row.as_ref()).await;
    zip.map(Reply::Zip).map_err(|error| Failure(status::to_detail(&error)))
}

pub(crate) async fn report(visit: Visit) -> Result<Reply> {
    let request = ReportRequest { entities: Vec::from_iter(entity_key(&visit, None)?) };
    let zip = downloads::person(&visit.app, &request).await;
    zip.map(Reply::Zip).map_err(|error| Failure(status::to_detail(&error)))
}

/// Adds the fields that name a prediction in the logs of a project. `model` is `project/name@vN`.
pub(super) fn of_prediction(form: Form, project: &Name, model: &str, id: &str) -> Form {
    let form =
        form.hidden("project", project.as_str()).hidden("near", model.rsplit('/').next().unwrap_or_default());
    // As JSON, because browsers change the ends of lines in a field.
    form.hidden("id", &serde_json::Value::from(id).to_string())
}

/// The id from [`of_prediction`], or else the one that was typed.
pub(super) fn prediction_id(visit: &Visit) -> Result<String> {
    match visit.field("id") {
        "" => Ok(visit.field("prediction").trim().to_owned()),
        exact => serde_json::from_str(exact).map_err(|_| Failure::invalid("`id` must be a string in JSON")),
    }
}

/// Which of the rows with that id was chosen in a list.
pub(super) fn row(visit: &Visit) -> Result<Option<RowPosition>> {
    visit.parsed("row", "the position of a row")
}

/// Reads the fields `entity`, which is `project/name`, and `key`. Only a key with several parts is split at its colons.
///
/// The caller needs a role in the entity's project, or in `logged_in` if that is given: its logs can have the keys of a shared view.
pub(super) fn entity_key(visit: &Visit, logged_in: Option<&Name>) -> Result<Option<EntityKey>> {
    let (entity, key) = (visit.field("entity"), visit.field("key"));
    if key.is_empty() {
        return Ok(None);
    }
    let names =
        entity.split_once('/').and_then(|(project, name)| Name::new(project).ok().zip(Name::new(name).ok()));
    let (project, name) = names.ok_or_else(|| Failure::invalid("`entity` must be PROJECT/NAME"))?;
    let (_, definitions) = catalog::snapshot(&visit.app, Some(logged_in.unwrap_or(&project).clone()))?;
    let values = match definitions.entity(&project, &name).is_ok_and(|found| found.keys.len() > 1) {
        true => key
            .split(':')
            .map(|part| part.replace("%3A", ":").replace("%3a", ":").replace("%25", "%"))
            .collect(),
        false => vec![key.to_owned()],
    };
    Ok(Some(EntityKey { entity: entity.to_owned(), values }))
}
