//! Writes rows to a file, atomically: Parquet, Arrow, CSV or NDJSON, as its name says. A stored Parquet file is received
//! as it is. The file for a URL is written among the temporary files, and uploaded when it is complete.

use std::{
    fs::{self, File, Permissions},
    io::{self, BufWriter, ErrorKind, Write},
    ops::Range,
    path::{Path, PathBuf},
};

use arrow::{array::RecordBatch, datatypes::SchemaRef, error::ArrowError, ipc, ipc::writer::IpcWriteOptions};
use clap::Args;
use lineate_intake::{FileSchema, values};
use parquet::{
    arrow::ArrowWriter,
    basic::{Compression, ZstdLevel},
    file::properties::WriterProperties,
};
use serde_json::{Map, Value};
use tempfile::NamedTempFile;

use super::progress::Bar;
use crate::{
    error::Error,
    remote::{self, Prefix},
};

/// What a file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileFormat {
    /// Apache Parquet.
    Parquet,
    /// Arrow IPC file.
    Arrow,
    /// Comma-separated values with a header.
    Csv,
    /// JSON objects, one a line.
    Ndjson,
}

/// A file being written. It appears under its name when it is finished.
pub(crate) struct RowFile {
    output: OutputFile,
    part: NamedTempFile,
    writer: Writer,
}

/// A file that is received in its final form. It appears under its name when it is finished.
pub(crate) struct ReceivedFile {
    output: OutputFile,
    part: NamedTempFile,
    /// The bytes that the disk was not asked to write yet.
    unwritten: Range<u64>,
}

enum Writer {
    Parquet(Box<ArrowWriter<File>>, FileSchema),
    Arrow(Box<ipc::writer::FileWriter<BufWriter<File>>>, FileSchema),
    Csv(BufWriter<File>),
    Ndjson(BufWriter<File>),
}

impl FileFormat {
    /// The format that the file extension selects.
    pub(crate) fn of(path: &Path) -> Result<Self, Error> {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("parquet") => Ok(Self::Parquet),
            Some("arrow" | "feather" | "ipc") => Ok(Self::Arrow),
            Some("csv") => Ok(Self::Csv),
            Some("ndjson" | "jsonl") => Ok(Self::Ndjson),
            _ => Err(Error::Usage(format!(
                "cannot tell the format from the name `{}`; end it in .parquet, .arrow, .csv or .ndjson",
                path.display()
            ))),
        }
    }
}

/// Parses the name of an output file on the command line; its extension must select a format.
fn named(text: &str) -> Result<PathBuf, Error> {
    let path = PathBuf::from(text);
    FileFormat::of(&path).map(|_| path)
}

/// Where rows are to be written.
#[derive(Debug, Clone, Args)]
pub(crate) struct Destination {
    /// Write the rows to this file or URL: .parquet, .arrow, .csv or .ndjson
    #[arg(long, value_name = "FILE", value_parser = named)]
    output: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(long, requires = "output")]
    force: bool,
}

/// A file to write.
#[derive(Debug, Clone)]
pub(crate) struct OutputFile {
    path: PathBuf,
    /// Whether a file that is there is replaced.
    replaces: bool,
}

impl Destination {
    /// The file, if one was named.
    pub(crate) fn file(self) -> Option<OutputFile> {
        self.output.map(|path| OutputFile { path, replaces: self.force })
    }
}

impl OutputFile {
    /// A file that is only replaced on request.
    pub(crate) fn new(path: PathBuf, replaces: bool) -> Self {
        Self { path, replaces }
    }

    /// Refuses a file that cannot be written, before there is anything to write; leaves nothing behind. `read` is a file
    /// that the command reads, which is never replaced.
    pub(crate) fn check(&self, read: Option<&Path>) -> Result<(), Error> {
        FileFormat::of(&self.path)?;
        self.check_place(read)
    }

