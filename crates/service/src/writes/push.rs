//! Streams rows into a view. Batches are written and answered in the order in which they arrive.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use lineate_node::{InputRows, Push, Pusher, Written, api};
use lineate_proto::v1::{self, PushAck};
use lineate_state::Refusal;
use lineate_types::{
    Fingerprint, HasKind, Hash, Name, Notice, NoticeCode, Problem, SessionPosition, VersionedName,
    ViewDefinition, limits, phrase,
};

use super::{governed, sourced};
use crate::{
    App, Error, Result, blocking, catalog,
    messages::{self, parse},
    streams::{Events, Incoming, IncomingBatch},
};

/// How many batches are prepared ahead of the one that is being written.
const READY_AHEAD: usize = 2;
/// How many batches of a session are in flight. Without a session it is one, since a batch after a rejected one would
/// still be written.
const IN_FLIGHT: usize = 8;

/// A batch of a push, as a protocol has decoded it.
pub struct DecodedBatch {
    /// Its number in the push.
    pub sequence: u64,
    /// Its rows.
    pub rows: InputRows,
    /// How many rows the caller sent before it. Errors count from there.
    pub rows_before: u64,
    /// Its place in a session, if it has one.
    pub position: Option<SessionPosition>,
}

/// Begins a push to the view that a request refers to. Columns are found as `reading` says.
///
/// # Errors
/// The view does not exist, or the caller lacks the role in its project.
pub fn open(app: &App, view: &str, reading: &api::Reading) -> Result<Pusher> {
    let reference = parse::reference("view", view)?;
    open_view(app, reference.project, &reference.name, reading)
}

/// Like [`open`], for a name that is parsed already.
///
/// # Errors
/// Those of [`open`].
pub fn open_view(
    app: &App,
    project: Option<Name>,
    view: &VersionedName,
    reading: &api::Reading,
) -> Result<Pusher> {
    let project = app.for_writing()?.project(project)?;
    catalog::results::check_write(app, project.as_ref(), &view.name)?;
    Ok(app.node().writes().pusher_named(app.principal(), project.as_ref(), view, reading)?)
}

/// Gives a push the `past` and the `counts_from` of its request. Each is empty if the view decides.
///
/// # Errors
/// One is invalid, or the view cannot do what it says.
pub fn with_dating(app: &App, pusher: Pusher, past: &str, counts_from: &str) -> Result<Pusher> {
    let (past, counts_from) = (parse::past(past)?, parse::counts_from(counts_from)?);
    if let Some(view) = pusher.view() {
        app.node().writes().check_dating(view, past, counts_from)?;
    }
    Ok(pusher.with_past(past).with_counts_from(counts_from))
}

/// Writes batches in order, and acknowledges them in the same order. Ends with the first batch that is rejected. Each future decodes one
/// batch. `is_session` says that all of them have a position.
pub fn write_stream<Decoding>(
    app: App,
    pusher: Pusher,
    batches: impl Stream<Item = Decoding> + Send + 'static,
    is_session: bool,
) -> Events<PushAck>
where
    Decoding: Future<Output = Result<DecodedBatch>> + Send + 'static,
{
    let (preparer, comparer) = (pusher.clone(), app.clone());
    let preparing = batches.map(move |decoding| {
        let (preparer, app) = (preparer.for_next_batch(), comparer.clone());
        async move {
            let DecodedBatch { sequence, rows, rows_before, position } = decoding.await?;
            let push = preparer.prepare(rows, rows_before, position).await?;
            check_sourced(&app, &preparer, &push)?;
            Ok(((sequence, redefined(&app, &preparer, &push).await?), push))
        }
    });
    let in_flight = if is_session { IN_FLIGHT } else { 1 };
    let (mut sent, mut sent_warnings) = (SentNotices(BTreeSet::new()), SentNotices(BTreeSet::new()));
    let acks =
        in_order(preparing.buffered(READY_AHEAD), app.clone(), pusher, in_flight).map(move |written| {
            let ((sequence, warnings), Written { commit_time, rows, repeated, notices }) = written?;
            app.metrics().rows_written(if repeated { 0 } else { rows });
            let (commit_time_us, notices) = (
                app.time_us(commit_time),
                all_notices(sent.retain_unsent(notices), sent_warnings.retain_unsent(warnings)),
            );
            Ok(PushAck { sequence, rows, duplicate: repeated, commit_time_us, notices })
        });
    acks.boxed()
}

