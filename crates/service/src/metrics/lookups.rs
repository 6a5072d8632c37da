//! Counts the values that lookups returned, by service and status.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use lineate_node::api::Status;

/// Services that are counted one by one. Further ones are counted together.
const SERVICES: usize = 100;
/// The label of further services. No service can have this name.
const OTHERS: &str = "(others)";

/// How many values of a reply had each status, in the order of [`Status::ALL`].
#[derive(Debug, Clone, Copy, Default)]
pub struct StatusCounts([u64; Status::ALL.len()]);

/// The counts of one service since the server started.
#[derive(Debug, Default)]
pub struct ValueCounts([AtomicU64; Status::ALL.len()]);

/// The counts of all services.
#[derive(Debug, Default)]
pub struct LookupCounts(RwLock<BTreeMap<String, Arc<ValueCounts>>>);

impl StatusCounts {
    /// Counts statuses that are given by their numbers.
    pub(crate) fn of(numbers: &[u8]) -> Self {
        // The processor adds many bytes at a time. In chunks of this size, their sum is a byte, too.
        let in_chunk = |chunk: &[u8], status: Status| {
            chunk.iter().map(|number| u8::from(*number == status as u8)).sum::<u8>()
        };
        let chunks = numbers.chunks(u8::MAX.into());
        Self(Status::ALL.map(|status| chunks.clone().map(|chunk| u64::from(in_chunk(chunk, status))).sum()))
    }

    /// Counts one more value.
    #[inline]
    pub fn add(&mut self, status: Status) {
        for (count, known) in self.0.iter_mut().zip(Status::ALL) {
            *count += u64::from(known == status);
        }
    }
}

impl ValueCounts {
    /// Counts the values of a reply.
    #[inline]
    pub fn add(&self, StatusCounts(found): StatusCounts) {
        for (count, found) in self.0.iter().zip(found).filter(|(_, found)| *found > 0) {
            count.fetch_add(found, Ordering::Relaxed);
        }
    }
}

impl LookupCounts {
    /// The counts of a service version.
    pub fn of(&self, service: &str) -> Arc<ValueCounts> {
        {
            let services = self.0.read().unwrap_or_else(PoisonError::into_inner);
            if let Some(counts) = services.get(service).or_else(|| services.get(OTHERS)) {
                return counts.clone();
            }
        }
        let mut services = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let name = if services.len() < SERVICES { service } else { OTHERS };
        services.entry(name.to_owned()).or_default().clone()
    }

    /// The number of values of each service and status.
    pub(super) fn all(&self) -> Vec<(String, Status, u64)> {
        let services = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let of_service = |(service, counts): (&String, &Arc<ValueCounts>)| {
            let counts = Status::ALL.into_iter().zip(&counts.0);
            let counted =
                counts.map(|(status, count)| (service.clone(), status, count.load(Ordering::Relaxed)));
            counted.collect::<Vec<_>>()
        };
        services.iter().flat_map(of_service).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_by_status_and_further_services_together() {
        let counts = LookupCounts::default();
        let statuses = [Status::Null, Status::Present, Status::Expired, Status::Null];
        counts.of("a@v1").add(StatusCounts::of(&statuses.map(|status| status as u8)));
        let mut one = StatusCounts::default();
        one.add(Status::Absent);
        counts.of("a@v1").add(one);
        let found: Vec<u64> = counts.all().into_iter().map(|(_, _, count)| count).collect();
        assert_eq!(found, [1, 2, 1, 1]);
        for number in 0..2 * SERVICES {
            counts.of(&format!("s{number}@v1")).add(StatusCounts::of(&[Status::Present as u8]));
        }
        let all = counts.all();
        assert_eq!(all.len(), (SERVICES + 1) * Status::ALL.len());
        let others = all.iter().find(|(service, status, _)| service == OTHERS && *status == Status::Present);
        assert_eq!(others.map(|(_, _, count)| *count), Some(SERVICES as u64 + 1));
    }
}
