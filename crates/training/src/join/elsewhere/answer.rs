//! Runs a task for another node, which makes a training set.

use std::sync::Arc;

use lineate_node::{
    HistoryReads, Node, Result as NodeResult, ViewPlan,
    api::OnProgress,
    peers::{MatchTask, MatchedRows},
};
use lineate_segment::{
    ipc::encode_ipc,
    matcher::{Spine, SpineKeys, SpineTimes, Visibility},
};
use lineate_state::meta::CONTRACT_VERSION;
use lineate_types::{Hash, Hasher, TimestampUs, limits};

use crate::{
    Error, Result,
    join::{
        answers::gather_distinct,
        matches::{RunMatches, match_range, visibility},
    },
    worker::Worker,
};

/// Bytes of rows that are sent at a time, roughly.
const SENT_BYTES: usize = 4 * 1024 * 1024;

/// Matches labels of another node with the rows of a view, and sends it the rows that answer them. If this node still has the output of
/// an equal task, it sends that.
///
/// # Errors
/// This node cannot answer as the other one would, a segment is missing or damaged, or `send` failed.
pub async fn match_labels(
    node: &Node,
    task: MatchTask,
    send: impl FnMut(MatchedRows) -> NodeResult<()> + Send + 'static,
) -> Result<()> {
    node.cluster().working_level().check()?;
    let matcher = node.clone();
    let matching = |cancellation| async move {
        let snapshot = matcher.reads().snapshot_of_other_node(task.snapshot, task.applied_index).await?;
        let plan = matcher.definitions().service_plan(Some(&task.project), &task.service)?;
        let corrections = matcher.time().clock_corrections();
        if (CONTRACT_VERSION, corrections.len() as u64) != (task.contract_version, task.clock_corrections) {
            return Err(Error::Invalid("this node would match the labels by other rules".to_owned()));
        }
        let progress: OnProgress = Arc::new(|_| ());
        let MatchTask { mode, is_verification, .. } = task;
        let worker = Worker {
            node: matcher,
            plan,
            snapshot,
            mode,
            corrections,
            is_verification,
            progress,
            cancellation,
        };
        tokio::task::spawn_blocking(move || reuse_or_run(&worker, &task, send)).await?
    };
    node.tasks().work(matching).await
}

fn reuse_or_run(
    worker: &Worker,
    task: &MatchTask,
    mut send: impl FnMut(MatchedRows) -> NodeResult<()>,
) -> Result<()> {
    let plan = worker.plan.views.iter().find(|plan| plan.alias == task.view);
    let plan = plan.ok_or_else(|| {
        Error::Invalid(format!("service `{}` does not use a view as `{}`", task.service, task.view))
    })?;
    let Some(kept) = worker.node.cluster().kept_outputs().filter(|_| !worker.is_verification) else {
        return run(worker, plan, task, send);
    };
    // Before any segment is looked at, so that an erasure in between is noticed.
    let erased_at = worker.node.meta().read().erased_at();
    let name = output_name(worker, plan, task)?;
    if let Some(output) = kept.reuse(&name) {
        return Ok(output.iter().cloned().try_for_each(send)?);
    }
    let (mut output, mut bytes) = (Vec::new(), 0);
    run(worker, plan, task, |part| {
        bytes += part.memory_bytes();
        if bytes <= limits::KEPT_OUTPUT_BYTES {
            output.push(part.clone());
        }
        send(part)
    })?;
    if bytes <= limits::KEPT_OUTPUT_BYTES {
        kept.keep(name, output, erased_at);
    }
    Ok(())
}

/// Hashes everything that determines the output of a task: the rules, the features, the segments and the labels. Segments are named by
/// their content, so the name changes if rows are erased or removed.
fn output_name(worker: &Worker, plan: &ViewPlan, task: &MatchTask) -> Result<Hash> {
    let latest = task.times.iter().copied().max().unwrap_or(TimestampUs::MAX);
    let segments = worker.snapshot.segments(plan.view.read_history(), task.range, latest)?;
    let segments: Vec<_> = segments.iter().map(|info| (info.segment, info.commit_times())).collect();
    // All snapshots after the last commit see the same rows. So a request that is retried later has the same names.
    let last_commit = segments.iter().filter_map(|(_, commits)| commits.map(|commits| commits.max)).max();
    let snapshot = last_commit.unwrap_or(TimestampUs(0)).min(task.snapshot);
    let visible = Visibility { snapshot, ..visibility(worker, plan) };
    let features: Vec<_> =
        plan.features.fields().iter().map(|field| (field.name(), field.data_type())).collect();

    let mut hasher = Hasher::new();
    // Names never leave the process, so this text need not be stable.
    let aggregates = plan.view.aggregates().map(|_| plan.view.id);
    let inputs = (task.range, visible, features, aggregates, segments, task.keys.len());
    hasher.update(format!("{inputs:?}").as_bytes());
    let mut labels = Vec::new();
    for (key, count) in &task.keys {
        labels.extend((key.len() as u64).to_le_bytes());
        labels.extend_from_slice(key);
        labels.extend(count.to_le_bytes());
    }
    labels.extend(task.times.iter().flat_map(|time| time.0.to_le_bytes()));
    Ok(Hash::finish(hasher.update(&labels)))
}

fn run(
    worker: &Worker,
    plan: &ViewPlan,
    task: &MatchTask,
    mut send: impl FnMut(MatchedRows) -> NodeResult<()>,
) -> Result<()> {
    let (sorted, visible, reads) = (sort(task)?, visibility(worker, plan), HistoryReads::default());
    let (matches, found) = match_range(&worker.snapshot, plan, &visible, &sorted, task.range, &reads)?;
    send(MatchedRows { filled: found.filled, expired: found.expired, ..MatchedRows::default() })?;
    for RunMatches { run, rows, labels } in matches {
        let mut labels = labels.into_iter();
        gather_distinct(&run, &rows, &plan.features, SENT_BYTES, &mut |rows, features| {
            worker.cancellation.check()?;
            let labels = labels.by_ref().take(rows.len()).collect();
            let features = encode_ipc(&features)?;
            Ok(send(MatchedRows { labels, rows, features, ..MatchedRows::default() })?)
        })?;
    }
    Ok(())
}

/// Sorts the labels of a task, which are numbered in their order.
fn sort(task: &MatchTask) -> Result<Spine> {
    let numbers = task.keys.iter().map(|(_, labels)| u64::from(*labels));
    if numbers.sum::<u64>() != task.times.len() as u64 {
        return Err(Error::Invalid("the keys have another number of labels than there are times".to_owned()));
    }
    let mut keys = SpineKeys::default();
    for (key, labels) in &task.keys {
        (0..*labels).try_for_each(|_| keys.push_key(Some(key.as_ref())))?;
    }
    Ok(Spine::of(&[&keys], &SpineTimes::new(&task.times)?)?)
}
