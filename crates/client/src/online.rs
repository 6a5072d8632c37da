//! Lookups.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use arrow::{array::RecordBatch, compute::concat_batches, datatypes::SchemaRef};
use lineate_proto::{
    SCHEMA_MODEL, SCHEMA_SERVICE, cell_status,
    v1::{
        EntityColumns, FeatureStatus, GetFeaturesReply, GetFeaturesRequest, Notice,
        get_features_reply::ViewAnswer, get_features_request::Entities,
    },
};
use lineate_types::{ErrorCode, HasKind, PastTime, TimestampUs, limits};
use prost::Message;

use crate::{Client, Error, Result, connect::service, ipc, retry::Attempt};

/// The features of some entities.
#[derive(Debug, Clone, PartialEq)]
pub struct Answer {
    /// The service version.
    pub service: String,
    /// The time for which the answer is valid.
    pub as_of: TimestampUs,
    /// Which rows count at a past time: a mode, or `default` if each view has its own.
    pub mode: String,
    /// Rows that it lacks, because they were removed.
    pub notices: Vec<Notice>,
    /// A row for each entity, a column for each feature.
    pub features: RecordBatch,
    /// The status of each cell, column by column.
    statuses: Vec<FeatureStatus>,
    /// Where the features came from.
    pub views: Vec<ViewAnswer>,
    /// The time that the lookup asked for. A reply does not have it.
    pub(crate) at: Option<TimestampUs>,
}

/// The columns of the last answer of each service, so that servers need not send them again.
#[derive(Debug, Default)]
pub(crate) struct Schemas(Mutex<BTreeMap<String, KnownSchema>>);

#[derive(Debug, Clone)]
struct KnownSchema {
    id: u64,
    schema: SchemaRef,
}

/// The most services whose columns are remembered.
const SCHEMAS: usize = 256;

impl Schemas {
    fn get(&self, service: &str) -> Option<KnownSchema> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(service).cloned()
    }

    fn remember(&self, service: &str, known: KnownSchema) {
        let mut schemas = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if schemas.len() >= SCHEMAS {
            schemas.clear();
        }
        schemas.insert(service.to_owned(), known);
    }
}

impl Client {
    /// The same client, whose reads may lack what was acknowledged less than `max_staleness` before them. Then a node of a
    /// cluster answers without asking the leader each time, and even if there is none. The answers to lookups still never go back
    /// in time, whichever nodes they come from.
    #[must_use]
    pub fn reading_within(mut self, max_staleness: Duration) -> Self {
        self.max_staleness = max_staleness;
        self.credentials.reading_within(max_staleness);
        self
    }

    /// Looks up features for entities that are given as columns of text, integers or bytes. In all lookups, `model:NAME@ALIAS` stands for the
    /// service that this model was trained with.
    ///
    /// # Errors
    /// The service or a key column is unknown, a value does not fit its type, or the server is unavailable.
    pub async fn get_features(
        &self,
        service: &str,
        entities: EntityColumns,
        at: Option<PastTime>,
    ) -> Result<Answer> {
        self.lookup(service, Entities::Columns(entities), at).await
    }

    /// Looks up features for entities that are given as a record batch.
    ///
    /// # Errors
    /// The service or a key column is unknown, a column does not fit its type, or the server is unavailable.
    pub async fn get_features_of(
        &self,
        service: &str,
        entities: &RecordBatch,
        at: Option<PastTime>,
    ) -> Result<Answer> {
        self.lookup(service, Entities::ArrowIpc(ipc::encode(entities)?), at).await
    }

