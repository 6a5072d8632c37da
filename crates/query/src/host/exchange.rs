//! Gives a statement to an executor, and answers its calls until it is done.
//!
//! Everything but reads happens on one thread. If the client is slow, that thread waits, and so does the executor.

use std::{sync::Arc, thread};

use arrow::array::RecordBatch;
use lineate_node::{Error as NodeError, sql::Query};
use lineate_types::{Revision, limits};

use super::{
    engine::{Caller, Output},
    executors::{Executors, Process},
    reads::Reads,
    session::Session,
    tables::{self, Source, Table},
};
use crate::{
    Error, Result,
    protocol::{
        Call, Failure, Purpose, Receiver, Reply, ScanInfo, TableInfo, Task, ToExecutor, ToHost, required,
    },
};

/// Scans of one query. The optimizer can copy subqueries, so there are more than it has tables.
const SCANS: usize = 16 * limits::SQL_TABLES;

/// What an executor has opened for one query.
struct Exchange<'e> {
    executors: &'e Executors,
    process: &'e Process,
    session: &'e Arc<Session>,
    caller: &'e Caller,
    /// An executor opens each table once, so there are no more than the catalog and the statement have.
    tables: Vec<Box<dyn Table>>,
    scans: Vec<Arc<dyn Source>>,
}

/// How an executor has ended a query.
struct Ended {
    failure: Option<Failure>,
    is_idle: bool,
}

/// Lets an executor answer a query. Blocks.
///
/// # Errors
/// The query fails, its executor is killed or cannot be started, or the caller is gone.
pub(super) fn answer(
    executors: &Executors,
    session: &Arc<Session>,
    query: Query,
    purpose: Purpose,
    caller: &Caller,
) -> Result<()> {
    let free_bytes = session.served.node.data_dir().available_bytes().map_err(NodeError::from)?;
    let task = Task {
        purpose,
        statement: query.statement,
        schema: session.schema.clone(),
        present: session.present(),
        disk_bytes: limits::SQL_DISK_BYTES.min(free_bytes / 2),
        is_derived: session.derivation.is_some(),
        revision: session.derivation.as_ref().map_or(Revision::LATEST, |derivation| derivation.revision()),
    };
    let mut lease = executors.lease(caller.gone.clone())?;
    let (process, receiver) = lease.parts();
    let exchange = Exchange { executors, process, session, caller, tables: Vec::new(), scans: Vec::new() };
    let sent = process.sender.send(&ToExecutor::Task(task), query.parameters.as_ref());
    let Ended { failure, is_idle } = match sent.and_then(|()| exchange.serve(receiver)) {
        Err(Error::Disconnected) => return Err(process.why_it_ended()),
        other => other?,
    };
    if is_idle {
        lease.keep();
    }
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

impl Exchange<'_> {
    /// Returns when the query and all its reads have ended.
    fn serve(mut self, receiver: &mut Receiver) -> Result<Ended> {
        let (executors, process, session, caller) = (self.executors, self.process, self.session, self.caller);
        thread::scope(|scope| {
            let mut reads = Reads::new(scope, executors, process, &session.served, caller);
            loop {
                let (message, batch) = receiver.receive()?;
                match message {
                    ToHost::Call { number, call } => self.call(number, call, batch, &mut reads)?,
                    ToHost::More(number) => reads.more(number),
                    ToHost::Stop(number) => reads.stop(number),
                    ToHost::Scanned(rows) => session.scanned.add(rows),
                    ToHost::Parameters => caller.send(Output::Parameters(required(batch)?.schema()))?,
                    ToHost::Columns => caller.send(Output::Columns(required(batch)?.schema()))?,
                    ToHost::Rows => caller.send(Output::Rows(required(batch)?))?,
                    ToHost::Sources(sources) => {
                        required(session.derivation.as_ref())?.found().sources = sources
                    }
                    ToHost::Warnings(warnings) => required(session.derivation.as_ref())?.warn(warnings),
                    ToHost::PassedKeys(keys) => *required(session.derivation.as_ref())?.passed_keys() = keys,
                    ToHost::Origins(origins) => *required(session.derivation.as_ref())?.origins() = origins,
                    ToHost::Inputs(tables) => {
                        session.inputs().extend(tables.into_iter().filter_map(|(table, columns)| {
                            Some(lineate_node::sql::QueryInput {
                                columns,
                                ..self.tables.get(table)?.input()?
                            })
                        }))
                    }
                    ToHost::Ended { failure, is_idle } => return Ok(Ended { failure, is_idle }),
                }
            }
        })
    }

    fn call(
        &mut self,
        number: u64,
        call: Call,
        batch: Option<RecordBatch>,
        reads: &mut Reads<'_, '_>,
    ) -> Result<()> {
        let (reply, batch) = match self.reply(number, call, batch, reads) {
            Ok(Some(reply)) => reply,
            Ok(None) => return Ok(()),
            Err(error) => (Reply::Failed(error.into()), None),
        };
        self.process.sender.send(&ToExecutor::Reply { call: number, reply }, batch.as_ref())
    }

    /// `None` if another thread replies.
    fn reply(
        &mut self,
        number: u64,
        call: Call,
        batch: Option<RecordBatch>,
        reads: &mut Reads<'_, '_>,
    ) -> Result<Option<(Reply, Option<RecordBatch>)>> {
        Ok(Some(match call {
            Call::Schemas => (Reply::Names(tables::schema_names(self.session)), None),
            Call::Tables(schema) => (Reply::Names(tables::table_names(self.session, &schema)), None),
            Call::Open(wanted) => {
                let table = tables::open(self.session, &wanted, batch.map(|labels| labels.schema()))?;
                let info =
                    TableInfo { number: self.tables.len(), kind: table.kind(), averages: table.averages() };
                let columns = RecordBatch::new_empty(table.schema());
                self.tables.push(table);
                (Reply::Table(info), Some(columns))
            }
            Call::Plan(_) if self.scans.len() >= SCANS => {
                return Err(Error::Invalid(format!("the query reads tables in more than {SCANS} places")));
            }
            Call::Plan(request) => {
                let (source, size) =
                    tables::scan(self.session, required(self.tables.get(request.table))?.as_ref(), request)?;
                let (shown, counts_reads) = (source.to_string(), source.reads().is_some());
                let info = ScanInfo { number: self.scans.len(), shown, size, counts_reads };
                self.scans.push(source);
                (Reply::Scan(info), None)
            }
            Call::Segments(scan) => match required(self.scans.get(scan))?.segments()? {
                Some((stored, segments)) => (Reply::Segments(segments), Some(RecordBatch::new_empty(stored))),
                None => (Reply::Segments(Default::default()), None),
            },
            Call::Read(part) => {
                reads.begin(number, required(self.scans.get(part.scan))?.clone(), part, batch)?;
                return Ok(None);
            }
            Call::Repair(blob) => {
                self.session.served.run(move |node| node.files().repair_if_damaged(&blob))??;
                (Reply::Repaired, None)
            }
            Call::Memory(bytes) => (Reply::Memory(self.executors.grant(self.process, bytes)), None),
        }))
    }
}
