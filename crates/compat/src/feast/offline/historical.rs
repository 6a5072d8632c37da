//! Historical features, and the saved data sets that `persist` makes of them.
//!
//! As with the plug-ins for Feast, a service is defined with the features, and the training set is kept: it can be traced and verified. Unlike
//! there, all columns of the data frame become labels.
//!
//! Labels after the materialized end are not refused: the server does not know that end, and a view to which rows are pushed has none.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::RecordBatch,
    datatypes::{DataType, Field, Schema, SchemaRef},
    ipc::writer::StreamWriter,
};
use bytes::Bytes;
use futures::StreamExt;
use lineate_node::sql::QueryRows;
use lineate_segment::schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN};
use lineate_service::{
    App, Error, Result, catalog, datasets,
    messages::parse::upload_id,
    sql,
    streams::{Incoming, RowStream},
    trace,
    writes::{labels, uploads},
};
use lineate_state::{
    catalog::authored::{Definitions, Selection, Service},
    meta::DatasetState,
};
use lineate_training::DatasetRequest;
use lineate_types::{DurationUs, ErrorKind, Hash, MatchMode, Name, VersionedName, ViewDefinition, limits};

use super::{Command, EventTimes, PERSIST, quoted, refusal, source};
use crate::feast::{features, name};

/// The column with the times of the entities. If there is none, Feast takes the only one with times.
const TIME_COLUMN: &str = "event_timestamp";
/// The only column of what Feast sends if there is no entity data frame.
const PLACEHOLDER_COLUMN: &str = "key";
/// The name of the entity data frame in errors and records.
const ENTITIES: &str = "entity_df";
/// Digits of the hash in the names of services.
const DIGITS: usize = 16;
/// How far Feast looks back without entities, a start and a time to live: 30 days.
const DEFAULT_PERIOD: DurationUs = DurationUs(30 * 86_400_000_000);

/// A training set that was made for a client of Feast.
pub(super) struct HistoricalFeatures {
    dataset: DatasetState,
    /// The columns of the entities.
    entities: SchemaRef,
    /// The names of the features in the answer.
    shown: Vec<String>,
}

/// A training set whose service is defined, and whose labels are not uploaded yet.
struct Prepared {
    request: DatasetRequest,
    /// The entities, if they are the result of a query.
    queried: Option<QueryRows>,
    entities: SchemaRef,
    shown: Vec<String>,
}

/// Makes a training set.
///
/// # Errors
/// The caller may not write, there is no such feature, the entities lack a key or their times, or a saved data set exists already.
pub(super) async fn make(app: &App, command: &Command, mut incoming: Incoming) -> Result<HistoricalFeatures> {
    let sent = incoming.schema().await?;
    let Prepared { request, queried, entities, shown } = match prepare(app, command, sent).await {
        Ok(prepared) => prepared,
        Err(error) => {
            // Clients only read it after they have sent everything.
            incoming.skip_rest().await?;
            return Err(error);
        }
    };
    let spine = match queried {
        None => upload_id(&labels::upload(app, incoming).await?.upload_id)?,
        Some(rows) => {
            incoming.skip_rest().await?;
            upload(app, rows).await?
        }
    };
    let dataset = datasets::create_from_upload(app, DatasetRequest { spine, ..request }).await?;
    Ok(HistoricalFeatures { dataset, entities, shown })
}

impl HistoricalFeatures {
    /// Streams the rows, with the names that Feast gives their columns.
    ///
    /// # Errors
    /// Too much is being read, or the file is damaged.
    pub(super) async fn rows(self, app: &App) -> Result<RowStream> {
        let Self { dataset, entities, shown } = self;
        let stored = datasets::rows::read(app, move |_| Ok((dataset, None))).await?;
        let schema = renamed(&stored.schema, &entities, &shown);
        let columns = schema.clone();
        let batches = stored.batches.map(move |batch| {
            let batch = RecordBatch::try_new(columns.clone(), batch?.columns().to_vec());
            Ok(batch.map_err(|cause| Error::Segment(cause.into()))?)
        });
        Ok(RowStream { schema, batches: batches.boxed() })
    }
}

