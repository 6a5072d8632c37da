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
mod decoder;
mod follower;
mod framing;
mod http;
mod lag;
mod oauth;
mod obstacle;
mod position;
mod protobuf;
mod registry;
mod runs;
mod truncation;

use std::convert::Infallible;

use bytes::Bytes;
use lineate_sources::{
    System,
    reader::{Content, Decoded, Envelope, Failure, Gap, Messages, Origin, Request, Sink},
};

use self::{
    client::Topic, decoder::Decoder, follower::Follower, oauth::OAuth, obstacle::Extent,
    position::TopicPosition,
};

/// Options with this prefix are for the schema registry. All others go to librdkafka, except those for OAuth.
const REGISTRY_PREFIX: &str = "registry.";

pub(crate) fn read(request: &Request, sink: &mut Sink) -> Result<Infallible, Failure> {
    let mut stored = request.position.as_deref().map(TopicPosition::parse).transpose()?;
    loop {
        let (topic, decoder) = settings(request)?;
        stored = Some(Follower::start(request, sink, topic, decoder, stored)?.run()?);
    }
}

pub(crate) fn skip_gap(request: &Request) -> Result<Option<Gap>, Failure> {
    let Some(stored) = request.position.as_deref().map(TopicPosition::parse).transpose()? else {
        return Ok(None);
    };
    if let Some(gap) = truncation::skip(&request.source, &stored) {
        return Ok(Some(gap));
    }
    let (topic, _) = settings(request)?;
    let extent = Extent::of(&topic.observer()?)?;
    Ok(obstacle::find(&topic, &stored, &extent)?.map(|obstacle| Gap {
        description: obstacle.outcome(&request.source),
        position: obstacle.skip(stored, extent).to_stored(),
    }))
}

pub(crate) fn decode(request: &Request, values: &[Bytes]) -> Decoded {
    let (_, mut decoder) = settings(request)?;
    let (mut messages, mut bytes) = (Vec::new(), 0);
    for value in values {
        let message = decoder.message(Envelope::default(), Some(value.clone()))?;
        bytes += message.payload.bytes();
        messages.push(message);
        if bytes >= request.most_bytes {
            break;
        }
    }
    Ok(runs::runs(messages))
}

pub(crate) fn decode_keys(request: &Request, keys: &[Bytes]) -> Decoded {
    let (_, mut decoder) = settings(request)?;
    let mut envelopes = Vec::new();
    let mut bytes = 0;
    for key in keys {
        let decoded_key = decoder.key(key)?;
        bytes += decoded_key.iter().flatten().map(Bytes::len).sum::<usize>();
        envelopes.push(Envelope { decoded_key, ..Envelope::default() });
        if bytes >= request.most_bytes {
            break;
        }
    }
    let content = Content::Json(vec![Bytes::new(); envelopes.len()]);
    Ok(vec![Messages { envelopes, content }])
}

/// Reads the settings and secrets of a source. Connects to nothing.
fn settings(request: &Request) -> Result<(Topic, Decoder), Failure> {
    let (Origin::Topic { topic, format }, System::Kafka { brokers, registry }) =
        (&request.source.origin, &request.connection.system)
    else {
        return Err(Failure::outage(format!("connection `{}` is not one to Kafka", request.connection.name)));
    };
    let options = request.connection.read_options().map_err(Failure::outage)?;
    let (for_registry, mut for_brokers) =
        options.into_iter().partition(|(name, _)| name.starts_with(REGISTRY_PREFIX));
    let decoder = Decoder::new(request, *format, registry.as_deref(), for_registry)?;
    let oauth = OAuth::take_from(&mut for_brokers, &request.runtime).map_err(Failure::outage)?;
    Ok((Topic::new(topic, brokers, for_brokers)?.with_oauth(oauth), decoder))
}
