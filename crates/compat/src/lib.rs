//! The protocols of other tools, so that their clients only need another address.
//!
//! - `openlineage` takes the events of jobs in other systems.
//! - `mlflow` is a tracking server and a registry for its clients.
//! - `marquez` answers clients that show jobs and datasets.
//! - [`feast`] answers lookups and takes rows over HTTP, and is an offline store over Flight.
//!
//! Invariants:
//! - what a tool reports is recorded like any other change: with its caller, who needs the role to write;
//! - the bytes that the tool sent are kept with the record, as an erasable text;
//! - an event, a metric or a parameter that is sent again takes effect once, also on another node;
//! - in a cluster, the leader answers everything but lookups.
//!
//! Deliberately absent: admitting callers and passing requests on, which `lineate-server` does. Each request must have the [`App`] of its
//! caller as an extension.

mod datasets;
pub mod feast;
mod foreign_name;
mod marquez;
mod mlflow;
mod openlineage;
mod recent_runs;

use axum::{
    Router,
    body::Body,
    http::{HeaderMap, header::CONTENT_ENCODING},
};
use bytes::Bytes;
use flate2::read::GzDecoder;
use lineate_ledger::{Commitment, Record};
use lineate_node::RequestMemory;
use lineate_service::{App, Error, Result, blocking, bodies};
use lineate_types::Hash;

/// The most bytes that one byte of gzip stands for.
const GZIP_GROWTH: usize = 1_032;

/// The routes of all tools but `feast`, whose clients expect refusals in another form.
pub fn routes() -> Router<App> {
    openlineage::routes().merge(mlflow::routes()).merge(marquez::routes())
}

/// Returns the commitments to what tools sent when they reported some records. Not for async tasks: it reads from disk.
fn events_of(app: &App, records: &[Hash]) -> Result<Vec<Commitment>> {
    let mut events = Vec::with_capacity(records.len());
    for id in records {
        let record = app.records().record(id)?;
        events.extend(record.as_ref().and_then(Record::foreign).and_then(|foreign| foreign.event));
    }
    Ok(events)
}

/// Reads the body of a request, which can be compressed.
///
/// # Errors
/// It has more than `limit` bytes, or is damaged.
async fn body_of(headers: &HeaderMap, body: Body, limit: usize) -> Result<Bytes> {
    let body = bodies::read(body, limit).await?;
    match headers.get(CONTENT_ENCODING).map(|encoding| encoding.as_bytes()) {
        None | Some(b"identity") => Ok(body),
        Some(b"gzip") => {
            let memory = RequestMemory::current();
            memory.reserve(limit.min(body.len() * GZIP_GROWTH)).await?;
            let unpacked = blocking(move || unpack(&body, limit)).await?;
            memory.reserve(bodies::parsed_bytes(unpacked.len())).await?;
            Ok(unpacked)
        }
        Some(_) => Err(Error::Invalid("the body is compressed, but not with gzip".into())),
    }
}

fn unpack(packed: &[u8], limit: usize) -> Result<Bytes> {
    use std::io::Read;

    let (mut bytes, more) = (Vec::new(), limit as u64 + 1);
    let read = GzDecoder::new(packed).take(more).read_to_end(&mut bytes);
    read.map_err(|cause| Error::Invalid(format!("the body is not gzip: {cause}")))?;
    if bytes.len() > limit {
        return Err(Error::Invalid(format!("the body has more than {limit} bytes after it was unpacked")));
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    #[test]
    fn a_packed_body_has_the_limit_of_any_other() {
        let packed = |bytes: usize| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&vec![b' '; bytes]).expect("to memory");
            encoder.finish().expect("to memory")
        };
        assert_eq!(unpack(&packed(100), 100).map(|bytes| bytes.len()).ok(), Some(100));
        assert!(unpack(&packed(101), 100).is_err() && unpack(b"{}", 100).is_err());
    }
}
