//! Decodes the values and keys of rejected messages again, such as those whose schema the registry lacked.
//!
//! One that decodes stays rejected, with its row in place of its bytes. So a retry then treats it like one that did not fit its view.

use std::collections::BTreeSet;

use arrow::array::{AsArray, RecordBatch};
use bytes::Bytes;
use lineate_node::{
    Error, Result,
    api::{Content, Messages},
    sources::rejected,
};
use lineate_state::command::{Offsets, SourceStep, StreamedFrom};
use lineate_types::{EntityKey, KeyValue, limits};

use super::{SourceWriter, key_schemas::with_error, retry_errors::DECODED};
use crate::messages::{Converted, Rejected, RejectedChange, RejectionReason};

/// The most messages that are read at a time.
const MESSAGES: usize = 1_024;
/// The bytes at which they end earlier, and so does a command.
const GROUP_BYTES: usize = 1024 * 1024;
/// The most bytes of a decoded message. The view for rejected messages is sure to keep these.
const DECODED_BYTES: usize = limits::ROW_BYTES / 2;
/// The position of `payload_bytes` in that view.
const PAYLOAD_BYTES_COLUMN: usize = 4;
const TOO_LARGE: &str = "it decodes now, but is too large to be retried; send its bytes to the topic again";

/// What is decoded of a message.
#[derive(Clone, Copy)]
enum MessagePart {
    Value,
    Key,
}

impl SourceWriter<'_> {
    /// Decodes the rejected messages that begin like those from a schema registry. `decode` blocks, and returns what some values are, in their
    /// order. It can leave out all but the first.
    ///
    /// # Errors
    /// Those of [`Self::write`] and of `decode`. Some may be decoded then.
    pub(crate) async fn decode_rejected(
        &mut self,
        decode: impl Fn(&[Bytes]) -> Result<Vec<Messages>> + Clone + Send + 'static,
    ) -> Result<()> {
        self.decode_part(MessagePart::Value, decode).await
    }

    /// The same for their keys, which `decode` returns in envelopes.
    ///
    /// # Errors
    /// Those of [`Self::decode_rejected`].
    pub(crate) async fn decode_rejected_keys(
        &mut self,
        decode: impl Fn(&[Bytes]) -> Result<Vec<Messages>> + Clone + Send + 'static,
    ) -> Result<()> {
        self.decode_part(MessagePart::Key, decode).await
    }

    async fn decode_part(
        &mut self,
        part: MessagePart,
        decode: impl Fn(&[Bytes]) -> Result<Vec<Messages>> + Clone + Send + 'static,
    ) -> Result<()> {
        for keys in self.undecoded_groups(part).await? {
            let mut left = self.undecoded_at(part, keys.clone()).await?;
            while !left.is_empty() {
                let decode = decode.clone();
                let decoding = tokio::task::spawn_blocking(move || {
                    let changed = match part {
                        MessagePart::Value => decode_some(&mut left, decode)?,
                        MessagePart::Key => decode_some_keys(&mut left, decode)?,
                    };
                    Ok::<_, Error>((changed, left))
                });
                let changed;
                (changed, left) = decoding.await??;
                self.replace_undecoded(part, keys.clone(), changed).await?;
            }
        }
        Ok(())
    }

    /// The keys of the undecoded messages, in groups that fit into memory.
    async fn undecoded_groups(&self, part: MessagePart) -> Result<Vec<Vec<EntityKey>>> {
        // The ids of schemas in the messages of an earlier topic can be those of another registry.
        let start = self.start_of_places();
        let add = move |groups: &mut Vec<(usize, Vec<EntityKey>)>, rows: RecordBatch| {
            for one in undecoded(&rows, part)?.iter().filter(|one| one.envelope.place.starts_with(&start)) {
                if groups.last().is_none_or(|(bytes, keys)| *bytes >= GROUP_BYTES || keys.len() >= MESSAGES) {
                    groups.push((0, Vec::new()));
                }
                if let Some((bytes, keys)) = groups.last_mut() {
                    *bytes += kept_bytes(one);
                    keys.extend(EntityKey::encode(&[KeyValue::String(&one.envelope.place)]).ok());
                }
            }
            Ok(())
        };
        let present = rejected::read_point(self.node).await?;
        let groups =
            rejected::read(self.node, &self.targets.rejected, present, None, Rejected::COLUMNS, add).await?;
        Ok(groups.into_iter().map(|(_, keys)| keys).collect())
    }

    async fn undecoded_at(&self, part: MessagePart, keys: Vec<EntityKey>) -> Result<Vec<Rejected>> {
        let add = move |all: &mut Vec<Rejected>, rows: RecordBatch| {
            all.extend(undecoded(&rows, part)?);
            Ok(())
        };
        let present = rejected::read_point(self.node).await?;
        rejected::read(self.node, &self.targets.rejected, present, Some(keys), Rejected::COLUMNS, add).await
    }

    /// Commits what became of some messages of a group, except those that were erased or discarded while the registry answered.
    async fn replace_undecoded(
        &mut self,
        part: MessagePart,
        group: Vec<EntityKey>,
        mut changed: Vec<Rejected>,
    ) -> Result<()> {
        let present = self.undecoded_at(part, group).await?;
        let present: BTreeSet<String> = present.into_iter().map(|one| one.envelope.place).collect();
        changed.retain(|one| present.contains(&one.envelope.place));
        if changed.is_empty() {
            return Ok(());
        }
        let changes: Vec<RejectedChange> = changed.into_iter().map(RejectedChange::Add).collect();
        let Converted { rows: no_rows, .. } = self.convert(Vec::new()).await?;
        let origin = format!("retried messages of {}", self.stored.source);
        let streamed = Some(StreamedFrom { origin, offsets: Offsets::new() });
        match self.write_rows(no_rows, &changes, SourceStep { streamed, ..SourceStep::default() }).await? {
            true => Ok(()),
            false => Err(Error::Internal("some decoded messages are too large for one command".into())),
        }
    }
}