/// Checks a command, starts the query of its entities if it has one, and defines its service. `sent` are the columns of the stream.
async fn prepare(app: &App, command: &Command, sent: SchemaRef) -> Result<Prepared> {
    let writer = app.for_writing()?;
    let (wanted, shown) = features(&command.feature_refs, command.full_feature_names)?;
    let (project, service, views) = service_of(&writer, command, wanted)?;
    let name =
        if command.api == PERSIST { name_to_save(app, command, &project)? } else { service.name.clone() };
    trace::about("dataset", name.as_str());

    let has_frame = sent.fields().len() != 1 || sent.column_with_name(PLACEHOLDER_COLUMN).is_none();
    let queried = if has_frame {
        None
    } else {
        let statement = match &command.entity_df_sql {
            Some(statement) => statement.clone(),
            None => all_entities(&views, event_times_of(app, command, &views)?)?,
        };
        Some(sql::run(app, project.clone(), statement).await?)
    };
    let entities = queried.as_ref().map_or(sent, |rows| rows.schema.clone());
    let time_column = time_column(&entities).map(str::to_owned).ok_or_else(|| {
        Error::Invalid(format!(
            "it is not clear which column of `{ENTITIES}` has the times; name it `{TIME_COLUMN}`"
        ))
    })?;

    let mut request = DatasetRequest {
        project: Some(project.clone()),
        name,
        service: VersionedName { name: service.name.clone(), version: None },
        spine: 0,
        spine_path: ENTITIES.to_owned(),
        time_column,
        mode: Some(MatchMode::Event),
        snapshot: None,
        run: None,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    };
    let definitions = Definitions { services: vec![service], ..Definitions::of_project(project) };
    catalog::apply_definitions(&writer, &definitions).await?;
    // Feast's rows count from their own times in every revision, so its requests need not wait for an upgrade.
    let (project, defined) = catalog::snapshot(app, request.project.clone())?;
    request.service.version = Some(defined.service(&project, &request.service)?.version);
    Ok(Prepared { request, queried, entities, shown })
}

/// A service with some features, given by their views and names, with its project and its views. It names the versions of the views, so it
/// never changes.
fn service_of(
    app: &App,
    command: &Command,
    wanted: Vec<(Name, Name)>,
) -> Result<(Name, Service, Vec<ViewDefinition>)> {
    if let Some(alias) = command.name_aliases.iter().flatten().next() {
        return Err(Error::Invalid(format!(
            "`{alias}` is another name of a feature view, whose keys this server does not know; define a \
             service here, and use `store.training_set` of the package `lineate`"
        )));
    }
    let project = Some(command.project.as_str()).filter(|project| !project.is_empty()).map(name);
    let (project, catalog) = catalog::snapshot(app, project)?;
    let mut selected = Vec::new();
    let mut views: Vec<ViewDefinition> = Vec::new();
    for (view, feature) in wanted {
        let view = catalog.view(&project, &VersionedName { name: view, version: None })?;
        selected.push(Selection {
            view: view.to_string(),
            features: Some(vec![feature]),
            exclude: Vec::new(),
            key_features: BTreeMap::new(),
            alias: None,
            keys: BTreeMap::new(),
            pool: None,
            hidden: false,
        });
        if views.iter().all(|known| known.id != view.id) {
            views.push(view.clone());
        }
    }
    let service = Service {
        name: service_name(&selected),
        features: selected,
        request: Vec::new(),
        on_demand: Vec::new(),
        owner: None,
        description: Some("features that a client of Feast asked for".to_owned()),
        tags: BTreeMap::new(),
        accept: Vec::new(),
    };
    Ok((project, service, views))
}

