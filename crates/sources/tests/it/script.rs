//! A reader of topics and tables whose content a test writes.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use lineate_sources::{
    Connectors,
    reader::{
        Batch, Commit, Content, Envelope, Failure, Messages, Offsets, Origin, Position, Progress, Request,
        Sink,
    },
};
use lineate_types::TimestampUs;
use serde_json::{Value, json};

/// The reader, as the program would pass it to a server.
pub(crate) const CONNECTORS: Connectors = Connectors {
    read: |request, sink| {
        let Err(failure) = follow(request, sink);
        failure
    },
    skip_gap: |_| Ok(None),
    decode: |_, _| Err(Failure::Outage("a script has no registry".into())),
    decode_keys: |_, _| Err(Failure::Outage("a script has no registry".into())),
};

/// How long the reader waits before it looks for new steps.
const POLL: Duration = Duration::from_millis(5);

/// The steps of all scripts, by the name of their topic or table. A reader is a plain function, so it can only find its script here.
static SCRIPTS: Mutex<BTreeMap<String, Vec<ScriptStep>>> = Mutex::new(BTreeMap::new());

/// The content of one topic or table. It only grows, so a reader can start again at any stored position.
pub(crate) struct Script {
    /// The name of the topic or table. No other script of this process has it.
    pub(crate) name: String,
}

/// What a reader finds next.
#[derive(Clone)]
pub(crate) enum ScriptStep {
    /// Messages of a topic with one timestamp, which are committed together.
    Batch { sent_at: TimestampUs, messages: Vec<TopicMessage> },
    /// All rows that a table has.
    Snapshot(Vec<Value>),
    /// The reader hands over these rows of a table, and fails before it commits them. The next reader finds nothing here.
    BrokenSnapshot(Vec<Value>),
    /// A step that has happened, and is not repeated.
    Spent,
}

/// A message of a topic. With the value `null`, it is a tombstone.
#[derive(Clone)]
pub(crate) struct TopicMessage {
    pub(crate) key: Option<Value>,
    pub(crate) value: Value,
}

impl Script {
    pub(crate) fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        Self { name: format!("public.script{}", COUNT.fetch_add(1, Ordering::Relaxed)) }
    }

    pub(crate) fn append(&self, step: ScriptStep) {
        SCRIPTS.lock().expect("no test has failed").entry(self.name.clone()).or_default().push(step);
    }
}

/// Hands over the steps after the stored position, and then each new step.
fn follow(request: &Request, sink: &mut Sink) -> Result<Infallible, Failure> {
    let (Origin::Topic { topic: name, .. } | Origin::Table { table: name, .. }) = &request.source.origin
    else {
        return Err(Failure::Stop("a script is a topic or a table".into()));
    };
    let stored: Value =
        request.position.as_deref().map_or(Value::Null, |state| state.parse().expect("is JSON"));
    let mut next_step = stored["steps"].as_u64().map_or(0, |steps| steps as usize);
    let mut next_offset = stored["offset"].as_i64().unwrap_or(0);

    loop {
        // The time comes first, so that every step that was appended before it is among those that are read.
        let complete_until = Some(sink.now());
        while let Some(step) = take_step(name, next_step) {
            next_step += 1;
            match step {
                ScriptStep::Batch { sent_at, messages } => {
                    let first_offset = next_offset;
                    next_offset += messages.len() as i64;
                    let position = json!({"steps": next_step, "offset": next_offset});
                    let offsets = Offsets::from([(0, (first_offset, next_offset - 1))]);
                    let end = Commit { offsets, ..commit(request, &position) };
                    let messages = vec![topic_messages(&messages, sent_at, first_offset)];
                    sink.batch(Batch { topic: name.clone(), messages, end })?;
                }
                ScriptStep::Snapshot(rows) => {
                    let read_at = sink.now();
                    sink.rows(table_rows(&rows, read_at))?;
                    let position = json!({"steps": next_step, "snapshot": read_at.0});
                    sink.commit(Commit { snapshot: Some(read_at), ..commit(request, &position) })?;
                }
                ScriptStep::BrokenSnapshot(rows) => {
                    sink.rows(table_rows(&rows, sink.now()))?;
                    return Err(Failure::Outage("the script breaks the connection".into()));
                }
                ScriptStep::Spent => {}
            }
        }
        sink.progress(Progress { behind: Some(0), complete_until, ..Progress::default() })?;
        sink.sleep(POLL)?;
    }
}

/// Returns a step of a script. A failure is returned only once.
fn take_step(name: &str, number: usize) -> Option<ScriptStep> {
    let mut scripts = SCRIPTS.lock().expect("no test has failed");
    let step = scripts.get_mut(name)?.get_mut(number)?;
    Some(match step {
        ScriptStep::BrokenSnapshot(_) => std::mem::replace(step, ScriptStep::Spent),
        _ => step.clone(),
    })
}

fn commit(request: &Request, position: &Value) -> Commit {
    Commit {
        position: Position { state: position.to_string(), shown: format!("step {}", position["steps"]) },
        origin: request.source.to_string(),
        offsets: Offsets::new(),
        snapshot: None,
    }
}

fn topic_messages(messages: &[TopicMessage], sent_at: TimestampUs, first_offset: i64) -> Messages {
    let envelope = |(message, offset): (&TopicMessage, i64)| Envelope {
        time: Some(sent_at),
        offset: Some((0, offset)),
        key: message.key.as_ref().map(bytes_of),
        ..Envelope::default()
    };
    let values = messages.iter().map(|message| bytes_of(&message.value));
    Messages {
        envelopes: messages.iter().zip(first_offset..).map(envelope).collect(),
        content: Content::Json(values.collect()),
    }
}

fn table_rows(rows: &[Value], read_at: TimestampUs) -> Messages {
    let envelope = |number| Envelope {
        place: format!("{read_at}/{number}"),
        time: Some(read_at),
        ..Envelope::default()
    };
    Messages {
        envelopes: (1..=rows.len()).map(envelope).collect(),
        content: Content::Json(rows.iter().map(bytes_of).collect()),
    }
}

fn bytes_of(value: &Value) -> Bytes {
    value.to_string().into()
}