    /// As [`OutputFile::check`], for a file of any format.
    pub(crate) fn check_place(&self, read: Option<&Path>) -> Result<(), Error> {
        let Self { path, replaces } = self;
        let object = self.object()?;
        if object.as_ref().map_or_else(|| path.is_dir(), Prefix::is_bucket) {
            return Err(self.error(ErrorKind::IsADirectory.into()));
        }
        if read.is_some_and(|read| lineate_os::is_same_file(read, path) || (object.is_some() && read == path))
        {
            return Err(Error::Usage(format!(
                "--output would replace {}, which this command reads; name another file",
                path.display()
            )));
        }
        let exists = || match &object {
            Some(object) => {
                object.object("").map(|found| found.is_some()).map_err(|source| self.error(source))
            }
            None => Ok(path.symlink_metadata().is_ok()),
        };
        if !replaces && exists()? {
            // The error must not advise --force if that would be refused, too.
            self.replaced_permissions()?;
            return Err(Error::Exists { path: path.clone() });
        }
        self.begin().map(|_| ())
    }

    /// Writes a file of any format. Returns its size in bytes.
    pub(crate) fn write(&self, write: impl FnOnce(&mut File) -> io::Result<()>) -> Result<u64, Error> {
        let mut part = self.begin()?;
        write(part.as_file_mut()).map_err(|source| self.error(source))?;
        self.finish(part)
    }

    /// The format that the name selects.
    pub(crate) fn format(&self) -> Result<FileFormat, Error> {
        FileFormat::of(&self.path)
    }

    /// The path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The object, if the path is a URL.
    fn object(&self) -> Result<Option<Prefix>, Error> {
        remote::url_of(&self.path).map(Prefix::open).transpose()
    }

    /// Returns the permissions of the file that has the name now, if there is one.
    ///
    /// # Errors
    /// It is write-protected. Renaming another file over it would ignore that.
    fn replaced_permissions(&self) -> Result<Option<Permissions>, Error> {
        let Some(replaced) = fs::metadata(&self.path).ok().filter(fs::Metadata::is_file) else {
            return Ok(None);
        };
        // The mode is checked, too, because root can open any file.
        let opened = File::options().write(true).open(&self.path);
        let is_denied = opened.is_err_and(|cause| cause.kind() == ErrorKind::PermissionDenied);
        if is_denied || replaced.permissions().readonly() {
            return Err(Error::WriteProtected { path: self.path.clone() });
        }
        Ok(Some(lineate_os::ordinary_permissions(&replaced)))
    }

    /// A temporary file next to the target. It is removed unless it is renamed to the target.
    fn begin(&self) -> Result<NamedTempFile, Error> {
        if remote::url_of(&self.path).is_some() {
            return NamedTempFile::with_prefix("lineate-output-").map_err(|source| self.error(source));
        }
        let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let mut builder = lineate_os::temporary_file();
        // Rows for a private file are private from the start.
        if let Some(permissions) = self.replaced_permissions()? {
            builder.permissions(permissions);
        }
        builder
            .prefix(".lineate-")
            .suffix(".part")
            .tempfile_in(directory.unwrap_or(Path::new(".")))
            .map_err(|source| match source.kind() {
                ErrorKind::NotFound => io::Error::new(ErrorKind::NotFound, "its directory does not exist"),
                // Leave out the name of the temporary file.
                ErrorKind::PermissionDenied => ErrorKind::PermissionDenied.into(),
                _ => source,
            })
            .map_err(|source| self.error(source))
    }

    /// Makes a complete file durable and renames it to the target, whose mode it keeps. Returns its size in bytes.
    fn finish(&self, part: NamedTempFile) -> Result<u64, Error> {
        let file = part.as_file();
        if let Some(object) = self.object()? {
            return self.upload(file, &object);
        }
        if let Some(permissions) = self.replaced_permissions()? {
            file.set_permissions(permissions).map_err(|source| self.error(source))?;
        }
        let written = file.sync_all().and_then(|()| file.metadata()).map_err(|source| self.error(source))?;
        self.put(part)?;
        Ok(written.len())
    }

    /// Copies a complete file to the object, with a bar. Returns its size in bytes.
    fn upload(&self, file: &File, object: &Prefix) -> Result<u64, Error> {
        let bytes = file.metadata().map_err(|source| self.error(source))?.len();
        let mut bar = Bar::new();
        let show = bar.bytes("uploading", Some(bytes));
        match object.put("", file, self.replaces, &show).map_err(|source| self.error(source))? {
            true => Ok(bytes),
            false => Err(Error::Exists { path: self.path.clone() }),
        }
    }

