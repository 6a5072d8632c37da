//! A lookup with entities that are given as text, and its answer value by value.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray},
    datatypes::{DataType, Field, Schema},
    error::ArrowError,
    ipc::writer::StreamWriter,
};
use bytes::Bytes;
use lineate_intake::values;
use lineate_proto::v1::{
    FeatureStatus, GetFeaturesReply, GetFeaturesRequest, get_features_request::Entities,
};
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream};
use lineate_service::{App, Error, lookup};
use lineate_types::TimestampUs;
use serde_json::Value;

use crate::failure::{Failure, Result};

/// The reply to a lookup, with its features decoded.
pub(crate) struct Answer {
    pub(crate) reply: GetFeaturesReply,
    features: RecordBatch,
    /// For each feature, the position of its view in the reply.
    views: Vec<Option<usize>>,
}

/// One feature of one entity.
pub(crate) struct FeatureValue<'a> {
    pub(crate) name: &'a str,
    pub(crate) value: Value,
    pub(crate) status: FeatureStatus,
    pub(crate) event_time: Option<TimestampUs>,
}

impl Answer {
    /// Looks up so many entities. The store reads each text as the type of its column, and refuses a column that the service does not need.
    pub(crate) async fn get(
        app: &App,
        request: GetFeaturesRequest,
        columns: Vec<(String, Vec<Option<String>>)>,
        entities: usize,
    ) -> Result<Self> {
        Self::check_columns(columns.len())?;
        let sent = Entities::ArrowIpc(strict_batch(columns, entities).map_err(Failure::internal)?);
        let reply = lookup::get_features(app, GetFeaturesRequest { entities: Some(sent), ..request }).await;
        let reply = reply.map_err(|error| match error {
            Error::Busy(_) => Failure::invalid("the answer is too large; send fewer entities"),
            other => other.into(),
        })?;
        let (schema, mut batches) =
            decode_ipc_stream(&reply.features, IpcLimits::FILE).map_err(Failure::internal)?;
        let mut views = vec![None; schema.fields().len()];
        for (position, view) in reply.views.iter().enumerate() {
            for column in &view.columns {
                views.get_mut(*column as usize).into_iter().for_each(|view| *view = Some(position));
            }
        }
        Ok(Self { reply, features: batches.pop().unwrap_or_else(|| RecordBatch::new_empty(schema)), views })
    }

    pub(crate) fn check_columns(count: usize) -> Result<()> {
        match lookup::LIMITS.fields {
            most if count > most => {
                Err(Failure::invalid(format!("an entity has {count} fields, and may have {most}")))
            }
            _ => Ok(()),
        }
    }

    /// The features of an entity, in the order of the service.
    pub(crate) fn of_entity(&self, entity: usize) -> impl Iterator<Item = FeatureValue<'_>> {
        let columns = self.features.schema_ref().fields().iter().zip(self.features.columns());
        columns.zip(&self.views).enumerate().map(move |(position, ((field, column), view))| {
            let status = self.reply.statuses.get(position * self.features.num_rows() + entity);
            let status = status
                .and_then(|status| FeatureStatus::try_from(i32::from(*status)).ok())
                .unwrap_or_default();
            let time = view.and_then(|view| self.reply.views.get(view)?.event_times_us.get(entity).copied());
            let event_time = time.filter(|_| status != FeatureStatus::Absent).map(TimestampUs);
            FeatureValue {
                name: field.name(),
                value: values::json(field, column, entity),
                status,
                event_time,
            }
        })
    }
}

impl FeatureValue<'_> {
    /// Its status as `lineate get` writes it.
    pub(crate) const fn status_word(&self) -> &'static str {
        match self.status {
            FeatureStatus::Present => "present",
            FeatureStatus::Null => "null",
            FeatureStatus::Absent => "absent",
            FeatureStatus::Expired => "expired",
            FeatureStatus::Unspecified => "unknown",
        }
    }
}

fn strict_batch(
    columns: Vec<(String, Vec<Option<String>>)>,
    rows: usize,
) -> std::result::Result<Bytes, ArrowError> {
    let column = |(name, texts): (String, Vec<Option<String>>)| {
        (Field::new(name, DataType::Utf8, true), Arc::new(StringArray::from(texts)) as ArrayRef)
    };
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = columns.into_iter().map(column).unzip();
    let schema =
        Schema::new(fields).with_metadata(HashMap::from([(lookup::STRICT.to_owned(), "true".to_owned())]));
    let rows = RecordBatchOptions::new().with_row_count(Some(rows));
    encode(&RecordBatch::try_new_with_options(Arc::new(schema), arrays, &rows)?)
}

/// A batch as an Arrow stream.
pub(crate) fn encode(batch: &RecordBatch) -> std::result::Result<Bytes, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
    writer.write(batch)?;
    Ok(writer.into_inner()?.into())
}
