//! Reads a topic of Kafka (`docs/kafka.md`).
//!
//! Invariants:
//! - a position is only followed in the topic that it is from, and only if no offset after it has expired (`obstacle`);
//! - every committed message becomes a row or is handed over as unreadable, in the order of its partition.
//!
//! Deliberately absent: consumer groups. The reader assigns all partitions to itself, and stores nothing in Kafka.

mod avro;
mod batch;
mod client;
mod follower;
mod lag;
mod obstacle;
mod position;

use std::convert::Infallible;

use bytes::Bytes;
use lineate_sources::{
    System,
    reader::{Decoded, Envelope, Failure, Gap, MessageFormat, Origin, Request, Sink},
};

use self::{
    avro::Avro, batch::Message, client::Topic, follower::Follower, obstacle::Extent, position::TopicPosition,
};

/// Options with this prefix are for the schema registry. All others go to librdkafka.
const REGISTRY_PREFIX: &str = "registry.";

pub(crate) fn read(request: &Request, sink: &mut Sink) -> Result<Infallible, Failure> {
    let mut stored = request.position.as_deref().map(TopicPosition::parse).transpose()?;
    loop {
        let (topic, avro) = settings(request)?;
        stored = Some(Follower::start(request, sink, topic, avro, stored)?.run()?);
    }
}

pub(crate) fn skip_gap(request: &Request) -> Result<Option<Gap>, Failure> {
    let Some(stored) = request.position.as_deref().map(TopicPosition::parse).transpose()? else {
        return Ok(None);
    };
    let (topic, _) = settings(request)?;
    let extent = Extent::of(&topic.observer()?)?;
    Ok(obstacle::find(&topic, &stored, &extent)?.map(|obstacle| Gap {
        description: obstacle.outcome(&request.source),
        position: obstacle.skip(stored, extent).to_stored(),
    }))
}

pub(crate) fn decode(request: &Request, values: &[Bytes]) -> Decoded {
    let (_, avro) = settings(request)?;
    let mut avro = avro.ok_or_else(|| Failure::Outage(format!("{} is not Avro", request.source)))?;
    let (mut messages, mut bytes) = (Vec::new(), 0);
    for value in values {
        bytes += avro.decoded_bytes(Some(&value[..]))?;
        messages.push(Message { envelope: Envelope::default(), value: Some(value.clone()) });
        if bytes >= request.most_bytes {
            break;
        }
    }
    avro.decode(&mut messages)
}

/// Reads the settings and secrets of a source. Connects to nothing.
fn settings(request: &Request) -> Result<(Topic, Option<Avro>), Failure> {
    let (Origin::Topic { topic, format }, System::Kafka { brokers, registry }) =
        (&request.source.origin, &request.connection.system)
    else {
        return Err(Failure::Outage(format!("connection `{}` is not one to Kafka", request.connection.name)));
    };
    let options = request.connection.read_options().map_err(Failure::Outage)?;
    let (for_registry, for_brokers) =
        options.into_iter().partition(|(name, _)| name.starts_with(REGISTRY_PREFIX));
    let avro = match format {
        MessageFormat::Json => None,
        MessageFormat::Avro | MessageFormat::Protobuf => {
            Some(Avro::new(registry.as_deref().unwrap_or_default(), for_registry, request.runtime.clone())?)
        }
    };
    Ok((Topic::new(topic, brokers, for_brokers)?, avro))
}
