//! Records runs, their events, links between nodes, and the same from other systems.

use std::collections::BTreeSet;

use lineate_ledger::{
    Commitment,
    record::{Foreign, Input, InputRole, MetricValue},
};
use lineate_replica::{CommandTexts, Replica};
use lineate_state::command::{Command, Import, LinkDraft, RecordSource, Reply, RunEventDraft, StartRun};
use lineate_types::{Hash, NodeRef, Requester};

use crate::{
    Error, Result,
    api::{
        ForeignMetadata, ForeignName, ImportRequest, Imported, LinkRequest, RunEventRequest, RunRequest,
        SourceRequest,
    },
};

/// Records a run and returns the id of the record.
///
/// # Errors
/// A node in the request does not exist, or another run has the same UUID.
pub(crate) async fn start_run(replica: &Replica, requester: &Requester, request: RunRequest) -> Result<Hash> {
    record_once(replica, requester, run_command(replica, requester, request)).await
}

/// Returns the command that records a run, with its texts.
async fn run_command(
    replica: &Replica,
    requester: &Requester,
    request: RunRequest,
) -> Result<(CommandTexts, Command)> {
    let project = replica.meta().catalog().project(request.project.as_ref())?;
    let parent = request.parent.map(|parent| replica.run(&parent)).transpose()?;
    let inputs = inputs(replica, &request.inputs)?;
    let RunRequest { code, environment, parameters, foreign, .. } = request;
    let texts = code.iter().chain(&environment).chain(parameters.iter().map(|(_, value)| value));
    let texts: Vec<&[u8]> = texts.map(String::as_bytes).chain(foreign.texts()).collect();
    let texts = replica.commands.store_texts(&requester.principal, &texts).await?;
    let mut commitments = Commitments::of(&texts);
    let start = StartRun {
        project,
        job: request.job,
        run: request.uuid.unwrap_or_else(|| *uuid::Uuid::new_v4().as_bytes()),
        parent,
        state: request.state,
        inputs,
        code: commitments.of_text(code.as_ref()),
        environment: commitments.of_text(environment.as_ref()),
        parameters: commitments.of_parameters(parameters),
        foreign: commitments.of_foreign(&foreign),
    };
    Ok((texts, Command::StartRun(start)))
}

/// Records an event of a run and returns the id of the record. If the event only repeats the current state, returns the last record of
/// the run.
///
/// # Errors
/// A node in the request does not exist, or a metric is not a number.
pub(crate) async fn record_run_event(
    replica: &Replica,
    requester: &Requester,
    request: RunEventRequest,
) -> Result<Hash> {
    record_once(replica, requester, event_command(replica, requester, request)).await
}

/// Returns the command that records an event of a run, with its texts.
async fn event_command(
    replica: &Replica,
    requester: &Requester,
    request: RunEventRequest,
) -> Result<(CommandTexts, Command)> {
    let run = replica.run(&request.run)?;
    let parent = request.parent.map(|parent| replica.run(&parent)).transpose()?;
    let inputs = inputs(replica, &request.inputs)?;
    let outputs = request.outputs.iter().map(|node| record_of(replica, node)).collect::<Result<_>>()?;
    let metrics = request.metrics.into_iter().map(|(name, value)| match value.parse::<MetricValue>() {
        Ok(value) => Ok((name, value)),
        Err(cause) => Err(Error::Invalid(format!("metric `{name}`: {cause}"))),
    });
    let metrics = metrics.collect::<Result<_>>()?;
    let RunEventRequest { state, code, environment, parameters, foreign, .. } = request;
    let texts = code.iter().chain(&environment).chain(parameters.iter().map(|(_, value)| value));
    let texts: Vec<&[u8]> = texts.map(String::as_bytes).chain(foreign.texts()).collect();
    let texts = replica.commands.store_texts(&requester.principal, &texts).await?;
    let mut commitments = Commitments::of(&texts);
    let event = RunEventDraft {
        run,
        state,
        inputs,
        outputs,
        parent,
        code: commitments.of_text(code.as_ref()),
        environment: commitments.of_text(environment.as_ref()),
        parameters: commitments.of_parameters(parameters),
        metrics,
        foreign: commitments.of_foreign(&foreign),
    };
    Ok((texts, Command::RecordRunEvent(event)))
}

