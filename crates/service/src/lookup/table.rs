//! A lookup for callers without Arrow. Its features are decoded here, and it can have a receipt for logging predictions.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, UInt32Array},
    compute::take,
    datatypes::{Field, Schema},
};
use bytes::Bytes;
use lineate_node::{Error as NodeError, LookupPlan, RequestMemory};
use lineate_proto::v1::{GetFeaturesReply, GetFeaturesRequest};
use lineate_segment::{
    ipc::{IpcLimits, decode_ipc_stream, encode_ipc},
    run::column_bytes,
};
use lineate_types::limits;

use super::{LIMITS, request, target::Planned};
use crate::{App, Error, Result, blocking, receipt::Receipt};

/// The most values in an answer. Each takes up to a hundred bytes in a reply.
const MOST_VALUES: usize = 262_144;
/// The least that a repeated value takes.
const VALUE_BYTES: usize = 8;
/// A repeated value is converted, and copied into a key or a receipt.
const SHARED_COPIES: usize = 4;
/// A larger receipt is made on a blocking thread.
const INLINE_BYTES: usize = 32 * 1024;

/// A lookup that has its time and its plan.
pub struct TableLookup(Planned);

/// The entities of a lookup, with the names of their columns. The store reads text as the type of its column.
#[derive(Default)]
pub struct SentEntities {
    /// Their number.
    pub count: usize,
    /// Columns with one value for each entity.
    pub columns: Vec<(String, ArrayRef)>,
    /// Columns with one value for all entities.
    pub shared: Vec<(String, ArrayRef)>,
}

/// The answer to a [`TableLookup`].
pub struct FeatureTable {
    /// The statuses, times and notices.
    pub reply: GetFeaturesReply,
    /// The decoded features of the reply.
    pub features: RecordBatch,
    /// The version of the model, `project/name@vN`, if the lookup named one.
    pub model: Option<String>,
    /// If it was asked for.
    pub receipt: Option<Bytes>,
}

impl TableLookup {
    /// Begins the lookup of a message, whose entities are ignored.
    ///
    /// # Errors
    /// There is no such service or model, or the caller lacks the role in its project.
    pub async fn begin(app: &App, request: &GetFeaturesRequest) -> Result<Self> {
        Planned::of_request(app, request).await.map(Self)
    }

    /// The version of the service that answers.
    pub fn plan(&self) -> &LookupPlan {
        &self.0.plan
    }

    /// Looks up some entities.
    ///
    /// # Errors
    /// A column is missing, wrong or not needed, or the request or its answer is too large.
    pub async fn run(self, app: &App, sent: SentEntities, with_receipt: bool) -> Result<FeatureTable> {
        let Self(planned) = self;
        sent.check_counts(&planned.plan)?;
        let entities = sent.into_rows()?;
        request::check_strict(&planned.plan, entities.schema_ref())?;
        let keys = planned.plan.keys_of(&entities)?;
        let model = planned.model.as_ref().map(|model| model.title.clone());
        let (service, at, alias) = (planned.service(), planned.time.past(), planned.alias.clone());
        let reply = request::answer(app, planned, keys, 0).await.map_err(|error| match error {
            Error::AnswerTooLarge => Error::Invalid("the answer is too large; send fewer entities".into()),
            other => other,
        })?;
        let (schema, mut batches) = decode_ipc_stream(&reply.features, IpcLimits::FILE)?;
        let features = batches.pop().unwrap_or_else(|| RecordBatch::new_empty(schema));
        let mut table = FeatureTable { reply, features, model, receipt: None };
        if with_receipt {
            let receipt = Receipt {
                model: table.model.clone().unwrap_or_default(),
                alias: alias.map(|alias| alias.to_string()).unwrap_or_default(),
                service,
                as_of_us: table.reply.as_of_us,
                at_us: at.map(|at| at.0),
                entities: encode_ipc(&entities)?,
                features: table.reply.features.clone(),
                has_ordered_ids: true,
                ..Receipt::unique()
            };
            let (is_small, memory) = (receipt.bytes() <= INLINE_BYTES, RequestMemory::current());
            let pack = move || receipt.pack(&memory);
            table.receipt = Some(if is_small { pack()? } else { blocking(pack).await? });
        }
        Ok(table)
    }
}

impl SentEntities {
    /// Checks everything that bounds the memory of the lookup, before any value is repeated.
    fn check_counts(&self, plan: &LookupPlan) -> Result<()> {
        let invalid = |why: String| Err(Error::Invalid(why));
        let (count, fields) = (self.count, self.columns.len() + self.shared.len());
        if count > limits::LOOKUP_ENTITIES {
            return Err(NodeError::TooManyEntities { entities: count }.into());
        }
        if fields > LIMITS.fields {
            return invalid(format!("an entity has {fields} fields, and may have {}", LIMITS.fields));
        }
        let values = count * plan.service().output.fields().len();
        if values > MOST_VALUES {
            return invalid(format!(
                "the answer has {values} values, and may have {MOST_VALUES}; send fewer entities"
            ));
        }
        if let Some((name, own)) = self.columns.iter().find(|(_, column)| column.len() != count) {
            return invalid(format!("`{name}` has {} values, but there are {count} entities", own.len()));
        }
        for (name, value) in &self.shared {
            if value.len() != 1 {
                return invalid(format!(
                    "`{name}` is shared, so it needs one value, and not {}",
                    value.len()
                ));
            }
            if self.columns.iter().any(|(own, _)| own == name) {
                return invalid(format!("`{name}` is shared, and the entities have it, too; send it once"));
            }
        }
        let shared: usize = self.shared.iter().map(|(_, value)| column_bytes(value).max(VALUE_BYTES)).sum();
        let repeated = shared.saturating_mul(count);
        if repeated > limits::PUSH_BYTES {
            return invalid(format!(
                "the shared values take {repeated} bytes for {count} entities, and may take {}; send fewer entities",
                limits::PUSH_BYTES
            ));
        }
        Ok(RequestMemory::current().try_reserve(SHARED_COPIES * repeated)?)
    }

    fn into_rows(self) -> lineate_segment::Result<RecordBatch> {
        let Self { count, mut columns, shared } = self;
        for (name, value) in shared {
            columns.push((name, take(&value, &UInt32Array::from(vec![0; count]), None)?));
        }
        let field =
            |(name, array): (String, ArrayRef)| (Field::new(name, array.data_type().clone(), true), array);
        let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = columns.into_iter().map(field).unzip();
        let rows = RecordBatchOptions::new().with_row_count(Some(count));
        Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &rows)?)
    }
}
