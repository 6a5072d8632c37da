//! The log of predictions.

use std::{iter::repeat_n, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray, UInt32Array},
    compute::take_record_batch,
    datatypes::Schema,
    error::ArrowError,
};
use lineate_proto::v1::{BatchOrigin, LogPredictionRowsRequest, LogPredictionsReply};
use lineate_types::{DataType, DurationUs, TimestampUs};

use crate::{Answer, Client, Result, change::Change, connect::service, ipc};

/// What a model predicted, with the values that it got. For [`Client::log_predictions`].
#[derive(Debug, Clone)]
pub struct Predictions {
    /// The version that predicted, `[project/]name@vN`. It must be set unless the lookup named a model.
    pub model: String,
    /// The version of the service, `[project/]name@vN`. After a lookup by service, it has no project, and so means that of the client.
    pub service: String,
    /// When the store was read.
    pub as_of: TimestampUs,
    /// The time that the lookup asked for. `None` means now. After [`Answer::from_reply`], it must be set if that was not now.
    pub at: Option<TimestampUs>,
    /// A row for each entity: what was sent with the lookup, and the features.
    pub values: RecordBatch,
    /// The positions in `values` of the entities that are logged. `None` means all.
    pub rows: Option<Vec<u32>>,
    /// A prediction for each entity that is logged.
    pub outputs: ArrayRef,
    /// Their type. At first it is `float64`.
    pub output_type: DataType,
    /// An id for each prediction, by which its outcome is joined to it later.
    pub ids: Vec<String>,
    /// Stored with each prediction, to find those of one request.
    pub request_id: Option<String>,
    /// How long the log keeps predictions. `None` leaves that as it is.
    pub retention: Option<DurationUs>,
    /// Whether the answer was for a past time, so that `at` is required.
    is_of_past: bool,
}

impl Predictions {
    /// The predictions for the entities of a lookup.
    ///
    /// # Errors
    /// The answer has another number of entities.
    pub fn of_lookup(
        entities: &RecordBatch,
        answer: &Answer,
        outputs: ArrayRef,
        ids: Vec<String>,
    ) -> Result<Self> {
        // The lookup has ignored a column with the name of a feature, such as one of a training set.
        let is_feature = |name: &str| answer.features.column_by_name(name).is_some();
        let sent = entities.schema_ref().fields().iter().enumerate();
        let own: Vec<usize> = sent.filter(|(_, field)| !is_feature(field.name())).map(|(at, _)| at).collect();
        let entities = entities.project(&own).map_err(invalid)?;
        let parts = [&entities, &answer.features];
        let fields: Vec<_> =
            parts.iter().flat_map(|part| part.schema_ref().fields().iter().cloned()).collect();
        let columns = parts.iter().flat_map(|part| part.columns()).cloned().collect();
        let values = RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).map_err(invalid)?;
        let service = answer.service_of_model().unwrap_or(&answer.service);
        let model = answer.model().unwrap_or_default();
        let predictions = Self::new(model, service, answer.as_of, values, outputs, ids);
        Ok(Self { at: answer.at, is_of_past: !answer.mode.is_empty(), ..predictions })
    }

    /// The predictions for some rows of a [`FeatureBatch`](crate::FeatureBatch).
    pub fn of_batch(
        model: &str,
        origin: &BatchOrigin,
        rows: RecordBatch,
        outputs: ArrayRef,
        ids: Vec<String>,
    ) -> Self {
        let predictions = Self::new(model, &origin.service, TimestampUs(origin.as_of_us), rows, outputs, ids);
        Self { at: Some(TimestampUs(origin.at_us)), ..predictions }
    }

    fn new(
        model: &str,
        service: &str,
        as_of: TimestampUs,
        values: RecordBatch,
        outputs: ArrayRef,
        ids: Vec<String>,
    ) -> Self {
        Self {
            model: model.to_owned(),
            service: service.to_owned(),
            as_of,
            at: None,
            values,
            rows: None,
            outputs,
            output_type: DataType::Float64,
            ids,
            request_id: None,
            retention: None,
            is_of_past: false,
        }
    }

    /// The `predictions` and the `values` of a request.
    fn batches(&self) -> Result<[RecordBatch; 2]> {
        if self.is_of_past && self.at.is_none() {
            return Err(refused("the lookup was for a past time; set `at` to that time".into()));
        }
        let entities = self.values.num_rows();
        let values = match &self.rows {
            Some(rows) if rows.iter().any(|row| *row as usize >= entities) => {
                return Err(refused(format!("`rows` must be positions of the {entities} entities, from 0")));
            }
            Some(rows) => {
                take_record_batch(&self.values, &UInt32Array::from(rows.clone())).map_err(invalid)?
            }
            None => self.values.clone(),
        };
        let (count, outputs, ids) = (values.num_rows(), self.outputs.len(), self.ids.len());
        if (outputs, ids) != (count, count) {
            return Err(refused(format!("there are {outputs} outputs and {ids} ids for {count} entities")));
        }
        let times = |time: Option<TimestampUs>| -> ArrayRef {
            let times: TimestampMicrosecondArray = repeat_n(time.map(|time| time.0), count).collect();
            Arc::new(times.with_timezone("UTC"))
        };
        let request_ids: StringArray = repeat_n(self.request_id.as_deref(), count).collect();
        let own: [(&str, ArrayRef); 5] = [
            ("prediction_id", Arc::new(StringArray::from_iter_values(&self.ids))),
            ("output", self.outputs.clone()),
            ("as_of", times(Some(self.as_of))),
            ("at", times(self.at)),
            ("request_id", Arc::new(request_ids)),
        ];
        Ok([RecordBatch::try_from_iter(own).map_err(invalid)?, values])
    }
}

impl Client {
    /// Writes at most 16,384 predictions to the view `MODEL_predictions`, as one atomic change. The view gets the columns that it lacks.
    ///
    /// # Errors
    /// The model or the service is unknown, a column is missing or wrong, or the server is unavailable.
    pub async fn log_predictions(&self, predictions: &Predictions) -> Result<LogPredictionsReply> {
        if predictions.model.is_empty() {
            return Err(refused(
                "the lookup named no model; set `model` to the version that predicted".into(),
            ));
        }
        let [own, values] = predictions.batches()?;
        let model = predictions.model.strip_prefix("model:").unwrap_or(&predictions.model);
        let request = LogPredictionRowsRequest {
            model: self.reference(model),
            service: self.reference(&predictions.service),
            predictions: ipc::encode(&own)?,
            values: ipc::encode(&values)?,
            output_type: predictions.output_type.to_string(),
            retention: predictions.retention.map(|retention| retention.to_string()).unwrap_or_default(),
            position: None,
        };
        let change = Change::new(self, "log predictions", &request)?;
        change
            .send(|attempt, position| {
                let mut serving = service!(attempt, serving_client::ServingClient);
                let request = LogPredictionRowsRequest { position, ..request.clone() };
                async move { serving.log_prediction_rows(request).await }
            })
            .await
    }
}

fn refused(why: String) -> crate::Error {
    tonic::Status::invalid_argument(why).into()
}

fn invalid(cause: ArrowError) -> crate::Error {
    refused(format!("the predictions do not fit their lookup: {cause}"))
}