/// The name of the training set that `persist` makes. Overwriting it adds a version.
fn name_to_save(app: &App, command: &Command, project: &Name) -> Result<Name> {
    let saved = source::saved_name(&command.data_source_name);
    let exists = datasets::versions_named(app, &saved).iter().any(|state| state.draft.project == *project);
    if exists && !command.allow_overwrite {
        let why = format!(
            "`{}` is saved already, as the training set `{saved}`; choose another path, or set `allow_overwrite`",
            command.data_source_name
        );
        return Err(refusal(ErrorKind::AlreadyExists, why));
    }
    Ok(saved)
}

/// The period of a command without entities. As in Feast, it ends now by default, and is as long as the longest time to live.
fn event_times_of(app: &App, command: &Command, views: &[ViewDefinition]) -> Result<EventTimes> {
    let EventTimes { start, end } = command.event_times()?;
    let end = end.unwrap_or_else(|| app.now());
    let length = views.iter().filter_map(|view| view.ttl).max_by_key(|ttl| ttl.0).unwrap_or(DEFAULT_PERIOD);
    Ok(EventTimes { start: Some(start.unwrap_or(end.saturating_sub(length))), end: Some(end) })
}

/// The query of every key and event time that some views have in a period.
fn all_entities(views: &[ViewDefinition], period: EventTimes) -> Result<String> {
    let first = views.first().expect("invariant: there is at least one feature");
    if views.iter().any(|view| view.keys != first.keys) {
        return Err(Error::Invalid(
            "the feature views have different keys; an entity data frame has to say which belong together"
                .into(),
        ));
    }
    let (mut selected, mut order) = (Vec::new(), vec![TIME_COLUMN.to_owned()]);
    for key in &first.keys {
        // The name in the source is that in Feast, unless a field mapping has renamed it.
        let in_source = first.source_of(&key.name).filter(|in_source| name(in_source) == key.name);
        let shown = quoted(in_source.unwrap_or(key.name.as_str()));
        selected.push(format!("{} AS {shown}, ", quoted(key.name.as_str())));
        order.push(shown);
    }
    let of_view = |view: &ViewDefinition| {
        let keys = view.keys.iter().map(|key| &key.name);
        let slot: Vec<String> = keys
            .chain([&view.event_time])
            .chain(&view.created_time)
            .map(|one| quoted(one.as_str()))
            .collect();
        // A deletion with the times of a row replaces it. With an identity, it can be that of another event.
        let standing = match view.identity {
            Some(_) => format!("AND NOT {DELETED_COLUMN}"),
            None => format!(
                "GROUP BY {} HAVING max(CASE WHEN NOT {DELETED_COLUMN} THEN {COMMIT_TIME_COLUMN} END) = max({COMMIT_TIME_COLUMN})",
                slot.join(", ")
            ),
        };
        format!(
            "SELECT {}{} AS {TIME_COLUMN} FROM {} WHERE {} {standing}",
            selected.concat(),
            quoted(view.event_time.as_str()),
            quoted(&format!("{view}__history")),
            period.condition(view.event_time.as_str()),
        )
    };
    let parts: Vec<String> = views.iter().map(of_view).collect();
    Ok(format!("SELECT DISTINCT * FROM ({}) ORDER BY {}", parts.join(" UNION ALL "), order.join(", ")))
}

/// Stores the result of a query as an upload, and returns its id.
async fn upload(app: &App, rows: QueryRows) -> Result<u64> {
    let QueryRows { schema, mut batches } = rows;
    let mut sink = uploads::begin(app).await?;
    let mut writer =
        StreamWriter::try_new(Vec::<u8>::new(), &schema).map_err(lineate_segment::Error::from)?;
    let mut is_empty = true;
    while let Some(batch) = batches.next().await {
        let batch = batch?;
        is_empty &= batch.num_rows() == 0;
        writer.write(&batch).map_err(lineate_segment::Error::from)?;
        sink.write(Bytes::from(std::mem::take(writer.get_mut()))).await?;
    }
    if is_empty {
        return Err(Error::Invalid(format!(
            "there are no entities; check the query in `{ENTITIES}`, or `start_date` and `end_date`, and whether \
             the rows are materialized"
        )));
    }
    let end = writer.into_inner().map_err(lineate_segment::Error::from)?;
    sink.write(Bytes::from(end)).await?;
    Ok(sink.finish().await?.id)
}

