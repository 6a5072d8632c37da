//! Flight actions.

use arrow_flight::{Action, ActionType, Result as ActionResult};
use futures::{StreamExt, future, stream};
use lineate_proto::{
    any,
    v1::{CreateDatasetRequest, create_dataset_event::Event},
};
use lineate_service::{App, Error, Result, datasets, streams::Events};
use tonic::Request;

use super::sql;

const CREATE_DATASET: &str = "create_dataset";

/// Every action.
pub(crate) fn all() -> Vec<ActionType> {
    let create_dataset = ActionType {
        r#type: CREATE_DATASET.to_owned(),
        description: "creates a version of a training set from a google.protobuf.Any of \
                      lineate.v1.CreateDatasetRequest, whose labels DoPut took under the path [spine]; gives one of \
                      lineate.v1.Dataset"
            .to_owned(),
    };
    sql::actions::all().into_iter().chain([create_dataset]).collect()
}

/// The results of an action.
///
/// # Errors
/// The action does not exist, its body is invalid, or the corresponding gRPC method returns an error.
pub(super) async fn act(app: &App, request: Request<Action>) -> Result<Events<ActionResult>> {
    let (project, driver) = (sql::project(request.metadata()), sql::Driver::of(request.metadata()));
    let action = request.into_inner();
    let names: Vec<String> = all().into_iter().map(|action| action.r#type).collect();
    if action.r#type == CREATE_DATASET {
        let request = any::unpack("CreateDatasetRequest", &action.body)?;
        return create_dataset(&app.for_action(CREATE_DATASET)?, request);
    }
    if !names.contains(&action.r#type) {
        let (unknown, known) = (action.r#type, names.join("`, `"));
        return Err(Error::Invalid(format!("unknown action `{unknown}`; there are `{known}`")));
    }
    let result = sql::actions::act(app, &action, project, driver).await?;
    Ok(stream::iter(result.map(|body| Ok(ActionResult { body }))).boxed())
}

/// Creates a training set. Flight callers get the result only, without progress.
fn create_dataset(app: &App, request: CreateDatasetRequest) -> Result<Events<ActionResult>> {
    let made = datasets::create(app, request)?.filter_map(|event| {
        future::ready(match event.map(|event| event.event) {
            Ok(Some(Event::Dataset(dataset))) => {
                Some(Ok(ActionResult { body: any::pack("Dataset", &dataset).into() }))
            }
            Ok(_) => None,
            Err(refusal) => Some(Err(refusal)),
        })
    });
    Ok(made.boxed())
}

#[cfg(test)]
mod tests {
    use lineate_service::methods;

    use super::*;

    #[test]
    fn every_action_is_known_to_the_table_of_rules() {
        let names: Vec<String> = all().into_iter().map(|action| action.r#type).collect();
        assert_eq!(names, methods::FLIGHT_ACTIONS);
    }
}
