//! Features that the services of another project may select (`docs/operate/access.md#share-features-with-another-project`).
//!
//! Only changes of access make shares. They are in the catalog so that every plan sees the shares of its catalog version.
//! Invariant: what a consumer is told does not depend on the views and features that are not shared with it.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use lineate_types::{Feature, Name, ServiceDefinition, VersionedName, ViewDefinition, ViewId};
use minicbor::{Decode, Encode};

use super::{Catalog, sources::rejects_of, watches::holds_rows_of};
use crate::{Error, access::ShareChange};

/// The most pairs of a view and a consumer.
const MOST_SHARES: usize = 10_000;

/// The features of one view that one project may select.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Share {
    /// The project of the view.
    #[n(0)]
    pub project: Name,
    /// The view.
    #[n(1)]
    pub view: Name,
    /// The consumer.
    #[n(2)]
    pub with: Name,
    /// Stored columns, each with the first version in which it is shared. It is shared in later versions until one lacks it.
    #[n(3)]
    columns: BTreeSet<(Name, u32)>,
}

impl Share {
    pub(crate) fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    pub(crate) fn emptied(&self) -> Self {
        Self { columns: BTreeSet::new(), ..self.clone() }
    }
}

/// Shares.
impl Catalog {
    /// All shares, by project, view and consumer.
    pub fn shares(&self) -> impl Iterator<Item = &Share> {
        self.shares.values()
    }

    /// What a view shares with a project.
    pub fn share(&self, project: &Name, view: &Name, with: &Name) -> Option<&Share> {
        self.shares.get(&(project.clone(), view.clone(), with.clone()))
    }

    /// The features of a share, each with the last name that it had.
    pub fn names_in(&self, share: &Share) -> BTreeSet<Name> {
        share.columns.iter().filter_map(|shared| self.last_name(share, shared)).cloned().collect()
    }