/// Writes one batch without a session, and returns its number of rows. `before` is the number of rows that the caller sent earlier.
///
/// # Errors
/// A row does not fit.
pub async fn write_batch(app: &App, pusher: &Pusher, rows: InputRows, before: u64) -> Result<u64> {
    let push = pusher.prepare(rows, before, None).await?;
    check_sourced(app, pusher, &push)?;
    let written = pusher.write(govern(app, pusher, push).await?).await?.await?;
    app.metrics().rows_written(written.rows);
    Ok(written.rows)
}

/// Writes JSON objects, one a line, as one atomic batch of a push to this view. With an idempotency key, the same caller can send the same
/// rows to the same view again, and they are written once.
///
/// # Errors
/// A row does not fit, the caller lacks the role, or the key was used for other rows.
pub async fn write_lines(
    app: &App,
    view: &str,
    pusher: &Pusher,
    lines: Bytes,
    key: Option<&[u8]>,
) -> Result<PushAck> {
    let position = match key {
        Some(key) => {
            let ViewDefinition { project, name, id, .. } = catalog::view_named(app, view)?;
            // A new version must not change the scope of a key. A view that is removed and defined again must.
            let first = app
                .node()
                .meta()
                .read()
                .catalog()
                .view_versions(&project, &name)
                .first()
                .map(|first| first.id);
            let named = parse::reference("view", view)?.name.version.unwrap_or(0);
            let scope = format!("{} {named}\n", first.unwrap_or(id).0);
            // Only these two hashes of the key are stored. So without it, the fingerprint says nothing about the rows.
            let secret = Hash::of(&[scope.as_bytes(), key].concat());
            let found_by = Fingerprint::of(secret.as_bytes(), b"session");
            let (session, epoch) = app.node().writes().keyed_session(app.principal(), found_by).await?;
            let rows = lines.clone();
            let fingerprint = blocking(move || Ok(Fingerprint::of(secret.as_bytes(), &rows))).await?;
            Some(SessionPosition { session, epoch, sequence: 1, fingerprint })
        }
        None => None,
    };
    write_once(app, pusher, InputRows::Ndjson(lines), position).await.map_err(|error| match error {
        Error::Node(lineate_node::Error::Refused(Refusal::SequenceReused { .. })) => Error::State(lineate_state::Error::Conflict(
            "nothing was written: this idempotency key was used for other rows; send a new key with new rows".to_owned(),
        )),
        other => other,
    })
}

/// Writes the rows of a request as one atomic batch.
pub(crate) async fn write_once(
    app: &App,
    pusher: &Pusher,
    rows: InputRows,
    position: Option<SessionPosition>,
) -> Result<PushAck> {
    let push = pusher.prepare(rows, 0, position).await.map_err(|error| match error {
        // Repeating it would not help.
        lineate_node::Error::ResourceExhausted(too_large) => Error::Invalid(too_large),
        other => other.into(),
    })?;
    check_sourced(app, pusher, &push)?;
    let warnings = redefined(app, pusher, &push).await?;
    let push = govern(app, pusher, push).await?;
    let Written { commit_time, rows, repeated, notices } = pusher.write(push).await?.await?;
    app.metrics().rows_written(if repeated { 0 } else { rows });
    let (commit_time_us, notices) = (app.time_us(commit_time), all_notices(notices, warnings));
    Ok(PushAck { sequence: 1, rows, duplicate: repeated, commit_time_us, notices })
}

