//! Replays messages, rows and files that have their own event times.

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_node::{
    Error, Node, Result,
    api::{Content, Envelope, Messages, OnProgress, Progress},
    sources::{
        SourceFile,
        write::{CopyGuard, Receiver, ReplayLoad},
    },
};
use lineate_replica::{Cancellation, ErasedKeys};
use lineate_state::{
    LoadId,
    catalog::sources::{Changes, Known, Origin},
    command::WithdrawalKind,
};
use lineate_types::{
    Action, ErrorKind, EventIdentity, HasKind, Phrase, Principal, Problem, Requester, TimestampUs,
    ViewDefinition, phrase,
};
use parking_lot::Mutex;
use tokio::{sync::mpsc, task::spawn_blocking};

use super::{
    ReplayOptions, ReplayedRows,
    candidates::with_required_fields,
    debezium_order::DebeziumOrder,
    decisions::ReplayRules,
    partitions::ReplayDirectory,
    plan::ReplayPlan,
    present_states::has_times_of_reading,
    reading::{ReadMessages, RowFilter, RowOrigin},
};
use crate::{
    commit::{SourceWriter, spool::Spool},
    messages::{ChangeKind, Converter},
};

/// The most versions that read a source in different ways.
const VERSIONS: usize = 64;
/// The most rows that one message of a topic of changes becomes.
const ROWS_OF_MESSAGE: u64 = 2;

/// A replay that takes what a source has. The source goes on meanwhile.
pub(crate) struct HistoryReplay<'a> {
    writer: SourceWriter<'a>,
    /// One for each of [`ReadMessages::versions`]. They only convert.
    versions: Vec<SourceWriter<'a>>,
    /// One for each of those, if the source is a topic of Debezium.
    orders: Vec<Arc<Mutex<DebeziumOrder>>>,
    work: ReplayWork,
    began: TimestampUs,
    /// The number of messages so far.
    count: u64,
}

/// What compares and commits. It can outlive its request.
struct ReplayWork {
    node: Node,
    newest: ViewDefinition,
    origin: String,
    options: ReplayOptions,
    read: Arc<Mutex<ReadMessages>>,
    erased: ErasedKeys,
    last_fill: Option<LoadId>,
    /// Whether some rows of its history had the times at which they were read.
    had_times_of_reading: bool,
    /// Whether the source has only the last version of each row.
    has_only_present: bool,
    has_filter: bool,
    /// The messages that are rejected, once all are read.
    rejected: u64,
    has_caught_up: bool,
}

impl<'a> HistoryReplay<'a> {
    /// # Errors
    /// Rows are being erased, or the view has too many versions.
    pub(crate) async fn new(writer: SourceWriter<'a>, options: ReplayOptions) -> Result<Self> {
        let node = writer.node;
        let erased = node.replica().erased_keys().await?;
        let began = node.time().now();
        let newest = writer.targets.newest.clone();
        let source = &writer.stored.source;
        let (views, mut defined): (Vec<ViewDefinition>, Vec<i64>) =
            distinct_versions(node, &newest)?.into_iter().unzip();
        let is_read_whole =
            matches!(source.origin, Origin::Delta { .. } | Origin::Table { cursor: None, .. });
        let filter = RowFilter {
            rules: node.replica().rules_of(&newest)?,
            erased: erased.of_view(node.replica(), &newest),
            since: if is_read_whole { options.since.map_or(i64::MIN, |since| since.0) } else { i64::MIN },
        };
        let rules = ReplayRules {
            began: began.0,
            compares: source.mirrors_or_compares(),
            has_delay: newest.known_after().is_some(),
            // In a topic of changes, a message outside `where` is a deletion.
            removes_excluded: matches!(source.origin, Origin::Topic { .. })
                && source.filter.is_some()
                && source.changes.is_none(),
        };
        let mut versions =
            views.iter().map(|view| converting_for(&writer, view.clone())).collect::<Result<Vec<_>>>()?;
        if rules.removes_excluded {
            let mut unfiltered = writer.clone();
            unfiltered.stored.source.filter = None;
            for view in &views {
                versions.push(converting_for(&unfiltered, view.clone())?);
            }
            defined.extend_from_within(..);
        }
        let (path, reserve) = node.writes().uploads().directory_for_replays();
        let directory = ReplayDirectory { path, reserve };
        let read = ReadMessages::new(directory, newest.clone(), &defined, rules, filter)?;
        let last_fill = node.meta().read().last_fill(newest.history);
        let work = ReplayWork {
            node: node.clone(),
            origin: format!("replay of {source}"),
            options,
            read: Arc::new(Mutex::new(read)),
            erased,
            last_fill,
            had_times_of_reading: views
                .iter()
                .any(|view| view.history == newest.history && has_times_of_reading(source, view)),
            newest,
            has_only_present: rules.compares
                || matches!(source.origin, Origin::Table { .. } | Origin::Delta { .. }),
            has_filter: source.filter.is_some(),
            rejected: 0,
            has_caught_up: false,
        };
        let is_debezium = source.changes == Some(Changes::Debezium);
        let orders = versions.iter().filter(|_| is_debezium).map(|_| Arc::default()).collect();
        Ok(Self { writer, versions, orders, work, began, count: 0 })
    }

