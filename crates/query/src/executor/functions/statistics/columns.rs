//! Reads the rows of queries into statistics. The values of a reference are kept in memory, and current rows are only counted.

use std::{
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use arrow::{array::RecordBatch, datatypes::FieldRef};
use datafusion::{
    error::{DataFusionError, Result as EngineResult},
    execution::{TaskContext, memory_pool::MemoryConsumer},
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures::StreamExt;
use lineate_statistics::{Counts, Kind, Profile, Values};
use tokio::task::spawn_blocking;

use crate::{Error, corrections::rows_with_whole_microseconds, error::passed_on};

/// Columns are worked on in several threads once there are so many values.
const STEP_VALUES: usize = 2 * 1024 * 1024;

/// A column of either query.
pub(super) struct Compared {
    pub(super) name: String,
    /// The reference and the current counts, or why they cannot be compared.
    pub(super) counted: Result<(Profile, Counts), String>,
}

/// The profile of each column.
pub(super) async fn profile(
    query: &Arc<dyn ExecutionPlan>,
    context: &Arc<TaskContext>,
) -> EngineResult<Vec<(FieldRef, Profile)>> {
    let fields = query.schema().fields().clone();
    let kinds = fields.iter().map(|field| Kind::of(field.data_type())).enumerate().collect();
    Ok(fields.iter().cloned().zip(profiles(query, kinds, context).await?).collect())
}

/// The columns of the reference, and then those that only the current rows have. They are matched by name.
pub(super) async fn compare(
    reference: &Arc<dyn ExecutionPlan>,
    current: &Arc<dyn ExecutionPlan>,
    context: &Arc<TaskContext>,
) -> EngineResult<Vec<Compared>> {
    let (before, now) = (reference.schema(), current.schema());
    let matched = before.fields().iter().map(|field| {
        let (position, other) = now.column_with_name(field.name()).ok_or("only the reference has it")?;
        let kind = Kind::of(field.data_type()).common(Kind::of(other.data_type()));
        kind.map(|kind| (position, kind))
            .ok_or_else(|| format!("{} and {} cannot be compared", field.data_type(), other.data_type()))
    });
    let matched: Vec<Result<(usize, Kind), String>> = matched.collect();
    let kinds =
        matched.iter().enumerate().filter_map(|(own, found)| Some((own, found.as_ref().ok()?.1))).collect();
    let counters = profiles(reference, kinds, context).await?.into_iter().zip(matched.iter().flatten());
    let counters =
        counters.map(|(profile, (position, _))| (*position, profile.bins.no_rows(), profile)).collect();
    let count = |(position, counts, profile): &mut (usize, Counts, Profile), batch: &RecordBatch| {
        profile.bins.count(batch.column(*position), counts)
    };
    let mut counted = read(current, counters, count, |_| Ok(()), context).await?.into_iter();
    let mut columns = Vec::new();
    for (field, found) in before.fields().iter().zip(matched) {
        let next = |_| counted.next().map(|(_, counts, profile)| (profile, counts)).ok_or_else(String::new);
        columns.push(Compared { name: field.name().clone(), counted: found.and_then(next) });
    }
    let new = now.fields().iter().filter(|field| before.column_with_name(field.name()).is_none());
    columns.extend(new.map(|field| Compared {
        name: field.name().clone(),
        counted: Err("only the current rows have it".into()),
    }));
    Ok(columns)
}

/// The profiles of the columns at some positions.
async fn profiles(
    query: &Arc<dyn ExecutionPlan>,
    kinds: Vec<(usize, Kind)>,
    context: &Arc<TaskContext>,
) -> EngineResult<Vec<Profile>> {
    let reservation = MemoryConsumer::new("profile").register(context.memory_pool());
    let reserve = |columns: &[(usize, Values)]| {
        reservation.try_resize(columns.iter().map(|(_, values)| values.bytes()).sum()).map_err(|_| {
            let why = "the values to profile do not fit into the memory of queries, at 8 bytes each; select fewer columns or rows";
            passed_on(Error::Invalid(why.to_owned()))
        })
    };
    let columns = kinds.into_iter().map(|(position, kind)| (position, Values::new(kind))).collect();
    let add =
        |(position, values): &mut (usize, Values), batch: &RecordBatch| values.add(batch.column(*position));
    let columns = read(query, columns, add, reserve, context).await?;
    in_parallel(columns, context, |(_, values)| Ok(values.finish())).await
}

/// Adds all rows of a query to the state of each column.
async fn read<Column: Send + 'static>(
    query: &Arc<dyn ExecutionPlan>,
    mut columns: Vec<Column>,
    add: fn(&mut Column, &RecordBatch) -> lineate_statistics::Result<()>,
    after_step: impl Fn(&[Column]) -> EngineResult<()>,
    context: &Arc<TaskContext>,
) -> EngineResult<Vec<Column>> {
    let (mut batches, mut has_more) = (execute_stream(query.clone(), context.clone())?, true);
    while has_more {
        let (mut step, mut values, mut bytes) = (Vec::new(), 0, 0);
        while has_more && values < STEP_VALUES && bytes < 16 * STEP_VALUES {
            let batch = batches.next().await.transpose()?;
            has_more = batch.is_some();
            values += batch.as_ref().map_or(0, |batch| batch.num_rows() * batch.num_columns().max(1));
            bytes += batch.as_ref().map_or(0, RecordBatch::get_array_memory_size);
            step.extend(batch.as_ref().map(rows_with_whole_microseconds).transpose()?);
        }
        let add_step =
            move |mut column| step.iter().try_for_each(|batch| add(&mut column, batch)).map(|()| column);
        columns = in_parallel(columns, context, add_step).await?;
        after_step(&columns)?;
    }
    Ok(columns)
}

/// Maps items in the threads that a query may have, and keeps their order.
async fn in_parallel<Item: Send + 'static, Mapped: Send + 'static>(
    items: Vec<Item>,
    context: &TaskContext,
    map: impl Fn(Item) -> lineate_statistics::Result<Mapped> + Send + Sync + 'static,
) -> EngineResult<Vec<Mapped>> {
    let threads = context.session_config().target_partitions().min(items.len());
    let mapping = spawn_blocking(move || {
        let (waiting, done) = (Mutex::new(items.into_iter().enumerate()), Mutex::new(Vec::new()));
        let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
        let work = || {
            while let Some((place, item)) = next() {
                let mapped = map(item);
                done.lock().unwrap_or_else(PoisonError::into_inner).push((place, mapped));
            }
        };
        thread::scope(|scope| {
            (1..threads).for_each(|_| drop(scope.spawn(work)));
            work();
        });
        let mut done = done.into_inner().unwrap_or_else(PoisonError::into_inner);
        done.sort_by_key(|(place, _)| *place);
        done.into_iter().map(|(_, mapped)| mapped).collect::<lineate_statistics::Result<Vec<_>>>()
    });
    Ok(mapping.await.map_err(|cause| DataFusionError::ExecutionJoin(Box::new(cause)))??)
}
