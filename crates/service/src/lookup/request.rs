//! A lookup as a message, with its entities in Arrow or in columns of values.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{ArrayRef, BinaryArray, Int64Array, RecordBatch, RecordBatchOptions, StringArray},
    datatypes::{FieldRef, Schema},
};
use bytes::Bytes;
use lineate_node::{EncodedFeatures, FoundRows, LookupKeys, LookupPlan};
use lineate_proto::v1::{
    EntityColumn, EntityColumns, GetFeaturesReply, GetFeaturesRequest, entity_column::Values,
    get_features_reply::Nodes, get_features_request::Entities,
};
use lineate_segment::{ipc::decode_ipc_stream, row_bytes::least_row_bytes};
use lineate_types::{BucketRange, ErrorCode, KeyType, KeyValue, Name, PeerId, limits};

use super::{LIMITS, PastLookup, target::Planned, without_features};
use crate::{App, Error, Result, messages};

/// With this key in the metadata of its schema, a batch of entities may only have the columns that the service needs.
pub const STRICT: &str = "lineate.strict";
/// With fewer entities, the size of the reply is not estimated.
const UNCHECKED_ENTITIES: usize = 256;

/// Looks up the entities of a message.
///
/// # Errors
/// There is no such service, a key is missing or wrong, or the caller lacks the role in its project.
pub async fn get_features(app: &App, mut request: GetFeaturesRequest) -> Result<GetFeaturesReply> {
    let planned = Planned::of_request(app, &request).await?;
    let plan = &planned.plan;
    let keys = match request.entities.take() {
        Some(Entities::Columns(columns)) => match keys_as_they_are(plan, &columns)? {
            Some(keys) => keys,
            None => plan.keys_of(&entity_rows(plan, Some(Entities::Columns(columns)))?)?,
        },
        other => plan.keys_of(&entity_rows(plan, other)?)?,
    };
    let nodes = app.network().map(|_| nodes(app, &keys));
    Ok(GetFeaturesReply { nodes, ..answer(app, planned, keys, request.known_schema).await? })
}

/// Looks up some keys. The schema is left out of the reply if it is the known one.
pub(super) async fn answer(
    app: &App,
    planned: Planned,
    keys: LookupKeys,
    known_schema: u64,
) -> Result<GetFeaturesReply> {
    check_reply_fits(&planned.plan, keys.entities())?;
    let schema_id = planned.schema_id();
    let schema = if known_schema == schema_id { Bytes::new() } else { planned.encoded_schema() };
    let Planned { plan, time, .. } = planned;
    let of_past = PastLookup::new(app, &plan, &time);
    let of_request = messages::notices(keys.notices().to_vec());
    let planned = plan.clone();
    let reply = move |rows: &FoundRows<'_>, features: EncodedFeatures| {
        let mut reply = of_past.add_to(without_features(&planned, rows, features.statuses));
        reply.notices.extend(of_request);
        GetFeaturesReply { features: features.batch.stream(&schema), schema_id, ..reply }
    };
    super::encoded(app, &plan, keys, time, reply).await
}

/// Refuses a column that the service does not need.
pub(super) fn check_strict(plan: &LookupPlan, schema: &Schema) -> Result<()> {
    let named = |field: &FieldRef| EntityColumn { name: field.name().clone(), values: None };
    let columns = EntityColumns { columns: schema.fields().iter().map(named).collect() };
    check_needed(&with_own_names(plan, columns), &needed(plan)?)
}

/// Decodes the entities of a message.
pub(super) fn entity_rows(plan: &LookupPlan, entities: Option<Entities>) -> Result<RecordBatch> {
    match entities {
        Some(Entities::ArrowIpc(bytes)) => {
            let (schema, mut batches) = decode_ipc_stream(&bytes, LIMITS)?;
            if schema.metadata().contains_key(STRICT) {
                check_strict(plan, &schema)?;
            }
            Ok(batches.pop().unwrap_or_else(|| RecordBatch::new_empty(schema)))
        }
        Some(Entities::Columns(columns)) => from_columns(with_own_names(plan, columns), &needed(plan)?),
        None if needed(plan)?.is_empty() => from_columns(EntityColumns::default(), &[]),
        None => Err(Error::Invalid("no entities were given".into())),
    }
}

