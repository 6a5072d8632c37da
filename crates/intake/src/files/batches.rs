//! The canonical batches of a file.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use lineate_types::{Notice, NoticeCode, limits, phrase};

use super::{ForeignBatches, ForeignFile, batch_sizer::BatchSizer};
use crate::{Error, Notices, Result, unpacked_bytes};

/// An iterator over the rows of a foreign file as canonical batches, in file order. Batches are never empty. Errors
/// contain the name of the file, and the iterator ends after the first one.
pub struct IntakeBatches {
    file: ForeignFile,
    schema: SchemaRef,
    batches: Box<dyn Iterator<Item = Result<RecordBatch>> + Send>,
    rows: u64,
    /// The size of all rows so far once they are unpacked, in bytes.
    row_bytes: u64,
    /// What to do if the rows are too large for the file.
    remedy: &'static str,
    /// The number of rows in the file, if the format declares it.
    total_rows: Option<u64>,
    /// The notices about the rows. Without them, a file must have rows.
    notices: Option<Notices>,
    /// What has the facts for the lineage.
    facts: Option<Notices>,
    /// If there are several files.
    parts: Option<Parts>,
    done: bool,
}

/// The files of one table.
struct Parts {
    bytes: u64,
    /// The bytes that were read of all of them, and the rows of each.
    progress: Arc<Mutex<(u64, Vec<u64>)>>,
}

impl IntakeBatches {
    pub(crate) fn new(
        file: &ForeignFile,
        schema: SchemaRef,
        batches: impl Iterator<Item = Result<RecordBatch>> + Send + 'static,
    ) -> Self {
        Self {
            file: file.clone(),
            schema,
            batches: Box::new(batches),
            rows: 0,
            row_bytes: 0,
            remedy: "split it into several files",
            total_rows: None,
            notices: None,
            facts: None,
            parts: None,
            done: false,
        }
    }

    /// The batches of several files with so many bytes, one file after the other. `conform` gives a batch the common schema. Errors that are
    /// about all of them name the first one.
    pub(crate) fn of_parts(
        first: &ForeignFile,
        bytes: u64,
        schema: SchemaRef,
        mut parts: impl Iterator<Item = Result<Option<Self>>> + Send + 'static,
        conform: impl Fn(RecordBatch, u64) -> Result<RecordBatch> + Send + 'static,
    ) -> Self {
        let progress: Arc<Mutex<(u64, Vec<u64>)>> = Arc::default();
        let (shared, mut current, mut bytes_before) = (progress.clone(), None::<Self>, 0);
        let batches = std::iter::from_fn(move || {
            let progress = || shared.lock().unwrap_or_else(PoisonError::into_inner);
            loop {
                if let Some(part) = &mut current {
                    let first_row = part.rows;
                    if let Some(batch) = part.next() {
                        let (bytes, rows) = &mut *progress();
                        *bytes = bytes_before + part.bytes_read();
                        rows.last_mut().into_iter().for_each(|rows| *rows = part.rows);
                        return Some(part.file.naming(|| conform(batch?, first_row)));
                    }
                    bytes_before += part.file.bytes();
                }
                current = match parts.next()? {
                    Ok(part) => part.map(|part| part.with_notices(Notices::default())),
                    Err(cause) => return Some(Err(cause)),
                };
                progress().1.push(0);
            }
        });
        Self { parts: Some(Parts { bytes, progress }), ..Self::new(first, schema, batches) }
    }

    /// Sets what has the facts for the lineage.
    pub(crate) fn with_facts(self, notices: &Notices) -> Self {
        Self { facts: Some(notices.clone()), ..self }
    }

    /// Returns how the rows so far were read, for the lineage: topics such as `compression`, each with its value, in sorted order. There are
    /// none for a plain file without options. They have no values of rows.
    pub fn read_as(&self) -> Vec<(String, String)> {
        self.facts.as_ref().map_or(Vec::new(), Notices::facts)
    }

    /// Returns the number of rows so far of each file that was begun.
    pub fn rows_of_files(&self) -> Vec<u64> {
        let of_parts =
            |parts: &Parts| parts.progress.lock().unwrap_or_else(PoisonError::into_inner).1.clone();
        self.parts.as_ref().map_or_else(|| vec![self.rows], of_parts)
    }

    /// Sets the declared number of rows, which is used for the progress only.
    pub(crate) fn with_total_rows(self, total_rows: Option<u64>) -> Self {
        Self { total_rows, ..self }
    }

