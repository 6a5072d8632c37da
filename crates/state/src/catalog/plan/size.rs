//! Bounds what one change defines. A short file can expand to millions of features, through windows, buckets and `view.*`.

use lineate_types::limits;

use super::{Resolved, check_limit};
use crate::{Error, catalog::authored::Definitions, codec};

/// The most entities, views and services of one change.
const DEFINITIONS: usize = 16_384;
/// The most checks and monitors of one change.
const WATCHES: usize = 1_000;
/// The most features in the new versions of one change. In memory, each takes many times its encoded size.
const FEATURES: usize = 262_144;

impl Definitions {
    /// Checks the limits that need no planning.
    pub fn check_counts(&self) -> Result<(), Error> {
        check_limit("checks and monitors", self.checks.len() + self.monitors.len(), WATCHES)?;
        let definitions = self.entities.len() + self.views.len() + self.services.len();
        check_limit("entities, views and services in one change", definitions, DEFINITIONS)
    }
}

/// The size of the new versions that were counted so far.
#[derive(Default)]
pub(super) struct Size {
    views: usize,
    services: usize,
    features: usize,
    bytes: usize,
}

impl Size {
    /// Counts the versions that were added since the last call, and checks that one command can hold them all.
    pub(super) fn check(&mut self, resolved: &Resolved) -> Result<(), Error> {
        let views = resolved
            .views
            .iter()
            .skip(self.views)
            .map(|view| (view.features.len(), codec::encode(view).len()));
        let services = resolved
            .services
            .iter()
            .skip(self.services)
            .map(|service| (service.features.len(), codec::encode(service).len()));
        for (features, bytes) in views.chain(services) {
            self.features += features;
            self.bytes += bytes;
        }
        (self.views, self.services) = (resolved.views.len(), resolved.services.len());
        self.check_with(0)
    }

    /// Counts further bytes, such as descriptions, which are repeated for each window and bucket.
    pub(super) fn check_with(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.features <= FEATURES && self.bytes <= limits::COMMAND_BYTES {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "one change can define at most {FEATURES} features in {} MiB; apply the definitions in several steps",
            limits::COMMAND_BYTES >> 20
        )))
    }
}
