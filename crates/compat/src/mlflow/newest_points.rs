//! The newest point of each metric of the runs that are currently reporting, and whether they may report.

use std::collections::BTreeMap;

use lineate_service::Result;
use lineate_types::Hash;
use serde_json::Value;
use tokio::sync::Mutex;

use super::{
    past,
    place::Place,
    runs::{metrics, named},
    scope::Scope,
    text,
};
use crate::recent_runs::RecentRuns;

/// Metrics of one run in the cache. A run with more is not cached.
const METRICS: usize = 1_024;

/// The runs that report, by their ids in MLflow.
#[derive(Default)]
pub(super) struct NewestPoints(RecentRuns<Mutex<Reported>>);

/// What a run has reported.
#[derive(Default)]
struct Reported {
    /// The last record that was read, with its number among those of the run.
    last: Option<(u32, Hash)>,
    /// The newest point of each metric.
    places: BTreeMap<String, Place>,
    standing: Standing,
}

/// What decides whether a run takes reports.
#[derive(Default, Clone)]
pub(super) struct Standing {
    /// The id of its experiment; none unless it is a run of MLflow.
    pub(super) experiment: Option<String>,
    pub(super) is_deleted: bool,
}

impl NewestPoints {
    /// The value of each metric at the last step of these points, unless the run has reported a later one, and the standing
    /// of the run.
    ///
    /// # Errors
    /// This node does not lead, or a record is damaged.
    pub(super) async fn among(
        &self,
        app: &Scope,
        run: &str,
        points: &[&Value],
    ) -> Result<(Vec<(String, String)>, Standing)> {
        let cached = self.0.of(run);
        let mut reported = cached.lock().await;
        reported.catch_up(app, run).await?;
        let newest = (reported.newest(points), reported.standing.clone());
        if reported.places.len() > METRICS {
            *reported = Reported::default();
        }
        Ok(newest)
    }
}

impl Reported {
    /// Reads what was recorded since the last time.
    async fn catch_up(&mut self, app: &Scope, run: &str) -> Result<()> {
        let (name, first) = (app.foreign_name(&named(run)), self.last.map_or(0, |(number, _)| number));
        let mut records = app.records().imported_from(&name, first).await?;
        let mut known = usize::from(self.last.is_some());
        if records.first().copied() != self.last && known > 0 {
            // The text of a record was erased.
            (*self, known) = (Self::default(), 0);
            records = app.records().imported_from(&name, 0).await?;
        }
        let new: Vec<Hash> = records.iter().skip(known).map(|(_, record)| *record).collect();
        for request in past::of_records(app, new).await? {
            for metric in metrics(&request.call, &request.fields) {
                self.add(metric);
            }
            match request.call.as_str() {
                "runs/create" => {
                    self.standing.experiment =
                        Some(text(&request.fields, "experiment_id").unwrap_or("0").to_owned());
                }
                "runs/delete" => self.standing.is_deleted = true,
                "runs/restore" => self.standing.is_deleted = false,
                _ => {}
            }
        }
        self.last = records.last().copied();
        Ok(())
    }

    fn add(&mut self, metric: &Value) {
        let Some(key) = text(metric, "key") else { return };
        let place = Place::of(metric);
        if self.places.get(key).is_none_or(|before| *before < place) {
            self.places.insert(key.to_owned(), place);
        }
    }

    fn newest(&self, points: &[&Value]) -> Vec<(String, String)> {
        let mut last: BTreeMap<&str, (Place, String)> = BTreeMap::new();
        for metric in points {
            let (Some(key), Some(value)) = (text(metric, "key"), metric.get("value")) else { continue };
            let place = Place::of(metric);
            let before = self.places.get(key).max(last.get(key).map(|(place, _)| place));
            if before.is_none_or(|before| *before <= place) {
                let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                last.insert(key, (place, value));
            }
        }
        last.into_iter().map(|(key, (_, value))| (key.to_owned(), value)).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn point(key: &str, step: i64, value: f64) -> Value {
        json!({"key": key, "value": value, "timestamp": 1, "step": step})
    }

    #[test]
    fn only_the_last_step_of_a_metric_is_its_value() {
        let mut reported = Reported::default();
        [point("loss", 5, 0.5), point("loss", 3, 0.9)].iter().for_each(|point| reported.add(point));
        let sent = [point("loss", 4, 0.7), point("auc", 2, 0.8), point("auc", 1, 0.6)];
        let newest = |reported: &Reported| reported.newest(&sent.iter().collect::<Vec<_>>());
        assert_eq!(newest(&reported), [("auc".to_owned(), "0.8".to_owned())]);
        reported.places.clear();
        assert_eq!(newest(&reported).len(), 2);
    }
}
