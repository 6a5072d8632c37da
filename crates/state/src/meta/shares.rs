//! Shares features with other projects, and revokes that.

use std::collections::BTreeSet;

use lineate_ledger::{
    Record,
    record::{Access, SharedFeatures},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name};

use super::{Meta, layout};
use crate::{Result, access::ShareChange, catalog::Share, codec, level::Level};

/// What revoking shared features affects.
#[derive(Debug, Default)]
pub struct Unsharing {
    /// The features that remain shared.
    pub remaining: BTreeSet<Name>,
    /// The titles of the service versions that no longer answer.
    pub services: Vec<String>,
    /// The projects and titles of the aliases whose models were trained with the features.
    pub models: Vec<(Name, String)>,
    /// The titles of the training sets that keep their values.
    pub datasets: Vec<String>,
}

impl Meta {
    /// Says what revoking shared features would affect. Reads from disk.
    ///
    /// # Errors
    /// They are not shared.
    pub fn unsharing(&self, change: &ShareChange) -> Result<Unsharing> {
        let (kept, lost) = self.catalog.split_share(change)?;
        let (readers, with) = (self.catalog.readers_of_share(&lost), &change.with);
        let records: BTreeSet<Hash> =
            readers.iter().filter_map(|service| self.service_record(service)).collect();
        let mut models = Vec::new();
        for model in self.models().filter(|model| !model.aliases.is_empty()) {
            if !self.services_of_model(model)?.is_disjoint(&records) {
                let (project, name) = (&model.draft.project, &model.draft.name);
                let titles = model.aliases.iter().map(|alias| format!("model:{project}/{name}@{alias}"));
                models.extend(titles.map(|title| (project.clone(), title)));
            }
        }
        let versions: BTreeSet<(&Name, u32)> =
            readers.iter().map(|service| (&service.name, service.version)).collect();
        let datasets = self.datasets().filter(|set| {
            set.draft.project == *with && versions.contains(&(&set.draft.service, set.draft.service_version))
        });
        let live = readers.iter().filter(|service| !self.catalog.is_retired(service));
        Ok(Unsharing {
            remaining: self.catalog.names_in(&kept),
            services: live.map(|service| format!("service:{with}/{service}")).collect(),
            models,
            datasets: datasets
                .map(|set| format!("dataset:{with}/{}@v{}", set.draft.name, set.version))
                .collect(),
        })
    }

    /// Shares features. Nothing is recorded if all of them are shared already.
    pub(super) fn share(&mut self, record: Access, change: ShareChange, batch: &mut KvBatch) -> Result<()> {
        self.check_level(Level::SHARES, "sharing features")?;
        let share = self.catalog.share_with_more(&change)?;
        if self.catalog.share(&change.project, &change.view, &change.with) == Some(&share) {
            return Ok(());
        }
        self.change_share(record, change, share, batch)
    }

    pub(super) fn unshare(&mut self, record: Access, change: ShareChange, batch: &mut KvBatch) -> Result<()> {
        self.check_level(Level::SHARES, "revoking a share")?;
        let (kept, lost) = self.catalog.split_share(&change)?;
        let features = self.catalog.names_in(&lost);
        self.change_share(record, ShareChange { features, ..change }, kept, batch)
    }

    /// Ends the shares of removed views, so that a new view with the same name is private.
    pub(super) fn forget_orphaned_shares(&mut self, batch: &mut KvBatch) {
        let is_orphaned = |share: &&Share| self.catalog.view_versions(&share.project, &share.view).is_empty();
        let ended: Vec<Share> = self.catalog.shares().filter(is_orphaned).map(Share::emptied).collect();
        for share in ended {
            self.store_share(share, batch);
        }
    }

    fn change_share(
        &mut self,
        record: Access,
        change: ShareChange,
        after: Share,
        batch: &mut KvBatch,
    ) -> Result<()> {
        let ShareChange { project, view, with, features } = change;
        let shared = Some(SharedFeatures { project, view, with, features: features.into_iter().collect() });
        let commit_time = record.commit_time;
        self.ledger.append(&Record::Access(Access { shared, ..record }), commit_time, batch)?;
        self.store_share(after, batch);
        // This ends cached plans of lookups, and refuses definitions that were planned with the earlier share.
        self.catalog.outdate_plans();
        self.put_catalog(batch);
        Ok(())
    }

    fn store_share(&mut self, share: Share, batch: &mut KvBatch) {
        let key = layout::share(&share.project, &share.view, &share.with);
        if share.is_empty() {
            batch.delete(key);
        } else {
            batch.put(key, codec::encode(&share));
        }
        self.catalog.set_share(share);
    }
}
