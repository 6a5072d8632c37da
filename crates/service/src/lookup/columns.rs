//! A lookup as a message whose values are plain lists.

use std::collections::BTreeMap;

use arrow::array::{Array, ArrayRef};
use lineate_node::{RequestMemory, ServicePlan};
use lineate_proto::v1::{
    FeatureColumn, GetFeaturesRequest, LookupColumnsReply, LookupColumnsRequest, ValueList,
};
use lineate_types::limits;

use super::{FeatureTable, SentEntities, TableLookup};
use crate::{App, Error, Result, blocking, messages::value_lists};

/// An answer with more bytes in Arrow is converted on a blocking thread.
const INLINE_BYTES: usize = 32 * 1024;
/// A reply and its encoding can take this many times the bytes of its values in Arrow.
const REPLY_GROWTH: usize = 8;

/// Looks up the entities of a message.
///
/// # Errors
/// There is no such service or model, a key is missing or wrong, the answer is too large, or the caller lacks the role in the project.
pub async fn get_columns(app: &App, request: LookupColumnsRequest) -> Result<LookupColumnsReply> {
    let LookupColumnsRequest {
        service,
        entities,
        shared,
        with_receipt,
        at_us,
        mode,
        max_staleness_us,
        seen_us,
    } = request;
    let request = GetFeaturesRequest {
        service,
        at_us,
        mode,
        max_staleness_us,
        seen_us,
        ..GetFeaturesRequest::default()
    };
    // The memory of a call of gRPC has no scope of its own.
    let memory = RequestMemory::default();
    let answering = async {
        let lookup = TableLookup::begin(app, &request).await?;
        let plan = lookup.plan().service().clone();
        let (columns, shared) = (arrays(entities)?, arrays(shared)?);
        let count = columns.first().map_or(1, |(_, column)| column.len());
        let table = lookup.run(app, SentEntities { count, columns, shared }, with_receipt).await?;
        let bytes = table.reply.features.len();
        if bytes > limits::MESSAGE_BYTES {
            return Err(Error::Invalid("the answer is too large; send fewer entities".into()));
        }
        memory.try_reserve(REPLY_GROWTH * bytes)?;
        let convert = move || Ok(reply(table, &plan));
        if bytes <= INLINE_BYTES { convert() } else { blocking(convert).await }
    };
    memory.clone().scope(answering).await
}

fn arrays(lists: BTreeMap<String, ValueList>) -> Result<Vec<(String, ArrayRef)>> {
    lists
        .into_iter()
        .map(|(name, list)| value_lists::to_array(&name, list).map(|array| (name, array)))
        .collect()
}

fn reply(table: FeatureTable, plan: &ServicePlan) -> LookupColumnsReply {
    let FeatureTable { reply, features, model, receipt } = table;
    let statuses = reply.statuses.chunks(features.num_rows().max(1)).chain(std::iter::repeat(&[][..]));
    let columns = features.schema_ref().fields().iter().zip(features.columns()).zip(types(plan));
    let columns = columns.zip(statuses).map(|(((field, column), r#type), statuses)| FeatureColumn {
        name: field.name().clone(),
        r#type,
        values: Some(value_lists::of_array(field, column)),
        statuses: statuses.iter().copied().map(i32::from).collect(),
    });
    LookupColumnsReply {
        columns: columns.collect(),
        service: reply.service,
        model: model.unwrap_or_default(),
        entities: reply.entities,
        receipt: receipt.unwrap_or_default(),
        as_of_us: reply.as_of_us,
        read_point_us: reply.read_point_us,
        mode: reply.mode,
        notices: reply.notices,
    }
}

/// The type of each feature, as definitions write it.
fn types(plan: &ServicePlan) -> Vec<String> {
    let stored = plan.service.returned_features().map(|wanted| {
        let view = plan.views.iter().find(|view| view.alias == wanted.alias);
        let data_type = view.and_then(|view| wanted.data_type(&view.view));
        data_type.map(|data_type| data_type.to_string()).unwrap_or_default()
    });
    stored.chain(plan.service.returned_on_demand().map(|feature| feature.data_type.to_string())).collect()
}