/// Records a relation between two nodes and returns the id of the record.
///
/// # Errors
/// One of the nodes does not exist, or links cannot have this relation.
pub(crate) async fn link(replica: &Replica, requester: &Requester, request: LinkRequest) -> Result<Hash> {
    record_once(replica, requester, link_command(replica, requester, request)).await
}

/// Returns the command that records a link, with its texts.
async fn link_command(
    replica: &Replica,
    requester: &Requester,
    request: LinkRequest,
) -> Result<(CommandTexts, Command)> {
    let LinkRequest { from, role, to, columns, certainty, foreign } = request;
    let (from, to) = (record_of(replica, &from)?, record_of(replica, &to)?);
    let texts: Vec<&[u8]> = foreign.texts().collect();
    let texts = replica.commands.store_texts(&requester.principal, &texts).await?;
    let foreign = Commitments::of(&texts).of_foreign(&foreign);
    let link = LinkDraft { from, role, to, columns, certainty, foreign };
    Ok((texts, Command::Link(link)))
}

/// Returns the command that records data in another system, with its texts.
async fn source_command(
    replica: &Replica,
    requester: &Requester,
    request: SourceRequest,
) -> Result<(CommandTexts, Command)> {
    let SourceRequest { project, location, run, foreign } = request;
    let project = replica.meta().catalog().project(project.as_ref())?;
    let run = run.map(|run| replica.run(&run)).transpose()?;
    let texts: Vec<&[u8]> = std::iter::once(location.as_bytes()).chain(foreign.texts()).collect();
    let texts = replica.commands.store_texts(&requester.principal, &texts).await?;
    let mut commitments = Commitments::of(&texts);
    let source =
        RecordSource { project, path: commitments.next(), run, foreign: commitments.of_foreign(&foreign) };
    Ok((texts, Command::RecordSource(source)))
}

/// Returns the records that were imported under a name, oldest first.
///
/// # Errors
/// This node does not lead.
pub(crate) async fn imported(replica: &Replica, name: &ForeignName) -> Result<Vec<Hash>> {
    let tags = replica.import_tags(std::slice::from_ref(name)).await?;
    let meta = replica.meta();
    Ok(tags.iter().flat_map(|tag| meta.imported(tag)).collect())
}

/// Like [`imported`], from a number on, each with its number.
///
/// # Errors
/// This node does not lead.
pub(crate) async fn imported_from(
    replica: &Replica,
    name: &ForeignName,
    first: u32,
) -> Result<Vec<(u32, Hash)>> {
    let tags = replica.import_tags(std::slice::from_ref(name)).await?;
    let meta = replica.meta();
    Ok(tags.iter().flat_map(|tag| meta.imported_from(tag, first)).collect())
}

/// Records something of another system, unless that was done before under the same name. Returns the id of its record.
///
/// # Errors
/// Those of the request for what is imported.
pub(crate) async fn import(replica: &Replica, requester: &Requester, request: ImportRequest) -> Result<Hash> {
    let ImportRequest { once, names, what } = request;
    let once = replica.import_tags(once.as_slice()).await?.first().copied();
    let names = replica.import_tags(&names).await?;
    let known = once.and_then(|once| replica.meta().imported(&once).next());
    if let Some(record) = known {
        return Ok(record);
    }
    let (texts, command) = match what {
        Imported::Source(request) => source_command(replica, requester, request).await?,
        Imported::Run(request) => run_command(replica, requester, request).await?,
        Imported::RunEvent(request) => event_command(replica, requester, request).await?,
        Imported::Link(request) => link_command(replica, requester, request).await?,
    };
    record(replica, requester, texts, Command::Import(Import { once, names, command: Box::new(command) }))
        .await
}