/// Applies the rules of governed projects to a batch. It must be written next, because batches with one of its ids wait for it.
async fn govern(app: &App, pusher: &Pusher, push: Push) -> Result<Push> {
    let Some(log) = governed::check_batch(app, pusher, &push)? else { return Ok(push) };
    // Boxed, so that other pushes do not carry its state.
    Box::pin(app.node().writes().hold_later_rows(pusher, push, catalog::logs::held_view(app, &log))).await
}

/// Refuses rows that only a source may write.
fn check_sourced(app: &App, pusher: &Pusher, push: &Push) -> Result<()> {
    pusher.view().zip(push.rows()).map_or(Ok(()), |(view, rows)| sourced::check_batch(app, view, rows))
}

/// Warns if the rows are predictions of a model that is served other definitions than it was trained on.
async fn redefined(app: &App, pusher: &Pusher, push: &Push) -> Result<Vec<String>> {
    let Some((view, rows)) = pusher.view().zip(push.rows()) else { return Ok(Vec::new()) };
    Ok(app.watcher().redefined(app.node(), view, rows).await?)
}

fn all_notices(notices: Vec<Notice>, redefined: Vec<String>) -> Vec<v1::Notice> {
    let redefined = redefined.into_iter().map(|message| Notice::new(NoticeCode::Redefined, message));
    messages::notices(notices.into_iter().chain(redefined).collect())
}

/// Writes all rows of a stream, and returns their number.
///
/// # Errors
/// A row does not fit. Rows before it stay, and the error says how many.
pub async fn write_all(app: &App, pusher: &Pusher, incoming: &mut Incoming) -> Result<u64> {
    let mut written = 0;
    let writing = write(app, pusher, incoming, &mut written).await;
    writing.map_err(|error| match written {
        0 => error,
        _ => {
            let why = phrase!("{why}; {written} rows before that were written"; why = error.phrase());
            Problem::new(error.kind(), why).into()
        }
    })?;
    Ok(written)
}

async fn write(app: &App, pusher: &Pusher, incoming: &mut Incoming, written: &mut u64) -> Result<()> {
    while let Some(IncomingBatch { batch, .. }) = incoming.next().await? {
        for first in (0..batch.num_rows()).step_by(limits::INTAKE_BATCH_ROWS) {
            let rows = limits::INTAKE_BATCH_ROWS.min(batch.num_rows() - first);
            *written +=
                write_batch(app, pusher, InputRows::Arrow(batch.slice(first, rows)), *written).await?;
        }
    }
    Ok(())
}

/// Writes batches in order, several at a time, and returns their results in the same order. Ends with the first batch
/// that is rejected; later ones are not sent. Each result has the label of its batch.
fn in_order<Label: Send>(
    ready: impl Stream<Item = Result<(Label, Push)>> + Send,
    app: App,
    writer: Pusher,
    in_flight: usize,
) -> impl Stream<Item = Result<(Label, Written)>> + Send {
    let queued = ready.then(move |ready| {
        let (app, writer) = (app.clone(), writer.clone());
        async move {
            let (label, push) = ready?;
            let writing = writer.write(govern(&app, &writer, push).await?).await?;
            Ok::<_, Error>(async move { Ok((label, writing.await?)) })
        }
    });
    let written = queued.map(|queued| async move { queued?.await }).buffered(in_flight);
    written.scan(false, |has_failed, written| {
        let is_over = std::mem::replace(has_failed, written.is_err());
        std::future::ready((!is_over).then_some(written))
    })
}

/// The notices that a stream has sent. Most batches have the same ones.
struct SentNotices<T>(BTreeSet<T>);

impl<T: Ord + Clone> SentNotices<T> {
    /// Keeps those that were not sent before.
    fn retain_unsent(&mut self, mut notices: Vec<T>) -> Vec<T> {
        // Sending a notice twice is better than unbounded memory.
        if self.0.len() > limits::NOTICES {
            self.0.clear();
        }
        notices.retain(|notice| self.0.insert(notice.clone()));
        notices
    }
}
