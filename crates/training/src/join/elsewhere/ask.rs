//! Builds the tasks of other nodes, and checks their outputs.

use std::collections::BTreeMap;

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use bytes::Bytes;
use lineate_node::{
    Error, Result, ViewPlan,
    peers::{MatchTask, MatchedRows},
};
use lineate_segment::{
    ipc::{IpcLimits, decode_ipc_stream},
    matcher::{Spine, SpinePart},
    run::batch_bytes,
};
use lineate_state::meta::CONTRACT_VERSION;
use lineate_types::{BucketRange, BucketRanges, TimestampUs, VersionedName, limits};

use crate::{
    join::matches::{Found, MatchedRun, RunMatches},
    worker::Worker,
};

/// The limits of one part of an answer.
const LIMITS: IpcLimits = IpcLimits { rows: limits::TRAINING_WINDOW_ROWS, ..IpcLimits::PUSH };

/// What another node found.
pub(in crate::join) struct Received {
    pub(in crate::join) matches: Vec<RunMatches>,
    pub(in crate::join) found: Found,
    /// Bytes of the rows.
    pub(in crate::join) bytes: usize,
}

/// Returns the ranges of buckets whose labels other nodes are to match with the rows of a view.
pub(in crate::join) fn ranges_elsewhere(worker: &Worker, plan: &ViewPlan, labels: &Spine) -> BucketRanges {
    // Verification ignores clock corrections made after the training set. Other nodes match with all of them, and would refuse.
    if worker.corrections.len() != worker.node.time().clock_corrections().len() {
        return BucketRanges::default();
    }
    worker.snapshot.ranges_elsewhere(plan.view.read_history(), |range| latest(labels, range))
}

/// Lets other nodes match the labels of some ranges. Those that the result lacks must be matched here.
pub(in crate::join) fn match_elsewhere(
    worker: &Worker,
    plan: &ViewPlan,
    labels: &Spine,
    ranges: BucketRanges,
) -> BTreeMap<BucketRange, Received> {
    worker.snapshot.match_elsewhere(
        plan.view.read_history(),
        |range| ranges.contains(range).then(|| latest(labels, range))?,
        |range| task(worker, plan, &labels.buckets(range.buckets()), range),
        |range, output| receive(output, labels.buckets(range.buckets()).rows(), &plan.features),
    )
}

/// The time of the latest label of a range, if it has labels.
fn latest(labels: &Spine, range: BucketRange) -> Option<TimestampUs> {
    labels.buckets(range.buckets()).times().iter().copied().max().map(TimestampUs)
}

/// Returns `None` if the labels are too large to be sent.
fn task(worker: &Worker, plan: &ViewPlan, part: &SpinePart<'_>, range: BucketRange) -> Option<MatchTask> {
    let key_bytes = part.times_of_keys().map(|(key, _)| key.bytes.len()).sum::<usize>();
    // Each key is sent with its label count.
    let numbers = part.keys().len() + part.times().len();
    if key_bytes + numbers * size_of::<u64>() > limits::REMOTE_LABEL_BYTES {
        return None;
    }
    let mut bytes = Vec::with_capacity(key_bytes);
    part.times_of_keys().for_each(|(key, _)| bytes.extend_from_slice(key.bytes));
    let mut bytes = Bytes::from(bytes);
    let keys = part.times_of_keys().map(|(key, times)| (bytes.split_to(key.bytes.len()), times.len() as u32));
    let service = &worker.plan.service;
    Some(MatchTask {
        contract_version: CONTRACT_VERSION,
        project: service.project.clone(),
        service: VersionedName { name: service.name.clone(), version: Some(service.version) },
        view: plan.alias.clone(),
        range,
        mode: worker.mode,
        snapshot: worker.snapshot.at(),
        applied_index: worker.snapshot.applied_index(),
        clock_corrections: worker.corrections.len() as u64,
        keys: keys.collect(),
        times: part.times().iter().copied().map(TimestampUs).collect(),
        is_verification: worker.is_verification,
    })
}

/// Reads the answer to some labels, which are given as row numbers in the window. No part of a wrong answer is used.
fn receive(answer: Vec<MatchedRows>, asked: &[u32], features: &SchemaRef) -> Result<Received> {
    let mut answer = answer.into_iter();
    let mut next = || answer.next().ok_or_else(|| wrong("it ends too early"));
    let MatchedRows { filled, expired, .. } = next()?;
    if filled.saturating_add(expired) > asked.len() as u64 {
        return Err(wrong("it has more labels than the task"));
    }
    let found = Found { filled, expired, ..Found::default() };
    let mut received = Received { matches: Vec::new(), found, bytes: 0 };
    let mut open: Vec<Option<u32>> = asked.iter().copied().map(Some).collect();
    let mut left = filled;
    while left > 0 {
        let MatchedRows { labels, rows, features: stream, .. } = next()?;
        let batch = decode(&stream, features)?;
        let has_rows =
            rows.is_sorted() && rows.last().is_some_and(|last| (*last as usize) < batch.num_rows());
        if labels.len() != rows.len() || !has_rows {
            return Err(wrong("it lacks rows of its labels"));
        }
        let answered = labels.iter().map(|label| open.get_mut(*label as usize).and_then(Option::take));
        let answered: Option<Vec<u32>> = answered.collect();
        let labels = answered.ok_or_else(|| wrong("it has labels twice, or others than the task"))?;
        let more = || wrong("it has more labels than it said first");
        left = left.checked_sub(labels.len() as u64).ok_or_else(more)?;
        received.bytes += batch_bytes(&batch);
        if received.bytes > limits::TRAINING_WINDOW_BYTES {
            return Err(wrong("it takes too much memory"));
        }
        received.matches.push(RunMatches { run: MatchedRun::Received(batch), rows, labels });
    }
    match answer.next() {
        None => Ok(received),
        Some(_) => Err(wrong("it has more parts than labels")),
    }
}

