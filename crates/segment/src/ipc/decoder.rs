//! Decodes a sequence of Arrow IPC messages.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch},
    buffer::Buffer,
    datatypes::{Schema, SchemaRef},
    error::ArrowError,
    ipc::{self, MessageHeader, convert::try_fb_to_schema, reader},
};
use bytes::Bytes;
use lineate_storage::catch_panic;
use lineate_types::phrase;

use super::{IpcLimits, check};
use crate::{Error, Result};

/// Decodes messages one by one, as Flight sends them: first a schema, then dictionaries and batches.
pub struct IpcDecoder {
    limits: IpcLimits,
    schema: Option<SchemaRef>,
    dictionaries: HashMap<i64, ArrayRef>,
    dictionary_messages: usize,
    deltas: usize,
    batches: usize,
    sizes: Sizes,
}

/// The bytes of the messages so far, once they are decompressed.
#[derive(Default)]
struct Sizes {
    batches: usize,
    /// Of the current dictionary with each id.
    dictionaries: BTreeMap<i64, usize>,
    /// Of the dictionaries, once for each batch that has them.
    repeated: usize,
    /// Whether a dictionary has followed a batch.
    has_changed: bool,
}

impl IpcDecoder {
    /// A new decoder.
    pub fn new(limits: IpcLimits) -> Self {
        Self {
            limits,
            schema: None,
            dictionaries: HashMap::new(),
            dictionary_messages: 0,
            deltas: 0,
            batches: 0,
            sizes: Sizes::default(),
        }
    }

    /// A new decoder for messages that come without their schema.
    pub fn with_schema(limits: IpcLimits, schema: SchemaRef) -> Self {
        Self { schema: Some(schema), ..Self::new(limits) }
    }

    /// The schema, once it is known.
    pub fn schema(&self) -> Option<&SchemaRef> {
        self.schema.as_ref()
    }

    /// Decodes one message from its flatbuffer (without length or continuation marker) and its body. Returns `None`
    /// for schemas and dictionaries.
    ///
    /// # Errors
    /// The message is damaged, too large, or out of order. The decoder must not be used after an error.
    pub fn message(&mut self, header: &[u8], body: Bytes) -> Result<Option<RecordBatch>> {
        let message = check::message(header)?;
        match message.header_type() {
            MessageHeader::Schema => {
                let fields = message.header_as_schema().ok_or_else(|| lacks("schema"))?;
                self.take_schema(fields).map(|()| None)
            }
            MessageHeader::DictionaryBatch => {
                let dictionary = message.header_as_dictionary_batch().ok_or_else(|| lacks("dictionary"))?;
                self.take_dictionary(dictionary, message.version(), body).map(|()| None)
            }
            MessageHeader::RecordBatch => {
                let batch = message.header_as_record_batch().ok_or_else(|| lacks("batch"))?;
                self.take_batch(batch, message.version(), body).map(Some)
            }
            MessageHeader::NONE => Ok(None),
            other => {
                let kind = other.variant_name().unwrap_or("unknown");
                Err(Error::Format(phrase!("arrow messages of type `{kind}` are not supported")))
            }
        }
    }

    /// Sets a schema that does not have its own message, such as that in the footer of a file.
    ///
    /// # Errors
    /// There already is one, or it is damaged or too large.
    pub fn take_schema(&mut self, schema: ipc::Schema<'_>) -> Result<()> {
        if self.schema.is_some() {
            return Err(Error::Format("an arrow stream must not have a second schema".into()));
        }
        check::schema(schema, &self.limits)?;
        let schema = guarded(|| try_fb_to_schema(schema))?;
        self.schema = Some(Arc::new(schema));
        Ok(())
    }

    /// The bytes that all batches so far take together. If their dictionaries differ, joining them copies those of each batch.
    pub(super) fn decoded_bytes(&self) -> usize {
        let Sizes { batches, dictionaries, repeated, has_changed } = &self.sizes;
        let current: usize = dictionaries.values().sum();
        batches.saturating_add(if *has_changed { current.max(*repeated) } else { current })
    }

    fn take_dictionary(
        &mut self,
        dictionary: ipc::DictionaryBatch<'_>,
        version: ipc::MetadataVersion,
        body: Bytes,
    ) -> Result<()> {
        self.dictionary_messages += 1;
        self.deltas += usize::from(dictionary.isDelta());
        if self.dictionary_messages > self.limits.dictionaries {
            return Err(too_many("dictionaries of an arrow stream", self.limits.dictionaries));
        }
        if self.deltas > self.limits.deltas {
            return Err(too_many("delta dictionaries of an arrow stream", self.limits.deltas));
        }
        let batch = dictionary.data().ok_or_else(|| lacks("dictionary"))?;
        let bytes = check::record_batch(batch, &body, &self.limits)?;
        let size = self.sizes.dictionaries.entry(dictionary.id()).or_default();
        *size = if dictionary.isDelta() { size.saturating_add(bytes) } else { bytes };
        self.sizes.has_changed |= self.batches > 0;
        let schema = self.known_schema()?;
        let dictionaries = &mut self.dictionaries;
        guarded(|| {
            reader::read_dictionary(&Buffer::from(body), dictionary, &schema, dictionaries, &version)
        })?;
        let held: usize = self.dictionaries.values().map(|values| values.get_array_memory_size()).sum();
        // The factor accounts for padding and shared buffers, which the size in memory includes.
        if held > self.limits.bytes.saturating_mul(4) {
            return Err(too_many("bytes of the dictionaries of an arrow stream", self.limits.bytes));
        }
        Ok(())
    }

    fn take_batch(
        &mut self,
        batch: ipc::RecordBatch<'_>,
        version: ipc::MetadataVersion,
        body: Bytes,
    ) -> Result<RecordBatch> {
        self.batches += 1;
        if self.batches > self.limits.batches {
            return Err(too_many("batches of an arrow stream", self.limits.batches));
        }
        let bytes = check::record_batch(batch, &body, &self.limits)?;
        self.sizes.batches = self.sizes.batches.saturating_add(bytes);
        self.sizes.repeated = self.sizes.repeated.saturating_add(self.sizes.dictionaries.values().sum());
        let schema = self.known_schema()?;
        let dictionaries = &self.dictionaries;
        guarded(|| {
            reader::read_record_batch(&Buffer::from(body), batch, schema, dictionaries, None, &version)
        })
    }

    fn known_schema(&self) -> Result<Arc<Schema>> {
        self.schema.clone().ok_or_else(|| Error::Format("an arrow stream must start with its schema".into()))
    }
}

impl std::fmt::Debug for IpcDecoder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IpcDecoder").field("schema", &self.schema).finish_non_exhaustive()
    }
}

fn lacks(what: &str) -> Error {
    Error::Format(phrase!("arrow data is damaged: a message has no {what}"))
}

fn too_many(what: &'static str, limit: usize) -> Error {
    Error::LimitExceeded { what, actual: limit as u64 + 1, limit: limit as u64 }
}

/// Runs Arrow's decoder, and converts panics on malicious input to errors.
fn guarded<T>(decode: impl FnOnce() -> std::result::Result<T, ArrowError>) -> Result<T> {
    match catch_panic(decode) {
        Ok(Ok(decoded)) => Ok(decoded),
        Ok(Err(cause)) => Err(Error::Format(phrase!("arrow data is damaged: {cause}"))),
        Err(_) => Err(Error::Format("arrow data is damaged: it cannot be decoded".into())),
    }
}
