//! What a lookup names: a service, or a model, which stands for the service that it was trained with.
//!
//! An alias means the version that had it at the time of the lookup. That time comes first, so a lookup after a promotion gets the new
//! version on every node.

use std::{collections::HashMap, sync::Arc};

use arrow::datatypes::Schema;
use bytes::Bytes;
use lineate_ledger::graph::{At, Node};
use lineate_node::{Error as NodeError, LookupPlan, Moment};
use lineate_proto::{Reference, SCHEMA_MODEL, SCHEMA_SERVICE, v1::GetFeaturesRequest};
use lineate_segment::ipc::encode_schema;
use lineate_state::meta::Meta;
use lineate_types::{ErrorKind, HasKind, Name, NodeKind, NodeRef, VersionedName};

use crate::{
    App, Error, Result,
    app::served_models::{ServedModel, trained_services},
    blocking,
    messages::parse,
    trace,
};

const MODEL: &str = "model:";

/// The metadata of an Arrow schema.
pub(super) type Metadata = HashMap<String, String>;

pub(super) enum Target {
    Service(Reference),
    Model(NodeRef),
}

/// The version of a service that answers a lookup, and its time.
pub(super) struct Planned {
    pub(super) plan: Arc<LookupPlan>,
    pub(super) time: Moment,
    /// `None` if the lookup named a service.
    pub(super) model: Option<Arc<ServedModel>>,
    /// The alias by which it named the model.
    pub(super) alias: Option<Name>,
}

impl Target {
    pub(super) fn parse(text: &str) -> Result<Self> {
        match text.starts_with(MODEL) {
            true => parse::node(text).map(Self::Model),
            false => parse::reference("service", text).map(Self::Service),
        }
    }

    /// # Errors
    /// There is no such service or model, or the caller lacks the role in the project of either.
    pub(super) async fn plan(self, app: &App, time: Moment) -> Result<Planned> {
        let wanted = match self {
            Self::Service(Reference { project, name }) => {
                let (plan, time) = super::plan_at(app, project, &name, time)?;
                return Ok(Planned { plan, time, model: None, alias: None });
            }
            Self::Model(wanted) => wanted,
        };
        let served_project = app.project_served_for(&wanted);
        match &served_project {
            None => app.check_node(&wanted)?,
            Some(project) if time.past().is_some() => {
                app.count_refusal(project, None);
                return Err(app.missing_past(project));
            }
            Some(_) => {}
        }
        let (is_alias, by_serve) = (matches!(wanted, NodeRef::Alias { .. }), served_project.is_some());
        let then = || At::Time(time.past().unwrap_or_else(|| app.time_of(time.read_point())));
        let at = if is_alias { then() } else { At::Newest };
        let mut planned = of_model(app, &wanted, at, time.clone(), by_serve).await;
        // The alias has moved since the read point, and the service of its former version may be retired by now.
        if planned.is_err() && is_alias && time.past().is_none() {
            planned = of_model(app, &wanted, At::Newest, time, by_serve).await;
        }
        let names_others = |error: &Error| {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Invalid | ErrorKind::PermissionDenied)
        };
        match (planned, served_project) {
            (Err(error), Some(project)) if names_others(&error) => {
                app.count_refusal(&project, None);
                Err(app.missing_model())
            }
            (planned, _) => planned,
        }
    }
}

impl Planned {
    /// Gets the time of a lookup, and then its plan.
    pub(super) async fn of_request(app: &App, request: &GetFeaturesRequest) -> Result<Self> {
        let target = Target::parse(&request.service)?;
        let freshness = parse::freshness(request.max_staleness_us, request.seen_us);
        let time = super::time(app, parse::past_time(request.at_us, &request.mode)?, freshness).await?;
        trace::about("service", &request.service);
        target.plan(app, time).await
    }

    /// The version of the service, `project/name@vN`.
    pub(super) fn service(&self) -> String {
        format!("{}/{}", self.plan.service().service.project, self.plan.name())
    }

