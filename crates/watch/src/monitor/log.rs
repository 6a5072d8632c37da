//! Reads the predictions of one version of a model from its log.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch},
    compute::filter_record_batch,
    datatypes::TimestampMicrosecondType,
};
use lineate_node::{Node, PredictionLog, ViewRows, WantedRows, history_schema};
use lineate_segment::{schema::DELETED_COLUMN, segment::TimeRange};
use lineate_state::{catalog::Catalog, meta::ModelState};
use lineate_types::{DurationUs, Name, ServiceDefinition, TimestampUs, ViewDefinition, limits};

use crate::{Present, Result, models};

/// A time from `start` on and before `end`. Windows of one length follow each other from 1970 on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Window {
    pub(super) start: TimestampUs,
    pub(super) end: TimestampUs,
}

/// The log of a model, and the version whose predictions are read.
#[derive(Clone)]
pub(super) struct Log {
    view: Arc<ViewDefinition>,
    model: String,
}

/// Predictions that are open for reading.
pub(super) struct Predictions {
    log: Log,
    catalog: Catalog,
    rows: ViewRows,
    window: Window,
}

/// Some predictions that have asked the same service.
pub(super) struct Logged<'a> {
    pub(super) rows: RecordBatch,
    /// The name in the log of each column of the service.
    names: &'a BTreeMap<String, Name>,
}

impl Window {
    /// The last one that has ended at a time.
    pub(super) fn before(time: TimestampUs, length: DurationUs) -> Self {
        let end = TimestampUs(time.0.saturating_sub(time.0.rem_euclid(length.0)));
        Self { start: end.saturating_sub(length), end }
    }
}

impl Log {
    /// `None` if the model has no log.
    pub(super) fn of(catalog: &Catalog, model: &ModelState) -> Option<Self> {
        let name = Name::new(PredictionLog::name_for(&model.draft.name)).ok()?;
        let view = catalog.view_versions(&model.draft.project, &name).pop()?;
        PredictionLog::of(view).map(|_| Self { view: Arc::new(view.clone()), model: models::title(model) })
    }

    pub(super) fn project(&self) -> &Name {
        &self.view.project
    }

    /// The query for the predictions of a window.
    pub(super) fn query(&self, Window { start, end }: Window) -> String {
        let (ViewDefinition { project, name, .. }, model) = (self.view.as_ref(), &self.model);
        format!(
            r#"SELECT * FROM "{project}"."{name}__history" WHERE model = '{project}/{model}' AND as_of >= '{start}' AND as_of < '{end}'"#
        )
    }

    pub(super) async fn open(&self, node: &Node, present: Present, window: Window) -> Result<Predictions> {
        let event_times = TimeRange { min: window.start, max: TimestampUs(window.end.0.saturating_sub(1)) };
        let wanted = WantedRows { event_times, ..WantedRows::EVERYTHING };
        let rows = node.reads().open_rows(self.view.clone(), present.up_to, wanted, Arc::default()).await?;
        Ok(Predictions { log: self.clone(), catalog: node.catalog(), rows, window })
    }
}

impl Predictions {
    /// Reads them, and returns the services that they name. Blocks.
    pub(super) fn read(
        &self,
        mut take: impl FnMut(Logged<'_>) -> lineate_node::Result<()>,
    ) -> Result<Vec<ServiceDefinition>> {
        let (view, Window { start, end }) = (self.log.view.as_ref(), self.window);
        let full_title = format!("{}/{}", view.project, self.log.model);
        let columns: Vec<usize> = (0..history_schema(view).fields().len() - 1).collect();
        let mut services: BTreeMap<String, BTreeMap<String, Name>> = BTreeMap::new();
        self.rows.read_share(
            0..limits::BUCKETS,
            &columns,
            limits::BATCH_ROWS,
            &Default::default(),
            &mut |batch| {
                let column =
                    |name: &str| batch.column_by_name(name).expect("invariant: a log has these columns");
                let (models, titles) =
                    (column("model").as_string::<i32>(), column("service").as_string::<i32>());
                let (deleted, times) = (column(DELETED_COLUMN).as_boolean(), times_of(&batch));
                let mut of_services: BTreeMap<&str, Vec<bool>> = BTreeMap::new();
                for (row, (model, time)) in models.iter().zip(times).enumerate() {
                    let is_own = model.is_some_and(|model| model == full_title || model == self.log.model);
                    if is_own && !deleted.value(row) && (start.0..end.0).contains(time) {
                        let title = if titles.is_valid(row) { titles.value(row) } else { "" };
                        let marks = of_services.entry(title).or_insert_with(|| vec![false; batch.num_rows()]);
                        marks.get_mut(row).into_iter().for_each(|mark| *mark = true);
                    }
                }
                for (title, marks) in of_services {
                    let names = services.entry(title.to_owned()).or_insert_with(|| self.names_of(title));
                    take(Logged { rows: filter_record_batch(&batch, &BooleanArray::from(marks))?, names })?;
                }
                Ok(())
            },
        )?;
        let named =
            services.keys().filter_map(|title| PredictionLog::of(view)?.service(&self.catalog, title));
        // A title may or may not have the project.
        let distinct: BTreeMap<_, _> =
            named.map(|(service, _)| ((&service.project, &service.name, service.version), service)).collect();
        Ok(distinct.into_values().cloned().collect())
    }

    /// A service that does not exist has no columns.
    fn names_of(&self, title: &str) -> BTreeMap<String, Name> {
        let service = PredictionLog::of(&self.log.view).and_then(|log| log.service(&self.catalog, title));
        service
            .into_iter()
            .flat_map(|(_, columns)| columns)
            .map(|(column, feature)| (column, feature.name.clone()))
            .collect()
    }
}

impl Logged<'_> {
    /// The values of a column of the service, if it has it.
    pub(super) fn column(&self, name: &str) -> Option<&ArrayRef> {
        self.rows.column_by_name(self.names.get(name)?.as_str())
    }

    /// The columns with outputs. Each has those of one type.
    pub(super) fn outputs(&self) -> impl Iterator<Item = &ArrayRef> {
        let is_output = |name: &str| {
            (name == "output" || name.starts_with("output_"))
                && self.names.values().all(|logged| logged.as_str() != name)
        };
        let columns = self.rows.schema_ref().fields().iter().zip(self.rows.columns());
        columns
            .filter(move |(field, column)| is_output(field.name()) && column.null_count() < column.len())
            .map(|(_, column)| column)
    }
}

/// The event times follow the only key.
fn times_of(rows: &RecordBatch) -> &[i64] {
    rows.column(1).as_primitive::<TimestampMicrosecondType>().values()
}
