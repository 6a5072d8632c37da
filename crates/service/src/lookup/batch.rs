//! The features of any number of entities at one time, for batch scoring.

use std::sync::Arc;

use arrow::{array::RecordBatch, datatypes::Schema};
use lineate_node::{LookupPlan, api::Freshness, removed_rows};
use lineate_proto::{
    SCHEMA_MODEL, SCHEMA_SERVICE, match_mode,
    v1::{BatchOrigin, GetBatchEvent, GetBatchRequest, get_batch_event::Header},
};
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream};
use lineate_training::{BatchJoin, BatchTime};
use lineate_types::{TimestampUs, limits};

use super::target::{Metadata, Planned, Target};
use crate::{
    App, Error, Result,
    messages::{
        self, parse,
        pieces::{self, encode, parts},
    },
    reads::Action,
    streams::{Events, read_ahead},
    trace,
};

/// Limits on the entities of one request.
const LIMITS: IpcLimits = IpcLimits { rows: limits::SCORED_ENTITIES, batches: 1, ..IpcLimits::PUSH };
/// The mode of an answer in which each view has its own.
const DEFAULT_MODE: &str = "default";

/// Streams the features of the entities of a message, or of all entities.
///
/// # Errors
/// There is no such service, the caller lacks the role in its project, or there are too many heavy requests. If the entities do not fit the
/// service, the stream ends with an error before its header.
pub async fn get_batch(app: &App, request: GetBatchRequest) -> Result<Events<GetBatchEvent>> {
    let permit = app.heavy_permit()?;
    let (plan, origin, of_model) = match &request.origin {
        Some(origin) => (plan_of_origin(app, origin).await?, origin.clone(), Metadata::new()),
        None => begin(app, &request).await?,
    };
    trace::about("service", &origin.service);
    let time = BatchTime {
        at: TimestampUs(origin.at_us),
        mode: if origin.mode == DEFAULT_MODE { None } else { match_mode("mode", &origin.mode)? },
        read_point: TimestampUs(origin.read_point_us),
    };
    if request.entities.is_none() {
        check_listable(app, &plan)?;
    }
    let project = &plan.service().service.project;
    app.record_scan(Action::Lookup, project, &format!("service:{project}/{}", plan.name())).await?;
    let join = BatchJoin::open(app.node(), plan.service().clone(), time).await?;
    let all = match request.entities {
        Some(_) => None,
        None => Some(join.all_entities(app.node()).await?),
    };
    let mut notices = removed_rows(&app.node().rows().read(), plan.service(), time.at);
    let reader = app.clone();
    Ok(read_ahead(app, permit, move |send| {
        let entities = match &all {
            Some(all) => RecordBatch::new_empty(all.schema().clone()),
            None => {
                let (schema, mut batches) = decode_ipc_stream(&request.entities.unwrap_or_default(), LIMITS)?;
                batches.pop().unwrap_or_else(|| RecordBatch::new_empty(schema))
            }
        };
        // A lookup says better what is missing.
        let of_lookup = || plan.keys_of(&entities.slice(0, 0)).err().map(Into::into);
        let converted = join.convert(&entities, request.first_row);
        let converted = converted.map_err(|error| of_lookup().unwrap_or(error))?;
        notices.extend(join.notices());
        let header = Header {
            origin: Some(origin),
            schema: encode(&RecordBatch::new_empty(Arc::new(with_metadata(
                join.schema(&converted),
                of_model,
            ))))?,
            features: plan.service().output.fields().len() as u32,
            notices: messages::notices(notices),
        };
        send(GetBatchEvent { header: Some(header), rows: None })?;
        let mut take = |rows: RecordBatch| -> lineate_training::Result<()> {
            reader.metrics().rows_read(rows.num_rows() as u64);
            for part in parts(&rows) {
                for piece in pieces::cut(encode(&part)?) {
                    send(GetBatchEvent { header: None, rows: Some(piece) })?;
                }
            }
            Ok(())
        };
        match &all {
            Some(all) => Ok(join.join_all(all, &mut take)?),
            None => Ok(join.join(&converted, &mut take)?),
        }
    }))
}

/// Chooses the time and the version of the service, as for a lookup. Also returns the metadata that names the model.
async fn begin(app: &App, request: &GetBatchRequest) -> Result<(Arc<LookupPlan>, BatchOrigin, Metadata)> {
    let target = Target::parse(&request.service)?;
    let freshness = parse::freshness(request.max_staleness_us, None);
    let time = super::time(app, parse::past_time(request.at_us, &request.mode)?, freshness).await?;
    let planned = target.plan(app, time).await?;
    let (of_model, Planned { plan, time, .. }) = (planned.metadata(), planned);
    let as_of_us = app.time_us(time.read_point());
    let origin = BatchOrigin {
        service: format!("{}/{}", plan.service().service.project, plan.name()),
        at_us: time.past().map_or(as_of_us, |at| at.0),
        mode: time.mode().to_owned(),
        as_of_us,
        read_point_us: time.read_point().0,
    };
    Ok((plan, origin, of_model))
}

fn with_metadata(mut schema: Schema, more: Metadata) -> Schema {
    // The entities can be the features of an earlier lookup.
    schema.metadata.retain(|key, _| ![SCHEMA_MODEL, SCHEMA_SERVICE].contains(&key.as_str()));
    schema.metadata.extend(more);
    schema
}

/// Waits until this node has all rows of an earlier answer, and returns its plan.
async fn plan_of_origin(app: &App, origin: &BatchOrigin) -> Result<Arc<LookupPlan>> {
    let reference = parse::reference("service", &origin.service)?;
    let freshness = Freshness { seen: TimestampUs(origin.read_point_us), ..Freshness::default() };
    super::time(app, None, freshness).await?;
    super::plan(app, reference.project, &reference.name)
}

/// A share answers for the keys that its consumer has. It does not tell which keys its owner has.
fn check_listable(app: &App, plan: &LookupPlan) -> Result<()> {
    for read in plan.service().views.iter().filter(|read| read.sent_keys().next().is_some()) {
        let (project, name) = (&read.view.project, &read.view.name);
        app.check_project(project).map_err(|refusal| {
            Error::Forbidden(
                format!(
                    "name the entities, because a share does not list those of {project}/{name}: {refusal}"
                )
                .into(),
            )
        })?;
    }
    Ok(())
}
