//! The requests that changed something, as records keep them: written once, and read again for answers.
//!
//! Requests are kept because MLflow asks for much that has no field in a record, such as the steps of a metric. Tables of experiments, runs
//! and metrics would make searches quicker, but would be a second copy of the same facts, which could differ from the ledger.

use std::collections::BTreeMap;

use lineate_ledger::Record;
use lineate_node::api::{ForeignMetadata, ImportRequest, Imported, RunEventRequest, SourceRequest};
use lineate_service::{Error, Result, blocking};
use lineate_types::{Hash, RunRef, TimestampUs};
use serde_json::Value;
use uuid::Uuid;

use super::{
    Request, read_fields,
    scope::{Key, Scope},
    text, value_of,
};

/// A request that was recorded.
pub(super) struct Past {
    /// What it asked for. For a logged model, its id.
    pub(super) call: String,
    pub(super) fields: Value,
    pub(super) time_ms: i64,
    /// Its position in the ledger.
    pub(super) seq: u64,
    pub(super) record: Hash,
}

impl Past {
    /// Changes tags if the request set or deleted one.
    pub(super) fn change_tag(&self, tags: &mut BTreeMap<String, String>) {
        let Some(key) = text(&self.fields, "key") else { return };
        match self.call.rsplit('/').next() {
            Some("set-tag" | "set-experiment-tag") => {
                tags.insert(key.to_owned(), value_of(&self.fields).unwrap_or_default());
            }
            Some("delete-tag" | "delete-experiment-tag") => {
                tags.remove(key);
            }
            _ => {}
        }
    }
}

/// Reads the requests with each of some names, oldest first. Those that were erased are missing.
pub(super) async fn read(app: &Scope, names: &[Key]) -> Result<Vec<Vec<Past>>> {
    let mut records = Vec::with_capacity(names.len());
    for name in names {
        records.push(app.named(name).await?);
    }
    let app = app.clone();
    blocking(move || records.iter().map(|records| requests(&app, records)).collect()).await
}

/// Reads the requests with a name, oldest first.
pub(super) async fn read_one(app: &Scope, name: Key) -> Result<Vec<Past>> {
    Ok(read(app, &[name]).await?.pop().unwrap_or_default())
}

/// Reads the requests that some records keep.
pub(super) async fn of_records(app: &Scope, records: Vec<Hash>) -> Result<Vec<Past>> {
    let app = app.clone();
    blocking(move || requests(&app, &records)).await
}

fn requests(app: &Scope, records: &[Hash]) -> Result<Vec<Past>> {
    tracing::debug!(records = records.len(), "reading earlier reports");
    let mut found = Vec::with_capacity(records.len());
    for id in records {
        let Some(entry) = app.records().entry(id) else { continue };
        let record = app.records().record_of(&entry)?;
        let is_visible = record.project().is_some_and(|project| app.may_use(project));
        let foreign = record.foreign().filter(|_| is_visible);
        found
            .extend(foreign.and_then(|foreign| {
                Some((entry.commit_time, entry.seq, *id, foreign.name?, foreign.event?))
            }));
    }
    let read = |(time, seq, record, call, event): (TimestampUs, _, _, _, _)| {
        let (call, event) = (app.records().text(call)?, app.records().text(event)?);
        let fields = read_fields(event.as_bytes()).ok()?;
        Some(Past { call, fields, time_ms: app.time_us(time) / 1_000, seq, record })
    };
    Ok(found.into_iter().filter_map(read).collect())
}

/// Records something under names.
pub(super) async fn import(app: &Scope, once: Option<Key>, names: Vec<Key>, what: Imported) -> Result<Hash> {
    let once = once.map(|once| app.foreign_name(&once));
    let names = names.iter().map(|name| app.foreign_name(name)).collect();
    app.records().import(ImportRequest { once, names, what }).await
}

/// Records a request that has no counterpart here: as an event of the run that it is about, or else as data that stays in MLflow.
pub(super) async fn note(
    request: &Request,
    run: Option<RunRef>,
    names: Vec<Key>,
    foreign: ForeignMetadata,
) -> Result<Hash> {
    let what = match run {
        Some(run) => Imported::RunEvent(event(run, foreign)),
        None => Imported::Source(SourceRequest {
            project: request.app.project_to_write().await?,
            location: format!("mlflow:{}", request.call),
            run: None,
            foreign,
        }),
    };
    import(&request.app, None, names, what).await
}

/// An event of a run that only says what was reported.
pub(super) fn event(run: RunRef, foreign: ForeignMetadata) -> RunEventRequest {
    RunEventRequest {
        run,
        state: None,
        inputs: Vec::new(),
        outputs: Vec::new(),
        parameters: Vec::new(),
        metrics: Vec::new(),
        parent: None,
        code: None,
        environment: None,
        foreign,
    }
}

/// The run with an id of MLflow, in whose project the caller has the required role.
///
/// # Errors
/// There is no such run, or the caller may not.
pub(super) fn run(app: &Scope, id: &str) -> Result<RunRef> {
    let Ok(run @ RunRef::Uuid(_)) = id.parse() else {
        return Err(Error::Invalid(format!("`{id}` is not an id of a run")));
    };
    app.records().run(&run)?;
    app.check_run(&run)?;
    Ok(run)
}

/// Returns the ids that MLflow has for the runs of some records.
pub(super) async fn run_ids(app: &Scope, records: Vec<Hash>) -> Result<Vec<String>> {
    let app = app.clone();
    blocking(move || records.iter().filter_map(|record| run_id(&app, record).transpose()).collect()).await
}

/// The id that MLflow has for the run of a record. Not for async tasks: it reads from disk.
pub(super) fn run_id(app: &Scope, record: &Hash) -> Result<Option<String>> {
    let ledger = app.records();
    let run = match ledger.record(record)? {
        Some(Record::RunEvent(event)) => ledger.record(&event.run)?,
        run => run,
    };
    Ok(match run {
        Some(Record::Run(run)) => Some(Uuid::from_bytes(run.run).simple().to_string()),
        _ => None,
    })
}
