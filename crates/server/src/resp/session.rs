//! Answers the commands of one connection, in their order.

use std::{sync::Arc, time::Instant};

use lineate_node::{FoundRows, LookupKeys, LookupPlan, Moment, api::Freshness};
use lineate_service::{App, Login, Result, lookup, methods};
use lineate_types::limits;
use tokio::task::yield_now;

use super::{
    auth::authenticate,
    client::{Client, describe_server},
    commands::{self, Usage, Verb},
    keys,
    parser::{Command, Malformed, Parser},
    prepared_lookup::{Field, PreparedLookup, ReplyShape, resolve},
    refusal::Refusal,
    repeated::Repeated,
    reply::{integer, ok, status, string},
};

/// The state of a connection.
pub(super) struct Session {
    app: App,
    login: Login,
    client: Client,
    parser: Parser,
    repeated: Option<Repeated>,
}

/// What became of the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// It ends within a command.
    Incomplete,
    /// This many bytes at its start were answered.
    Answered(usize),
    /// The connection must be closed.
    Closed,
}

impl Session {
    /// A connection with a number.
    pub(super) fn new(app: App, login: Login, id: i64) -> Self {
        Self { app, login, client: Client::new(id), parser: Parser::default(), repeated: None }
    }

    /// Answers the first command of the input, and those after it that can be answered together with it.
    pub(super) async fn answer(&mut self, input: &[u8], out: &mut Vec<u8>) -> Progress {
        if let Some(bytes) = self.answer_repeated(input, out).await {
            self.parser = Parser::default();
            return Progress::Answered(bytes);
        }
        let command = match self.parser.read(input) {
            Ok(Some(command)) => command,
            Ok(None) if input.len() <= limits::RESP_STRANGER_BYTES => return Progress::Incomplete,
            // Clients without access must not fill the memory.
            Ok(None) => {
                return match self.admitted().await {
                    Ok(_) => Progress::Incomplete,
                    Err(error) => {
                        Refusal::from(error).write(out);
                        Progress::Closed
                    }
                };
            }
            Err(Malformed(why)) => {
                Refusal::invalid(format!("Protocol error: {why}")).write(out);
                return Progress::Closed;
            }
        };
        match self.run(&command, out).await {
            Ok(progress) => progress,
            Err(refusal) => {
                refusal.write(out);
                Progress::Answered(command.bytes())
            }
        }
    }

    async fn run(&mut self, command: &Command<'_>, out: &mut Vec<u8>) -> Result<Progress, Refusal> {
        let answered = Progress::Answered(command.bytes());
        if command.len() == 0 {
            return Ok(answered);
        }
        let Some(usage) = Usage::find(command.word(0)) else {
            unknown(command).write(out);
            // Browsers send such lines if a website refers to this port.
            return Ok(if command.is_line() { Progress::Closed } else { answered });
        };
        if !usage.takes(command.len()) {
            return Err(Refusal::invalid(format!(
                "wrong number of arguments for '{}' command",
                usage.name()
            )));
        }
        if matches!(usage.verb, Verb::Auth | Verb::Hello | Verb::Reset) {
            // The client may become another caller.
            self.repeated = None;
        }
        match usage.verb {
            Verb::Exists | Verb::Hexists | Verb::Hget | Verb::Hgetall | Verb::Hmget => {
                self.ask(usage.verb, command, out).await?;
            }
            Verb::Hello => self.client.greet(command, &mut self.login, out).await?,
            Verb::Auth => {
                let password = command.word(if command.len() == 2 { 1 } else { 2 });
                authenticate(&mut self.login, password).await?;
                ok(out);
            }
            Verb::Client => self.client.describe(command, out)?,
            Verb::Config => self.client.settings(command, out)?,
            Verb::Command => commands::describe(command, out)?,
            Verb::Info => describe_server(out, !lookup::is_hot(&self.app)),
            Verb::Ping if command.len() == 1 => status(out, "PONG"),
            Verb::Echo | Verb::Ping => string(out, command.word(1)),
            Verb::Select if command.word(1) == b"0" => ok(out),
            Verb::Select => return Err(Refusal::invalid("there is only database 0")),
            Verb::Reset => {
                self.client.reset();
                self.login.forget();
                status(out, "RESET");
            }
            Verb::Quit => {
                ok(out);
                return Ok(Progress::Closed);
            }
        }
        Ok(answered)
    }

    /// The app for a lookup. If access has changed, the last lookup is forgotten, because the client may have lost its role for it.
    async fn admitted(&mut self) -> Result<App> {
        if let Some(app) = self.login.current() {
            return Ok(app.clone());
        }
        self.repeated = None;
        self.login.app().await
    }

    /// Answers a lookup, and counts it in the metrics.
    async fn ask(&mut self, verb: Verb, command: &Command<'_>, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let metrics = self.app.metrics().clone();
        let timer = metrics.time(methods::RESP, Instant::now());
        let answered = match verb {
            Verb::Exists => self.count_existing(command, out).await,
            _ => self.answer_one(verb, command, out).await,
        };
        let answered = answered.map_err(Refusal::from);
        timer.answered(answered.as_ref().err().map_or("Ok".into(), Refusal::label));
        answered
    }