    async fn lookup(&self, service: &str, entities: Entities, at: Option<PastTime>) -> Result<Answer> {
        let service = self.looked_up(service);
        let (known, seen_us) = (self.schemas().get(&service), self.seen_us.load(Ordering::Relaxed));
        let request = GetFeaturesRequest {
            service: service.clone(),
            entities: Some(entities),
            at_us: at.map(|at| at.time.0),
            mode: at.and_then(|at| at.mode).map(|mode| mode.to_string()).unwrap_or_default(),
            max_staleness_us: u64::try_from(self.max_staleness.as_micros()).unwrap_or(u64::MAX),
            // Without staleness every answer is current, so none can go back in time.
            seen_us: (!self.max_staleness.is_zero() && seen_us > i64::MIN).then_some(seen_us),
            known_schema: known.as_ref().map_or(0, |known| known.id),
        };
        if request.encoded_len() > limits::MESSAGE_BYTES {
            return Box::pin(self.large_lookup(&request)).await;
        }
        let lookup = |attempt: Attempt| {
            let (mut online, request) = (service!(attempt, online_client::OnlineClient), request.clone());
            async move { online.get_features(request).await }
        };
        let (reply, choice) = match self.send_lookup(&request, lookup).await {
            Err(refusal) if refusal.code() == Some(ErrorCode::TooLarge) => {
                return Box::pin(self.large_lookup(&request)).await;
            }
            answered => answered?,
        };
        if let Some(nodes) = &reply.nodes {
            self.channels().hints.learn(self.channels().position(choice), nodes);
        }
        self.seen_us.fetch_max(reply.read_point_us, Ordering::Relaxed);
        let id = reply.schema_id;
        let answer = Answer::decode(reply, known.as_ref().map(|known| &known.schema))?;
        if known.is_none_or(|known| known.id != id) {
            self.schemas().remember(&service, KnownSchema { id, schema: answer.features.schema() });
        }
        Ok(Answer { at: request.at_us.map(TimestampUs), ..answer })
    }

    /// Sends a lookup in pieces.
    async fn large_lookup(&self, request: &GetFeaturesRequest) -> Result<Answer> {
        let replies = self.replies_in_pieces(request).await?;
        if let Some(first) = replies.first() {
            self.seen_us.fetch_max(first.read_point_us, Ordering::Relaxed);
        }
        let parts = replies.into_iter().map(Answer::from_reply).collect::<Result<Vec<_>>>()?;
        Ok(Answer { at: request.at_us.map(TimestampUs), ..Answer::join(&parts)? })
    }
}