/// The messages among rows of the rejected view in which a part begins like the id of a schema. Such a value is their payload.
fn undecoded(rows: &RecordBatch, part: MessagePart) -> Result<Vec<Rejected>> {
    let all = Rejected::of_rows(rows)?;
    // `of_rows` has checked its type.
    let values = rows.column(PAYLOAD_BYTES_COLUMN).as_binary::<i32>();
    let is_framed = |bytes: &[u8]| matches!(bytes, [0 | 1, ..]);
    let selected = |(one, value): (Rejected, Option<&[u8]>)| match part {
        MessagePart::Value => {
            let payload = one
                .payload
                .as_deref()
                .or(value)
                .filter(|value| is_framed(value))
                .map(Bytes::copy_from_slice)?;
            Some(Rejected { payload: Some(payload), ..one })
        }
        MessagePart::Key => {
            // A message that has only bytes is not retried, and would lose them if it were written again here.
            let is_whole = one.payload.is_some() || value.is_none();
            let is_undecoded = one.envelope.decoded_key.is_none() && is_framed(&framed_key(&one));
            (is_whole && is_undecoded).then_some(one)
        }
    };
    Ok(all.into_iter().zip(values).filter_map(selected).collect())
}

/// Takes the first messages out of `left`, at least one. Returns those of them whose keys are decoded now.
fn decode_some_keys(
    left: &mut Vec<Rejected>,
    decode: impl Fn(&[Bytes]) -> Result<Vec<Messages>>,
) -> Result<Vec<Rejected>> {
    let keys: Vec<Bytes> = left.iter().map(framed_key).collect();
    let envelopes = decode(&keys)?.into_iter().flat_map(|some| some.envelopes);
    let mut changed = Vec::new();
    let mut bytes = 0;
    let mut taken = 0_usize;
    for (old, envelope) in left.iter().zip(envelopes) {
        taken += 1;
        let mut new = old.clone();
        new.envelope.decoded_key = envelope.decoded_key;
        if matches!(new.envelope.decoded_key, Some(Ok(_))) && kept_bytes(&new) <= DECODED_BYTES {
            bytes += kept_bytes(&new);
            changed.push(new);
        }
        if bytes >= GROUP_BYTES {
            break;
        }
    }
    left.drain(..taken.max(1));
    Ok(changed)
}

/// Takes the first messages out of `left`, at least one. Returns those of them that are decoded now, or have another error.
fn decode_some(
    left: &mut Vec<Rejected>,
    decode: impl Fn(&[Bytes]) -> Result<Vec<Messages>>,
) -> Result<Vec<Rejected>> {
    let values: Vec<Bytes> = left.iter().map(|one| one.payload.clone().unwrap_or_default()).collect();
    let decoded = decode(&values)?;
    let contents = decoded.iter().flat_map(|some| {
        some.envelopes.iter().enumerate().map(move |(at, envelope)| (&some.content, at, envelope))
    });
    let (mut changed, mut bytes, mut taken) = (Vec::new(), 0, 0_usize);
    for (old, (content, at, envelope)) in left.iter().zip(contents) {
        let because = |error: &str| with_error(old, error, None);
        let mut new = match content {
            Content::Unreadable(all) => all.get(at).map_or_else(|| old.clone(), |(why, _)| because(why)),
            Content::Json(_) | Content::Arrow(_) => {
                Some(with_error(old, DECODED, Some(RejectionReason::Decoded)).with_content(content, at)?)
                    .filter(|new| kept_bytes(new) <= DECODED_BYTES)
                    .unwrap_or_else(|| because(TOO_LARGE))
            }
        };
        new.envelope.schema.clone_from(&envelope.schema);
        taken += 1;
        if new.error != old.error {
            bytes += kept_bytes(&new);
            changed.push(new);
        }
        if bytes >= GROUP_BYTES {
            break;
        }
    }
    left.drain(..taken.max(1));
    Ok(changed)
}

/// The key of a message, after the id from its header if it has one.
fn framed_key(one: &Rejected) -> Bytes {
    one.envelope.key_schema_id.iter().chain(&one.envelope.key).flatten().copied().collect()
}

fn kept_bytes(one: &Rejected) -> usize {
    let keys = one.envelope.key.iter().chain(one.envelope.decoded_key.iter().flatten());
    one.payload.iter().chain(&one.decoded).chain(keys).map(Bytes::len).sum()
}
