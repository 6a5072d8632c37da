//! Records the facet `symlinks`. Each symlink is a source of its own in the project of the event, with both names as its foreign name.

use std::collections::BTreeSet;

use lineate_node::api::{ForeignMetadata, ForeignName, Imported, SourceRequest};
use lineate_service::Result;
use lineate_types::Hash;

use super::{
    event::Event,
    record::{AT_ONCE, Recorder},
};
use crate::datasets::{
    self, DatasetId,
    aliases::{End, NAMES, Symlink},
};

/// The most bytes of a namespace and a name in a symlink.
const NAME_BYTES: usize = 4_096;

impl Recorder<'_> {
    /// Records the symlinks of an event that its project does not have yet, and what follows from them for earlier runs.
    pub(super) async fn record_symlinks(&self, bytes: &[u8], event: &Event<'_>) -> Result<()> {
        let fits = |(namespace, name): &DatasetId| namespace.len() + name.len() <= NAME_BYTES;
        let is_usable = |[from, to]: &Symlink| from != to && fits(from) && fits(to);
        let all = event.datasets().flat_map(|dataset| dataset.symlinks().filter(is_usable).take(NAMES - 1));
        let all: Vec<Symlink> = all.collect::<BTreeSet<_>>().into_iter().collect();
        if all.is_empty() {
            return Ok(());
        }
        let of_event = ForeignName::new("symlink of event", [Hash::of(bytes).to_hex().as_str()]);
        let mut recorded = Vec::with_capacity(all.len());
        for some in all.chunks(AT_ONCE) {
            let recording: Vec<_> =
                some.iter().map(|symlink| self.record_symlink(symlink, &of_event)).collect();
            recorded.extend(futures::future::try_join_all(recording).await?);
        }
        // If the event is sent again, it finds the same ones, and finishes what was interrupted.
        let new: BTreeSet<Hash> = self.app.records().imported(&of_event).await?.into_iter().collect();
        for ([_, to], record) in all.iter().zip(recorded) {
            if new.contains(&record) {
                self.link_early_readers(to, None).await?;
            }
        }
        Ok(())
    }

    async fn record_symlink(&self, symlink: &Symlink, of_event: &ForeignName) -> Result<Hash> {
        let ([from, to], project) = (symlink, self.project_name()?);
        let text = serde_json::json!(symlink).to_string();
        let once = ForeignName::new("symlink", [project.as_str(), text.as_str()]);
        let source = SourceRequest {
            project: Some(project),
            location: format!("symlink from {} to {}", datasets::location(from), datasets::location(to)),
            run: None,
            foreign: ForeignMetadata { time: self.time, name: Some(text), event: None },
        };
        let names = vec![End::From.name(from), End::To.name(to), of_event.clone()];
        self.import(once, names, Imported::Source(source)).await
    }
}