/// The name of a service with these features and no others.
fn service_name(features: &[Selection]) -> Name {
    let names = features.iter().flat_map(|selection| {
        selection.features.iter().flatten().map(|feature| format!("{}.{feature}", selection.view))
    });
    let digits = Hash::of(names.collect::<Vec<String>>().join(" ").as_bytes()).to_hex();
    let name = format!("feast_{}", digits.get(..DIGITS).unwrap_or_default());
    Name::new(name).expect("invariant: letters, `_` and digits are a name")
}

/// The column with the times of the entities; none if that is not certain.
fn time_column(entities: &Schema) -> Option<&str> {
    let mut times =
        entities.fields().iter().filter(|field| matches!(field.data_type(), DataType::Timestamp(..)));
    match entities.column_with_name(TIME_COLUMN) {
        Some(_) => Some(TIME_COLUMN),
        None => times.next().filter(|_| times.next().is_none()).map(|field| field.name().as_str()),
    }
}

/// The columns of a training set under the names that Feast expects: the entities as they were sent, and then the features.
fn renamed(dataset: &Schema, entities: &Schema, shown: &[String]) -> SchemaRef {
    let labels = dataset.fields().len().saturating_sub(shown.len());
    // pandas sends the index, which is left out.
    let sent =
        entities.fields().iter().map(|field| field.name()).filter(|name| !name.starts_with("__index_level_"));
    let sent: Vec<&String> = sent.collect();
    let sent = if sent.len() == labels { sent } else { Vec::new() };
    let rename = |(position, field): (usize, &Arc<Field>)| {
        let name = match position.checked_sub(labels) {
            Some(feature) => shown.get(feature),
            None => sent.get(position).copied(),
        };
        // Without the metadata of extension types, which pandas need not know.
        Field::new(name.unwrap_or(field.name()), field.data_type().clone(), field.is_nullable())
    };
    Arc::new(Schema::new(dataset.fields().iter().enumerate().map(rename).collect::<Vec<_>>()))
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::TimeUnit;

    use super::*;

    fn schema(names: &[&str]) -> Schema {
        let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let field = |name: &&str| match name.strip_prefix("time ") {
            Some(name) => Field::new(name, time.clone(), true),
            None => Field::new(*name, DataType::Int64, true),
        };
        Schema::new(names.iter().map(field).collect::<Vec<_>>())
    }

    #[test]
    fn the_times_of_entities_are_in_the_column_that_feast_takes() {
        for (names, expected) in [
            (vec!["k", "time at"], Some("at")),
            (vec!["time other", "time event_timestamp"], Some("event_timestamp")),
            (vec!["time a", "time b"], None),
            (vec!["key"], None),
        ] {
            assert_eq!(time_column(&schema(&names)), expected, "{names:?}");
        }
    }

    #[test]
    fn columns_have_the_names_that_the_client_knows() {
        let dataset = schema(&["time event_timestamp", "customerid", "v__x"]);
        let names = |entities: &[&str]| {
            let renamed = renamed(&dataset, &schema(entities), &["X".to_owned()]);
            renamed.fields().iter().map(|field| field.name().clone()).collect::<Vec<_>>()
        };
        let sent = ["time event_timestamp", "customerId", "__index_level_0__"];
        assert_eq!(names(&sent), ["event_timestamp", "customerId", "X"]);
        assert_eq!(names(&["time event_timestamp"]), ["event_timestamp", "customerid", "X"]);
    }
}