/// Builds a command and proposes it, unless the request is a retry.
///
/// Waiting for all commands in flight first would cost each request a second sync of the log. If an earlier attempt is among them, the
/// state machine answers this one with the same reply.
async fn record_once(
    replica: &Replica,
    requester: &Requester,
    building: impl Future<Output = Result<(CommandTexts, Command)>>,
) -> Result<Hash> {
    let is_unanswered = replica.is_unanswered(requester).await?;
    if !is_unanswered && let Some(record) = earlier(replica, requester).await? {
        return Ok(record);
    }
    let outcome = match building.await {
        Ok((texts, command)) => record(replica, requester, texts, command).await,
        Err(error) => Err(error),
    };
    match outcome {
        // The state machine has not answered this attempt. The error says that nothing was recorded, which is wrong if an earlier
        // attempt was in flight.
        Err(error) if !error.is_outcome_unknown() && !matches!(error, Error::Refused(_)) => {
            earlier(replica, requester).await?.ok_or(error)
        }
        outcome => outcome,
    }
}

/// Returns the original answer if this request is a retry.
async fn earlier(replica: &Replica, requester: &Requester) -> Result<Option<Hash>> {
    let earlier =
        replica.answer_if_repeated(requester, |reply| matches!(reply, Reply::Recorded { .. })).await?;
    earlier.map(|answered| recorded(answered.reply)).transpose()
}

async fn record(
    replica: &Replica,
    requester: &Requester,
    texts: CommandTexts,
    command: Command,
) -> Result<Hash> {
    recorded(replica.commands.propose_with_texts(texts, requester.position, command).await?.reply)
}

fn recorded(reply: Reply) -> Result<Hash> {
    match reply {
        Reply::Recorded { record } => Ok(record),
        other => Err(Error::Internal(format!("unexpected reply {other:?}"))),
    }
}

/// Returns the id of a node's record. Agents have no record.
fn record_of(replica: &Replica, wanted: &NodeRef) -> Result<Hash> {
    let meta = replica.meta();
    let node = meta.resolve(wanted)?;
    match node.kind {
        Some(_) => Ok(node.id),
        None => {
            Err(Error::Invalid(format!("{wanted} is an agent; expected a record, such as a training set")))
        }
    }
}

fn inputs(replica: &Replica, wanted: &[(NodeRef, InputRole)]) -> Result<BTreeSet<Input>> {
    let input =
        |(node, role): &(NodeRef, InputRole)| Ok(Input { record: record_of(replica, node)?, role: *role });
    wanted.iter().map(input).collect()
}

impl ForeignMetadata {
    /// Returns the texts to store, in the order that [`Commitments::of_foreign`] expects.
    pub(super) fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.name.iter().map(String::as_bytes).chain(self.event.iter().map(Vec::as_slice))
    }
}

/// Iterates over the commitments to erasable texts, in the order in which the texts were stored.
pub(super) struct Commitments<'a>(std::slice::Iter<'a, Hash>);

impl<'a> Commitments<'a> {
    pub(super) fn of(texts: &'a CommandTexts) -> Self {
        Self(texts.commitments().iter())
    }

    pub(super) fn next(&mut self) -> Hash {
        *self.0.next().expect("invariant: there is a commitment for each sealed text, and each is taken once")
    }

    pub(super) fn of_text(&mut self, text: Option<&String>) -> Option<Hash> {
        text.map(|_| self.next())
    }

    pub(super) fn of_parameters(&mut self, parameters: Vec<(String, String)>) -> Vec<(String, Hash)> {
        parameters.into_iter().map(|(name, _)| (name, self.next())).collect()
    }

    pub(super) fn of_foreign(&mut self, metadata: &ForeignMetadata) -> Option<Foreign> {
        let ForeignMetadata { time, name, event } = metadata;
        let foreign = Foreign {
            claimed_time: *time,
            name: name.as_ref().map(|_| Commitment(self.next())),
            event: event.as_ref().map(|_| Commitment(self.next())),
        };
        Some(foreign).filter(|foreign| !foreign.is_empty())
    }
}
