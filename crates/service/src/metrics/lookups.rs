//! Counts the values that lookups returned, by project, service and status.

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
/// The project and the name of further services. No definition can have this name.
const OTHERS: &str = "(others)";

/// How many values of a reply had each status, in the order of [`Status::ALL`].
#[derive(Debug, Clone, Copy, Default)]
pub struct StatusCounts([u64; Status::ALL.len()]);

/// The counts of one service since the server started.
#[derive(Debug, Default)]
pub struct ValueCounts([AtomicU64; Status::ALL.len()]);

/// The counts of the services of one project, by name and version.
type Services = BTreeMap<String, Arc<ValueCounts>>;

/// The counts of all services, by project.
#[derive(Debug, Default)]
pub struct LookupCounts(RwLock<BTreeMap<String, Services>>);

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
    /// The counts of a service version, without a project.
    pub fn of(&self, service: &str) -> Arc<ValueCounts> {
        self.in_project("", service)
    }

    /// The counts of a service version in a project.
    pub fn in_project(&self, project: &str, service: &str) -> Arc<ValueCounts> {
        {
            let projects = self.0.read().unwrap_or_else(PoisonError::into_inner);
            let find = |project: &str, service: &str| projects.get(project)?.get(service).cloned();
            if let Some(counts) = find(project, service).or_else(|| find(OTHERS, OTHERS)) {
                return counts;
            }
        }
        let mut projects = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let has_room = projects.values().map(BTreeMap::len).sum::<usize>() < SERVICES;
        let (project, service) = if has_room { (project, service) } else { (OTHERS, OTHERS) };
        projects.entry(project.to_owned()).or_default().entry(service.to_owned()).or_default().clone()
    }

    /// The number of values of each project, service and status.
    pub(super) fn all(&self) -> Vec<(String, String, Status, u64)> {
        let projects = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let mut all = Vec::new();
        for (project, services) in &*projects {
            for (service, counts) in services {
                for (status, count) in Status::ALL.into_iter().zip(&counts.0) {
                    all.push((project.clone(), service.clone(), status, count.load(Ordering::Relaxed)));
                }
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_by_status_and_further_services_together() {
        let counts = LookupCounts::default();
        let statuses = [Status::Null, Status::Present, Status::Expired, Status::Null];
        counts.in_project("p", "a@v1").add(StatusCounts::of(&statuses.map(|status| status as u8)));
        let mut one = StatusCounts::default();
        one.add(Status::Absent);
        counts.in_project("p", "a@v1").add(one);
        let found: Vec<u64> = counts.all().into_iter().map(|(.., count)| count).collect();
        assert_eq!(found, [1, 2, 1, 1]);
        for number in 0..2 * SERVICES {
            counts.in_project("p", &format!("s{number}@v1")).add(StatusCounts::of(&[Status::Present as u8]));
        }
        let all = counts.all();
        assert_eq!(all.len(), (SERVICES + 1) * Status::ALL.len());
        let others =
            all.iter().find(|(_, service, status, _)| service == OTHERS && *status == Status::Present);
        assert_eq!(others.map(|(.., count)| *count), Some(SERVICES as u64 + 1));
    }
}
