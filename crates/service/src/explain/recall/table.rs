//! The table of changed and undecided predictions. All its parts have the same columns, whatever their log and service.

use std::{collections::HashMap, iter, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, ListBuilder, RecordBatch, StringArray, StringBuilder, TimestampMicrosecondArray,
        new_null_array,
    },
    compute::cast,
    datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit},
    error::ArrowError,
};
use lineate_node::{LogLayout, ranked_history_schema};
use lineate_segment::schema::COMMIT_TIME_COLUMN;
use lineate_types::{TimestampUs, ViewDefinition};

use crate::explain::logged::{self, LoggedService, texts_in, times_in};

/// The key of a column's metadata that says what it holds: `output`, `sent`, `served` or `corrected`.
const ROLE: &str = "lineate.role";
const CORRECTED: &str = "corrected";
/// The last column. It is null for a prediction whose features are all decided.
const UNDECIDED_FEATURES: &str = "undecided_features";

/// The columns of the table.
pub(super) struct Table {
    fields: Vec<Field>,
    /// The position of each column of a service, by its role, its usual name and its type.
    positions: HashMap<(&'static str, String, DataType), usize>,
}

/// What the table says about some rows of a log, besides what they have themselves.
#[derive(Default)]
pub(super) struct Entries {
    times: Vec<i64>,
    statuses: StringBuilder,
    reasons: StringBuilder,
    features: ListBuilder<StringBuilder>,
    undecided_features: ListBuilder<StringBuilder>,
    /// How many of the changed predictions have undecided features.
    pub(super) partly_corrected: usize,
    /// The values of some columns of the service, by their positions. The other columns keep their logged values.
    pub(super) corrected: HashMap<usize, ArrayRef>,
}

/// A column that a service has in the table.
struct ServiceColumn<'a> {
    role: &'static str,
    name: String,
    /// Its name in the log.
    logged: &'a str,
    /// For corrected values, the position of the feature in the service.
    feature: Option<usize>,
}

impl Entries {
    /// Adds a prediction, which is undecided if it has a reason. `undecided` are those of its `features` without a corrected value.
    pub(super) fn push(
        &mut self,
        at: TimestampUs,
        reason: Option<&str>,
        features: &[&str],
        undecided: &[&str],
    ) {
        self.times.push(at.0);
        self.statuses.append_value(if reason.is_some() { "undecided" } else { "changed" });
        self.reasons.append_option(reason);
        self.features.append_value(features.iter().map(Some));
        self.undecided_features.append_option((!undecided.is_empty()).then(|| undecided.iter().map(Some)));
        self.partly_corrected += usize::from(reason.is_none() && !undecided.is_empty());
    }
}

impl Table {
    pub(super) fn of(services: &[(&ViewDefinition, LoggedService)]) -> Self {
        let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let own = [
            ("prediction_id", DataType::Utf8),
            ("as_of", time.clone()),
            ("logged_at", time),
            ("model", DataType::Utf8),
            ("service", DataType::Utf8),
            ("status", DataType::Utf8),
            ("reason", DataType::Utf8),
            ("features", DataType::new_list(DataType::Utf8, true)),
        ];
        let mut fields: Vec<Field> =
            own.into_iter().map(|(name, kind)| Field::new(name, kind, true)).collect();
        let mut positions = HashMap::new();
        let mut namesakes: HashMap<String, usize> =
            fields.iter().map(|field| (field.name().clone(), 1)).collect();
        namesakes.insert(UNDECIDED_FEATURES.to_owned(), 1);
        for (log, service) in services {
            let schema = ranked_history_schema(log);
            for ServiceColumn { role, name, logged, .. } in columns_of(service) {
                let Ok(field) = schema.field_with_name(logged) else { continue };
                positions.entry((role, name.clone(), field.data_type().clone())).or_insert_with(|| {
                    let count = namesakes.entry(name.clone()).or_default();
                    *count += 1;
                    let name = if *count == 1 { name } else { format!("{name}.{count}") };
                    let mut metadata = field.metadata().clone();
                    metadata.insert(ROLE.to_owned(), role.to_owned());
                    fields.push(Field::new(name, field.data_type().clone(), true).with_metadata(metadata));
                    fields.len() - 1
                });
            }
        }
        fields.push(Field::new(UNDECIDED_FEATURES, DataType::new_list(DataType::Utf8, true), true));
        Self { fields, positions }
    }

    pub(super) fn schema(&self) -> SchemaRef {
        Arc::new(Schema::new(self.fields.clone()))
    }

    /// The part for some rows of a log, each of which has an entry. Entries without any corrected values get nulls for all.
    pub(super) fn part(
        &self,
        log: &ViewDefinition,
        service: Option<&LoggedService>,
        rows: &RecordBatch,
        mut entries: Entries,
    ) -> Result<RecordBatch, ArrowError> {
        let times = |times: Vec<i64>| TimestampMicrosecondArray::from(times).with_timezone("UTC");
        let logged_at = times_in(rows, COMMIT_TIME_COLUMN).into_iter().map(|time| time.0).collect();
        let models = texts_in(rows, LogLayout::MODEL)?;
        let models = models.iter().map(|model| logged::model_title(log, model.unwrap_or_default()));
        let mut columns: Vec<ArrayRef> = vec![
            Arc::new(texts_in(rows, LogLayout::KEY)?),
            Arc::new(times(entries.times)),
            Arc::new(times(logged_at)),
            Arc::new(StringArray::from_iter_values(models)),
            Arc::new(texts_in(rows, LogLayout::SERVICE)?),
            Arc::new(entries.statuses.finish()),
            Arc::new(entries.reasons.finish()),
            Arc::new(entries.features.finish()),
        ];
        let mut filled: HashMap<usize, ArrayRef> = HashMap::new();
        filled.insert(self.fields.len() - 1, Arc::new(entries.undecided_features.finish()));
        for ServiceColumn { role, name, logged, feature } in service.map(columns_of).unwrap_or_default() {
            let Some(logged) = rows.column_by_name(logged) else { continue };
            let Some(position) = self.positions.get(&(role, name, logged.data_type().clone())) else {
                continue;
            };
            let values = match feature.and_then(|feature| entries.corrected.get(&feature)) {
                Some(corrected) => cast(corrected, logged.data_type())?,
                None if role == CORRECTED && entries.corrected.is_empty() => continue,
                None => logged.clone(),
            };
            filled.insert(*position, values);
        }
        for (position, field) in self.fields.iter().enumerate().skip(columns.len()) {
            let values = filled.remove(&position);
            columns.push(values.unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows())));
        }
        RecordBatch::try_new(self.schema(), columns)
    }
}

fn columns_of(service: &LoggedService) -> Vec<ServiceColumn<'_>> {
    let mut columns = Vec::new();
    for (name, logged) in service.keys.iter().chain(&service.request) {
        columns.push(ServiceColumn {
            role: "sent",
            name: name.clone(),
            logged: logged.as_str(),
            feature: None,
        });
    }
    for name in &service.outputs {
        columns.push(ServiceColumn {
            role: "output",
            name: name.to_string(),
            logged: name.as_str(),
            feature: None,
        });
    }
    for (position, (field, logged)) in iter::zip(service.plan.output.fields(), &service.features).enumerate()
    {
        let Some(logged) = logged else { continue };
        for (role, feature) in [("served", None), (CORRECTED, Some(position))] {
            let name = format!("{role}.{}", field.name());
            columns.push(ServiceColumn { role, name, logged: logged.as_str(), feature });
        }
    }
    columns
}
