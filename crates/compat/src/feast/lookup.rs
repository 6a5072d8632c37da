//! `POST /get-online-features`: the newest features of some entities, with their statuses and event times.

use std::{collections::BTreeMap, iter::repeat_n, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, StringArray},
    datatypes::{DataType, Field, Schema, TimestampMicrosecondType},
};
use axum::{Extension, body::Body, extract::Path, http::HeaderMap, response::Response};
use bytes::Bytes;
use lineate_intake::values;
use lineate_node::{
    EncodedFeatures, FoundRows, LookupPlan,
    api::{Freshness, Status},
};
use lineate_segment::ipc::{IpcLimits, decode_ipc_stream};
use lineate_service::{
    App, Error, Result, blocking, bodies::JsonDocument, catalog, http::HttpError, json_size, lookup, trace,
};
use lineate_types::{Name, NodeKind, TimestampUs, VersionedName, limits};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    ViewFeature, check_distinct, features, name, project, read,
    tags::spellings,
    values::{Encoding, Raw, decoded},
};

/// The key that the plug-ins add to feature views without an entity. It has one value, the empty text.
const NO_ENTITY: &str = "dummy_id";
/// The event time of values that have none.
const NO_TIME: &str = "1970-01-01T00:00:00Z";

/// What a client asks for.
#[derive(Deserialize)]
struct OnlineRequest {
    /// The values of the keys, and of what on-demand features need.
    entities: BTreeMap<String, Vec<Raw>>,
    feature_service: Option<String>,
    #[serde(default)]
    features: Vec<String>,
    #[serde(default)]
    full_feature_names: bool,
}

/// The keys that were sent, and then the features.
#[derive(Serialize)]
struct OnlineResponse<'a> {
    metadata: Metadata<'a>,
    results: Vec<Column<'a>>,
}

#[derive(Serialize)]
struct Metadata<'a> {
    feature_names: Vec<&'a str>,
}

#[derive(Serialize)]
struct Column<'a> {
    values: Values<'a>,
    statuses: Vec<&'static str>,
    event_timestamps: &'a [String],
}

#[derive(Serialize)]
#[serde(untagged)]
enum Values<'a> {
    /// Keys, as the client wrote them.
    Sent(&'a [Raw]),
    Features(FeatureValues<'a>),
}

/// A column that is converted value by value while it is written, since a tree of JSON takes many times the memory of vectors.
struct FeatureValues<'a>(&'a Field, &'a ArrayRef);

impl Serialize for FeatureValues<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let Self(field, column) = *self;
        serializer.collect_seq((0..column.len()).map(|row| value(field, column, row)))
    }
}

/// What a lookup found.
struct OnlineFeatures {
    /// A stream of Arrow.
    features: Bytes,
    statuses: Vec<u8>,
    /// For each view, the event time of each entity's row.
    times: Vec<Vec<Option<TimestampUs>>>,
}

/// Answers a lookup.
pub(super) async fn answer(
    Extension(app): Extension<App>,
    path: Option<Path<String>>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    let request = read(&headers, body, json_size::check_rows).await?;
    let answer = look_up(&app, project(path), request).await?;
    Ok(answer.send(&app))
}

async fn look_up(app: &App, project: Option<Name>, request: OnlineRequest) -> Result<JsonDocument> {
    let time = lookup::time(app, None, Freshness::default()).await?;
    let (plan, shown) = request.plan(app, project).await?;
    trace::about("service", plan.name());
    let (rows, columns) = (request.entities.values().map(Vec::len).max().unwrap_or(1), shown.len());
    if rows > limits::LOOKUP_ENTITIES || rows * columns > limits::FEAST_VALUES {
        return Err(Error::Invalid(format!(
            "{rows} entities with {columns} features are too many; one request can have {} entities and \
             {} values",
            limits::LOOKUP_ENTITIES,
            limits::FEAST_VALUES
        )));
    }
    let keys = plan.keys_of(&request.columns(&plan)?)?;
    let planned = plan.clone();
    let reply = move |rows: &FoundRows<'_>, EncodedFeatures { batch, statuses }: EncodedFeatures| {
        let times_of = |view| (0..rows.entities()).map(|entity| rows.event_time(view, entity)).collect();
        OnlineFeatures {
            features: batch.stream(planned.schema()),
            statuses,
            times: (0..planned.views().count()).map(times_of).collect(),
        }
    };
    let found = lookup::encoded(app, &plan, keys, time, reply).await?;
    let mut document = JsonDocument::begin();
    blocking(move || found.write(&plan, request, &shown, &mut document).map(|()| document)).await
}

