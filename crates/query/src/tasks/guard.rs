//! Checks each message of another node before `datafusion-distributed` reads it.
//!
//! The library allocates what a message asks for: streams for any number of partitions, or a buffer for any decompressed size. One
//! message of a hostile or confused node would end the process. So only what [`run`](super::run) and [`serve`](super::serve) send may pass.

use arrow::ipc::root_as_message;
use bytes::{Buf, Bytes, BytesMut};
use datafusion_proto::protobuf::{PhysicalPlanNode, physical_plan_node::PhysicalPlanType};
use futures::stream;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use lineate_types::limits;
use prost::Message;
use tonic::{Status, body::Body, codegen::StdError};

/// The maximum size of a message. The largest ones are the labels of a task, and a part of its output.
pub(super) const MESSAGE_BYTES: usize = limits::REMOTE_LABEL_BYTES + limits::CHUNK_BYTES;
/// The size of what precedes each message of gRPC: whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// The method that returns the output of a task. Plans are sent with another one.
const EXECUTE: &str = "/worker.WorkerService/ExecuteTask";
/// The position of our codec, behind that of the library.
const TASK_CODEC: u32 = 1;

/// Whether a message may pass. `None` if it cannot be decoded.
type Check = fn(Bytes) -> Option<bool>;

/// The fields of the library's `ExecuteTaskRequest` that say how much to allocate.
#[derive(Message)]
struct Execute {
    #[prost(uint64, tag = "2")]
    first_partition: u64,
    #[prost(uint64, tag = "3")]
    end_partition: u64,
    #[prost(bytes = "bytes", optional, tag = "7")]
    broadcast: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "8")]
    repartition: Option<Bytes>,
}

/// The same of `CoordinatorToWorkerMsg`.
#[derive(Message)]
struct ToWorker {
    #[prost(message, optional, tag = "1")]
    set_plan: Option<SetPlan>,
}

/// The same of `SetPlanRequest`.
#[derive(Message)]
struct SetPlan {
    #[prost(bytes = "bytes", tag = "3")]
    plan: Bytes,
    #[prost(bytes = "bytes", optional, tag = "4")]
    feed: Option<Bytes>,
}

/// The start of an operator that DataFusion does not know.
#[derive(Message)]
struct Extension {
    #[prost(uint32, tag = "1")]
    codec: u32,
}

/// The start of a message of Arrow Flight.
#[derive(Message)]
struct FlightData {
    #[prost(bytes = "bytes", tag = "2")]
    header: Bytes,
}

/// Checks the messages of a request to a worker, as they arrive.
pub(super) fn request<B>(request: Request<B>) -> Request<Body>
where
    B: http_body::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
{
    let check: Check = if request.uri().path() == EXECUTE { is_one_partition } else { is_one_task };
    request.map(|body| checked(Body::new(body), check))
}

/// Returns a function that checks the messages of the response to a request.
pub(super) fn response_to(request: &Request<Body>) -> impl FnOnce(Response<Body>) -> Response<Body> + use<> {
    let check: Check = if request.uri().path() == EXECUTE { is_not_compressed } else { |_| Some(true) };
    move |response| response.map(|body| checked(body, check))
}

fn is_one_partition(message: Bytes) -> Option<bool> {
    let Execute { first_partition, end_partition, broadcast, repartition } = Execute::decode(message).ok()?;
    Some((first_partition, end_partition) == (0, 1) && broadcast.is_none() && repartition.is_none())
}

fn is_one_task(message: Bytes) -> Option<bool> {
    let Some(SetPlan { plan, feed }) = ToWorker::decode(message).ok()?.set_plan else { return Some(true) };
    let PhysicalPlanType::Extension(leaf) = PhysicalPlanNode::decode(plan).ok()?.physical_plan_type? else {
        return Some(false);
    };
    let codec = Extension::decode(leaf.node.as_slice()).ok()?.codec;
    Some(codec == TASK_CODEC && leaf.inputs.is_empty() && feed.is_none())
}

fn is_not_compressed(message: Bytes) -> Option<bool> {
    let FlightData { header } = FlightData::decode(message).ok()?;
    if header.is_empty() {
        return Some(true);
    }
    let header = root_as_message(&header).ok()?;
    let batch = header.header_as_record_batch().or_else(|| header.header_as_dictionary_batch()?.data());
    Some(batch.is_none_or(|batch| batch.compression().is_none()))
}

/// Passes on whole messages, and ends with an error at the first one that fails the check.
fn checked(body: Body, check: Check) -> Body {
    let next = move |(mut body, mut received): (Body, BytesMut)| async move {
        loop {
            if let Some(message) = take_message(&mut received, check)? {
                return Ok::<_, Status>(Some((Frame::data(message), (body, received))));
            }
            match body.frame().await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) => received.extend_from_slice(&data),
                Some(Err(trailers)) => return Ok(Some((trailers, (body, received)))),
                None => return Ok(None),
            }
        }
    };
    Body::new(StreamBody::new(stream::try_unfold((body, BytesMut::new()), next)))
}

