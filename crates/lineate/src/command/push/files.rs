//! Rows to push that are not lines of JSON. They are read here, by the reader of loads, and sent as Arrow.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use arrow::{
    array::{AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::{Schema, TimestampMicrosecondType},
};
use futures::{Stream, stream};
use lineate_client::{
    Client, Rows, RowsPayload, ipc,
    v1::{self, PushOpen, definition::Definition},
};
use lineate_intake::{Intake, Reading, folded, partitions_in};
use lineate_types::{
    DataType, ErrorCode, EventIdentity, Feature, HasKind, HistoryId, KeyColumn, KeyType, Name, NoticeCode,
    TimestampUs, ViewDefinition, ViewId, limits,
};
use tokio::sync::mpsc;

use crate::{error::Error, inputs::Inputs, output::progress};

/// The most bytes of a batch with several rows. Its stored form can be larger, and several versions of a view can get it.
const BATCH_BYTES: usize = limits::PUSH_BYTES / 4;
/// The most earlier versions of a view whose columns are looked for in the files.
const EARLIER_VERSIONS: usize = 100;
/// Stands for an event time that the server sets. It is sent as null.
const NO_TIME: TimestampUs = TimestampUs(i64::MIN);

/// Files, and how they become rows of a view.
#[derive(Clone)]
pub(super) struct PushedFiles {
    inputs: Arc<Inputs>,
    view: Arc<ViewDefinition>,
    intake: Intake,
    /// The columns under the names that the server looks for, which are those of the data.
    schema: Arc<Schema>,
}

/// Columns of an earlier version that are not sent, because one of them cannot be read.
pub(super) struct UnreadColumns {
    /// The version, such as `pay@v1`.
    version: String,
    names: Vec<Name>,
    cause: Error,
}

impl UnreadColumns {
    /// The real fault, if the server has refused the rows because it misses one of these columns.
    pub(super) fn explain(&self, refusal: &lineate_client::Error) -> Option<lineate_client::Error> {
        let missing = refusal.reason().filter(|reason| reason.code == ErrorCode::MissingColumn)?.column?;
        if self.names.iter().all(|name| name.as_str() != missing) {
            return None;
        }
        let version = &self.version;
        let mut detail = self.cause.detail();
        detail.message = format!(
            "{}; the rows also go to {version} while a service reads it: correct the file, or run `lineate retire view:{version}` if \
             that version is no longer needed",
            detail.message
        );
        Some(lineate_client::Error::Refused(Box::new(detail)))
    }
}

impl PushedFiles {
    /// Gets the definition of the view.
    ///
    /// # Errors
    /// There is no such view, or this release cannot read its definition.
    pub(super) async fn new(client: &Client, open: &PushOpen, inputs: Inputs) -> Result<Self, Error> {
        let described = match client.describe(&format!("view:{}", open.view)).await?.definition {
            Some(Definition::View(view)) => definition(view),
            _ => None,
        };
        let unknown =
            || Error::Input(format!("this release cannot read the definition of {}; upgrade it", open.view));
        Self::of_view(described.ok_or_else(unknown)?, open, Arc::new(inputs))
    }

    fn of_view(view: ViewDefinition, open: &PushOpen, inputs: Arc<Inputs>) -> Result<Self, Error> {
        let stated =
            lineate_proto::file_options(open.file_options.clone()).map_err(lineate_client::Error::from)?;
        let files = inputs.clone();
        let intake = Intake::new(&view)
            .with_reading(Reading { columns: open.columns.clone(), is_strict: open.strict })
            .with_file_options(view.file_options(&stated))
            .for_load(inputs.files().len(), move |position| files.open(position))
            .for_pushes()
            .written_at(NO_TIME)
            .without_deriving_created_times()
            .allowing_absent_fields(open.allow_absent);
        let derived = view.created_time.as_ref().filter(|_| view.known_after().is_some());
        let sources = view.sources.iter().flatten().filter(|(column, _)| Some(*column) != derived);
        let mut names: BTreeMap<String, String> =
            sources.map(|(column, name)| (column.to_string(), name.clone())).collect();
        names.extend(open.columns.clone());
        let fields = intake.schema().arrow().fields().iter();
        let fields = fields
            .map(|field| field.as_ref().clone().with_name(names.get(field.name()).unwrap_or(field.name())));
        let fields = fields.map(|field| match field.name() == ViewDefinition::WRITE_TIME {
            true => field.with_name(view.event_time.as_str()).with_nullable(true),
            false => field,
        });
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        Ok(Self { inputs, view: Arc::new(view), intake, schema })
    }

