//! Finds what a data source of Feast stands for: the views with its name as their tag, the view with its name, or a saved training set.
//!
//! Commands about sources name no project. So all projects that the caller may read are searched, and a name that several of them have is
//! refused.

use std::{collections::BTreeSet, sync::Arc};

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use lineate_service::{App, Error, Result, blocking, catalog, datasets, streams::RowStream};
use lineate_state::meta::DatasetState;
use lineate_types::{DataType, ErrorKind, Hash, Name, ViewDefinition};

use super::refusal;
use crate::feast::name;

/// The tag of a view with the name of its source, as the plug-ins set it (`python/lineate/feast/views.py`).
const TAG: &str = "feast_source";
/// Digits of the hash in the names of saved training sets.
const DIGITS: usize = 8;

/// A column of a view that comes from its source.
pub(super) struct Column<'a> {
    /// Its name in the view.
    pub(super) name: &'a Name,
    /// Its name in the source.
    pub(super) in_source: &'a str,
    data_type: DataType,
}

/// The views of a source, all of one project. The one that was defined or changed last comes first.
///
/// # Errors
/// There is none with rows, or several projects have some.
pub(super) async fn views(app: &App, source: &str) -> Result<Vec<ViewDefinition>> {
    let (app, source) = (app.clone(), source.to_owned());
    // Tags are read from files.
    blocking(move || find_views(&app, &source)).await
}

/// The project that has a view.
///
/// # Errors
/// There is none, or there are several.
pub(super) fn project_of_view(app: &App, view: &Name) -> Result<Name> {
    let views = catalog::newest_views(app);
    let named = views.iter().filter(|known| known.name == *view);
    only_project(view.as_str(), named.map(|known| &known.project))?.ok_or_else(|| {
        let why = format!(
            "there is no view `{view}` for these rows; define it with the plug-ins or `lineate apply`"
        );
        refusal(ErrorKind::NotFound, why)
    })
}

/// The name of the training set that is saved as a source. The hash tells paths apart that differ only in punctuation.
pub(super) fn saved_name(source: &str) -> Name {
    let digits = Hash::of(source.as_bytes()).to_hex();
    name(&format!("{source} {}", digits.get(..DIGITS).unwrap_or_default()))
}

/// The newest training set that was saved as a source, if there is one.
///
/// # Errors
/// Several projects have one.
pub(super) fn saved(app: &App, source: &str) -> Result<Option<DatasetState>> {
    let versions = datasets::versions_named(app, &saved_name(source));
    only_project(source, versions.iter().map(|state| &state.draft.project))?;
    Ok(versions.into_iter().max_by_key(|state| state.version))
}

/// The keys, times and features of a view, without a created time that follows from the event time.
pub(super) fn columns(view: &ViewDefinition) -> Vec<Column<'_>> {
    let created_time = view.written_created_time().filter(|_| view.known_after().is_none());
    let keys = view.keys.iter().map(|key| (&key.name, key.key_type.data_type()));
    let times = [&view.event_time].into_iter().chain(created_time).map(|time| (time, DataType::Timestamp));
    let features = view.features.iter().map(|feature| (&feature.name, feature.data_type.clone()));
    let all = keys.chain(times).chain(features);
    all.map(|(name, data_type)| Column {
        name,
        in_source: view
            .source_of(name)
            .filter(|from| *from != ViewDefinition::WRITE_TIME)
            .unwrap_or(name.as_str()),
        data_type,
    })
    .collect()
}

/// Streams the names and types of the columns that some views have of their source. In `write_to_offline_store`, Feast refuses a data frame
/// with other columns, even if the source has them.
///
/// # Errors
/// Arrow cannot make the batch.
pub(super) fn describe(views: &[ViewDefinition]) -> Result<RowStream> {
    let mut known = BTreeSet::new();
    let all: Vec<Column<'_>> =
        views.iter().flat_map(columns).filter(|column| known.insert(column.in_source)).collect();
    let names: ArrayRef = Arc::new(StringArray::from_iter_values(all.iter().map(|column| column.in_source)));
    let types = all.iter().map(|column| type_name(&column.data_type));
    let types: ArrayRef = Arc::new(StringArray::from_iter_values(types));
    let batch = RecordBatch::try_from_iter([("name", names), ("type", types)])
        .map_err(lineate_segment::Error::from)?;
    Ok(batch.into())
}

