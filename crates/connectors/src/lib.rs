//! Reads topics of Kafka, tables of PostgreSQL, Delta tables, and other tables through Python for the loop in `lineate-sources`
//! (`docs/design/sources.md`).
//!
//! Their libraries are large, so no other library of Lineate links this crate. The program passes [`CONNECTORS`] to the server.
//!
//! Deliberately absent: the conversion of values, retries, and any state. A reader gets a position, and hands over rows and positions.

pub mod delta;
#[cfg_attr(not(unix), path = "kafka/unsupported.rs")]
mod kafka;
mod postgresql;
mod python;
mod tables;

use lineate_sources::{
    Connectors, System,
    reader::{Failure, Gap, Origin, Request, Sink},
};

/// The readers of this crate.
pub const CONNECTORS: Connectors =
    Connectors { read, skip_gap, decode: kafka::decode, decode_keys: kafka::decode_keys };

fn read(request: &Request, sink: &mut Sink) -> Failure {
    let Err(failure) = match request.source.origin {
        Origin::Topic { .. } => kafka::read(request, sink),
        Origin::Table { .. } => match &request.connection.system {
            System::Python(reader) => python::read(request, reader, sink),
            _ => postgresql::read(request, sink),
        },
        Origin::Delta { .. } => delta::read(request, sink),
        Origin::Files { .. } => Err(Failure::outage(format!("no connector reads {}", request.source))),
    };
    failure
}

fn skip_gap(request: &Request) -> Result<Option<Gap>, Failure> {
    match request.source.origin {
        Origin::Topic { .. } => kafka::skip_gap(request),
        // Its comparisons leave no gap.
        Origin::Table { .. } if matches!(request.connection.system, System::Python(_)) => Ok(None),
        Origin::Table { .. } => postgresql::skip_gap(request),
        Origin::Delta { .. } => delta::skip_gap(request),
        Origin::Files { .. } => Ok(None),
    }
}