    /// The versions whose columns must be read.
    pub(crate) fn views(&self) -> Vec<&ViewDefinition> {
        self.versions.iter().map(|version| &version.targets.newest).collect()
    }

    /// Adds a batch of a topic, or rows of a table.
    ///
    /// # Errors
    /// The view has changed, rows were erased, or the disk is full.
    pub(crate) async fn add_messages(&mut self, mut all: Vec<Messages>) -> Result<()> {
        self.work.check_current().await?;
        if !matches!(self.writer.stored.source.origin, Origin::Topic { .. }) {
            let targets = self.writer.targets.clone();
            let select = move |messages: Messages| {
                targets.converter.select_rows(messages).map(|(selected, _)| selected)
            };
            all = spawn_blocking(move || all.into_iter().map(select).collect::<Result<Vec<_>>>()).await??;
        }
        let all = Arc::new(all);
        for index in 0..self.versions.len() {
            self.convert(index, all.clone(), self.count).await?;
        }
        self.count += all.iter().map(|messages| messages.envelopes.len() as u64).sum::<u64>();
        Ok(())
    }

    /// Adds the rows of a file.
    ///
    /// # Errors
    /// Those of [`Self::add_messages`], or it does not fit the newest version.
    pub(crate) async fn add_file(&mut self, mut file: SourceFile, modified: TimestampUs) -> Result<()> {
        self.work.check_current().await?;
        let source = &self.writer.stored.source;
        let known = if source.known == Known::Source { modified.min(self.began) } else { self.began };
        file.known = Some(known);
        let mut count = 0;
        for index in 0..self.versions.len() {
            let outcome = if source.changes == Some(Changes::Mirror) {
                self.read_mirrored_file(index, &file, known).await
            } else {
                self.read_file(index, &file).await
            };
            match outcome {
                Ok(rows) => count = rows.max(count),
                // An earlier version cannot have loaded a file that does not fit it.
                Err(error) if index > 0 && SourceWriter::is_about_content(&error) => {}
                Err(error) if SourceWriter::is_about_content(&error) => {
                    return Err(Problem::invalid(phrase!(
                        "nothing was replayed: {why}; correct the view, move the file away, or name a later time with {since}";
                        why = error.phrase(),
                        since = Action::option_since()
                    )).into());
                }
                Err(error) => return Err(error),
            }
        }
        self.count += count;
        Ok(())
    }