impl Answer {
    /// Joins the answers for consecutive parts of the entities of one lookup.
    fn join(parts: &[Self]) -> Result<Self> {
        let mut whole = parts.first().cloned().ok_or_else(|| Error::answer("the lookup has no reply"))?;
        let schema = whole.features.schema();
        if parts.iter().any(|part| part.as_of != whole.as_of || part.features.schema() != schema) {
            return Err(Error::answer("the parts of the lookup have different times or columns"));
        }
        let features = concat_batches(&schema, parts.iter().map(|part| &part.features));
        whole.features = features.map_err(Error::answer)?;
        let of_column = |column: usize| {
            parts
                .iter()
                .flat_map(move |part| (0..part.features.num_rows()).map(move |row| part.status(row, column)))
        };
        whole.statuses = (0..schema.fields().len()).flat_map(of_column).collect();
        for part in parts.iter().skip(1) {
            for (view, later) in whole.views.iter_mut().zip(&part.views) {
                view.event_times_us.extend(&later.event_times_us);
            }
        }
        Ok(whole)
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// The parts of the reply are inconsistent.
    pub fn from_reply(reply: GetFeaturesReply) -> Result<Self> {
        Self::decode(reply, None)
    }

    /// Decodes a reply whose columns may have been left out, if they are known.
    fn decode(reply: GetFeaturesReply, schema: Option<&SchemaRef>) -> Result<Self> {
        let features = ipc::decode_known(&reply.features, schema)?;
        let statuses: Vec<FeatureStatus> =
            reply.statuses.iter().map(|byte| cell_status(*byte)).collect::<std::result::Result<_, _>>()?;
        let (rows, columns) = (features.num_rows(), features.num_columns());
        if rows != reply.entities as usize || statuses.len() != rows * columns {
            return Err(Error::answer(format!(
                "{rows} rows of {columns} features came with {} statuses for {} entities",
                statuses.len(),
                reply.entities
            )));
        }
        for view in &reply.views {
            let misplaced = view.columns.iter().any(|column| *column as usize >= columns);
            if misplaced || view.event_times_us.len() != rows {
                return Err(Error::answer(format!(
                    "the event times of `{}` do not match the rows",
                    view.alias
                )));
            }
        }
        Ok(Self {
            service: reply.service,
            as_of: TimestampUs(reply.as_of_us),
            mode: reply.mode,
            notices: reply.notices,
            features,
            statuses,
            views: reply.views,
            at: None,
        })
    }

    /// The version of the model, `project/name@vN`, if the lookup named one.
    pub fn model(&self) -> Option<&str> {
        self.features.schema_ref().metadata().get(SCHEMA_MODEL).map(String::as_str)
    }

    /// The version of the service with its project, if the lookup named a model.
    pub(crate) fn service_of_model(&self) -> Option<&str> {
        self.features.schema_ref().metadata().get(SCHEMA_SERVICE).map(String::as_str)
    }

    /// The status of one cell; `Unspecified` outside the answer.
    pub fn status(&self, entity: usize, feature: usize) -> FeatureStatus {
        let position = feature.saturating_mul(self.features.num_rows()).saturating_add(entity);
        let inside = entity < self.features.num_rows();
        self.statuses.get(position).filter(|_| inside).copied().unwrap_or(FeatureStatus::Unspecified)
    }

    /// The event time of the row that a cell came from, if there was one.
    pub fn event_time(&self, entity: usize, feature: usize) -> Option<TimestampUs> {
        match self.status(entity, feature) {
            FeatureStatus::Absent | FeatureStatus::Unspecified => None,
            _ => {
                let feature = u32::try_from(feature).ok()?;
                let view = self.views.iter().find(|view| view.columns.contains(&feature))?;
                view.event_times_us.get(entity).copied().map(TimestampUs)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array};

    use super::*;

    fn reply() -> GetFeaturesReply {
        let column: ArrayRef = Arc::new(Int64Array::from(vec![Some(1), None]));
        let batch = RecordBatch::try_from_iter([("w__a", column.clone()), ("w__b", column)]).expect("valid");
        GetFeaturesReply {
            service: "s@v1".into(),
            as_of_us: 9,
            features: ipc::encode(&batch).expect("encodes"),
            statuses: vec![1, 3, 1, 3].into(),
            views: vec![ViewAnswer {
                alias: "w".into(),
                view: "weather@v1".into(),
                columns: vec![0, 1],
                event_times_us: vec![5, 0],
            }],
            entities: 2,
            read_point_us: 9,
            schema_id: 1,
            mode: String::new(),
            notices: Vec::new(),
            nodes: None,
        }
    }

    #[test]
    fn cells_have_statuses_and_event_times() {
        let answer = Answer::from_reply(reply()).expect("whole");
        assert_eq!(answer.status(0, 1), FeatureStatus::Present);
        assert_eq!(answer.status(1, 0), FeatureStatus::Absent);
        assert_eq!(answer.status(2, 0), FeatureStatus::Unspecified);
        assert_eq!(answer.event_time(0, 1), Some(TimestampUs(5)));
        assert_eq!(answer.event_time(1, 1), None);
    }

    #[test]
    fn parts_that_do_not_belong_together_are_refused() {
        let changes: [fn(&mut GetFeaturesReply); 5] = [
            |reply| reply.entities = 3,
            |reply| reply.statuses = vec![1, 3, 1].into(),
            |reply| reply.statuses = vec![1, 3, 1, 0].into(),
            |reply| reply.views.iter_mut().for_each(|view| view.columns.push(2)),
            |reply| reply.views.iter_mut().for_each(|view| view.event_times_us.push(2)),
        ];
        for change in changes {
            let mut reply = reply();
            change(&mut reply);
            assert!(matches!(Answer::from_reply(reply), Err(Error::Answer(_))));
        }
    }
}
