//! Online lookups.

use std::sync::Arc;

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_online::{FoundRows, LookupKeys, LookupPlan, Moment};
use lineate_replica::peers::LookupPart;
use lineate_types::{
    BucketRange, EntityKey, Name, PastTime, PeerId, TimestampUs, VersionedName, ViewDefinition,
};

use crate::{
    Result,
    api::{CacheStats, Freshness, LookupReply, LookupRequest},
    node::Node,
};

/// Online lookups. Returned by [`Node::lookups`].
#[derive(Clone, Copy)]
pub struct LookupsHandle<'a> {
    pub(in crate::node) node: &'a Node,
}

impl LookupsHandle<'_> {
    /// Returns the features of a service for some entities, now or at another time, as Arrow columns.
    ///
    /// # Errors
    /// Returns an error if the service or a key column does not exist, if a key has the wrong type, or if a segment is
    /// damaged.
    pub async fn lookup(self, request: &LookupRequest) -> Result<LookupReply> {
        let time = self.lookup_time(request.at, Freshness::default()).await?;
        let (plan, time) = self.lookup_plan_at(request.project.as_ref(), &request.service, time)?;
        let keys = plan.keys_of(&request.entities)?;
        let reply = |rows: &FoundRows<'_>| rows.encode().and_then(|features| features.decode(rows));
        self.look_up(&plan, keys, time, reply).await?
    }

    /// Returns the time for [`Self::look_up`], for a lookup of now or of another time. Obtain it before anything else that the
    /// request depends on, such as the plan of the service: a node of a cluster may not have the newest definitions before.
    ///
    /// # Errors
    /// Returns an error if the leader of the cluster cannot be reached and no earlier time is fresh enough, if `at` is in the
    /// future, or if no answer of this store was ever as new as the caller says.
    pub async fn lookup_time(self, at: Option<PastTime>, freshness: Freshness) -> Result<Moment> {
        self.node.inner.online.moment(at, freshness).await
    }

    /// Waits until read points have reached a time of day, unless it is in the future. They stay behind the clock while a write is
    /// under way, so without this a caller's "now" can seem to be in the future.
    ///
    /// # Errors
    /// Returns an error if the leader of the cluster cannot be reached.
    pub async fn catch_up_to(self, time: TimestampUs) -> Result<()> {
        // A log without disk space cannot reserve later times, so waiting would not help.
        if time <= self.node.time().now() && self.node.inner.replica.commands.check_space().is_ok() {
            self.lookup_time(Some(time.into()), Freshness::default()).await?;
        }
        Ok(())
    }

    /// Returns the resolved plan of a service for [`Self::look_up`]. It is computed once per catalog version.
    ///
    /// # Errors
    /// Returns an error if the service does not exist. The message suggests the nearest name.
    #[inline]
    pub fn lookup_plan(self, project: Option<&Name>, service: &VersionedName) -> Result<Arc<LookupPlan>> {
        self.node.inner.online.plan(project, service)
    }

    /// Returns the plan of some features for [`Self::look_up`], each given by its view and its name. Requests have the keys under the names
    /// that they have in the views.
    ///
    /// # Errors
    /// Returns an error if there is no such view or feature, or if no service reads the rows of a view: only then are they in memory.
    pub fn lookup_plan_of(
        self,
        project: Option<&Name>,
        features: &[(Name, Name)],
    ) -> Result<Arc<LookupPlan>> {
        self.node.inner.online.plan_of(project, features)
    }

    /// Returns the plan of a service for a [`Self::lookup_time`], and the time for [`Self::look_up`]. If the
    /// time is not now, and no other mode was requested, the answer is the one that the service returned then, in the version that the name
    /// referred to.
    ///
    /// # Errors
    /// Returns an error if the service does not exist, or if the version that answered then was removed.
    #[inline]
    pub fn lookup_plan_at(
        self,
        project: Option<&Name>,
        service: &VersionedName,
        time: Moment,
    ) -> Result<(Arc<LookupPlan>, Moment)> {
        self.node.inner.online.plan_at(project, service, time)
    }

    /// Whether nothing was defined or removed since a plan was computed.
    #[inline]
    pub fn is_current(self, plan: &LookupPlan) -> bool {
        self.node.inner.online.is_current(plan)
    }

    /// Finds the rows of some entities at a [`Self::lookup_time`], and calls `reply` with them. Small replies are made on this thread,
    /// while the rows are locked, so `reply` must not wait for anything.
    ///
    /// # Errors
    /// Returns an error if there are too many entities, or if a segment is damaged.
    pub async fn look_up<T: Send + 'static>(
        self,
        plan: &Arc<LookupPlan>,
        keys: LookupKeys,
        time: Moment,
        reply: impl FnOnce(&FoundRows<'_>) -> T + Send + 'static,
    ) -> Result<T> {
        self.node.inner.online.look_up(plan, keys, time, reply).await
    }

    /// If a lookup has one entity, and only other nodes have its rows in memory: one of them, and the range of buckets that it is in.
    #[inline]
    pub fn other_holder(self, keys: &LookupKeys) -> Option<(PeerId, BucketRange)> {
        self.node.inner.online.other_holder(keys)
    }

    /// Answers a part of a lookup on another node: the row of each key in order, empty if there is none. If they are large, only the first
    /// ones are returned, at least one.
    ///
    /// # Errors
    /// Returns an error if this node cannot answer as the other one would, or if a segment is damaged.
    pub async fn look_up_part(self, part: LookupPart) -> Result<Vec<Bytes>> {
        self.node.cluster().working_level().check()?;
        self.node.inner.online.answer(part).await
    }

    /// Returns the row of a key that a lookup with the read point `up_to` finds, or no rows if it is absent, deleted or expired. Returns
    /// `None` if the hot table of this node does not know it; then [`ReadsHandle::open_rows`](crate::ReadsHandle::open_rows) does. `up_to`
    /// is obtained as for that method.
    /// `columns` are one or more positions of keys, times and features in [`history_schema`](crate::history_schema). Locks the hot table
    /// for a moment.
    ///
    /// # Errors
    /// Returns an error if a column does not exist.
    pub fn hot_row(
        self,
        view: &ViewDefinition,
        key: &EntityKey,
        up_to: TimestampUs,
        columns: &[usize],
    ) -> Result<Option<RecordBatch>> {
        self.node.inner.online.hot_row(view, key, up_to, columns)
    }

    /// Whether lookups have been answered from memory since the node was opened. Before that they read segments, which is slow.
    #[inline]
    pub fn is_hot(self) -> bool {
        self.node.inner.online.is_filled()
    }

    /// Waits until [`Self::is_hot`].
    pub async fn hot(self) {
        self.node.inner.online.filled().await;
    }

    /// Whether lookups of some services read segments, because their rows were never in memory since the node was opened or the services
    /// were defined.
    pub fn is_filling_tables(self) -> bool {
        self.node.inner.online.is_filling_tables()
    }

    /// What to tell an operator if the rows that services read do not fit into memory.
    pub fn memory_warning(self) -> Option<String> {
        self.node.inner.online.memory_warning()
    }

    /// Whether all rows that services read are in memory, except expired ones.
    pub fn has_all_in_memory(self) -> bool {
        self.node.inner.online.has_all_in_memory()
    }

    /// The size of the hot table, and the counters of lookups since the node was opened.
    pub fn cache_stats(self) -> CacheStats {
        self.node.inner.online.stats()
    }
}
