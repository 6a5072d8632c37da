//! Lookups over Flight: a batch of entities in, a batch of their features out.
//!
//! A `LookupTime` before the rows sets the time of the lookups, and how fresh the answers must be. Without it, each batch is
//! looked up as of now.
//!
//! The `app_metadata` of each batch contains the `GetFeaturesReply` without its features: the time for which the
//! answer is valid, the statuses and the event times.
//!
//! Clients of Feast send the same method for all their reads. The leader of a cluster answers them, because only it makes training sets.

use arrow::ipc::writer::IpcWriteOptions;
use arrow_flight::{FlightData, FlightDescriptor, SchemaAsIpc};
use futures::StreamExt;
use lineate_compat::feast::offline;
use lineate_node::{EncodedFeatures, FoundRows, LookupPlan, api::Freshness};
use lineate_proto::{Reference, v1::LookupTime};
use lineate_service::{
    App, Error, Result,
    lookup::{self, PastLookup},
    messages::parse,
    streams::{Events, Incoming, IncomingBatch},
    trace,
};
use lineate_types::PastTime;
use prost::Message;
use tonic::{Request, Status, Streaming};

use super::{flight_data, get::encoded, named};
use crate::{cluster::Forwarder, grpc::check_message};

/// The service to look up, and the time.
struct LookupStream {
    service: Reference,
    at: Option<PastTime>,
    /// Includes the last answer of the stream.
    freshness: Freshness,
}

/// Answers a stream of lookups, which ends with the first one that fails, or a client of Feast.
pub(super) fn answers(
    app: App,
    forwarder: Option<Forwarder>,
    request: Request<Streaming<FlightData>>,
) -> Events<FlightData> {
    let opened = futures::stream::once(async move {
        match open(app, forwarder, request).await {
            Ok(answers) => answers,
            Err(status) => futures::stream::once(async { Err(status) }).boxed(),
        }
    });
    opened.flatten().boxed()
}

async fn open(
    app: App,
    forwarder: Option<Forwarder>,
    request: Request<Streaming<FlightData>>,
) -> Result<Events<FlightData>, Status> {
    let (metadata, extensions, messages) = flight_data(request).into_parts();
    let (descriptor, mut incoming) = Incoming::open(messages, lookup::LIMITS).await?;
    let Some(command) = offline::Command::of(&descriptor.cmd)? else {
        let stream = open_stream(&app, &descriptor, &mut incoming).await?;
        return Ok(lookups(app, stream, incoming));
    };
    // A follower cannot send the client to the leader: behind a load balancer, clients do not choose their node.
    match forwarder.filter(|_| !app.leads()) {
        None => Ok(encoded(command.answer(&app, incoming).await?)),
        Some(forwarder) => {
            let request = Request::from_parts(metadata, extensions, incoming.into_messages(descriptor));
            Ok(forwarder.exchange(request).await?.boxed())
        }
    }
}

async fn open_stream(
    app: &App,
    descriptor: &FlightDescriptor,
    incoming: &mut Incoming,
) -> Result<LookupStream> {
    let service = named(descriptor, "service")?;
    trace::about("service", service);
    let LookupTime { at_us, max_staleness_us, seen_us, mode } = LookupTime::decode(incoming.opening().await?)
        .map_err(|_| Error::Invalid("app_metadata before the rows must be a lineate.v1.LookupTime".into()))?;
    let mut service = parse::reference("service", service)?;
    service.project = app.project(service.project)?;
    let (at, freshness) = (parse::past_time(at_us, &mode)?, parse::freshness(max_staleness_us, seen_us));
    Ok(LookupStream { service, at, freshness })
}

fn lookups(app: App, stream: LookupStream, incoming: Incoming) -> Events<FlightData> {
    let start = Some((app, stream, incoming, true));
    let answers = futures::stream::unfold(start, |state| async move {
        let (app, mut stream, mut incoming, first) = state?;
        let arrived = match incoming.next().await {
            Ok(Some(arrived)) => arrived,
            Ok(None) => return None,
            Err(error) => return Some((vec![Err(Status::from(error))], None)),
        };
        match answer(&app, &mut stream, arrived, first).await {
            Ok(messages) => {
                if let Err(refusal) = check_message(messages.last().map_or(0, |rows| rows.data_body.len())) {
                    return Some((vec![Err(refusal)], None));
                }
                let messages = messages.into_iter().map(Ok).collect();
                Some((messages, Some((app, stream, incoming, false))))
            }
            Err(error) => Some((vec![Err(Status::from(error))], None)),
        }
    });
    answers.flat_map(futures::stream::iter).boxed()
}

async fn answer(
    app: &App,
    stream: &mut LookupStream,
    arrived: IncomingBatch,
    first: bool,
) -> Result<Vec<FlightData>> {
    if !arrived.metadata.is_empty() {
        return Err(Error::Invalid(
            "app_metadata must come before the rows, and applies to all lookups".into(),
        ));
    }
    let time = lookup::time(app, stream.at, stream.freshness).await?;
    stream.freshness.seen = time.read_point();
    let Reference { project, name } = &stream.service;
    let (plan, time) = lookup::plan_at(app, project.clone(), name, time)?;
    let of_past = PastLookup::new(app, &plan, &time);
    let keys = plan.keys_of(&arrived.batch)?;
    let planned = plan.clone();
    let reply = move |rows: &FoundRows<'_>, features| messages(&planned, rows, features, of_past, first);
    lookup::encoded(app, &plan, keys, time, reply).await
}

fn messages(
    plan: &LookupPlan,
    rows: &FoundRows<'_>,
    EncodedFeatures { batch, statuses }: EncodedFeatures,
    of_past: PastLookup,
    first: bool,
) -> Vec<FlightData> {
    let mut messages = Vec::with_capacity(2);
    if first {
        let options = IpcWriteOptions::default();
        messages.push(FlightData::from(SchemaAsIpc::new(&plan.service().output, &options)));
    }
    let beside = of_past.add_to(lookup::without_features(plan, rows, statuses));
    let features = FlightData::new()
        .with_data_header(batch.header)
        .with_data_body(batch.body)
        .with_app_metadata(beside.encode_to_vec());
    messages.push(features);
    messages
}