/// Refuses a lookup whose reply is certainly far too large for a message, before it takes that much memory.
fn check_reply_fits(plan: &LookupPlan, entities: usize) -> Result<()> {
    let least_bytes = || entities as u64 * least_row_bytes(&plan.service().output);
    let is_checked = (UNCHECKED_ENTITIES..=limits::LOOKUP_ENTITIES).contains(&entities);
    if is_checked && least_bytes() > 2 * limits::MESSAGE_BYTES as u64 {
        return Err(Error::AnswerTooLarge);
    }
    Ok(())
}

/// Which node of a cluster to ask next time.
fn nodes(app: &App, keys: &LookupKeys) -> Nodes {
    let node = app.node();
    let holder = node.lookups().other_holder(keys);
    Nodes {
        answering: node.cluster().peer().node().into(),
        leading: node.health().log().leader.map_or(0, |leader| PeerId(leader).node().into()),
        holding: holder.map_or(0, |(peer, _)| peer.node().into()),
        range: holder.map_or(0, |(_, BucketRange(range))| range.into()),
    }
}

/// Encodes keys whose values have the types of their columns. Returns `None` if they must be converted, are wrong, or are not all that the
/// service needs.
fn keys_as_they_are(plan: &LookupPlan, columns: &EntityColumns) -> Result<Option<LookupKeys>> {
    if !plan.request_columns().is_empty() {
        return Ok(None);
    }
    let EntityColumns { columns } = columns;
    let key_columns = plan.key_columns()?;
    let mut values: Vec<&Values> = Vec::with_capacity(columns.len());
    for (name, key_type) in key_columns {
        let column = columns.iter().find(|column| column.name == name.as_str());
        match (column.and_then(|column| column.values.as_ref()), key_type) {
            (Some(texts @ Values::Texts(_)), KeyType::String) => values.push(texts),
            (Some(integers @ Values::Integers(_)), KeyType::Int64) => values.push(integers),
            (Some(blobs @ Values::Blobs(_)), KeyType::Bytes) => values.push(blobs),
            _ => return Ok(None),
        }
    }
    let length = |values: &Values| match values {
        Values::Texts(texts) => texts.values.len(),
        Values::Integers(integers) => integers.values.len(),
        Values::Blobs(blobs) => blobs.values.len(),
    };
    // Without keys, there is one entity.
    let entities = values.first().copied().map_or(1, length);
    if columns.len() != key_columns.len() || values.iter().copied().any(|values| length(values) != entities) {
        return Ok(None);
    }
    let value = |column: usize, entity: usize| match values.get(column)? {
        Values::Texts(texts) => texts.values.get(entity).map(|text| KeyValue::String(text)),
        Values::Integers(integers) => integers.values.get(entity).map(|integer| KeyValue::Int64(*integer)),
        Values::Blobs(blobs) => blobs.values.get(entity).map(|blob| KeyValue::Bytes(blob)),
    };
    Ok(Some(plan.encode_keys(entities, value)?))
}

/// Renames the keys that have the name that they have in the data.
fn with_own_names(plan: &LookupPlan, mut sent: EntityColumns) -> EntityColumns {
    let names: BTreeSet<String> = sent.columns.iter().map(|column| column.name.clone()).collect();
    for column in &mut sent.columns {
        if let Some(key) = plan.key_sent_as(&column.name, |name| names.contains(name)) {
            column.name = key.to_string();
        }
    }
    sent
}

/// The columns that a service needs, and what is wrong if one is missing.
fn needed(plan: &LookupPlan) -> Result<Vec<(&Name, ErrorCode)>> {
    let keys = plan.key_columns()?.iter().map(|(name, _)| (name, ErrorCode::MissingKey));
    Ok(keys.chain(plan.columns_beside_keys().map(|name| (name, ErrorCode::MissingRequestData))).collect())
}