/// Decodes rows, which must have the features of the view.
fn decode(stream: &Bytes, features: &SchemaRef) -> Result<RecordBatch> {
    let (schema, batches) = decode_ipc_stream(stream, LIMITS)?;
    let types = |schema: &SchemaRef| -> Vec<_> {
        let fields = schema.fields().iter();
        fields.map(|field| (field.name().clone(), field.data_type().clone())).collect()
    };
    match <[RecordBatch; 1]>::try_from(batches) {
        Ok([batch]) if types(&schema) == types(features) => Ok(batch),
        _ => Err(wrong("its rows have other columns than the view")),
    }
}

fn wrong(why: &str) -> Error {
    Error::Invalid(format!("the answer cannot be used: {why}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ArrayRef, AsArray, Int64Array, StringArray},
        datatypes::Int64Type,
    };
    use lineate_segment::ipc::encode_ipc;

    use super::*;

    /// The labels of the task, as row numbers in the window.
    const ASKED: [u32; 5] = [70, 3, 41, 12, 9];

    fn column(name: &str, values: ArrayRef) -> RecordBatch {
        RecordBatch::try_from_iter_with_nullable([(name, values, true)]).expect("a column")
    }

    fn numbers(values: Vec<i64>) -> RecordBatch {
        column("x", Arc::new(Int64Array::from(values)))
    }

    fn encode(rows: &RecordBatch) -> Bytes {
        encode_ipc(rows).expect("encodes")
    }

    /// Four labels have a row, and the last one has expired.
    fn answer() -> Vec<MatchedRows> {
        let part = |labels: &[u32], rows: &[u32], values| MatchedRows {
            labels: labels.to_vec(),
            rows: rows.to_vec(),
            features: encode(&numbers(values)),
            ..MatchedRows::default()
        };
        let counts = MatchedRows { filled: 4, expired: 1, ..MatchedRows::default() };
        vec![counts, part(&[1, 4, 0], &[0, 0, 1], vec![5, 6]), part(&[3], &[0], vec![7])]
    }

    fn read(answer: Vec<MatchedRows>) -> Result<Received> {
        receive(answer, &ASKED, &numbers(vec![]).schema())
    }

    #[test]
    fn rows_of_another_node_are_used_like_a_run() {
        let Received { matches, found, .. } = read(answer()).expect("it is right");
        assert_eq!((found.filled, found.expired), (4, 1));
        let of_labels = matches.iter().map(|RunMatches { run, rows, labels }| {
            let gathered = run.gather(rows, &numbers(vec![]).schema()).expect("gathers");
            let values = gathered.column(0).as_primitive::<Int64Type>().values().to_vec();
            labels.iter().copied().zip(values).collect::<Vec<_>>()
        });
        assert_eq!(of_labels.collect::<Vec<_>>(), [vec![(3, 5), (9, 5), (70, 6)], vec![(12, 7)]]);
    }

    #[test]
    fn no_part_of_a_wrong_answer_is_used() {
        type Spoil = fn(&mut Vec<MatchedRows>);
        let wrong: [(&str, Spoil); 15] = [
            ("nothing", Vec::clear),
            ("an early end", |answer| drop(answer.pop())),
            ("more expired rows than labels", |answer| answer[0].expired = 2),
            ("more rows than labels", |answer| answer[0].filled = u64::MAX),
            ("more labels than it said", |answer| answer[0].filled = 3),
            ("fewer labels than it said", |answer| (answer[0].filled, answer[0].expired) = (5, 0)),
            ("a label twice", |answer| answer[2].labels = vec![1]),
            ("a label of another task", |answer| answer[2].labels = vec![5]),
            ("no labels", |answer| (answer[1].labels, answer[1].rows) = (vec![], vec![])),
            ("a label without a row", |answer| answer[1].rows.truncate(2)),
            ("a row that it lacks", |answer| answer[1].rows[2] = 2),
            ("rows in another order", |answer| answer[1].rows = vec![1, 0, 0]),
            ("another type", |answer| {
                answer[2].features = encode(&column("x", Arc::new(StringArray::from(vec!["7"]))));
            }),
            ("another feature", |answer| {
                answer[2].features = encode(&column("y", Arc::new(Int64Array::from(vec![7]))));
            }),
            ("damaged rows", |answer| answer[2].features.truncate(100)),
        ];
        for (what, spoil) in wrong {
            let mut spoiled = answer();
            spoil(&mut spoiled);
            assert!(read(spoiled).is_err(), "{what}");
        }
    }
}
