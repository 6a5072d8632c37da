//! The rows of a view with rejected messages.
//!
//! A message gets two rows with the same key and time: a bare one, and then the one that wins. An erasure removes only the second, so the
//! place of the message stays known.

use std::sync::Arc;

use arrow::{
    array::{
        ArrayRef, AsArray, BinaryArray, BooleanArray, RecordBatch, StringArray, TimestampMicrosecondArray,
    },
    datatypes::TimestampMicrosecondType,
    ipc::reader::StreamReader,
};
use bytes::Bytes;
use lineate_node::{
    Error, Result,
    api::{Content, Envelope, Messages},
};
use lineate_replica::PLACEHOLDER_MESSAGE;
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::sources::REJECTION_CODE;
use lineate_types::{TimestampUs, ViewDefinition, limits};

use super::{RejectionCode, envelopes::framed_json, kept_envelopes};

/// The most bytes of an error or a place that are kept.
const TEXT_BYTES: usize = 1_800;
/// The most bytes of a payload and its key that are kept. The row must have room for its other columns.
const PAYLOAD_BYTES: usize = limits::ROW_BYTES - 8 * 1024;

/// A message that is not in its view.
#[derive(Debug, Clone)]
pub(crate) struct Rejected {
    pub(crate) envelope: Envelope,
    pub(crate) error: String,
    pub(crate) code: RejectionCode,
    pub(crate) payload: Option<Bytes>,
    /// If the payload is the JSON of a decoded row: that row as an Arrow stream. JSON does not tell bytes from text.
    pub(crate) decoded: Option<Bytes>,
    /// The time of day at which it was first rejected. Rows that were committed since then can be later in the source.
    pub(crate) rejected_at: TimestampUs,
}

/// A change of the rejected messages of a view.
#[derive(Debug, Clone)]
pub(crate) enum RejectedChange {
    Add(Rejected),
    /// The same with another event time. A path comes back with older times, so the rows of a file have the present one.
    AddAt(Rejected, TimestampUs),
    /// Deletes what was sent to a place up to a time.
    Remove(String, TimestampUs),
}

/// A row of the view.
#[derive(Default)]
struct Row<'a> {
    place: &'a str,
    sent_at: i64,
    error: Option<String>,
    payload: Option<&'a str>,
    payload_bytes: Option<&'a [u8]>,
    key: Option<&'a [u8]>,
    time: Option<i64>,
    rejected_at: Option<i64>,
    code: RejectionCode,
    is_deleted: bool,
}

impl Rejected {
    /// The number of columns that [`Self::of_rows`] needs, from the first one on. In a view without codes, the last is another one.
    pub(crate) const COLUMNS: usize = 9;

    /// The event time of its rows. It is that of the message, so that an erasure covers it as it would cover its row.
    pub(crate) fn sent_at(&self) -> TimestampUs {
        self.envelope.time.map_or(self.rejected_at, |time| time.min(self.rejected_at))
    }

