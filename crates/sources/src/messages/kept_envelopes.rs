//! Keeps the decoded key and the name of the schema of a rejected message in the columns that its view has.
//!
//! The name is the first field of the payload, and the key is `{"__bytes":"BASE64","__key":JSON}`. Both are text, so an erasure can
//! search them. A message with a binary key would lose its content to the erasure of anyone.
//!
//! A key that is not decoded, and whose schema a header has named, follows a zero and `__key_schema_id:BASE64:`.

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::Bytes;
use serde_json::Value;

use super::{Rejected, RejectedChange};

const BEFORE_SCHEMA: &str = "{\"__schema\":";
const BEFORE_BYTES: &str = "{\"__bytes\":\"";
const BEFORE_KEY: &str = "\",\"__key\":";
const BEFORE_SCHEMA_ID: &str = "\0__key_schema_id:";

/// Returns some changes as they are stored.
pub(super) fn stored(changes: &[RejectedChange]) -> Vec<RejectedChange> {
    let mut changes = changes.to_vec();
    for change in &mut changes {
        if let RejectedChange::Add(one) | RejectedChange::AddAt(one, _) = change {
            if let (Some(key), Some(Ok(json))) = (&mut one.envelope.key, &one.envelope.decoded_key) {
                *key = joined_key(key, json);
            } else if let (Some(key), Some(id)) = (&mut one.envelope.key, &one.envelope.key_schema_id) {
                *key = with_schema_id(key, id);
            }
            if let (Some(payload), Some(name)) = (&mut one.payload, &one.envelope.schema)
                && let Some(named) = with_schema(payload, name)
            {
                *payload = named;
            }
        }
    }
    changes
}

/// Undoes [`stored`].
pub(super) fn restored(mut one: Rejected) -> Rejected {
    if let Some((key, json)) = one.envelope.key.as_deref().and_then(split_key) {
        one.envelope.key = Some(key);
        one.envelope.decoded_key = Some(Ok(json));
    } else if let Some((key, id)) = one.envelope.key.as_deref().and_then(without_schema_id) {
        one.envelope.key = Some(key);
        one.envelope.key_schema_id = Some(id);
    }
    if let Some((payload, name)) = one.payload.as_deref().and_then(without_schema) {
        one.payload = Some(payload);
        one.envelope.schema = Some(name.into());
    }
    one
}

fn joined_key(key: &[u8], json: &[u8]) -> Bytes {
    let encoded = BASE64_STANDARD.encode(key);
    Bytes::from(format!("{BEFORE_BYTES}{encoded}{BEFORE_KEY}{}}}", String::from_utf8_lossy(json)))
}

fn split_key(joined: &[u8]) -> Option<(Bytes, Bytes)> {
    let inner = std::str::from_utf8(joined).ok()?.strip_prefix(BEFORE_BYTES)?.strip_suffix('}')?;
    let (encoded, json) = inner.split_once(BEFORE_KEY)?;
    Some((Bytes::from(BASE64_STANDARD.decode(encoded).ok()?), Bytes::from(json.to_owned())))
}

fn with_schema_id(key: &[u8], id: &[u8]) -> Bytes {
    let prefix = format!("{BEFORE_SCHEMA_ID}{}:", BASE64_STANDARD.encode(id));
    Bytes::from([prefix.as_bytes(), key].concat())
}

fn without_schema_id(stored: &[u8]) -> Option<(Bytes, Bytes)> {
    let mut parts = stored.strip_prefix(BEFORE_SCHEMA_ID.as_bytes())?.splitn(2, |byte| *byte == b':');
    let id = BASE64_STANDARD.decode(parts.next()?).ok()?;
    Some((Bytes::copy_from_slice(parts.next()?), Bytes::from(id)))
}

fn with_schema(payload: &[u8], name: &str) -> Option<Bytes> {
    let fields = std::str::from_utf8(payload).ok()?.strip_prefix('{')?;
    let comma = if fields == "}" { "" } else { "," };
    Some(Bytes::from(format!("{BEFORE_SCHEMA}{}{comma}{fields}", Value::from(name))))
}

fn without_schema(payload: &[u8]) -> Option<(Bytes, String)> {
    let rest = std::str::from_utf8(payload.strip_prefix(BEFORE_SCHEMA.as_bytes())?).ok()?;
    let (name, rest) = rest.split_at(rest.find([',', '}'])?);
    let fields = rest.strip_prefix(',').unwrap_or(rest);
    Some((Bytes::from(format!("{{{fields}")), serde_json::from_str(name).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_names_are_restored() {
        let joined = joined_key(b"\0\0\0\0\x01\x0e", br#"{"id":7}"#);
        assert_eq!(joined, r#"{"__bytes":"AAAAAAEO","__key":{"id":7}}"#);
        assert_eq!(split_key(&joined), Some((Bytes::from("\0\0\0\0\x01\x0e"), Bytes::from(r#"{"id":7}"#))));
        let undecoded = with_schema_id(b"\x06u:1", b"\0\0\0\0\x01");
        assert_eq!(undecoded, "\0__key_schema_id:AAAAAAE=:\x06u:1");
        assert_eq!(
            without_schema_id(&undecoded),
            Some((Bytes::from("\x06u:1"), Bytes::from("\0\0\0\0\x01")))
        );
        for (payload, named) in
            [("{}", r#"{"__schema":"Paid"}"#), (r#"{"a":1}"#, r#"{"__schema":"Paid","a":1}"#)]
        {
            assert_eq!(with_schema(payload.as_bytes(), "Paid").unwrap(), named);
            assert_eq!(without_schema(named.as_bytes()), Some((Bytes::from(payload), "Paid".to_owned())));
            assert_eq!(without_schema(payload.as_bytes()), None);
        }
    }
}