/// Takes the first message with its prefix, if all of it has arrived.
fn take_message(received: &mut BytesMut, check: Check) -> Result<Option<Bytes>, Status> {
    let Some(mut prefix) = received.get(..PREFIX_BYTES) else { return Ok(None) };
    let (is_compressed, bytes) = (prefix.get_u8() != 0, prefix.get_u32() as usize);
    if is_compressed || bytes > MESSAGE_BYTES {
        return Err(Status::invalid_argument("a message about a task is compressed or too large"));
    }
    if received.len() < PREFIX_BYTES + bytes {
        return Ok(None);
    }
    let message = received.split_to(PREFIX_BYTES + bytes).freeze();
    match check(message.slice(PREFIX_BYTES..)) {
        Some(true) => Ok(Some(message)),
        _ => Err(Status::invalid_argument("a message is not one that the tasks of joins use")),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ArrayRef, RecordBatch, UInt64Array},
        ipc::{
            CompressionType,
            writer::{DictionaryTracker, IpcDataGenerator, IpcWriteContext, IpcWriteOptions},
        },
    };
    use datafusion_proto::protobuf::PhysicalExtensionNode;

    use super::*;

    /// Sends a message to a method byte by byte, and returns whether it arrives.
    async fn passes(path: &str, message: &impl Message) -> bool {
        let length = u32::try_from(message.encoded_len()).expect("is short").to_be_bytes();
        let sent = [&[0][..], &length, &message.encode_to_vec()].concat();
        let frames =
            sent.clone().into_iter().map(|byte| Ok::<_, Status>(Frame::data(Bytes::from(vec![byte]))));
        let sending = Request::post(path).body(StreamBody::new(stream::iter(frames))).expect("a request");
        request(sending).into_body().collect().await.is_ok_and(|arrived| arrived.to_bytes() == sent)
    }

    #[tokio::test]
    async fn only_the_first_partition_of_a_task_can_be_executed() {
        let first = || Execute { end_partition: 1, ..Execute::default() };
        assert!(passes(EXECUTE, &first()).await);
        assert!(!passes(EXECUTE, &Execute { end_partition: 1 << 40, ..first() }).await);
        assert!(!passes(EXECUTE, &Execute { first_partition: 2, ..first() }).await);
        assert!(!passes(EXECUTE, &Execute { broadcast: Some(Bytes::new()), ..first() }).await);
        assert!(!passes(EXECUTE, &Execute { repartition: Some(Bytes::new()), ..first() }).await);
    }

    #[tokio::test]
    async fn only_a_single_task_can_be_planned() {
        let plan = |codec, inputs, feed| {
            let leaf = PhysicalExtensionNode { node: Extension { codec }.encode_to_vec(), inputs };
            let plan = PhysicalPlanNode { physical_plan_type: Some(PhysicalPlanType::Extension(leaf)) };
            ToWorker { set_plan: Some(SetPlan { plan: plan.encode_to_vec().into(), feed }) }
        };
        let path = "/worker.WorkerService/CoordinatorChannel";
        assert!(passes(path, &plan(TASK_CODEC, vec![], None)).await);
        assert!(!passes(path, &plan(0, vec![], None)).await);
        assert!(!passes(path, &plan(TASK_CODEC, vec![PhysicalPlanNode::default()], None)).await);
        assert!(!passes(path, &plan(TASK_CODEC, vec![], Some(Bytes::new()))).await);
    }

    #[test]
    fn a_large_message_is_refused_before_it_has_arrived() {
        let mut received = BytesMut::from(&[0, 0xff, 0xff, 0xff, 0xff][..]);
        assert!(take_message(&mut received, |_| Some(true)).is_err());
    }

    #[test]
    fn compressed_outputs_are_refused() {
        let column: ArrayRef = Arc::new(UInt64Array::from(vec![7]));
        let batch = RecordBatch::try_from_iter([("task", column)]).expect("a batch");
        for (compression, is_accepted) in [(None, true), (Some(CompressionType::ZSTD), false)] {
            let options = IpcWriteOptions::default().try_with_compression(compression).expect("is known");
            let (mut tracker, mut context) = (DictionaryTracker::new(false), IpcWriteContext::default());
            let encoded = IpcDataGenerator::default().encode(&batch, &mut tracker, &options, &mut context);
            let message = FlightData { header: encoded.expect("encodes").1.ipc_message.into() };
            assert_eq!(is_not_compressed(message.encode_to_vec().into()), Some(is_accepted));
        }
    }
}
