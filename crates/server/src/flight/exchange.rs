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
use lineate_node::{EncodedFeatures, FoundRows, LookupPlan, api::Freshness};
use lineate_proto::{Reference, v1::LookupTime};
use lineate_types::PastTime;
use prost::Message;
use tonic::{Request, Status, Streaming};

use super::{
    feast,
    incoming::{Arrived, Incoming},
    named,
};
use crate::{
    Error, Result,
    app::App,
    grpc::{
        Events,
        online::{self, OfPast},
    },
    metrics::{Metrics, StatusCounts},
    peer::Forwarder,
    reader, trace,
};

/// The service to look up, and the time.
struct Question {
    service: Reference,
    at: Option<PastTime>,
    /// Includes the last answer of the stream.
    freshness: Freshness,
}

/// Answers a stream of lookups, which ends with the first one that fails, or a client of Feast.
pub(super) fn answers(app: App, request: Request<Streaming<FlightData>>) -> Events<FlightData> {
    let opened = futures::stream::once(async move {
        match open(app, request).await {
            Ok(answers) => answers,
            Err(status) => futures::stream::once(async { Err(status) }).boxed(),
        }
    });
    opened.flatten().boxed()
}

async fn open(app: App, request: Request<Streaming<FlightData>>) -> Result<Events<FlightData>, Status> {
    let (metadata, extensions, messages) = request.into_parts();
    let (descriptor, mut incoming) = Incoming::open(messages, online::LIMITS).await?;
    let Some(command) = feast::Command::of(&descriptor)? else {
        let question = question(&app, &descriptor, &mut incoming).await?;
        return Ok(lookups(app, question, incoming));
    };
    match app.network().filter(|_| !app.node().log().leads) {
        None => Ok(command.answer(&app, incoming).await?),
        Some(network) => {
            let request = Request::from_parts(metadata, extensions, incoming.into_messages(descriptor));
            let forwarder = Forwarder::new(network.clone(), app.node().clone());
            Ok(forwarder.exchange(request).await?.boxed())
        }
    }
}

async fn question(app: &App, descriptor: &FlightDescriptor, incoming: &mut Incoming) -> Result<Question> {
    let service = named(descriptor, "service")?;
    trace::about("service", service);
    let LookupTime { at_us, max_staleness_us, seen_us, mode } = LookupTime::decode(incoming.opening().await?)
        .map_err(|_| Error::Invalid("app_metadata before the rows must be a lineate.v1.LookupTime".into()))?;
    let mut service = reader::reference("service", service)?;
    service.project = app.project(service.project)?;
    let (at, freshness) = (reader::past_time(at_us, &mode)?, reader::freshness(max_staleness_us, seen_us));
    Ok(Question { service, at, freshness })
}

fn lookups(app: App, question: Question, incoming: Incoming) -> Events<FlightData> {
    let start = Some((app, question, incoming, true));
    let answers = futures::stream::unfold(start, |state| async move {
        let (app, mut question, mut incoming, first) = state?;
        let arrived = match incoming.next().await {
            Ok(Some(arrived)) => arrived,
            Ok(None) => return None,
            Err(error) => return Some((vec![Err(Status::from(error))], None)),
        };
        match lookup(&app, &mut question, arrived, first).await {
            Ok(messages) => {
                let messages = messages.into_iter().map(Ok).collect();
                Some((messages, Some((app, question, incoming, false))))
            }
            Err(error) => Some((vec![Err(Status::from(error))], None)),
        }
    });
    answers.flat_map(futures::stream::iter).boxed()
}

async fn lookup(
    app: &App,
    question: &mut Question,
    arrived: Arrived,
    first: bool,
) -> Result<Vec<FlightData>> {
    if !arrived.metadata.is_empty() {
        return Err(Error::Invalid(
            "app_metadata must come before the rows, and applies to all lookups".into(),
        ));
    }
    let node = app.node();
    let time = node.lookup_time(question.at, question.freshness).await?;
    app.check_access()?;
    question.freshness.seen = time.read_point();
    let Reference { project, name } = &question.service;
    let (plan, time) = node.lookup_plan_at(project.as_ref(), name, time)?;
    let of_past = OfPast::new(app, &plan, &time);
    let keys = plan.keys_of(&arrived.batch)?;
    app.metrics().looked_up(keys.entities() as u64);
    let (planned, metrics) = (plan.clone(), app.metrics().clone());
    let reply = move |rows: &FoundRows<'_>| messages(&planned, rows, &metrics, of_past, first);
    node.look_up(&plan, keys, time, reply).await?
}

fn messages(
    plan: &LookupPlan,
    rows: &FoundRows<'_>,
    metrics: &Metrics,
    of_past: OfPast,
    first: bool,
) -> Result<Vec<FlightData>> {
    let EncodedFeatures { batch, statuses } = rows.encode()?;
    metrics.lookup_counts().of(plan.name()).add(StatusCounts::of(&statuses));
    let mut messages = Vec::with_capacity(2);
    if first {
        let options = IpcWriteOptions::default();
        messages.push(FlightData::from(SchemaAsIpc::new(&plan.service().output, &options)));
    }
    let beside = of_past.add_to(online::beside(plan, rows, statuses));
    let features = FlightData::new()
        .with_data_header(batch.header)
        .with_data_body(batch.body)
        .with_app_metadata(beside.encode_to_vec());
    messages.push(features);
    Ok(messages)
}