fn find_views(app: &App, source: &str) -> Result<Vec<ViewDefinition>> {
    let (mut views, others): (Vec<ViewDefinition>, Vec<ViewDefinition>) =
        catalog::newest_views(app).into_iter().partition(|view| {
            let tags = catalog::tags_of_view(app, view);
            tags.get(TAG).is_some_and(|tag| tag == source)
        });
    if views.is_empty() {
        let wanted = name(source);
        views.extend(others.into_iter().filter(|view| view.name == wanted));
    }
    if only_project(source, views.iter().map(|view| &view.project))?.is_none() {
        let why = format!(
            "no view has the rows of the data source `{source}`, and the server does not read sources; run \
             `feast apply` and `feast materialize` with the plug-ins, or give a view the tag `{TAG}: {source}`"
        );
        return Err(refusal(ErrorKind::NotFound, why));
    }
    let (aggregated, mut views): (Vec<_>, Vec<_>) =
        views.into_iter().partition(|view| view.aggregates().is_some());
    if let Some(view) = aggregated.first().filter(|_| views.is_empty()) {
        return Err(Error::Invalid(format!(
            "{view} has no rows, since aggregates are computed for a key and a time; it needs no materialization, \
             so ask for its online or historical features"
        )));
    }
    // The view of a deleted feature view keeps its tag and its old rows, but loses its service.
    if views.iter().any(|view| catalog::has_service(app, view)) {
        views.retain(|view| catalog::has_service(app, view));
    }
    views.sort_by_key(|view| std::cmp::Reverse(view.id.0));
    Ok(views)
}

/// The one project in which something with a name was found; none if it was not found.
fn only_project<'a>(wanted: &str, found: impl Iterator<Item = &'a Name>) -> Result<Option<Name>> {
    let mut projects = found.collect::<BTreeSet<&Name>>().into_iter();
    match (projects.next(), projects.next()) {
        (Some(first), Some(second)) => Err(Error::Invalid(format!(
            "the projects `{first}` and `{second}` both have `{wanted}`, and Feast does not send its project; \
             use a token with a role in only one of them"
        ))),
        (project, _) => Ok(project.cloned()),
    }
}

/// A type as PyArrow prints it, which is what Feast expects of a file.
fn type_name(data_type: &DataType) -> String {
    match data_type {
        DataType::Bool => "bool".to_owned(),
        DataType::Int32 => "int32".to_owned(),
        DataType::Int64 => "int64".to_owned(),
        DataType::UInt64 => "uint64".to_owned(),
        DataType::Duration => "duration[us]".to_owned(),
        DataType::Float32 => "float".to_owned(),
        DataType::Float64 => "double".to_owned(),
        DataType::String => "string".to_owned(),
        DataType::Bytes => "binary".to_owned(),
        DataType::Timestamp => "timestamp[us, tz=UTC]".to_owned(),
        DataType::Date => "date32[day]".to_owned(),
        DataType::Uuid => "extension<arrow.uuid>".to_owned(),
        // Feast takes this type for JSON.
        DataType::Json => "large_string".to_owned(),
        DataType::Decimal { precision, scale } => format!("decimal128({precision}, {scale})"),
        DataType::List(item) => format!("list<item: {}>", type_name(item)),
        DataType::Map(value) => format!("map<string, {}>", type_name(value)),
        DataType::Struct(fields) => {
            let fields =
                fields.iter().map(|field| format!("{}: {}", field.name, type_name(&field.data_type)));
            format!("struct<{}>", fields.collect::<Vec<String>>().join(", "))
        }
        DataType::Vector { double, length } => {
            format!("fixed_size_list<item: {}>[{length}]", if *double { "double" } else { "float" })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_two_projects_have_is_refused() {
        let (shop, depot) = (name("shop"), name("depot"));
        assert_eq!(only_project("stats", [&shop, &shop].into_iter()).ok(), Some(Some(shop.clone())));
        assert_eq!(only_project("stats", std::iter::empty()).ok(), Some(None));
        let why = only_project("stats", [&shop, &depot].into_iter()).expect_err("is refused").to_string();
        assert!(why.contains("`depot` and `shop` both have `stats`"), "{why}");
    }

    #[test]
    fn paths_that_differ_in_punctuation_are_saved_under_different_names() {
        assert!(saved_name("data/train.parquet").as_str().starts_with("data_train_parquet_"));
        assert_ne!(saved_name("data/train.parquet"), saved_name("data_train.parquet"));
    }
}