    /// Names the model and its service. Empty if the lookup named a service.
    pub(super) fn metadata(&self) -> Metadata {
        let entries = |model: &Arc<ServedModel>| {
            [(SCHEMA_MODEL.to_owned(), model.title.clone()), (SCHEMA_SERVICE.to_owned(), self.service())]
        };
        self.model.iter().flat_map(entries).collect()
    }

    /// The columns of a reply with their [`Self::metadata`], as the first message of an Arrow stream.
    pub(super) fn encoded_schema(&self) -> Bytes {
        match self.model {
            None => self.plan.schema().clone(),
            Some(_) => {
                let fields = self.plan.service().output.fields().clone();
                encode_schema(&Schema::new_with_metadata(fields, self.metadata()))
            }
        }
    }

    /// Identifies [`Self::encoded_schema`]. Never zero.
    pub(super) fn schema_id(&self) -> u64 {
        let of_model = self.model.as_ref().and_then(|model| model.record.as_bytes().first_chunk());
        (self.plan.schema_id() ^ of_model.copied().map_or(0, u64::from_le_bytes)).max(1)
    }
}

/// `by_serve` says that the caller only has the role `serve` in the project of the model.
async fn of_model(app: &App, wanted: &NodeRef, at: At, time: Moment, by_serve: bool) -> Result<Planned> {
    let version = version_at(&app.node().meta().read(), wanted, at)?;
    // The default project can have changed since the first check.
    let is_served = |project: &&Name| by_serve && app.caller().serves_in(project);
    version
        .project
        .iter()
        .filter(|project| !is_served(project))
        .try_for_each(|other| app.check_project(other))?;
    let model = match app.served_models().get(&version.id) {
        Some(known) => known,
        None => {
            let node = app.node().clone();
            let found = Arc::new(blocking(move || served(&node.meta().read(), &version)).await?);
            app.served_models().remember(found.clone());
            found
        }
    };
    if by_serve && !app.serves(&model.project, &model.service.name) {
        return Err(app.missing_model());
    }
    let (plan, time) = super::plan_at(app, Some(model.project.clone()), &model.service, time)?;
    let alias = if let NodeRef::Alias { alias, .. } = wanted { Some(alias.clone()) } else { None };
    Ok(Planned { plan, time, model: Some(model), alias })
}

fn version_at(meta: &Meta, wanted: &NodeRef, at: At) -> Result<Node> {
    let found = meta.ledger().graph().resolve(wanted, meta.catalog().default_project(), at);
    match (found, wanted, at) {
        (Err(_), NodeRef::Alias { project, model, alias }, At::Time(at)) => {
            let name = VersionedName { name: model.clone(), version: None };
            let model = NodeRef::Named { kind: NodeKind::Model, project: project.clone(), name };
            meta.resolve(&model)?;
            let advice = format!("name a version instead, such as {model}@v1");
            Err(NodeError::NotFound(format!("{model} had no alias `{alias}` at {at}; {advice}")).into())
        }
        (found, ..) => Ok(found?),
    }
}

/// Finds the only service that a model was trained with. Blocks.
fn served(meta: &Meta, model: &Node) -> Result<ServedModel> {
    let mut services = trained_services(meta, &model.id)?;
    let title = model.title();
    if services.len() > 1 {
        let names: Vec<String> = services.iter().map(|(project, name)| format!("{project}/{name}")).collect();
        let names = names.join(", ");
        return Err(Error::Invalid(format!("{title} was trained with {names}; name one of them instead")));
    }
    let (project, service) = services
        .pop_first()
        .ok_or_else(|| NodeError::NotFound(format!("{title} has no training set; name a service instead")))?;
    let title = title.strip_prefix(MODEL).unwrap_or(&title).to_owned();
    Ok(ServedModel { record: model.id, title, project, service })
}