impl OnlineRequest {
    /// The plan of the lookup, and the name of each feature in the answer.
    ///
    /// # Errors
    /// The caller may not look it up, there is no such service or feature, or two features have the same name.
    async fn plan(&self, app: &App, project: Option<Name>) -> Result<(Arc<LookupPlan>, Vec<String>)> {
        let Some(service) = self.feature_service.as_deref().filter(|service| !service.is_empty()) else {
            let (mut wanted, shown) = features(&self.features, self.full_feature_names)?;
            self.find_columns(app, project.clone(), &mut wanted).await?;
            return Ok((lookup::plan_of(app, project, &wanted)?, shown));
        };
        // A name of a version, such as `model@v2`, has no counterpart in Feast.
        let version: Option<VersionedName> = service.parse().ok();
        let service = version.unwrap_or_else(|| VersionedName { name: name(service), version: None });
        let plan = lookup::plan(app, project, &service)?;
        let definition = &plan.service().service;
        let spelled = spellings(app, NodeKind::Service, &definition.project, &definition.name).await?;
        let in_answer = |(view, feature): (&str, &str)| match self.full_feature_names {
            true => format!("{view}__{feature}"),
            false => feature.to_owned(),
        };
        let in_feast =
            |column: &str| spelled.get(column).and_then(|text| text.split_once(':')).map(in_answer);
        let stored = definition.returned_features().map(|stored| {
            in_feast(&format!("{}__{}", stored.alias, stored.feature))
                .unwrap_or_else(|| in_answer((stored.alias.as_str(), stored.feature.as_str())))
        });
        let computed = definition.returned_on_demand().map(|computed| {
            let column = computed.name.to_string();
            in_feast(&column).unwrap_or(column)
        });
        let shown: Vec<String> = stored.chain(computed).collect();
        check_distinct(&shown)?;
        Ok((plan, shown))
    }

    /// Corrects the features whose columns do not follow from their names, such as one of `Score` and `score`.
    async fn find_columns(&self, app: &App, project: Option<Name>, wanted: &mut [ViewFeature]) -> Result<()> {
        let project = catalog::project(app, project)?;
        let mut of_view: Option<Name> = None;
        let mut spelled: BTreeMap<String, String> = BTreeMap::new();
        for ((view, feature), sent) in wanted.iter_mut().zip(&self.features) {
            if of_view.as_ref() != Some(&*view) {
                spelled = spellings(app, NodeKind::View, &project, view).await?;
                of_view = Some(view.clone());
            }
            let sent = sent.split_once(':').map(|(_, feature)| feature);
            if let Some((column, _)) = spelled.iter().find(|(_, spelling)| Some(spelling.as_str()) == sent) {
                *feature = name(column);
            }
        }
        Ok(())
    }

    /// The columns that the lookup needs, as texts: the node reads them as the types of the keys. As in Feast, others are ignored.
    ///
    /// # Errors
    /// They have different lengths.
    fn columns(&self, plan: &LookupPlan) -> Result<RecordBatch> {
        let keys = plan.key_columns()?.iter().map(|(key, key_type)| (key, Some(key_type.data_type())));
        let others = plan.columns_beside_keys().map(|column| {
            let of_request = plan.request_columns().iter().find(|(name, _)| name == column);
            (column, of_request.map(|(_, data_type)| data_type.clone()))
        });
        let rows = self.entities.values().next().map_or(1, Vec::len);
        let mut columns: Vec<(&str, ArrayRef)> = Vec::new();
        for (needed, data_type) in keys.chain(others) {
            let sent = self.entities.iter().find(|(sent, _)| name(sent) == *needed);
            let texts: StringArray = match sent {
                Some((_, values)) => {
                    let values = decoded(values, data_type.as_ref(), Encoding::Json);
                    values.into_iter().map(text).collect::<Result<_>>()?
                }
                None if needed.as_str() == NO_ENTITY => repeat_n(Some(""), rows).collect(),
                // The node says that it is missing.
                None => continue,
            };
            columns.push((needed.as_str(), Arc::new(texts) as ArrayRef));
        }
        if columns.is_empty() {
            let count = RecordBatchOptions::new().with_row_count(Some(rows));
            let entities = RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &count);
            return Ok(entities.expect("invariant: there are no columns that could differ"));
        }
        RecordBatch::try_from_iter(columns)
            .map_err(|_| Error::Invalid("every key needs one value per entity".to_owned()))
    }
}

