//! A lookup with entities that are given as text, and its answer value by value.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, StringArray},
    error::ArrowError,
    ipc::writer::StreamWriter,
};
use bytes::Bytes;
use lineate_intake::values;
use lineate_proto::v1::{FeatureStatus, GetFeaturesReply, GetFeaturesRequest};
use lineate_service::{
    App,
    lookup::{self, FeatureTable, SentEntities, TableLookup},
};
use lineate_types::TimestampUs;
use serde_json::Value;

use crate::failure::{Failure, Result};

/// Columns of text, by their names. The store reads each text as the type of its column.
pub(crate) type Texts = Vec<(String, Vec<Option<String>>)>;

/// The reply to a lookup, with its features decoded.
pub(crate) struct Answer {
    pub(crate) reply: GetFeaturesReply,
    pub(crate) features: RecordBatch,
    pub(crate) model: Option<String>,
    pub(crate) receipt: Option<Bytes>,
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
    /// Looks up so many entities. The store refuses a column that the service does not need.
    pub(crate) async fn get(
        app: &App,
        request: GetFeaturesRequest,
        columns: Texts,
        count: usize,
    ) -> Result<Self> {
        let sent = SentEntities { count, columns: arrays(columns), shared: Vec::new() };
        Ok(Self::of(TableLookup::begin(app, &request).await?.run(app, sent, false).await?))
    }

    pub(crate) fn of(table: FeatureTable) -> Self {
        let FeatureTable { reply, features, model, receipt } = table;
        let mut views = vec![None; features.num_columns()];
        for (position, view) in reply.views.iter().enumerate() {
            for column in &view.columns {
                views.get_mut(*column as usize).into_iter().for_each(|view| *view = Some(position));
            }
        }
        Self { reply, features, model, receipt, views }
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

pub(crate) fn arrays(columns: Texts) -> Vec<(String, ArrayRef)> {
    columns.into_iter().map(|(name, texts)| (name, Arc::new(StringArray::from(texts)) as ArrayRef)).collect()
}

/// A batch as an Arrow stream.
pub(crate) fn encode(batch: &RecordBatch) -> std::result::Result<Bytes, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
    writer.write(batch)?;
    Ok(writer.into_inner()?.into())
}