    /// Adds the columns of the files that only earlier versions of the view have, since those versions can get the rows, too.
    ///
    /// Only the server knows which versions do. So columns that are absent or do not fit are left out, and it refuses rows that need them.
    /// `notices` are those of [`Self::check`]. Also returns the columns that do not fit.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub(super) async fn with_earlier_columns(
        mut self,
        client: &Client,
        open: &PushOpen,
        notices: &[v1::Notice],
    ) -> Result<(Self, Vec<UnreadColumns>), Error> {
        let mut unread = Vec::new();
        // Rows for a named version go to no other one.
        if open.view.contains('@') {
            return Ok((self, unread));
        }
        let spare = self.spare_columns(notices);
        // A very wide file has more columns than notices, so all are tried, unless absent ones would become null.
        let tries_all = !open.allow_absent
            && notices
                .chunk_by(|one, next| one.file == next.file)
                .any(|of_file| of_file.len() > limits::NOTICES);
        // No notice says which nested fields are left out.
        let has_paths = self.schema.fields().iter().any(|field| field.name().contains('.'));
        if spare.is_empty() && !tries_all && !has_paths {
            return Ok((self, unread));
        }
        let is_spare = |name: &str| tries_all || name.contains('.') || spare.contains(&folded(name));
        // Each attempt reads the files, so none is repeated for versions with the same columns.
        let mut tried: Vec<ViewDefinition> = Vec::new();
        for version in (1..self.view.version).rev().take(EARLIER_VERSIONS) {
            let described = match client.describe(&format!("view:{}@v{version}", open.view)).await {
                // The version can have been removed.
                Err(lineate_client::Error::Refused(_)) => continue,
                described => described?,
            };
            let Some(Definition::View(earlier)) = described.definition else { continue };
            let Some(earlier) = definition(earlier) else { continue };
            for mut columns in column_groups(&earlier, open.allow_absent) {
                columns.retain(|column| {
                    is_spare(column.name.as_str()) || earlier.source_of(&column.name).is_some_and(is_spare)
                });
                let Some(view) = widened(&self.view, &earlier, columns, open) else { continue };
                if tried.contains(&view) {
                    continue;
                }
                tried.push(view.clone());
                let files = Self::of_view(view, open, self.inputs.clone())?;
                let Err(cause) = files.check().await else {
                    self = files;
                    continue;
                };
                let added = files.view.features.iter().skip(self.view.features.len());
                let names = added.map(|feature| feature.name.clone()).collect();
                unread.push(UnreadColumns { version: earlier.to_string(), names, cause });
            }
        }
        Ok((self, unread))
    }

    /// The folded names of the columns that the view may not read: those that its check has left out, and those in paths.
    fn spare_columns(&self, notices: &[v1::Notice]) -> BTreeSet<String> {
        let ignored = notices.iter().filter(|notice| {
            notice.known_code() == Some(NoticeCode::ColumnIgnored) && !notice.column.is_empty()
        });
        let in_paths = self.inputs.files().iter().flat_map(|file| partitions_in(&file.name()));
        ignored.map(|notice| folded(&notice.column)).chain(in_paths.map(|(name, _)| folded(&name))).collect()
    }

    /// Whether the first file has columns of the view in its path.
    ///
    /// # Errors
    /// It cannot be read.
    pub(super) fn has_partitions(&self) -> Result<bool, Error> {
        Ok(!self.intake.partitions_used(&self.inputs.open(0)?)?.is_empty())
    }

    /// Reads all rows, so that an invalid one is found before any is written. Returns their number and the notices.
    ///
    /// # Errors
    /// A file does not fit the view.
    pub(super) async fn check(&self) -> Result<(u64, Vec<v1::Notice>), Error> {
        let files = self.clone();
        let checking = progress::blocking(move |show| {
            let (mut rows, mut notices) = (0, Vec::new());
            for position in 0..files.inputs.files().len() {
                let mut batches = files.intake.open(&files.inputs.open(position)?)?;
                for batch in batches.by_ref() {
                    rows += batch?.num_rows() as u64;
                    let unit = v1::progress::Unit::Rows.into();
                    show(v1::Progress {
                        phase: "checking".to_owned(),
                        done: rows,
                        unit,
                        ..v1::Progress::default()
                    });
                }
                notices.extend(batches.notices().into_iter().map(v1::Notice::from));
            }
            Ok((rows, notices))
        });
        checking.await?
    }

    /// Reads the rows on another thread, which ends when the stream is dropped.
    pub(super) fn batches(self) -> impl Stream<Item = io::Result<Rows>> {
        let (sender, mut receiver) = mpsc::channel(1);
        tokio::task::spawn_blocking(move || {
            let send =
                |rows| sender.blocking_send(Ok(rows)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe));
            if let Err(cause) = self.read(&send) {
                drop(sender.blocking_send(Err(cause)));
            }
        });
        stream::poll_fn(move |context| receiver.poll_recv(context))
    }

    fn read(&self, send: &dyn Fn(Rows) -> io::Result<()>) -> io::Result<()> {
        let mut first_row = 1;
        for position in 0..self.inputs.files().len() {
            let batches = self.inputs.open(position).and_then(|file| self.intake.open(&file));
            for batch in batches.map_err(io::Error::other)? {
                let mut columns = batch.map_err(io::Error::other)?.columns().to_vec();
                if self.view.is_timeless()
                    && let Some(column) = columns.get_mut(self.intake.schema().event_time())
                {
                    let times = column.as_primitive::<TimestampMicrosecondType>().iter();
                    let stated: TimestampMicrosecondArray =
                        times.map(|time| time.filter(|time| *time != NO_TIME.0)).collect();
                    *column = Arc::new(stated.with_timezone("UTC"));
                }
                let batch = RecordBatch::try_new(self.schema.clone(), columns).map_err(io::Error::other)?;
                send_in_parts(&batch, first_row, send)?;
                first_row += batch.num_rows() as u64;
            }
        }
        Ok(())
    }
}

