//! A lookup whose request or reply does not fit into one message.
//!
//! Its entities are looked up in parts, so that only one part of the reply is in memory. All parts have the same time and plan.

use bytes::Bytes;
use futures::Stream;
use lineate_node::{EncodedFeatures, Error as NodeError, FoundRows, RequestMemory};
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest, Piece};
use lineate_types::{ErrorKind, HasKind, limits};
use prost::Message;
use tokio::{runtime::Handle, time::timeout};
use tonic::Status;

use super::{PastLookup, request::entity_rows, target::Planned, without_features};
use crate::{
    App, Error, Result,
    messages::{self, pieces},
    streams::{Events, read_ahead, receive},
};

/// The entities of the first part. The size of its reply decides how many the next one has.
const FIRST_ENTITIES: usize = 64;
/// The size of the reply for one part, roughly.
const PART_BYTES: usize = 8 * 1024 * 1024;

/// Looks up the entities of a request that arrives in pieces. Streams the reply for each part of them.
///
/// # Errors
/// Those of [`get_features`](super::get_features), the request is too large or incomplete, or too much is being read.
pub async fn get_features_in_pieces(
    app: &App,
    request: impl Stream<Item = Result<Piece, Status>>,
) -> Result<Events<Piece>> {
    let permit = app.stream_permit()?;
    let waited = app.bounds().send_timeout;
    let receiving = timeout(waited, receive(request, limits::LOOKUP_BYTES));
    let request: Option<GetFeaturesRequest> = receiving.await.map_err(|_| Error::TimedOut { waited })??;
    let request = request.ok_or_else(|| {
        Error::Busy(format!(
            "the entities of the lookup have more than {} bytes; leave out columns that the service does not need, or split it",
            limits::LOOKUP_BYTES
        ))
    })?;
    let planned = Planned::of_request(app, &request).await?;
    let (schema, schema_id) = (planned.encoded_schema(), planned.schema_id());
    let (Planned { plan, time, .. }, entities) = (planned, request.entities);
    let (reader, runtime) = (app.clone(), Handle::current());
    Ok(read_ahead(app, permit, move |send| {
        let entities = entity_rows(&plan, entities)?;
        let all = entities.num_rows();
        if all > limits::LOOKUP_ENTITIES {
            return Err(NodeError::TooManyEntities { entities: all }.into());
        }
        // All keys are converted first, so that an error has the number of its row in the request.
        let mut notices = messages::notices(plan.keys_of(&entities)?.notices().to_vec());
        let (mut done, mut at_once) = (0, FIRST_ENTITIES);
        loop {
            let part = entities.slice(done, at_once.min(all - done));
            let (planned, schema) = (plan.clone(), schema.clone());
            let reply = move |rows: &FoundRows<'_>, found: EncodedFeatures| GetFeaturesReply {
                features: found.batch.stream(&schema),
                schema_id,
                ..without_features(&planned, rows, found.statuses)
            };
            let looking_up = super::encoded(&reader, &plan, plan.keys_of(&part)?, time.clone(), reply);
            let memory = RequestMemory::default();
            let found = match runtime.block_on(memory.clone().scope(looking_up)) {
                // These entities can have far longer values than those before.
                Err(error) if lacks_memory(&error) && part.num_rows() > 1 => {
                    at_once = part.num_rows() / 2;
                    continue;
                }
                found => found?,
            };
            let mut reply = PastLookup::new(&reader, &plan, &time).add_to(found);
            reply.notices.append(&mut notices);
            let encoded = Bytes::from(reply.encode_to_vec());
            drop(reply);
            memory.shrink_to(encoded.len());
            at_once = (part.num_rows() * PART_BYTES / encoded.len().max(1)).clamp(1, limits::LOAD_KEYS);
            pieces::cut(encoded).try_for_each(&mut *send)?;
            done += part.num_rows();
            if done == all {
                return Ok(());
            }
        }
    }))
}

/// Whether a part exceeds the limit of one lookup, or the memory that other requests have left.
fn lacks_memory(error: &Error) -> bool {
    error.kind() == ErrorKind::ResourceExhausted
        || matches!(error, Error::Node(NodeError::Query { kind: ErrorKind::Unavailable, .. }))
}