    /// Renames a complete file to the target.
    fn put(&self, part: NamedTempFile) -> Result<(), Error> {
        let put = match self.replaces {
            true => part.persist(&self.path),
            false => part.persist_noclobber(&self.path),
        };
        match put {
            Ok(_) => Ok(()),
            Err(refused) if refused.error.kind() == ErrorKind::AlreadyExists => {
                Err(Error::Exists { path: self.path.clone() })
            }
            Err(refused) => Err(self.error(refused.error)),
        }
    }

    fn error(&self, source: io::Error) -> Error {
        Error::File { action: "write", path: self.path.clone(), source }
    }
}

impl RowFile {
    /// Begins a file.
    pub(crate) fn create(output: OutputFile, schema: &SchemaRef) -> Result<Self, Error> {
        let format = output.format()?;
        let part = output.begin()?;
        let file = part.as_file().try_clone().map_err(|source| output.error(source))?;
        let wrong = |why: String| Error::Rows { path: output.path.clone(), why };
        let writer = match format {
            FileFormat::Parquet => {
                let level = ZstdLevel::try_new(3).map_err(|cause| wrong(cause.to_string()))?;
                let properties =
                    WriterProperties::builder().set_compression(Compression::ZSTD(level)).build();
                let schema = FileSchema::of_parquet(schema);
                let writer = ArrowWriter::try_new(file, schema.arrow().clone(), Some(properties))
                    .map_err(|cause| wrong(cause.to_string()))?;
                Writer::Parquet(Box::new(writer), schema)
            }
            FileFormat::Arrow => {
                let schema = FileSchema::of_arrow(schema);
                let writer = ipc::writer::FileWriter::try_new_with_options(
                    BufWriter::new(file),
                    schema.arrow(),
                    IpcWriteOptions::default(),
                )
                .map_err(|cause| wrong(cause.to_string()))?;
                Writer::Arrow(Box::new(writer), schema)
            }
            FileFormat::Csv => {
                let mut stream = BufWriter::new(file);
                csv_header(schema, &mut stream).map_err(|cause| wrong(cause.to_string()))?;
                Writer::Csv(stream)
            }
            FileFormat::Ndjson => Writer::Ndjson(BufWriter::new(file)),
        };
        Ok(Self { output, part, writer })
    }

    /// Appends rows.
    pub(crate) fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        // Flight sends other layouts than it announces, and the Arrow writer does not compare a batch with its schema.
        let converted = |schema: &FileSchema| schema.convert(batch).map_err(|cause| cause.to_string());
        let written =
            match &mut self.writer {
                Writer::Parquet(writer, schema) => converted(schema)
                    .and_then(|batch| writer.write(&batch).map_err(|cause| cause.to_string())),
                Writer::Arrow(writer, schema) => converted(schema)
                    .and_then(|batch| writer.write(&batch).map_err(|cause| cause.to_string())),
                Writer::Csv(writer) => csv(batch, writer).map_err(|cause| cause.to_string()),
                Writer::Ndjson(writer) => ndjson(batch, writer).map_err(|cause| cause.to_string()),
            };
        written.map_err(|why| Error::Rows { path: self.output.path.clone(), why })
    }

    /// Finishes the file, makes it durable and renames it to the target. Returns its size in bytes.
    pub(crate) fn finish(self) -> Result<u64, Error> {
        let Self { output, part, writer } = self;
        let wrong = |why: String| Error::Rows { path: output.path.clone(), why };
        match writer {
            Writer::Parquet(writer, _) => writer.into_inner().map_err(|cause| wrong(cause.to_string()))?,
            Writer::Arrow(writer, _) => {
                let inner = writer.into_inner().map_err(|cause: ArrowError| wrong(cause.to_string()))?;
                inner.into_inner().map_err(|cause| wrong(cause.to_string()))?
            }
            Writer::Csv(writer) | Writer::Ndjson(writer) => {
                writer.into_inner().map_err(|cause| wrong(cause.to_string()))?
            }
        };
        output.finish(part)
    }
}

impl ReceivedFile {
    /// After so many bytes, the disk writes them while more arrive.
    const WRITEBACK_BYTES: u64 = 4 * 1024 * 1024;

