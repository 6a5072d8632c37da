//! Applies the steps of sources: rows, rejected messages and the position, all or nothing.

use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, ViewId};

use super::{Answer, Parts, PreparedWrite, apply_once, link_write, load_all, prepare};
use crate::{
    Error, Position, Result,
    command::{Command, Reply, SourceStep, ViewPosition},
};

/// The write of a source, whose rows were prepared before it is applied.
#[derive(Debug, Clone)]
pub struct PreparedStep {
    /// The view version.
    pub view: ViewId,
    /// The step.
    pub step: SourceStep,
    /// Its rows.
    pub write: PreparedWrite,
}

/// Applies a step whose command was made of these rows. Like [`apply`](super::apply), it adds to `batch`.
///
/// # Errors
/// The state is damaged. The replica must stop.
pub fn apply_step(
    parts: &mut impl Parts,
    at: Position,
    prepared: &PreparedStep,
    batch: &mut KvBatch,
) -> Result<Answer> {
    let PreparedStep { view, step, write } = prepared;
    apply_once(parts, at, write.agent, write.position, |parts| {
        // In the order in which other nodes find the errors.
        if !write.parts.is_empty() {
            parts.rows().erasures().check_begun(write.erasures)?;
        }
        let source = parts.meta().check_source_step(*view, step, !write.parts.is_empty())?;
        let reply = write_rows(parts, at, write, step, batch)?;
        parts.meta().store_source_step(&source, step, batch);
        Ok(reply)
    })
}

/// Applies a step from the log. The caller has checked that its sender knew all erasures.
pub(super) fn execute(
    parts: &mut impl Parts,
    at: Position,
    agent: Hash,
    (view, step): (ViewId, &SourceStep),
    command: Command,
    batch: &mut KvBatch,
) -> Result<Reply> {
    let has_rows = !matches!(&command, Command::WriteAll(writes) if writes.is_empty());
    let source = parts.meta().check_source_step(view, step, has_rows)?;
    let position = || ViewPosition::Source(step.clone());
    // The rows come first, so that a view has the rows of its position.
    let reply = match (command, step.gap) {
        (_, Some(note)) if !has_rows => {
            parts.meta().record_gap(at, agent, view, note, batch).map(|()| Reply::Done)?
        }
        (Command::WriteAll(writes), None) => {
            let prepared = writes.iter().map(|write| prepare(parts, write)).collect::<Result<_>>()?;
            let erasures = parts.rows().erasures().begun();
            write_rows(
                parts,
                at,
                &PreparedWrite { agent, position: None, erasures, parts: prepared },
                step,
                batch,
            )?
        }
        (Command::Load(load), None) => load_all(parts, at, agent, vec![load], Some(&position()), batch)?,
        (Command::LoadAll(loads), None) => load_all(parts, at, agent, loads, Some(&position()), batch)?,
        _ => {
            return Err(Error::Invalid(
                "a step of a source writes rows, loads files or accepts a gap".into(),
            ));
        }
    };
    parts.meta().store_source_step(&source, step, batch);
    Ok(reply)
}

fn write_rows(
    parts: &mut impl Parts,
    at: Position,
    write: &PreparedWrite,
    step: &SourceStep,
    batch: &mut KvBatch,
) -> Result<Reply> {
    match write.parts.is_empty() {
        true => Ok(Reply::Written { commit_time: at.commit_time, rows: 0 }),
        false => link_write(parts, at, write, step.streamed.as_ref(), batch),
    }
}
