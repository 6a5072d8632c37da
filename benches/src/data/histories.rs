//! Generated histories of any number and size, with five numbers in each row. All have the same keys.

use std::{
    fs,
    ops::Range,
    panic::resume_unwind,
    path::{Path, PathBuf},
    sync::{
        atomic::{AtomicUsize, Ordering},
        mpsc::sync_channel,
    },
    thread,
};

use arrow::array::{ArrayRef, RecordBatch};
use lineate_client::{Rows, RowsPayload, ipc};

use super::{
    Job, Log, file,
    generate::{START_US, chunks, decimals, event_time_us, hash, integers, label_time_us, texts, times},
};
use crate::{Error, Result};

const FEATURES: [&str; 5] = ["a", "b", "c", "d", "e"];
const EVENT_TIME: &str = "event_timestamp";
/// Labels find no row if the last one is older.
const TTL: &str = "7d";
/// Entities with the same second text.
const REGION_ENTITIES: u64 = 1_000;
/// Batches that are made while a file is written.
const BATCHES_AHEAD: usize = 2;

/// How many histories there are, and how large they are.
#[derive(Debug, Clone)]
pub struct Histories {
    histories: usize,
    /// Rows of each history.
    history_rows: u64,
    /// Keys that these rows belong to.
    entities: u64,
    /// Labels to join with the histories.
    labels: u64,
    /// The keys are two texts, and not one integer.
    text_keys: bool,
}

/// What a file has.
enum Content {
    /// The rows of the history with this number.
    History(u64),
    Labels,
}

impl Histories {
    /// A million labels, and 5 histories of 4 million rows.
    pub const W1: Self = Self {
        histories: 5,
        history_rows: 4_000_000,
        entities: 100_000,
        labels: 1_000_000,
        text_keys: false,
    };
    /// Many histories, and few labels.
    pub const W2: Self = Self { histories: 20, history_rows: 2_000_000, labels: 100_000, ..Self::W1 };
    /// Very many histories.
    pub const W3: Self = Self { histories: 50, history_rows: 1_000_000, ..Self::W1 };
    /// A thousand labels, and a history of 100 million rows.
    pub const W4: Self = Self { histories: 1, history_rows: 100_000_000, labels: 1_000, ..Self::W1 };
    /// One history of 20 million rows.
    pub(crate) const WITHDRAWN: Self =
        Self { histories: 1, history_rows: 20_000_000, labels: 1_000, ..Self::W1 };
    /// Like W1, with two texts as keys.
    pub const W7: Self = Self { text_keys: true, ..Self::W1 };

    /// As many histories, with a share of the rows, keys and labels.
    #[must_use]
    pub fn scaled(&self, share: f64) -> Self {
        let scaled = |number: u64| ((number as f64 * share).round() as u64).max(1);
        Self {
            history_rows: scaled(self.history_rows),
            entities: scaled(self.entities),
            labels: scaled(self.labels),
            ..self.clone()
        }
    }