    /// Begins a file.
    pub(crate) fn create(output: OutputFile) -> Result<Self, Error> {
        let part = output.begin()?;
        Ok(Self { output, part, unwritten: 0..0 })
    }

    /// Appends bytes.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.part.as_file_mut().write_all(bytes).map_err(|source| self.output.error(source))?;
        self.unwritten.end += bytes.len() as u64;
        if self.unwritten.end - self.unwritten.start >= Self::WRITEBACK_BYTES {
            // A sync here would wait for the disk, and be slower than one sync at the end.
            lineate_os::begin_writeback(self.part.as_file(), self.unwritten.clone());
            self.unwritten.start = self.unwritten.end;
        }
        Ok(())
    }

    /// Finishes the file, makes it durable and renames it to the target. Returns its size in bytes.
    pub(crate) fn finish(self) -> Result<u64, Error> {
        self.output.finish(self.part)
    }
}

/// Writes the header of a CSV file.
pub(crate) fn csv_header(schema: &SchemaRef, stream: &mut (impl Write + ?Sized)) -> std::io::Result<()> {
    let names = schema.fields().iter().map(|field| csv_text(field.name()));
    writeln!(stream, "{}", names.collect::<Vec<_>>().join(","))
}

/// Writes rows as CSV (RFC 4180): null is an empty field, empty text is quoted, and nested values are JSON.
pub(crate) fn csv(batch: &RecordBatch, stream: &mut (impl Write + ?Sized)) -> std::io::Result<()> {
    let schema = batch.schema();
    for row in 0..batch.num_rows() {
        for (position, (field, column)) in schema.fields().iter().zip(batch.columns()).enumerate() {
            if position != 0 {
                stream.write_all(b",")?;
            }
            match values::json(field, column, row) {
                Value::Null => {}
                Value::String(text) => stream.write_all(csv_text(&text).as_bytes())?,
                other => stream.write_all(csv_text(&other.to_string()).as_bytes())?,
            }
        }
        stream.write_all(b"\n")?;
    }
    Ok(())
}

fn csv_text(text: &str) -> String {
    let plain = !text.is_empty() && !text.contains([',', '"', '\n', '\r']);
    if plain { text.to_owned() } else { format!("\"{}\"", text.replace('"', "\"\"")) }
}

