//! Reads files as the rows of a table, so that a folder can be compared with its view.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::{Field, Schema},
};
use lineate_intake::{FileFormat, Intake, IntakeBatches};
use lineate_node::{
    Error, Result,
    api::{Content, Envelope, Messages},
    sources::{ComparedFile, SourceFile, write::Receiver},
};
use lineate_state::catalog::sources::TIMESTAMP;
use lineate_types::{EventIdentity, Notice, Phrase, TimestampUs, phrase};
use tokio::task::spawn_blocking;

use super::{
    SourceWriter, SpooledRows,
    comparison::Comparison,
    dating::{is_delay, times_of},
    spool::fields_in_data,
};

/// Reads one file for all versions of a view at once, since each can need other columns. Blocks.
pub(super) struct FileReader {
    /// The newest first.
    versions: Vec<VersionReader>,
    most_rows: usize,
}

struct VersionReader {
    /// The canonical columns under their names in the data.
    fields: Vec<Field>,
    batches: IntakeBatches,
    /// What is left of the last batch.
    rest: RecordBatch,
}

impl<'a> SourceWriter<'a> {
    /// Reads a whole file without keeping its rows.
    ///
    /// # Errors
    /// It does not fit ([`Self::is_about_content`]).
    pub(crate) async fn check_file(&self, file: &SourceFile) -> Result<()> {
        let mut reader = self.open_file(file).await?;
        let reading = spawn_blocking(move || {
            while reader.next_rows()?.is_some() {}
            Ok::<_, Error>(())
        });
        reading.await?
    }

    /// Adds the rows of a file to a load, as messages with this time. Returns the notices about the file.
    ///
    /// # Errors
    /// The disk is full, or the file does not fit ([`Self::is_about_content`]). Its earlier rows are in the load then.
    pub(crate) async fn spool_file(
        &self,
        load: &mut SpooledRows<'a>,
        file: &SourceFile,
        path: &str,
        time: TimestampUs,
    ) -> Result<Vec<Phrase>> {
        let mut reader = self.open_file(file).await?;
        let mut rows_before = 0;
        loop {
            let rows;
            (rows, reader) = spawn_blocking(move || (reader.next_rows(), reader)).await?;
            let Some(rows) = rows? else {
                let notices =
                    reader.versions.first().map(|version| version.batches.notices()).unwrap_or_default();
                self.count_fields_of_file(&file.name, &notices);
                return Ok(notices.iter().map(line_of).collect());
            };
            let envelopes: Vec<Envelope> = (1..=rows.num_rows())
                .map(|row| format!("{path}/{}", rows_before + row))
                .map(|place| Envelope { place, time: Some(time), ..Envelope::default() })
                .collect();
            rows_before += rows.num_rows();
            self.spool(load, Messages { envelopes, content: Content::Arrow(rows) }).await?;
        }
    }

    /// Adds the rejection of a file to a load. The file can have any row, so a comparison of this load deletes none.
    ///
    /// # Errors
    /// The disk is full.
    pub(crate) async fn spool_unfit_file(
        &self,
        load: &mut SpooledRows<'a>,
        path: &str,
        error: &str,
        time: TimestampUs,
    ) -> Result<()> {
        let envelopes = vec![Envelope { place: path.to_owned(), time: Some(time), ..Envelope::default() }];
        let content = Content::Unreadable(vec![(error.to_owned(), None)]);
        self.spool(load, Messages { envelopes, content }).await
    }

    /// Makes some files inputs of the next load in the lineage.
    pub(crate) fn name_in_lineage(&mut self, files: Vec<ComparedFile>) {
        self.compared = files;
    }

    /// Why a watched file is rejected, if it lacks a column and its nulls would hide stored values.
    ///
    /// # Errors
    /// The cluster has no leader, or a segment is damaged.
    pub(crate) async fn refusal_of_partial_file(&self, file: &SourceFile) -> Result<Option<String>> {
        let hidden = match file.hidden_feature(self.node.replica(), &self.targets.newest).await {
            // Loading it finds the same error.
            Err(error) if Self::is_about_content(&error) => None,
            hidden => hidden?,
        };
        Ok(hidden.map(|feature| {
            format!(
                "the column of `{feature}` is missing, so nulls would replace values that the view has; write whole rows, with an empty \
                 column if nulls are meant; if the column has another name, add `from` to the feature, and run `lineate source retry`"
            )
        }))
    }

    /// The columns of the newest version that a file has. `None` if it cannot be read, or is JSON, whose rows can all differ.
    pub(crate) async fn columns_in_file(&self, file: &SourceFile) -> Option<BTreeSet<String>> {
        let targets = self.targets.clone();
        let file = file.clone();
        let reading = spawn_blocking(move || {
            let opened = file.upload.open(&file.name).ok()?;
            if matches!(opened.format().ok()?, FileFormat::Ndjson) {
                return None;
            }
            let options = targets.newest.files.clone().unwrap_or_default();
            let intake = Intake::new(&targets.newest).with_file_options(options).allowing_schema_changes();
            intake.columns_in(&opened).ok()
        });
        reading.await.ok()?
    }