    /// Writes the definitions, the histories and the labels into a directory, several files at a time. Histories and labels that are
    /// there already are used again.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, name: &'static str, directory: &Path) -> Result<Job> {
        fs::create_dir_all(directory).map_err(Error::file(directory))?;
        let keys = if self.text_keys { "texts" } else { "integers" };
        let path_of = |what: &str, rows: u64| {
            directory.join(format!("{what}-{rows}-of-{}-{keys}.parquet", self.entities))
        };
        let log = |history: usize| {
            let view = format!("history_{history}");
            Log { path: path_of(&view, self.history_rows), view }
        };
        let logs: Vec<Log> = (1..=self.histories).map(log).collect();
        let spine = path_of("labels", self.labels);
        let histories =
            (1..).zip(&logs).map(|(history, log)| (log.path.as_path(), Content::History(history)));
        let missing =
            histories.chain([(spine.as_path(), Content::Labels)]).filter(|(path, _)| !path.exists());
        self.write_files(&missing.collect::<Vec<_>>())?;
        let definitions = directory.join(format!("{name}.yaml"));
        fs::write(&definitions, self.definitions(&logs)).map_err(Error::file(&definitions))?;
        Ok(Job { name, definitions, service: "everything", logs, spine })
    }

    /// The number of rows of each history.
    pub fn history_rows(&self) -> u64 {
        self.history_rows
    }

    /// These histories with another number of labels.
    #[must_use]
    pub fn with_labels(&self, labels: u64) -> Self {
        Self { labels, ..self.clone() }
    }

    /// These histories with another number of rows each.
    #[must_use]
    pub fn with_rows(&self, history_rows: u64) -> Self {
        Self { history_rows, ..self.clone() }
    }

    /// The key of the last row of each history.
    ///
    /// # Errors
    /// None in practice: the columns are equally long.
    pub fn last_key(&self) -> Result<RecordBatch> {
        let key = self.keys([(self.history_rows - 1) % self.entities].into_iter());
        Ok(RecordBatch::try_from_iter_with_nullable(key)?)
    }

    /// The event time of the last row of a history.
    pub fn last_time_us(&self, history: u64) -> i64 {
        self.time_us(history, self.history_rows - 1)
    }

    /// Some rows for a history, as a batch to push. Their event times are a microsecond apart, so that no clock is ever behind them.
    ///
    /// # Errors
    /// None in practice: the columns are equally long.
    pub fn pushed(&self, history: u64, rows: Range<u64>) -> Result<Rows> {
        let batch = self.rows_at(history, rows.clone(), |row| START_US + row as i64)?;
        Ok(Rows { payload: RowsPayload::ArrowIpc(ipc::encode(&batch)?), first_row: rows.start + 1 })
    }

    fn write_files(&self, files: &[(&Path, Content)]) -> Result<()> {
        let next = AtomicUsize::new(0);
        let work = || -> Result<()> {
            while let Some((path, content)) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.write_file(path, content)?;
            }
            Ok(())
        };
        let threads = thread::available_parallelism().map_or(1, usize::from).min(files.len());
        thread::scope(|scope| {
            let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
            let ended =
                threads.into_iter().map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
            ended.collect()
        })
    }

    /// Writes a file, while another thread makes its rows. It has its name when it is whole.
    fn write_file(&self, path: &Path, content: &Content) -> Result<()> {
        let unfinished: PathBuf = path.with_extension("unfinished");
        let (sender, batches) = sync_channel(BATCHES_AHEAD);
        thread::scope(|scope| {
            scope.spawn(move || {
                let rows = if let Content::Labels = content { self.labels } else { self.history_rows };
                let batch = |rows| match content {
                    Content::History(history) => self.rows(*history, rows),
                    Content::Labels => self.spine(rows),
                };
                // The receiver is gone if the file cannot be written.
                chunks(rows).map(batch).try_for_each(|batch| sender.send(batch))
            });
            file::write(&unfinished, batches.into_iter())
        })?;
        fs::rename(&unfinished, path).map_err(Error::file(path))
    }

    fn definitions(&self, logs: &[Log]) -> String {
        let keys = match self.text_keys {
            true => "{name: region, type: string}, {name: id, type: string}",
            false => "{name: id, type: int64}",
        };
        let features = FEATURES.map(|feature| format!("{{name: {feature}, type: float64}}")).join(", ");
        let times = format!("event_time: {EVENT_TIME}, ttl: {TTL}");
        let view =
            |log: &Log| format!("  - {{name: {}, entity: thing, {times}, features: [{features}]}}", log.view);
        let views: Vec<String> = logs.iter().map(view).collect();
        let wanted: Vec<String> = logs.iter().map(|log| format!("\"{}.*\"", log.view)).collect();
        let (views, wanted) = (views.join("\n"), wanted.join(", "));
        format!(
            "project: histories\n\
             entities:\n  - {{name: thing, keys: [{keys}]}}\n\
             views:\n{views}\n\
             services:\n  - {{name: everything, features: [{wanted}]}}\n"
        )
    }

    /// These rows of a history.
    fn rows(&self, history: u64, rows: Range<u64>) -> Result<RecordBatch> {
        self.rows_at(history, rows, |row| self.time_us(history, row))
    }

    /// The event time of a row of a history.
    fn time_us(&self, history: u64, row: u64) -> i64 {
        event_time_us(row, self.history_rows, self.entities, column(history, 0))
    }

    fn rows_at(
        &self,
        history: u64,
        rows: Range<u64>,
        event_time_us: impl Fn(u64) -> i64,
    ) -> Result<RecordBatch> {
        let keys = self.keys(rows.clone().map(|row| row % self.entities));
        let features = (1..)
            .zip(FEATURES)
            .map(|(feature, name)| (name, decimals(&rows, column(history, feature), 1 << 40, 1_000.0), true));
        let time = (EVENT_TIME, times(rows.clone().map(event_time_us)), false);
        Ok(RecordBatch::try_from_iter_with_nullable(keys.into_iter().chain([time]).chain(features))?)
    }

    /// These labels.
    fn spine(&self, rows: Range<u64>) -> Result<RecordBatch> {
        let keys = self.keys(rows.clone().map(|row| hash(row, 1) % self.entities));
        let time = (EVENT_TIME, times(rows.clone().map(|row| label_time_us(row, 2))), false);
        let target = ("target", integers(rows.map(|row| (hash(row, 3) % 2) as i64)), false);
        Ok(RecordBatch::try_from_iter_with_nullable(keys.into_iter().chain([time, target]))?)
    }

    /// The key columns of some entities, which are never null.
    fn keys(&self, entities: impl Iterator<Item = u64> + Clone) -> Vec<(&'static str, ArrayRef, bool)> {
        if self.text_keys {
            let regions = entities.clone().map(|entity| format!("region-{:04}", entity / REGION_ENTITIES));
            let ids = entities.map(|entity| format!("thing-{entity:09}"));
            vec![("region", texts(regions), false), ("id", texts(ids), false)]
        } else {
            vec![("id", integers(entities.map(|entity| entity as i64)), false)]
        }
    }
}

/// The number of a feature of a history, which its values depend on. The event time is 0.
const fn column(history: u64, feature: u64) -> u64 {
    history * 100 + feature
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_hold_the_rows_asked_for() {
        let directory = tempfile::tempdir().expect("a directory");
        let two = Histories { histories: 2, history_rows: 700, entities: 90, labels: 300, text_keys: true };
        let job = two.write("two", directory.path()).expect("writes");
        let rows =
            |job: &Job| -> Vec<u64> { job.files().map(|path| file::decode(path).expect("reads")).collect() };
        assert_eq!(rows(&job), [700, 700, 300]);
        let labels = job.spine.metadata().and_then(|metadata| metadata.modified()).expect("is there");
        let three = Histories { histories: 3, ..two };
        let job = three.write("three", directory.path()).expect("writes");
        assert_eq!(rows(&job), [700, 700, 700, 300]);
        let again = job.spine.metadata().and_then(|metadata| metadata.modified()).expect("is there");
        assert_eq!(labels, again, "files are used again");
        assert_eq!(three.scaled(0.1).labels, 30);
    }
}