    /// The features of a view version that the services of a project may select. In its own project, these are all.
    pub fn shared_features<'v>(&self, view: &'v ViewDefinition, with: &Name) -> Vec<&'v Feature> {
        if view.project == *with {
            return view.features.iter().collect();
        }
        let Some(share) = self.share(&view.project, &view.name, with) else { return Vec::new() };
        let columns = self.columns_in(share, view.version);
        view.features.iter().filter(|feature| columns.contains(&feature.column)).collect()
    }

    /// Whether the services of a project may select a feature.
    pub fn is_shared(&self, view: &ViewDefinition, feature: &Name, with: &Name) -> bool {
        self.shared_features(view, with).iter().any(|shared| shared.name == *feature)
    }

    /// The features that some shares offer in the newest versions of their views.
    pub fn offered_features(&self, is_wanted: impl Fn(&Share) -> bool) -> BTreeMap<ViewId, BTreeSet<&Name>> {
        let mut offered: BTreeMap<ViewId, BTreeSet<&Name>> = BTreeMap::new();
        for share in self.shares().filter(|share| is_wanted(share)) {
            let Some(view) = self.view_versions(&share.project, &share.view).pop() else { continue };
            for feature in self.shared_features(view, &share.with) {
                offered.entry(view.id).or_default().insert(&feature.name);
            }
        }
        offered
    }

    /// The view versions of other projects that a service reads, even if they are no longer shared.
    pub fn foreign_views(&self, service: &ServiceDefinition) -> Vec<&ViewDefinition> {
        let read: BTreeSet<ViewId> = service.features.iter().map(|feature| feature.view).collect();
        let views = read.into_iter().filter_map(|view| self.view_by_id(view));
        views.filter(|view| view.project != service.project).collect()
    }

    /// Checks that a service may give new answers from the views of other projects.
    ///
    /// # Errors
    /// It reads a feature that is no longer shared, or needs rows for longer than their owner keeps them.
    pub fn check_shares(&self, service: &ServiceDefinition) -> Result<(), Error> {
        for view in self.foreign_views(service) {
            let (owner, name, with) = (&view.project, &view.name, &service.project);
            let shared: BTreeSet<&Name> =
                self.shared_features(view, with).into_iter().map(|feature| &feature.name).collect();
            if let Some(lost) = read_features(service, view).difference(&shared).next() {
                return Err(Error::Conflict(format!(
                    "service {service} cannot answer: project `{owner}` no longer shares `{name}.{lost}` with `{with}`; apply the \
                     service without this feature, or apply it after an operator of `{owner}` has shared it again"
                )));
            }
            if let Some(kept_for) = self.kept_for(view.recorded_history())
                && view.reach().is_none_or(|reach| reach > kept_for)
            {
                return Err(Error::Conflict(format!(
                    "service {service} cannot answer: {owner}/{view} needs rows for longer than the {kept_for} for which project \
                     `{owner}` keeps them; apply the service with a version of the view whose `ttl` or windows are at most {kept_for}"
                )));
            }
        }
        Ok(())
    }

    /// Checks that a service puts no earlier rows of another project back into use. The owner's writes would have to fit them again.
    pub(super) fn check_shared_versions(&self, service: &ServiceDefinition) -> Result<(), Error> {
        for view in self.foreign_views(service) {
            let (owner, name) = (&view.project, &view.name);
            let newest = self.view_versions(owner, name).pop().unwrap_or(view);
            if newest.recorded_history() != view.recorded_history() && self.live_readers([view]).is_empty() {
                return Err(Error::Invalid(format!(
                    "{owner}/{view} is no longer in use, and the newest version has other rows; select `{owner}/{name}`"
                )));
            }
        }
        Ok(())
    }

    /// The view versions that live services read, some more than once. A service does not count for one that it has lost the share of.
    pub fn served_views(&self) -> Vec<&ViewDefinition> {
        let mut served = Vec::new();
        for service in self.live_services() {
            let mut seen = BTreeSet::new();
            let read = self.views_of(service).filter(|view| seen.insert(view.id));
            served.extend(read.filter(|view| self.is_open_to(view, &service.project)));
        }
        served
    }

    /// How a project names a view version: `profile@v1`, or `crm/profile@v1` if it belongs to another one.
    pub fn view_title(view: &ViewDefinition, seen_from: &Name) -> String {
        title(&view.project, view, seen_from)
    }

    /// Like [`Self::view_title`], for a service version.
    pub fn service_title(service: &ServiceDefinition, seen_from: &Name) -> String {
        title(&service.project, service, seen_from)
    }

    /// Whether the services of a project may select any feature of a view version.
    pub(super) fn is_open_to(&self, view: &ViewDefinition, project: &Name) -> bool {
        view.project == *project || !self.shared_features(view, project).is_empty()
    }

    /// Finds a view version of another project. The error is the same for a private view and for one that does not exist.
    pub(super) fn shared_view(
        &self,
        owner: &Name,
        wanted: &VersionedName,
        with: &Name,
    ) -> Result<&ViewDefinition, Error> {
        let found = self.view(owner, wanted).ok();
        found.filter(|view| self.is_open_to(view, with) && self.is_servable(view)).ok_or_else(|| Error::NotFound {
            what: "shared view".into(),
            name: format!("{owner}/{wanted}"),
            hint: format!(
                "; an operator of `{owner}` can share features with `lineate access share {owner}/{} --with {with} --features NAMES`",
                wanted.name
            ),
        })
    }

    /// A view version with only the features that a project may select. It is only for finding them by name: their positions differ.
    pub(super) fn as_seen_from<'v>(
        &self,
        view: &'v ViewDefinition,
        project: &Name,
    ) -> Cow<'v, ViewDefinition> {
        if view.project == *project {
            return Cow::Borrowed(view);
        }
        let features = self.shared_features(view, project).into_iter().cloned().collect();
        Cow::Owned(ViewDefinition { features, ..view.clone() })
    }

    /// What a view shares after some features of its newest version are added.
    pub(crate) fn share_with_more(&self, change: &ShareChange) -> Result<Share, Error> {
        let ShareChange { project, view: name, with, features } = change;
        let view = self.view(project, &VersionedName { name: name.clone(), version: None })?;
        if with == project {
            return Err(Error::Invalid(format!(
                "`{name}` belongs to `{project}`; name another project with `--with`"
            )));
        }
        if features.is_empty() {
            return Err(Error::Invalid("name the features to share with `--features`".into()));
        }
        if !self.is_servable(view) {
            return Err(Error::Invalid(format!(
                "{view} has held rows or rejected messages, which no service may read; share another view"
            )));
        }
        let known = self.share(project, name, with);
        if known.is_none() && self.shares.len() >= MOST_SHARES {
            return Err(Error::ResourceExhausted(format!("there are {MOST_SHARES} shares already")));
        }
        let mut columns = known.map(|known| known.columns.clone()).unwrap_or_default();
        let shared = known.map(|known| self.columns_in(known, view.version)).unwrap_or_default();
        let earlier = self.columns_read_earlier(view, with);
        for wanted in features {
            let (_, feature) = view.feature(wanted.as_str()).ok_or_else(|| Error::NotFound {
                what: "feature".into(),
                name: format!("{project}/{name}.{wanted}"),
                hint: format!("; `lineate show view:{project}/{name}` lists its features"),
            })?;
            if !shared.contains(&feature.column) {
                let since = earlier.get(&feature.column).copied().unwrap_or(view.version);
                columns.insert((feature.column.clone(), since));
            }
        }
        Ok(Share { project: project.clone(), view: name.clone(), with: with.clone(), columns })
    }

    /// Splits a share into what remains and what is lost when some features are revoked, or all if none is named.
    pub(crate) fn split_share(&self, change: &ShareChange) -> Result<(Share, Share), Error> {
        let ShareChange { project, view, with, features } = change;
        let missing = |name: String| Error::NotFound {
            what: "share".into(),
            name,
            hint: format!(" for project `{with}`; `lineate access shares` lists the shares"),
        };
        let share = self.share(project, view, with).ok_or_else(|| missing(format!("{project}/{view}")))?;
        let names = self.names_in(share);
        if let Some(unknown) = features.difference(&names).next() {
            return Err(missing(format!("{project}/{view}.{unknown}")));
        }
        let (lost, kept): (BTreeSet<_>, BTreeSet<_>) = share.columns.iter().cloned().partition(|shared| {
            features.is_empty() || self.last_name(share, shared).is_some_and(|name| features.contains(name))
        });
        Ok((Share { columns: kept, ..share.clone() }, Share { columns: lost, ..share.clone() }))
    }

    /// The service versions that read a feature of a share, including retired ones.
    pub(crate) fn readers_of_share(&self, share: &Share) -> Vec<&ServiceDefinition> {
        let reads = |service: &ServiceDefinition, view: &ViewDefinition| {
            (&view.project, &view.name) == (&share.project, &share.view)
                && !self.columns_in(share, view.version).is_disjoint(&read_columns(service, view))
        };
        self.services()
            .filter(|service| service.project == share.with)
            .filter(|service| self.foreign_views(service).into_iter().any(|view| reads(service, view)))
            .collect()
    }

    /// Replaces a share. One without features is removed.
    pub(crate) fn set_share(&mut self, share: Share) {
        let key = (share.project.clone(), share.view.clone(), share.with.clone());
        if share.is_empty() {
            self.shares.remove(&key);
        } else {
            self.shares.insert(key, share);
        }
    }

    fn is_servable(&self, view: &ViewDefinition) -> bool {
        self.with_inputs(view)
            .into_iter()
            .all(|input| holds_rows_of(input).is_none() && rejects_of(input).is_none())
    }

    /// The stored columns that a share has in a version of its view.
    fn columns_in<'s>(&self, share: &'s Share, version: u32) -> BTreeSet<&'s Name> {
        let versions = self.versions_of_view(&share.project, &share.view);
        let shared = share.columns.iter().filter(|(column, since)| {
            self.last_with(&versions, column, *since)
                .is_some_and(|(last, _)| (*since..=last).contains(&version))
        });
        shared.map(|(column, _)| column).collect()
    }

    fn last_name(&self, share: &Share, (column, since): &(Name, u32)) -> Option<&Name> {
        let versions = self.versions_of_view(&share.project, &share.view);
        self.last_with(&versions, column, *since).map(|(_, name)| name)
    }

    /// Follows a stored column from a version on. Returns the last version that has it without a break, and its name there.
    fn last_with<'v>(
        &self,
        versions: &[&'v ViewDefinition],
        column: &Name,
        since: u32,
    ) -> Option<(u32, &'v Name)> {
        let mut last: Option<(&'v ViewDefinition, &'v Name)> = None;
        for view in versions.iter().copied().filter(|view| view.version >= since) {
            let Some(feature) = view.features.iter().find(|feature| feature.column == *column) else { break };
            // In an earlier history to which a view returns, the column can belong to another feature.
            if last.is_some_and(|(before, name)| before.history != view.history && *name != feature.name)
                && self.every_view_in(view.history).any(|other| other.id < view.id)
            {
                break;
            }
            last = Some((view, &feature.name));
        }
        last.map(|(view, name)| (view.version, name))
    }

    /// For each column, the first version in which a consumer has read it with the rows and the aggregate of `newest`. Sharing it again
    /// begins there, so that these services answer again. Versions with other rows may have missed some meanwhile.
    fn columns_read_earlier(&self, newest: &ViewDefinition, with: &Name) -> BTreeMap<Name, u32> {
        let versions = self.versions_of_view(&newest.project, &newest.name);
        let mut first = BTreeMap::new();
        for view in
            versions.iter().rev().take_while(|view| view.recorded_history() == newest.recorded_history())
        {
            let services = self.services().filter(|service| service.project == *with);
            let read: BTreeSet<&Name> = services.flat_map(|service| read_columns(service, view)).collect();
            for column in read {
                let last = self.last_with(&versions, column, view.version);
                // The share also opens the versions between them.
                let mut opened = versions.iter().filter(|later| later.version >= view.version);
                if last.is_some_and(|(last, _)| last == newest.version)
                    && opened.all(|later| {
                        later.entity == newest.entity
                            && later.aggregate(column.as_str()) == newest.aggregate(column.as_str())
                    })
                {
                    first.insert(column.clone(), view.version);
                }
            }
        }
        first
    }
}

/// The features of a view version that a service selects, or takes keys from.
fn read_features<'s>(service: &'s ServiceDefinition, view: &ViewDefinition) -> BTreeSet<&'s Name> {
    let selected = service.features.iter().filter(|feature| feature.view == view.id);
    let aliases: BTreeSet<&Name> = selected.clone().map(|feature| &feature.alias).collect();
    let keys = service.features.iter().flat_map(|feature| &feature.keys).filter_map(|key| key.from.as_ref());
    let keys = keys.filter(|from| aliases.contains(&from.alias)).map(|from| &from.feature);
    selected.map(|feature| &feature.feature).chain(keys).collect()
}

/// The stored columns of [`read_features`].
fn read_columns<'v>(service: &ServiceDefinition, view: &'v ViewDefinition) -> BTreeSet<&'v Name> {
    let features = read_features(service, view).into_iter().filter_map(|name| view.feature(name.as_str()));
    features.map(|(_, feature)| &feature.column).collect()
}

fn title(project: &Name, version: &impl Display, seen_from: &Name) -> String {
    if project == seen_from { version.to_string() } else { format!("{project}/{version}") }
}