    /// Answers a command about one entity, whose key is the second word.
    async fn answer_one(&mut self, verb: Verb, command: &Command<'_>, out: &mut Vec<u8>) -> Result<()> {
        let (service, key) = keys::split(command.word(1))?;
        let app = self.admitted().await?;
        // Before the service is resolved, because only then is this node sure to know its newest version.
        let time = lookup::time(&app, None, Freshness::default()).await?;
        let prepared = PreparedLookup::new(&app, service, |plan| wanted(verb, command, plan))?;
        let keys = keys::encode(prepared.plan(), key)?;
        let prepared = Arc::new(prepared);
        self.look_up(&prepared, keys, time, out).await?;
        self.repeated = Repeated::new(command, prepared);
        Ok(())
    }

    /// Answers the commands at the start of the input that differ from the last lookup only in their keys. Returns their bytes; `None`
    /// if there are none.
    async fn answer_repeated(&mut self, input: &[u8], out: &mut Vec<u8>) -> Option<usize> {
        let repeated = self.repeated.as_ref()?;
        let (keys, ends) = {
            let found = repeated.find(input);
            if found.ends.is_empty() {
                return None;
            }
            (found.keys.encode().ok()?, found.ends)
        };
        let (prepared, started) = (repeated.prepared.clone(), Instant::now());
        let Some(time) = lookup::time_to_repeat(&self.login, prepared.plan()).await else {
            self.repeated = None;
            return None;
        };
        let timer = self.app.metrics().time(methods::RESP, started);
        let answered = match time {
            Ok(time) => self.look_up(&prepared, keys, time, out).await,
            Err(error) => Err(error),
        };
        match answered {
            Ok(answered) => {
                timer.answered("Ok".into());
                if answered == limits::RESP_LOOKUPS_TOGETHER {
                    // There may be many more, and other connections wait.
                    yield_now().await;
                }
                ends.get(answered.checked_sub(1)?).copied()
            }
            Err(error) => {
                let refusal = Refusal::from(error);
                timer.answered(refusal.label());
                ends.iter().for_each(|_| refusal.write(out));
                ends.last().copied()
            }
        }
    }

    /// Looks up some entities and writes an answer for each. Returns how many were answered: not all if the answers are large.
    async fn look_up(
        &self,
        prepared: &Arc<PreparedLookup>,
        keys: LookupKeys,
        time: Moment,
        out: &mut Vec<u8>,
    ) -> Result<usize> {
        // What is passed on is lost if the lookup fails, so it must not contain earlier answers.
        let mut answers = if out.is_empty() { std::mem::take(out) } else { Vec::new() };
        let (asked, protocol) = (prepared.clone(), self.client.protocol);
        let answer = move |rows: &FoundRows<'_>| {
            let mut answered = 0;
            while answered < rows.entities() && answers.len() < limits::RESP_UNSENT_BYTES {
                asked.answer(rows, answered, protocol, &mut answers);
                answered += 1;
            }
            (answers, answered)
        };
        let (answers, answered) = lookup::read(prepared.app(), prepared.plan(), keys, time, answer).await?;
        self.app.metrics().looked_up(answered as u64);
        match out.is_empty() {
            true => *out = answers,
            false => out.extend_from_slice(&answers),
        }
        Ok(answered)
    }

    /// Counts the keys of a command that have any feature.
    async fn count_existing(&mut self, command: &Command<'_>, out: &mut Vec<u8>) -> Result<()> {
        let app = self.admitted().await?;
        let time = lookup::time(&app, None, Freshness::default()).await?;
        let mut existing = 0;
        for key in command.words_from(1) {
            // There may be thousands, and other connections wait.
            tokio::task::coop::consume_budget().await;
            let (service, key) = keys::split(key)?;
            let plan = resolve(&app, service)?;
            let features = plan.service().output.fields().len();
            let exists =
                move |rows: &FoundRows<'_>| (0..features).any(|feature| rows.value(feature, 0).is_ok());
            let keys = keys::encode(&plan, key)?;
            existing += i64::from(lookup::read(&app, &plan, keys, time.clone(), exists).await?);
            app.metrics().looked_up(1);
        }
        integer(out, existing);
        Ok(())
    }
}

/// What a command about one entity returns.
///
/// # Errors
/// The service has no such feature.
fn wanted(verb: Verb, command: &Command<'_>, plan: &LookupPlan) -> Result<ReplyShape> {
    match verb {
        Verb::Hget => Ok(ReplyShape::Value(Field::new(plan, command.word(2))?)),
        Verb::Hexists => Ok(ReplyShape::HasField(Field::new(plan, command.word(2))?)),
        Verb::Hmget => ReplyShape::values(plan, command.words_from(2)),
        _ => Ok(ReplyShape::Present),
    }
}

fn unknown(command: &Command<'_>) -> Refusal {
    let name = command.word(0).escape_ascii();
    Refusal::invalid(format!(
        "unknown command '{name}': there are HGET, HMGET, HGETALL, HEXISTS and EXISTS, and nothing that writes"
    ))
}