    /// Sets what the error advises if the rows are too large for the file.
    pub(crate) fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }

    /// Collects notices about the rows. An empty file then causes a notice instead of an error.
    pub(crate) fn with_notices(self, notices: Notices) -> Self {
        Self { facts: Some(notices.clone()), notices: Some(notices), ..self }
    }

    /// Returns the notices about the rows so far. They are complete after the last batch.
    pub fn notices(&self) -> Vec<Notice> {
        self.notices.as_ref().map_or(Vec::new(), |notices| notices.of_file(self.file.name()))
    }

    /// Returns the schema of the batches.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Returns the number of rows so far.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the progress in bytes of the file. It never decreases and never exceeds the size of the file.
    pub fn bytes_read(&self) -> u64 {
        if let Some(parts) = &self.parts {
            return parts.progress.lock().unwrap_or_else(PoisonError::into_inner).0;
        }
        let bytes = self.file.bytes();
        match self.total_rows {
            Some(total) if total > 0 => {
                let share = u128::from(bytes) * u128::from(self.rows.min(total)) / u128::from(total);
                u64::try_from(share).unwrap_or(bytes)
            }
            _ => self.file.bytes_read().min(bytes),
        }
    }

    /// Rejects a file whose rows use much more memory than the file has bytes. Such a file repeats long values and
    /// could take hours to load.
    fn check_expansion(&self) -> Result<()> {
        let bytes = self.parts.as_ref().map_or(self.file.bytes(), |parts| parts.bytes);
        let limit = limits::intake_bytes(bytes);
        if self.row_bytes <= limit {
            return Ok(());
        }
        Err(Error::Format(phrase!(
            "its first {} rows use more than {limit} bytes of memory, the limit for a file of {bytes} bytes; \
             if the data is correct, {}",
            self.rows,
            self.remedy
        )))
    }

    fn step(&mut self) -> Option<Result<RecordBatch>> {
        loop {
            match self.batches.next() {
                Some(Ok(batch)) if batch.num_rows() == 0 => {}
                Some(Ok(batch)) => {
                    self.rows += batch.num_rows() as u64;
                    self.row_bytes += unpacked_bytes(&batch) as u64;
                    return Some(self.check_expansion().map(|()| batch));
                }
                Some(Err(cause)) => return Some(Err(cause)),
                None if self.rows > 0 => return None,
                None => match &self.notices {
                    Some(notices) => {
                        notices.add(NoticeCode::NoRows, "", "the file has no rows");
                        return None;
                    }
                    None => return Some(Err(Error::Format("the file has no rows".into()))),
                },
            }
        }
    }
}

impl Iterator for IntakeBatches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let step = self.step().map(|step| step.map_err(|cause| self.file.error(cause)));
        self.done = !matches!(step, Some(Ok(_)));
        step
    }
}

impl fmt::Debug for IntakeBatches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IntakeBatches").field("file", &self.file).field("rows", &self.rows).finish()
    }
}

/// Converts foreign batches that have their own types. Splits large ones.
pub(crate) struct ConvertedBatches<C> {
    batches: ForeignBatches,
    convert: C,
    sizer: BatchSizer,
    /// The remaining rows of the current batch.
    rest: Option<RecordBatch>,
    /// The bytes that converting adds to a row, if they are known. The first batch takes them.
    added_row_bytes: Option<u64>,
    first_row: u64,
}

impl<C: Fn(&RecordBatch, u64) -> Result<RecordBatch>> ConvertedBatches<C> {
    pub(crate) fn new(batches: ForeignBatches, convert: C) -> Self {
        let sizer = BatchSizer::new(limits::INTAKE_BATCH_ROWS);
        Self { batches, convert, sizer, rest: None, added_row_bytes: None, first_row: 0 }
    }

    /// Says how many bytes converting adds to a row at most, as absent columns do. Short rows then do not begin with small batches, which
    /// would slow a load of many files down.
    pub(super) fn adding(self, row_bytes: u64) -> Self {
        Self { added_row_bytes: Some(row_bytes), ..self }
    }

    /// Converts the next rows of a batch. Returns `None` if they are too large after unpacking. Then the next call
    /// tries fewer rows.
    fn convert(&mut self, batch: RecordBatch) -> Option<Result<RecordBatch>> {
        if let Some(added) = self.added_row_bytes.take_if(|_| batch.num_rows() > 0) {
            let first = batch.slice(0, batch.num_rows().min(limits::INTAKE_BATCH_ROWS));
            self.sizer.foresee(added.saturating_add((unpacked_bytes(&first) / first.num_rows()) as u64));
        }
        let rows = self.sizer.rows().min(batch.num_rows());
        match (self.convert)(&batch.slice(0, rows), self.first_row) {
            Err(Error::LimitExceeded { .. }) if self.sizer.shrink(rows) => {
                self.rest = Some(batch);
                None
            }
            converted => {
                if let Ok(converted) = &converted {
                    self.sizer.record(rows, unpacked_bytes(converted));
                }
                self.first_row += rows as u64;
                self.rest = (rows < batch.num_rows()).then(|| batch.slice(rows, batch.num_rows() - rows));
                Some(converted)
            }
        }
    }
}

impl<C: Fn(&RecordBatch, u64) -> Result<RecordBatch>> Iterator for ConvertedBatches<C> {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let batch = match self.rest.take() {
                Some(rest) => rest,
                None => match self.batches.next()? {
                    Ok(batch) => batch,
                    Err(cause) => return Some(Err(cause)),
                },
            };
            if let Some(converted) = self.convert(batch) {
                return Some(converted);
            }
        }
    }
}