    /// Whether a row of a file has the time of its view's delay, or else whether one states another. An error ends the search; the load
    /// reports it.
    pub(crate) async fn has_row_with(&self, file: &SourceFile, delay: bool) -> bool {
        let view = self.targets.newest.clone();
        if view.known_after().is_none() || view.identity == Some(EventIdentity::Row) {
            return false;
        }
        let file = file.clone();
        let reading = spawn_blocking(move || {
            let intake = Intake::new(&view)
                .with_file_options(view.files.clone().unwrap_or_default())
                .with_rounding(true);
            let intake = intake.known_at(None).allowing_schema_changes();
            let opened = file.upload.open(&file.name).ok()?;
            let column = view.created_time.as_ref()?.as_str();
            let is_text = matches!(opened.format().ok()?, FileFormat::Ndjson);
            if !delay && !is_text && intake.columns_in(&opened).is_ok_and(|columns| !columns.contains(column))
            {
                return None;
            }
            let is_wanted = |(event_time, created): (i64, Option<i64>)| {
                created.is_some_and(|time| is_delay(&view, event_time, time) == delay)
            };
            let mut batches = intake.open(&opened).ok()?.map_while(std::result::Result::ok);
            Some(batches.any(|rows| times_of(&view, &rows).is_some_and(|mut times| times.any(is_wanted))))
        });
        matches!(reading.await, Ok(Some(true)))
    }

    /// Whether the view has rows that a load lacks. Commits nothing.
    ///
    /// # Errors
    /// The disk is full, or a segment is damaged.
    pub(crate) async fn has_rows_beyond(&self, load: SpooledRows<'a>) -> Result<bool> {
        let how = Comparison { at: self.node.time().now(), deletes: false };
        Ok(self.differences(load, "files", how).await?.vanished > 0)
    }

    /// The number of erasures that the store has begun.
    ///
    /// # Errors
    /// They cannot be read.
    pub(crate) async fn count_erasures(&self) -> Result<u64> {
        Ok(self.node.replica().erased_keys().await?.erasures().begun())
    }

    pub(super) async fn open_file(&self, file: &SourceFile) -> Result<FileReader> {
        let targets = self.targets.clone();
        let file = file.clone();
        let most_rows = self.most_messages();
        let opening = spawn_blocking(move || {
            let options = targets.newest.files.clone().unwrap_or_default();
            let mut versions = Vec::new();
            for Receiver { view, earlier, .. } in &targets.receivers {
                let intake = Intake::new(view)
                    .with_file_options(options.clone())
                    .with_rounding(earlier.is_none())
                    .for_mirror(TIMESTAMP);
                let batches = intake.open(&file.upload.open(&file.name)?)?;
                let rest = RecordBatch::new_empty(batches.schema().clone());
                versions.push(VersionReader { fields: fields_in_data(view), batches, rest });
            }
            Ok::<_, Error>(FileReader { versions, most_rows })
        });
        opening.await?
    }
}

impl FileReader {
    /// The next rows, with the columns of all versions.
    pub(super) fn next_rows(&mut self) -> Result<Option<RecordBatch>> {
        // The batches of the versions can end at different rows.
        let mut count = self.most_rows;
        for version in &mut self.versions {
            while version.rest.num_rows() == 0
                && let Some(batch) = version.batches.next()
            {
                version.rest = batch?;
            }
            count = count.min(version.rest.num_rows());
        }
        if count == 0 {
            return Ok(None);
        }
        // A column has the type of the newest version that reads it.
        let mut by_name: BTreeMap<String, (Field, ArrayRef)> = BTreeMap::new();
        for version in &mut self.versions {
            for (field, column) in version.fields.iter().zip(version.rest.columns()) {
                by_name
                    .entry(field.name().clone())
                    .or_insert_with(|| (field.clone(), column.slice(0, count)));
            }
            version.rest = version.rest.slice(count, version.rest.num_rows() - count);
        }
        // The envelopes have this one.
        by_name.remove(TIMESTAMP);
        let (fields, columns): (Vec<Field>, Vec<ArrayRef>) = by_name.into_values().unzip();
        Ok(Some(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?))
    }
}

/// A notice as the status of a source shows it: with the keys of the view in the place of options.
pub(super) fn line_of(Notice { column, message, .. }: &Notice) -> Phrase {
    let message = message.in_view();
    if column.is_empty() { message } else { phrase!("`{column}`: {message}"; message = message) }
}