/// The columns that a version takes from files, as features. Its created time is a group of its own, because pushed events can lack it.
fn column_groups(view: &ViewDefinition, allow_absent: bool) -> Vec<Vec<Feature>> {
    let mut required = view.features.clone();
    required.extend(view.keys.iter().map(|key| Feature::new(key.name.clone(), key.key_type.data_type())));
    required.push(Feature::new(view.event_time.clone(), DataType::Timestamp));
    let mut groups = vec![required];
    // An absent created time must not become null, as an absent feature may.
    if let Some(created_time) = &view.created_time
        && !allow_absent
    {
        groups.push(vec![Feature::new(created_time.clone(), DataType::Timestamp)]);
    }
    groups
}

/// Returns a view with some columns of an earlier version as further features. `None` if it reads all of them already.
fn widened(
    view: &ViewDefinition,
    earlier: &ViewDefinition,
    columns: Vec<Feature>,
    open: &PushOpen,
) -> Option<ViewDefinition> {
    // A column of the data is read once, so a further feature must not match any name by which the view finds its own.
    let mut taken: BTreeSet<String> = open.columns.values().map(|name| folded(name)).collect();
    for own in column_groups(view, false).into_iter().flatten() {
        taken.insert(folded(own.name.as_str()));
        taken.extend(view.source_of(&own.name).map(folded));
    }
    let mut wider = view.clone();
    for column in columns {
        let is_derived =
            earlier.known_after().is_some() && earlier.created_time.as_ref() == Some(&column.name);
        let source = if is_derived { None } else { earlier.source_of(&column.name) };
        if taken.contains(&folded(column.name.as_str()))
            || source.is_some_and(|name| taken.contains(&folded(name)))
        {
            continue;
        }
        if let Some(source) = source {
            wider.sources.get_or_insert_default().insert(column.name.clone(), source.to_owned());
        }
        wider.features.push(column);
    }
    (wider.features.len() > view.features.len()).then_some(wider)
}

/// Sends a batch, or its halves if it is too large.
fn send_in_parts(
    batch: &RecordBatch,
    first_row: u64,
    send: &dyn Fn(Rows) -> io::Result<()>,
) -> io::Result<()> {
    let (encoded, half) = (ipc::encode(batch).map_err(io::Error::other)?, batch.num_rows() / 2);
    if encoded.len() <= BATCH_BYTES || half == 0 {
        return send(Rows { payload: RowsPayload::ArrowIpc(encoded), first_row });
    }
    drop(encoded);
    send_in_parts(&batch.slice(0, half), first_row, send)?;
    send_in_parts(&batch.slice(half, batch.num_rows() - half), first_row + half as u64, send)
}

/// What the reader needs of a view. Features are stored under their own names. `None` if a part is not understood.
fn definition(view: v1::View) -> Option<ViewDefinition> {
    let name = |text: &String| Name::new(text.as_str()).ok();
    let typed = |column: &v1::Column| Some((name(&column.name)?, column.r#type.parse::<DataType>().ok()?));
    let key =
        |column| typed(column).and_then(|(name, of)| Some(KeyColumn { name, key_type: KeyType::of(&of)? }));
    let feature = |column| typed(column).map(|(name, data_type)| Feature::new(name, data_type));
    let sources = view.sources.iter().map(|(column, source)| Some((name(column)?, source.clone())));
    let identity = match &view.identity {
        None => None,
        Some(identity) if identity.is_row => Some(EventIdentity::Row),
        Some(identity) => {
            Some(EventIdentity::Columns(identity.features.iter().map(name).collect::<Option<_>>()?))
        }
    };
    Some(ViewDefinition {
        id: ViewId(0),
        history: HistoryId(0),
        project: name(&view.project)?,
        name: name(&view.name)?,
        version: view.version,
        // The reader does not look at it.
        entity: name(&view.name)?,
        keys: view.keys.iter().map(key).collect::<Option<_>>()?,
        event_time: name(&view.event_time)?,
        created_time: view.created_time.as_ref().and_then(name),
        ttl: None,
        naive_times_are_utc: view.naive_times_are_utc,
        features: view.features.iter().map(feature).collect::<Option<_>>()?,
        sources: Some(sources.collect::<Option<_>>()?),
        retention: None,
        identity,
        computation: None,
        files: Some(lineate_proto::file_options(view.file_options.clone()).ok()?),
        revision: lineate_types::Revision::FIRST,
    })
}