    /// Reads rows of the view. Only payloads that are text are taken, and JSON behind the header of a schema registry.
    ///
    /// # Errors
    /// They have other columns.
    pub(crate) fn of_rows(rows: &RecordBatch) -> Result<Vec<Self>> {
        let read = || {
            let [place, sent_at, error, payload, decoded, key, time, rejected_at, ..] = rows.columns() else {
                return None;
            };
            let (place, error) = (place.as_string_opt::<i32>()?, error.as_string_opt::<i32>()?);
            let (payload, key) = (payload.as_string_opt::<i32>()?, key.as_binary_opt::<i32>()?);
            let payload = payload.iter().zip(decoded.as_binary_opt::<i32>()?);
            let [sent_at, time, rejected_at] = [sent_at, time, rejected_at]
                .map(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
            let texts = place.iter().zip(error).zip(payload).zip(key);
            let all = texts.zip(sent_at?.values().iter().zip(time?).zip(rejected_at?));
            let codes = match rows.column_by_name(REJECTION_CODE) {
                Some(codes) => {
                    let codes = codes.as_string_opt::<i32>()?.iter();
                    codes.map(|code| RejectionCode::decode(code.unwrap_or_default())).collect::<Vec<_>>()
                }
                None => error
                    .iter()
                    .map(|text| RejectionCode::from_stored_error(text.unwrap_or_default()))
                    .collect(),
            };
            let all = all.zip(codes);
            let all = all.map(
                |(((((place, error), (payload, decoded)), key), ((sent_at, time), rejected_at)), code)| {
                    Self {
                        envelope: Envelope {
                            place: place.unwrap_or_default().to_owned(),
                            time: time.map(TimestampUs),
                            offset: place.and_then(offset_in),
                            key: key.map(Bytes::copy_from_slice),
                            ..Envelope::default()
                        },
                        error: error.unwrap_or_default().to_owned(),
                        code,
                        payload: payload
                            .map(|text| Bytes::copy_from_slice(text.as_bytes()))
                            .or_else(|| decoded.and_then(framed_json)),
                        decoded: payload.and(decoded).map(Bytes::copy_from_slice),
                        rejected_at: TimestampUs(rejected_at.unwrap_or(*sent_at)),
                    }
                },
            );
            Some(all.map(kept_envelopes::restored).collect())
        };
        read().ok_or_else(other_columns)
    }

    /// The message as it was read.
    ///
    /// # Errors
    /// Its decoded row is damaged.
    pub(crate) fn message(&self) -> Result<Messages> {
        let content = match &self.decoded {
            None => Content::Json(vec![self.payload.clone().unwrap_or_default()]),
            Some(stream) => {
                let row = StreamReader::try_new(stream.as_ref(), None)?.next().transpose()?;
                Content::Arrow(row.ok_or_else(other_columns)?)
            }
        };
        Ok(Messages { envelopes: vec![self.envelope.clone()], content })
    }

    fn rows(&self, sent_at: TimestampUs) -> [Row<'_>; 2] {
        let Self { envelope: Envelope { place, time, key, .. }, error, code, payload, decoded, rejected_at } =
            self;
        let bare = || Row {
            place: shortened(place),
            sent_at: sent_at.0,
            error: Some(PLACEHOLDER_MESSAGE.to_owned()),
            time: time.map(|time| time.0),
            rejected_at: Some(rejected_at.0),
            ..Row::default()
        };
        let bytes = payload.iter().chain(key).map(Bytes::len).sum::<usize>();
        if bytes > PAYLOAD_BYTES {
            let error = format!("{} (its {bytes} bytes are too many to be kept here)", shortened(error));
            return [bare(), Row { error: Some(error), code: *code, ..bare() }];
        }
        // Without its stream, a decoded row is kept where a retry does not take it.
        let is_whole = decoded.as_ref().is_none_or(|stream| bytes + stream.len() <= PAYLOAD_BYTES);
        let text = payload
            .as_deref()
            .and_then(|bytes| std::str::from_utf8(bytes).ok())
            .filter(|text| is_whole && !text.contains('\0'));
        let payload_bytes = payload.as_deref().filter(|_| text.is_none()).or(decoded.as_deref());
        let error = Some(shortened(error).to_owned());
        [bare(), Row { error, code: *code, payload: text, payload_bytes, key: key.as_deref(), ..bare() }]
    }
}

/// The canonical rows for some changes.
///
/// # Errors
/// The view has other columns than the store gave it.
pub(crate) fn rejected_rows(view: &ViewDefinition, changes: &[RejectedChange]) -> Result<RecordBatch> {
    let changes = kept_envelopes::stored(changes);
    let mut rows = Vec::with_capacity(2 * changes.len());
    for change in &changes {
        match change {
            RejectedChange::Add(rejected) => rows.extend(rejected.rows(rejected.sent_at())),
            RejectedChange::AddAt(rejected, sent_at) => rows.extend(rejected.rows(*sent_at)),
            RejectedChange::Remove(place, sent_at) => {
                rows.push(Row {
                    place: shortened(place),
                    sent_at: sent_at.0,
                    is_deleted: true,
                    ..Row::default()
                });
            }
        }
    }
    let times = |time: fn(&Row<'_>) -> Option<i64>| -> ArrayRef {
        Arc::new(rows.iter().map(time).collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
    };
    let mut columns: Vec<ArrayRef> = vec![
        Arc::new(StringArray::from_iter_values(rows.iter().map(|row| row.place))),
        times(|row| Some(row.sent_at)),
        Arc::new(rows.iter().map(|row| row.error.as_deref()).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.payload).collect::<StringArray>()),
        Arc::new(rows.iter().map(|row| row.payload_bytes).collect::<BinaryArray>()),
        Arc::new(rows.iter().map(|row| row.key).collect::<BinaryArray>()),
        times(|row| row.time),
        times(|row| row.rejected_at),
    ];
    if view.feature(REJECTION_CODE).is_some() {
        columns.push(Arc::new(rows.iter().map(|row| row.code.encode()).collect::<StringArray>()));
    }
    columns.push(Arc::new(BooleanArray::from(rows.iter().map(|row| row.is_deleted).collect::<Vec<_>>())));
    RecordBatch::try_new(ViewSchema::of(view).arrow().clone(), columns).map_err(|_| other_columns())
}

fn other_columns() -> Error {
    Error::Invalid(
        "the view for rejected messages has other columns than the store gave it; apply the source again"
            .into(),
    )
}

fn shortened(text: &str) -> &str {
    text.get(..text.floor_char_boundary(TEXT_BYTES)).unwrap_or(text)
}

/// The partition and the offset in `TOPIC/PARTITION/OFFSET`.
fn offset_in(place: &str) -> Option<(i32, i64)> {
    let mut parts = place.rsplit('/');
    let offset = parts.next()?.parse().ok()?;
    Some((parts.next()?.parse().ok()?, offset))
}