impl OnlineFeatures {
    /// Writes the answer. `shown` has the names of the features.
    fn write(
        &self,
        plan: &LookupPlan,
        mut request: OnlineRequest,
        shown: &[String],
        document: &mut JsonDocument,
    ) -> Result<()> {
        let (_, batches) = decode_ipc_stream(&self.features, IpcLimits::FILE)?;
        let entities = batches.first().map_or(0, RecordBatch::num_rows);
        let to_text = |time: &Option<TimestampUs>| time.map_or(NO_TIME.to_owned(), |time| time.to_string());
        let times: Vec<Vec<String>> =
            self.times.iter().map(|of_view| of_view.iter().map(to_text).collect()).collect();
        let no_times = vec![NO_TIME.to_owned(); entities];
        let keys: Vec<(String, Vec<Raw>)> = plan
            .key_columns()?
            .iter()
            .filter_map(|(key, _)| {
                let sent = request.entities.keys().find(|sent| name(sent) == *key)?.clone();
                request.entities.remove_entry(&sent)
            })
            .collect();
        let mut feature_names: Vec<&str> = Vec::with_capacity(keys.len() + shown.len());
        let mut results = Vec::with_capacity(keys.len() + shown.len());
        for (key, values) in &keys {
            feature_names.push(key);
            let statuses = vec![status(Status::Present as u8); entities];
            results.push(Column { values: Values::Sent(values), statuses, event_timestamps: &no_times });
        }
        let features =
            batches.iter().flat_map(|batch| batch.schema_ref().fields().iter().zip(batch.columns()));
        for (position, ((field, column), shown)) in features.zip(shown).enumerate() {
            feature_names.push(shown);
            let statuses = self.statuses.iter().skip(position * entities).take(entities);
            let of_view = plan.view_of(position).and_then(|view| times.get(view));
            results.push(Column {
                values: Values::Features(FeatureValues(field, column)),
                statuses: statuses.map(|number| status(*number)).collect(),
                event_timestamps: of_view.unwrap_or(&no_times),
            });
        }
        let answer = OnlineResponse { metadata: Metadata { feature_names }, results };
        document.push(&answer)
    }
}

/// The JSON of a value as text. A number keeps its digits.
fn text(json: String) -> Result<Option<String>> {
    match json.as_str() {
        "null" => Ok(None),
        string if string.starts_with('"') => serde_json::from_str(string)
            .map_err(|cause| Error::Invalid(format!("a value of an entity is not text: {cause}"))),
        _ => Ok(Some(json)),
    }
}

/// The name of a status, given by its number.
fn status(number: u8) -> &'static str {
    match Status::ALL.into_iter().find(|status| *status as u8 == number) {
        Some(Status::Present) => "PRESENT",
        Some(Status::Null) => "NULL_VALUE",
        Some(Status::Absent) => "NOT_FOUND",
        Some(Status::Expired) => "OUTSIDE_MAX_AGE",
        None => "INVALID",
    }
}

/// A value as Feast writes it. Its times are seconds since 1970.
fn value(field: &Field, column: &ArrayRef, row: usize) -> Value {
    if row >= column.len() || column.is_null(row) {
        return Value::Null;
    }
    match field.data_type() {
        DataType::Timestamp(..) => {
            column.as_primitive::<TimestampMicrosecondType>().value(row).div_euclid(1_000_000).into()
        }
        DataType::List(element) => {
            let values = column.as_list::<i32>().value(row);
            (0..values.len()).map(|position| value(element, &values, position)).collect()
        }
        _ => values::json(field, column, row),
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{Float64Array, ListArray, TimestampMicrosecondArray},
        datatypes::Int64Type,
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_those_of_feast() {
        let of = |column: ArrayRef| {
            let field = Field::new("f", column.data_type().clone(), true);
            (0..column.len()).map(|row| value(&field, &column, row)).collect::<Value>()
        };
        let times =
            TimestampMicrosecondArray::from(vec![Some(1_500_000), Some(-1), None]).with_timezone("UTC");
        assert_eq!(of(Arc::new(times)), json!([1, -1, null]));
        let lists = ListArray::from_iter_primitive::<Int64Type, _, _>([Some([Some(1), None]), None]);
        assert_eq!(of(Arc::new(lists)), json!([[1, null], null]));
        assert_eq!(of(Arc::new(Float64Array::from(vec![0.5, f64::NAN]))), json!([0.5, "NaN"]));
    }
}