/// Writes rows as JSON objects, one a line.
pub(crate) fn ndjson(batch: &RecordBatch, stream: &mut (impl Write + ?Sized)) -> std::io::Result<()> {
    let schema = batch.schema();
    for row in 0..batch.num_rows() {
        let members: Map<String, Value> = schema
            .fields()
            .iter()
            .zip(batch.columns())
            .map(|(field, column)| (field.name().clone(), values::json(field, column, row)))
            .collect();
        writeln!(stream, "{}", super::json_text(&Value::Object(members), false))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{
        os::unix::fs::{MetadataExt, PermissionsExt},
        sync::Arc,
    };

    use arrow::array::{ArrayRef, Int64Array, StringArray, TimestampMicrosecondArray};
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    use super::*;

    fn output(path: PathBuf) -> OutputFile {
        OutputFile { path, replaces: false }
    }

    fn batch() -> RecordBatch {
        let columns: [(&str, ArrayRef); 3] = [
            ("id", Arc::new(Int64Array::from(vec![Some(1), None]))),
            ("name", Arc::new(StringArray::from(vec!["a,\"b", ""]))),
            ("at", Arc::new(TimestampMicrosecondArray::from(vec![0, 1]).with_timezone("UTC"))),
        ];
        RecordBatch::try_from_iter(columns).expect("equal lengths")
    }

    #[test]
    fn rows_come_back_from_every_format() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let batch = batch();
        for name in ["rows.parquet", "rows.arrow", "rows.csv", "rows.ndjson"] {
            let path = directory.path().join(name);
            let mut file = RowFile::create(output(path.clone()), &batch.schema()).expect("creates");
            file.write(&batch).expect("writes");
            assert!(!path.exists(), "{name} appears only when it is whole");
            let bytes = file.finish().expect("finishes");
            assert_eq!(fs::metadata(&path).expect("exists").len(), bytes);
        }
        let open = |name: &str| File::open(directory.path().join(name)).expect("exists");
        let parquet = ParquetRecordBatchReaderBuilder::try_new(open("rows.parquet")).expect("parquet");
        let read: Vec<RecordBatch> =
            parquet.build().expect("reads").collect::<Result<_, _>>().expect("decodes");
        assert_eq!(read, std::slice::from_ref(&batch));
        let arrow = ipc::reader::FileReader::try_new(open("rows.arrow"), None).expect("arrow");
        assert_eq!(arrow.collect::<Result<Vec<_>, _>>().expect("decodes"), [batch]);
        let text = |name: &str| fs::read_to_string(directory.path().join(name)).expect("exists");
        assert_eq!(
            text("rows.ndjson"),
            "{\"id\":1,\"name\":\"a,\\\"b\",\"at\":\"1970-01-01T00:00:00.000000Z\"}\n\
             {\"id\":null,\"name\":\"\",\"at\":\"1970-01-01T00:00:00.000001Z\"}\n"
        );
        assert_eq!(
            text("rows.csv"),
            "id,name,at\n1,\"a,\"\"b\",1970-01-01T00:00:00.000000Z\n,\"\",1970-01-01T00:00:00.000001Z\n"
        );
    }

    #[test]
    fn a_file_that_is_not_finished_leaves_nothing() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("rows.parquet");
        let mut file = RowFile::create(output(path), &batch().schema()).expect("creates");
        file.write(&batch()).expect("writes");
        drop(file);
        assert_eq!(fs::read_dir(directory.path()).expect("lists").count(), 0);
    }

    #[test]
    fn a_place_that_cannot_be_written_is_refused_before_and_a_check_leaves_nothing() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let check = |name: &str| output(directory.path().join(name)).check(None);
        fs::create_dir(directory.path().join("a.csv")).expect("makes");
        for wrong in ["none/rows.csv", "a.csv"] {
            assert!(matches!(check(wrong), Err(Error::File { .. })), "{wrong}");
        }
        assert!(matches!(check("rows.xlsx"), Err(Error::Usage(_))));
        check("rows.csv").expect("can be written");
        assert_eq!(fs::read_dir(directory.path()).expect("lists").count(), 1);
    }

    #[test]
    fn a_file_that_came_meanwhile_is_kept() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("rows.csv");
        let file = RowFile::create(output(path.clone()), &batch().schema()).expect("creates");
        fs::write(&path, "mine").expect("writes");
        assert!(matches!(file.finish(), Err(Error::Exists { .. })));
        assert_eq!(fs::read_to_string(&path).expect("reads"), "mine");
        assert_eq!(fs::read_dir(directory.path()).expect("lists").count(), 1);
    }

    #[test]
    fn a_file_that_is_replaced_keeps_its_mode() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("rows.csv");
        // A umask would take bits from the second one.
        for mode in [0o600, 0o666] {
            fs::write(&path, "old").expect("writes");
            fs::set_permissions(&path, Permissions::from_mode(mode)).expect("sets");
            OutputFile::new(path.clone(), true).write(|file| file.write_all(b"new")).expect("replaces");
            assert_eq!(fs::read_to_string(&path).expect("reads"), "new");
            assert_eq!(fs::metadata(&path).expect("exists").mode() & 0o777, mode);
        }
    }

    #[test]
    fn a_file_that_was_write_protected_meanwhile_is_kept() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("rows.csv");
        fs::write(&path, "mine").expect("writes");
        let file = ReceivedFile::create(OutputFile::new(path.clone(), true)).expect("creates");
        fs::set_permissions(&path, Permissions::from_mode(0o444)).expect("sets");
        assert!(matches!(file.finish(), Err(Error::WriteProtected { .. })));
        assert_eq!(fs::read_to_string(&path).expect("reads"), "mine");
        assert_eq!(fs::read_dir(directory.path()).expect("lists").count(), 1);
    }

    #[test]
    fn a_name_without_a_format_is_refused() {
        assert!(matches!(FileFormat::of(Path::new("rows")), Err(Error::Usage(_))));
        assert!(matches!(FileFormat::of(Path::new("rows.xlsx")), Err(Error::Usage(_))));
    }
}