    /// Compares what was added with the view, and commits the differences if the options allow it. `has_caught_up` says that the source
    /// has committed or rejected all of it by now.
    ///
    /// # Errors
    /// Rows could count twice, the view keeps changing, the disk is full, or this node does not lead. Then nothing is committed.
    pub(crate) async fn finish(
        self,
        principal: &Principal,
        has_caught_up: bool,
        progress: OnProgress,
    ) -> Result<ReplayedRows> {
        let node = self.writer.node;
        let rejected = self.writer.count_rejected().await?;
        let work = ReplayWork { rejected, has_caught_up, ..self.work };
        let principal = principal.clone();
        let mut guard = node.writes().copy_guard(&principal, &work.newest);
        let replaying = |cancellation: Cancellation| async move {
            // The guard bounds the attempts.
            loop {
                let outcome = work.attempt(&principal, &mut guard, &progress, &cancellation).await;
                if let Some(counts) = guard.settle(outcome)? {
                    return Ok::<_, Error>(counts);
                }
            }
        };
        node.tasks().work(replaying).await
    }

    /// Converts messages for the version at an index. `first` is the number of the messages before them.
    async fn convert(&self, index: usize, all: Arc<Vec<Messages>>, first: u64) -> Result<()> {
        let targets = self.versions[index].targets.clone();
        let erased = self.work.erased.of_view(self.writer.node.replica(), &self.work.newest);
        let source = &self.writer.stored.source;
        let is_mirror = source.changes == Some(Changes::Mirror);
        let has_cursor = matches!(source.origin, Origin::Table { cursor: Some(_), .. });
        let read = self.work.read.clone();
        let began = self.began;
        let debezium_order = self.orders.get(index).cloned();
        let converting = spawn_blocking(move || -> Result<()> {
            let obeys_filter = index < read.lock().selecting_versions();
            let mut converted = if obeys_filter {
                targets.converter.convert(&all, &erased, began)?
            } else {
                let (candidates, positions) = with_required_fields(&all, &targets.newest);
                let mut converted = targets.converter.convert(&candidates, &erased, began)?;
                for position in &mut converted.positions {
                    *position = positions[*position];
                }
                converted
            };
            if let Some(order) = debezium_order {
                order.lock().apply(&mut converted, &targets.newest, began)?;
            }
            let envelopes: Vec<&Envelope> = all.iter().flat_map(|messages| &messages.envelopes).collect();

            // A batch can be grouped by schema, so messages are numbered by their offsets.
            let mut order: Vec<usize> = (0..envelopes.len()).collect();
            order.sort_by_key(|position| envelopes[*position].offset);
            let mut numbers = vec![0_u64; envelopes.len()];
            for (number, position) in (first..).zip(order) {
                numbers[position] = number * ROWS_OF_MESSAGE;
            }
            let positions = &converted.positions;
            let mut origins: Vec<RowOrigin> = Vec::with_capacity(positions.len());
            for (row, &position) in positions.iter().enumerate() {
                // A deletion can precede the row of a message in some versions, and not in others.
                let is_last = positions.get(row + 1) != Some(&position);
                let repeats_from = if has_cursor {
                    envelopes[position].time.map(|time| time.0)
                } else {
                    is_mirror.then_some(0)
                };
                origins.push((numbers[position] + u64::from(is_last), repeats_from));
            }
            let rows = converted.rows.first().filter(|rows| rows.num_rows() == origins.len());
            let rows =
                rows.ok_or_else(|| Error::Internal("replayed rows do not match their messages".into()))?;
            let mut read = read.lock();
            if index == 0 {
                read.unfit += converted.rejected.len() as u64;
                read.has_dependent_changes |= converted.changes.iter().any(|change| {
                    change.kind.deletes() || change.kind == ChangeKind::Update || change.may_have_moved
                });
            }
            read.add(index, &targets.newest, rows, &origins)
        });
        converting.await?
    }

    /// Reads a file for the version at an index, and returns the number of its rows.
    async fn read_file(&self, index: usize, file: &SourceFile) -> Result<u64> {
        let targets = self.versions[index].targets.clone();
        let read = self.work.read.clone();
        let first = self.count;
        let (sender, mut batches) = mpsc::channel::<RecordBatch>(1);
        let adding = spawn_blocking(move || -> Result<u64> {
            let mut next = first;
            while let Some(rows) = batches.blocking_recv() {
                let origins: Vec<RowOrigin> =
                    (next..).take(rows.num_rows()).map(|number| (number * ROWS_OF_MESSAGE, None)).collect();
                read.lock().add(index, &targets.newest, &rows, &origins)?;
                next += rows.num_rows() as u64;
            }
            Ok(next - first)
        });
        let sent =
            file.send_rows(self.writer.node.replica(), &self.versions[index].targets.newest, sender).await;
        let count = adding.await??;
        sent.map(|()| count)
    }