/// Refuses a column that is not [`needed`].
fn check_needed(columns: &EntityColumns, needed: &[(&Name, ErrorCode)]) -> Result<()> {
    let is_needed = |column: &&EntityColumn| needed.iter().any(|(name, _)| name.as_str() == column.name);
    match columns.columns.iter().find(|column| !is_needed(column)) {
        Some(other) => Err(not_a_key(&other.name, columns, needed)),
        None => Ok(()),
    }
}

/// Converts columns of values to a batch. The node converts them to the types that are [`needed`].
fn from_columns(columns: EntityColumns, needed: &[(&Name, ErrorCode)]) -> Result<RecordBatch> {
    check_needed(&columns, needed)?;
    let mut named: Vec<(String, ArrayRef)> = Vec::with_capacity(columns.columns.len());
    for EntityColumn { name, values } in columns.columns {
        let array: ArrayRef = match values {
            Some(Values::Texts(texts)) => Arc::new(StringArray::from_iter_values(texts.values)),
            Some(Values::Integers(integers)) => Arc::new(Int64Array::from(integers.values)),
            Some(Values::Blobs(blobs)) => Arc::new(BinaryArray::from_iter_values(blobs.values)),
            None => return Err(Error::Invalid(format!("key `{name}` has no values"))),
        };
        named.push((name, array));
    }
    if named.is_empty() {
        let rows = RecordBatchOptions::new().with_row_count(Some(usize::from(needed.is_empty())));
        let entities = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &rows);
        return Ok(entities.expect("invariant: there are no columns that could differ"));
    }
    RecordBatch::try_from_iter(named)
        .map_err(|_| Error::Invalid("every key needs one value per entity".into()))
}

fn not_a_key(column: &str, columns: &EntityColumns, needed: &[(&Name, ErrorCode)]) -> Error {
    let names: Vec<&str> = needed.iter().map(|(name, _)| name.as_str()).collect();
    let near = Name::nearest(column, names.iter().copied());
    let is_missing = |name: &str| columns.columns.iter().all(|column| column.name != name);
    let missing = needed.iter().find(|(name, _)| is_missing(name.as_str()));
    Error::NotAKey {
        column: column.to_owned(),
        hint: near.map_or(String::new(), |near| format!("; did you mean `{near}`?")),
        needed: if names.is_empty() { "none".to_owned() } else { names.join(", ") },
        missing: missing.map(|(name, code)| (*code, name.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use lineate_node::api::Status as CellStatus;
    use lineate_proto::v1::{FeatureStatus, entity_column::Texts};
    use lineate_types::{ErrorReason, HasKind};

    use super::*;

    #[test]
    fn statuses_have_the_numbers_of_the_messages() {
        let statuses =
            [FeatureStatus::Present, FeatureStatus::Null, FeatureStatus::Absent, FeatureStatus::Expired];
        assert_eq!(CellStatus::ALL.map(|status| status as i32), statuses.map(|status| status as i32));
    }

    fn texts(name: &str, values: &[&str]) -> EntityColumn {
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        EntityColumn { name: name.into(), values: Some(Values::Texts(Texts { values })) }
    }

    #[test]
    fn a_wrong_key_is_answered_with_the_nearest() {
        let origin = Name::new("origin").expect("a name");
        let keys = [(&origin, ErrorCode::MissingKey)];
        let error = from_columns(EntityColumns { columns: vec![texts("orgin", &["JFK"])] }, &keys);
        let error = error.expect_err("unknown");
        assert!(error.to_string().contains("did you mean `origin`?"), "{error}");
        let missing = ErrorReason { code: ErrorCode::MissingKey, column: Some("origin"), expected: None };
        assert_eq!(error.reason(), Some(missing));
        let another = EntityColumns { columns: vec![texts("origin", &["JFK"]), texts("dest", &["LGA"])] };
        let unknown = ErrorReason { code: ErrorCode::UnknownColumn, column: Some("dest"), expected: None };
        assert_eq!(from_columns(another, &keys).expect_err("unknown").reason(), Some(unknown));
        let uneven = EntityColumns { columns: vec![texts("origin", &["JFK"]), texts("origin", &[])] };
        assert!(from_columns(uneven, &keys).is_err());
    }
}
