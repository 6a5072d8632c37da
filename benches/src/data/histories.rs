//! Histories of any number and size with five features each, and labels for them. `benches/histories.py` writes the files.

use std::{
    fs,
    panic::resume_unwind,
    path::Path,
    process::{Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use super::{Job, Log};
use crate::{Error, Result};

/// The column with the event times.
pub const EVENT_TIME: &str = "event_timestamp";
const SCRIPT: &str = "benches/histories.py";
/// Labels find no row if the last one is older.
const TTL: &str = "7d";
/// The seed of the labels. Histories have their numbers as seeds, from 1.
const LABELS_SEED: usize = 0;

/// How many histories there are, and what they are like. All have the same keys.
#[derive(Debug, Clone)]
pub struct Histories {
    histories: usize,
    /// Rows of each history.
    history_rows: u64,
    /// Keys that these rows belong to.
    entities: u64,
    /// Labels to join with the histories.
    labels: u64,
    shape: Shape,
}

/// How histories differ from those with one integer as key, five floats and one file for 90 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shape {
    Usual,
    TextKeys,
    UuidKeys,
    SkewedKeys,
    TextsAndNulls,
    DailyFiles,
}

impl Histories {
    /// A million labels, and 5 histories of 4 million rows.
    pub const W1: Self = Self {
        histories: 5,
        history_rows: 4_000_000,
        entities: 100_000,
        labels: 1_000_000,
        shape: Shape::Usual,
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
    pub const W7: Self = Self { shape: Shape::TextKeys, ..Self::W1 };
    /// Like W1, with one difference each.
    pub(crate) const VARIANTS: [(&str, Self); 7] = [
        ("two texts as keys", Self::W7),
        ("UUIDs as keys", Self { shape: Shape::UuidKeys, ..Self::W1 }),
        ("skewed keys", Self { shape: Shape::SkewedKeys, ..Self::W1 }),
        ("100 keys", Self { entities: 100, ..Self::W1 }),
        ("2 million keys", Self { entities: 2_000_000, ..Self::W1 }),
        ("texts and nulls", Self { shape: Shape::TextsAndNulls, ..Self::W1 }),
        ("365 daily files", Self { shape: Shape::DailyFiles, ..Self::W1 }),
    ];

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

    /// Writes the definitions, the histories and the labels into a directory, several at a time. Histories and labels that are there
    /// already are used again.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, root: &Path, python: &Path, name: &'static str, directory: &Path) -> Result<Job> {
        fs::create_dir_all(directory).map_err(Error::file(directory))?;
        let path_of = |what: &str, rows: u64| {
            directory.join(format!("{what}-{rows}-of-{}-{:?}.parquet", self.entities, self.shape))
        };
        let log = |history: usize| {
            let view = format!("history_{history}");
            Log { path: path_of(&view, self.history_rows), view }
        };
        let logs: Vec<Log> = (1..=self.histories).map(log).collect();
        let spine = path_of("labels", self.labels);
        let files = (1..).zip(logs.iter().map(|log| &log.path)).chain([(LABELS_SEED, &spine)]);
        let (missing, next): (Vec<_>, _) =
            (files.filter(|(_, path)| !path.exists()).collect(), AtomicUsize::new(0));
        let work = || -> Result<()> {
            while let Some((seed, path)) = missing.get(next.fetch_add(1, Ordering::Relaxed)) {
                self.write_file(Command::new(python).arg(root.join(SCRIPT)), *seed, path)?;
            }
            Ok(())
        };
        let threads = thread::available_parallelism().map_or(1, usize::from);
        thread::scope(|scope| {
            let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
        })?;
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

    /// Lets the script write a file, or a directory of daily ones. It has its name when it is whole.
    fn write_file(&self, script: &mut Command, seed: usize, path: &Path) -> Result<()> {
        let above = path.parent().unwrap_or(path);
        let place = tempfile::tempdir_in(above).map_err(Error::file(above))?;
        let (unfinished, is_labels) = (place.path().join("rows"), seed == LABELS_SEED);
        let rows = if is_labels { self.labels } else { self.history_rows };
        script.arg("--output").arg(&unfinished).args(is_labels.then_some("--labels"));
        script.args([
            format!("--seed={seed}"),
            format!("--rows={rows}"),
            format!("--entities={}", self.entities),
        ]);
        script.args(match self.shape {
            Shape::Usual => &[] as &[&str],
            Shape::TextKeys => &["--keys=texts"],
            Shape::UuidKeys => &["--keys=uuids"],
            Shape::SkewedKeys => &["--skewed"],
            Shape::TextsAndNulls => &["--mixed"],
            Shape::DailyFiles => &["--daily", "--days=365"],
        });
        let done = script.stdin(Stdio::null()).output().map_err(Error::run(SCRIPT))?;
        if !done.status.success() {
            return Err(Error::program(SCRIPT, String::from_utf8_lossy(&done.stderr).trim()));
        }
        fs::rename(&unfinished, path).map_err(Error::file(path))
    }

    fn definitions(&self, logs: &[Log]) -> String {
        let keys = match self.shape {
            Shape::TextKeys => "{name: region, type: string}, {name: id, type: string}",
            Shape::UuidKeys => "{name: id, type: uuid}",
            _ => "{name: id, type: int64}",
        };
        let types = match self.shape {
            Shape::TextsAndNulls => ["float64", "float64", "int64", "string", "string"],
            _ => ["float64"; 5],
        };
        let features = ('a'..).zip(types).map(|(name, kind)| format!("{{name: {name}, type: {kind}}}"));
        let features = features.collect::<Vec<_>>().join(", ");
        let times = format!("event_time: {EVENT_TIME}, created_time: created_timestamp, ttl: {TTL}");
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
}