    /// The same for a file whose rows are messages with this time.
    async fn read_mirrored_file(&self, index: usize, file: &SourceFile, time: TimestampUs) -> Result<u64> {
        let mut reader = self.versions[index].open_file(file).await?;
        let mut count = 0;
        loop {
            let rows;
            (rows, reader) = spawn_blocking(move || (reader.next_rows(), reader)).await?;
            let Some(rows) = rows? else { return Ok(count) };
            let length = rows.num_rows();
            let envelopes = vec![Envelope { time: Some(time), ..Envelope::default() }; length];
            let messages = Messages { envelopes, content: Content::Arrow(rows) };
            self.convert(index, Arc::new(vec![messages]), self.count + count).await?;
            count += length as u64;
        }
    }
}

impl ReplayWork {
    async fn attempt(
        &self,
        principal: &Principal,
        guard: &mut CopyGuard,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<ReplayedRows> {
        progress(Progress { phase: "comparing with the view", ..Progress::default() });
        let up_to = self.node.reads().snapshot(None, &[self.newest.history]).await?.at();
        self.check_current().await?;
        let replica = self.node.replica().clone();
        let read = self.read.clone();
        let stop = cancellation.clone();
        let has_dependent_changes = self.read.lock().has_dependent_changes;
        let may_add = self.has_caught_up && !has_dependent_changes;
        let plan = spawn_blocking(move || ReplayPlan::new(&replica, &mut read.lock(), up_to, may_add, &stop))
            .await??;
        self.check_additions(&plan)?;
        let rewritten_from = plan.rewritten_from;
        // Earlier conditions are not stored, so any kept row can be one that `where` leaves out now.
        let may_be_outdated = self.has_only_present && (plan.counts.replaced > 0 || self.has_filter);
        let counts = ReplayedRows {
            rewrites: rewritten_from.is_some(),
            outdated: if may_be_outdated { plan.kept_values } else { 0 },
            rejected: self.rejected,
            ..plan.counts.clone()
        };
        if has_dependent_changes && (counts.rewrites || counts.added + counts.returned > 0) {
            return Err(refusal(phrase!(
                "the updates and deletions of its topic depend on the rows before them, so only the features of present rows can be \
                 replayed; if the version has started empty, run {fill} first; otherwise define a new view with this source";
                fill = Action::command_fill()
            )));
        }
        if !counts.is_to_commit(self.options) {
            return Ok(counts);
        }

        let view = ViewDefinition { files: None, ..self.newest.for_copies() };
        let file = self.spool(plan, &view, cancellation).await?;
        self.check_current().await?;
        let erased = self.erased.clone();
        let rewritten = rewritten_from.map(|first| (first, up_to));
        let load = ReplayLoad {
            view,
            file,
            up_to,
            rewritten,
            withdrawal_kind: WithdrawalKind::Replay,
            erased,
            requester: Requester::from(principal),
        };
        let load = load
            .run(self.node.replica(), self.node.writes().notices(), guard, progress, cancellation)
            .await?;
        Ok(ReplayedRows { load: Some(load), ..counts })
    }

    async fn spool(
        &self,
        plan: ReplayPlan,
        view: &ViewDefinition,
        cancellation: &Cancellation,
    ) -> Result<SourceFile> {
        let read = self.read.clone();
        let (sender, mut batches) = mpsc::channel::<RecordBatch>(1);
        let writing = spawn_blocking(move || {
            plan.write(&mut read.lock(), &mut |rows| sender.blocking_send(rows).map_err(|_| Error::Cancelled))
        });
        let mut spool = Spool::new(&self.node, view)?;
        while let Some(rows) = batches.recv().await {
            cancellation.check()?;
            spool.add(&rows).await?;
        }
        writing.await??;
        spool
            .finish(self.origin.clone())
            .await?
            .ok_or_else(|| refusal("it would only remove rows; withdraw them instead"))
    }

    /// Refuses new rows that the view can have, or get, in another way.
    fn check_additions(&self, plan: &ReplayPlan) -> Result<()> {
        let name = &self.newest.name;
        if plan.never_stored == 0 {
            return Ok(());
        }
        let counts_every_row = self.newest.identity == Some(EventIdentity::Row);
        if self.rejected > plan.counts.unfit || (self.rejected > 0 && counts_every_row) {
            return Err(refusal(phrase!(
                "some of its new rows may be in `{name}_rejected`; run {retry} first, and discard what stays there";
                retry = Action::retry_source(name)
            )));
        }
        if self.had_times_of_reading && plan.counts.kept > 0 {
            return Err(refusal(
                "the earlier rows have the times at which they were read, so they cannot be found in the table; withdraw their loads first",
            ));
        }
        Ok(())
    }

    async fn check_current(&self) -> Result<()> {
        self.node.replica().commands.check_space()?;
        let erased = self.node.replica().erased_keys().await?;
        if erased.erasures().begun() != self.erased.erasures().begun()
            || erased.erasures().unfinished().next().is_some()
        {
            return Err(refusal("rows are being erased; repeat it when that is done"));
        }
        let meta = self.node.meta().read();
        let newest =
            meta.catalog().view_versions(&self.newest.project, &self.newest.name).pop().map(|view| view.id);
        if newest != Some(self.newest.id) || meta.last_fill(self.newest.history) != self.last_fill {
            return Err(refusal("the view was changed, filled or replayed meanwhile; repeat it"));
        }
        Ok(())
    }
}

/// The versions that read a source in different ways, the newest first, each with the time of day since which it does.
fn distinct_versions(node: &Node, newest: &ViewDefinition) -> Result<Vec<(ViewDefinition, i64)>> {
    let clock = node.replica().commands.clock_corrections();
    let meta = node.meta().read();
    let mut distinct: Vec<(ViewDefinition, i64)> = Vec::new();
    for view in meta.catalog().view_versions(&newest.project, &newest.name).into_iter().rev() {
        let entry = meta.view_record(view.id).and_then(|record| meta.ledger().entry(&record));
        let defined = entry.map_or(i64::MIN, |entry| clock.time_of(entry.commit_time).0);
        let view = if view.id == newest.id { newest } else { view };
        let ViewDefinition { id, version, ttl, retention, revision, .. } = *view;
        if let Some((later, since)) = distinct.last_mut()
            && *view == (ViewDefinition { id, version, ttl, retention, revision, ..later.clone() })
        {
            *since = defined;
        } else if view.keys == newest.keys && view.computation.is_none() {
            distinct.push((view.clone(), defined));
        }
    }
    if !(1..=VERSIONS).contains(&distinct.len()) {
        return Err(refusal(format!(
            "the view has more than {VERSIONS} different versions; define a new one with this source"
        )));
    }
    Ok(distinct)
}

/// A writer that converts for one version alone, and without rules. Today's rules do not say what an earlier version has stored.
fn converting_for<'a>(writer: &SourceWriter<'a>, view: ViewDefinition) -> Result<SourceWriter<'a>> {
    let mut targets = writer.current_targets()?;
    // Rules are found by the name of their view.
    let without_rules = ViewDefinition { name: targets.rejected.name.clone(), ..view.clone() };
    targets.receivers = vec![Receiver { view: without_rules, earlier: None, second_keys: Vec::new() }];
    targets.converter = Converter::new(writer.node.replica(), &targets.receivers, &writer.stored.source)?;
    targets.newest = view;
    Ok(SourceWriter { targets: Arc::new(targets), ..writer.clone() })
}

fn refusal(why: impl Into<Phrase>) -> Error {
    Problem::new(ErrorKind::Conflict, phrase!("nothing was replayed, because {why}"; why = why)).into()
}
