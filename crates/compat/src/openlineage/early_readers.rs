//! Runs that read a dataset before it was known who wrote it: the writer used another name, and its event or the symlink came later.
//!
//! Such a run has a version without an origin as its input, and records never change. So an inferred link says that it also used the
//! version that it named, or else the newest one that was written when it began.

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    graph::{Direction, Node},
    record::{Certainty, Role},
};
use lineate_node::api::{ForeignMetadata, ForeignName, Imported, LinkRequest};
use lineate_service::{App, Result, blocking, lineage::readers};
use lineate_types::{Hash, NodeRef, RunRef, TimestampUs};

use super::{
    progress::Progress,
    record::{Recorder, start_name},
};
use crate::datasets::{
    self, DatasetId,
    aliases::{self, Aliases},
};

/// Only this many of the newest versions of a dataset, and of its newest readers, are looked at.
const NEWEST: usize = 256;

/// A run that has a version without an origin as its input.
struct Reader {
    run: Node,
    uuid: [u8; 16],
    /// The event with that input.
    event: Hash,
    progress: Progress,
}

/// A version that a run wrote.
struct Written {
    id: Hash,
    time: Option<TimestampUs>,
    run: Node,
}

impl Recorder<'_> {
    /// Links the early readers of a dataset that has several names, unless that was done before. With `since`, only those from then on.
    pub(super) async fn link_early_readers(
        &self,
        (namespace, name): &DatasetId,
        since: Option<TimestampUs>,
    ) -> Result<()> {
        let aliases = aliases::of(&self.reading, namespace, name).await?;
        if aliases.is_plain() {
            return Ok(());
        }
        let versions = datasets::versions_of(&self.reading, &aliases).await?;
        let writing = self.app.for_writing()?;
        let (readers, written) = blocking(move || find(&writing, versions, since)).await?;
        for reader in &readers {
            let Some(version) = self.version_read_by(reader, &aliases, &written).await? else { continue };
            let ends = [reader.run.id, version].map(|id| id.to_string());
            let link = LinkRequest {
                from: NodeRef::Id(reader.event),
                role: Role::Used,
                to: NodeRef::Id(version),
                columns: BTreeSet::new(),
                certainty: Certainty::Inferred,
                foreign: ForeignMetadata::default(),
            };
            let once = ForeignName::new("read through symlink", ends.iter().map(String::as_str));
            self.import(once, Vec::new(), Imported::Link(link)).await?;
        }
        Ok(())
    }

    /// The version that a run has read, unless it has it as an input already. `written` has the newest one first.
    async fn version_read_by(
        &self,
        reader: &Reader,
        aliases: &Aliases,
        written: &[Written],
    ) -> Result<Option<Hash>> {
        let mut events = self.app.records().imported(&start_name(&RunRef::Uuid(reader.uuid))).await?;
        events.push(reader.event);
        let Some(place) = self.app.records().entry(&reader.event).map(|entry| entry.seq) else {
            return Ok(None);
        };
        let (mut is_read, mut version) = (false, None);
        self.visit(&events, |event| {
            if let Some(input) = event.inputs().iter().find(|input| aliases.had(&input.id(), place)) {
                (is_read, version) = (true, input.version().or(version.take()));
            }
        })
        .await?;
        if !is_read {
            return Ok(None);
        }
        let possible = BTreeSet::from_iter(datasets::imported(self.app, aliases, version.as_deref()).await?);
        let Progress { earliest, read, .. } = &reader.progress;
        for Written { id, time, run } in written.iter().filter(|written| possible.contains(&written.id)) {
            let is_meant =
                version.is_some() || time.zip(*earliest).is_some_and(|(written, began)| written <= began);
            if is_meant && may_be_linked(self.app, &reader.run, run) && !self.is_abandoned(*id).await? {
                return Ok(Some(*id).filter(|id| !read.contains(id)));
            }
        }
        Ok(None)
    }
}

/// Whether a link may lead from one run to what another one wrote. The sender of a run can trace it, and may not be allowed to read the
/// project of another sender.
fn may_be_linked(app: &App, reader: &Node, writer: &Node) -> bool {
    let sender = |run: &Node| app.records().neighbour(run.id, Direction::Up, Role::WasAssociatedWith);
    let is_same_sender = || sender(reader).is_some_and(|agent| sender(writer) == Some(agent));
    reader.id != writer.id && (reader.project == writer.project || is_same_sender())
}

/// Returns the early readers in the projects of `writing`, and the written versions, newest first. It reads from disk.
fn find(
    writing: &App,
    mut versions: Vec<Hash>,
    since: Option<TimestampUs>,
) -> Result<(Vec<Reader>, Vec<Written>)> {
    let records = writing.records();
    // Those that were only read are at the start.
    if versions.len() > 2 * NEWEST {
        versions.drain(NEWEST..versions.len() - NEWEST);
    }
    let (mut events, mut runs) = (Vec::new(), Vec::new());
    for version in versions.into_iter().collect::<BTreeSet<Hash>>() {
        match records.writer(version) {
            Some(run) => runs.push((version, run)),
            None => events.extend(readers::newest(writing, version, NEWEST)),
        }
    }
    let place = |id: &Hash| std::cmp::Reverse(records.entry(id).map(|entry| entry.seq));
    events.sort_by_cached_key(place);
    events.dedup();
    let mut readers = Vec::new();
    for event in events.into_iter().take(if runs.is_empty() { 0 } else { NEWEST }) {
        let Some(run) = records.run_of(event).filter(|run| writing.may_see(run)) else { continue };
        if since.is_some() && time_of(writing, event)? < since {
            continue;
        }
        if let Some(Record::Run(record)) = records.record(&run.id)? {
            let progress = Progress::read(writing, run.id)?;
            readers.push(Reader { run, uuid: record.run, event, progress });
        }
    }
    let mut written = Vec::new();
    if !readers.is_empty() {
        for (id, run) in runs {
            written.push(Written { id, time: time_of(writing, id)?, run });
        }
        written.sort_by_cached_key(|version| (std::cmp::Reverse(version.time), place(&version.id)));
    }
    Ok((readers, written))
}

fn time_of(app: &App, id: Hash) -> Result<Option<TimestampUs>> {
    let record = app.records().record(&id)?;
    Ok(record.as_ref().and_then(Record::foreign).and_then(|foreign| foreign.claimed_time))
}
