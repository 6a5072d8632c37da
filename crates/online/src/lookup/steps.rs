//! Lookups of services with aggregates or with keys from features, whose rows are not simply in a table under a key that was sent.
//!
//! The views whose keys callers send come first, then those with keys from their rows, all at the same moment. A step leaves the calling
//! thread only if it must read runs and segments.
//!
//! If all entities have the same key in a view, its row is computed, asked for or read once. So other lookups with such a key come here, too,
//! unless all their rows can simply be copied from memory.

use std::sync::Arc;

use lineate_replica::Result;

use super::{Effort, KnownRows, Online, RowCopies, Size, is_computed_quickly, reply_of};
use crate::{
    found_rows::FoundRows,
    hashed_keys::HashedKeys,
    keys::LookupKeys,
    moment::Moment,
    plan::{LookupPlan, PlannedView},
};

impl Online {
    /// Finds the rows of some entities step by step, and makes a reply of them.
    pub(super) async fn look_up_in_steps<T: Send + 'static>(
        &self,
        plan: &Arc<LookupPlan>,
        keys: LookupKeys,
        moment: Moment,
        size: Arc<Size>,
        reply: impl FnOnce(&FoundRows<'_>) -> T + Send + 'static,
    ) -> Result<T> {
        let sent = plan.views.iter().filter(|view| view.key_features.is_empty());
        let sent: Vec<_> = sent.map(|view| (view, keys.built(view.keys))).collect();
        let mut copies = self.rows_in_views(&sent, &moment, &size).await?;
        if sent.len() < plan.views.len() {
            // Boxed, so that the futures of other lookups stay small.
            Box::pin(self.add_dependent_views(plan, &keys, &moment, &size, &mut copies)).await?;
        }
        if Effort::of(plan, &keys) != Effort::Large && is_computed_quickly(plan, &keys, &copies) {
            return reply_of(plan, &keys, &moment, &copies, reply);
        }
        let plan = plan.clone();
        self.on_blocking_thread(&size, move |_, _| reply_of(&plan, &keys, &moment, &copies, reply)).await
    }

    /// Adds the rows of the views with keys from features to those of the other views, so that all are in the order of the plan.
    async fn add_dependent_views(
        &self,
        plan: &Arc<LookupPlan>,
        keys: &LookupKeys,
        moment: &Moment,
        size: &Arc<Size>,
        copies: &mut Vec<RowCopies>,
    ) -> Result<()> {
        let dependent = plan.views.iter().enumerate().filter(|(_, view)| !view.key_features.is_empty());
        let dependent: Vec<_> = dependent.collect();
        for (position, _) in &dependent {
            copies.insert(*position, Vec::new());
        }
        let (listed, dependent): (Vec<_>, Vec<_>) =
            dependent.into_iter().partition(|(_, view)| view.list.is_some());
        let mut listed: Vec<usize> = listed.into_iter().map(|(position, _)| position).collect();
        while let Some(first) = listed.first().copied() {
            let (aliases, others): (Vec<usize>, Vec<usize>) = listed.into_iter().partition(|position| {
                let both = plan.service.views.get(first).zip(plan.service.views.get(*position));
                *position == first || both.is_some_and(|(one, other)| one.has_rows_of(other))
            });
            listed = others;
            let results = self.rows_of_lists(plan, &aliases, keys, copies, moment, size).await?;
            for (position, rows) in aliases.into_iter().zip(results) {
                if let Some(place) = copies.get_mut(position) {
                    *place = rows;
                }
            }
        }
        let built = dependent.iter().map(|(_, view)| plan.keys_from_features(view, keys, copies, moment));
        let built = built.collect::<Result<Vec<HashedKeys>>>()?;
        let views: Vec<_> = dependent.iter().zip(&built).map(|((_, view), keys)| (*view, keys)).collect();
        for ((position, _), rows) in dependent.iter().zip(self.rows_in_views(&views, moment, size).await?) {
            if let Some(place) = copies.get_mut(*position) {
                *place = rows;
            }
        }
        Ok(())
    }

    /// Returns the row of each key in some tables. The row of a repeated key is only found once.
    pub(super) async fn rows_in_views(
        &self,
        views: &[(&PlannedView, &HashedKeys)],
        moment: &Moment,
        size: &Arc<Size>,
    ) -> Result<Vec<RowCopies>> {
        if !views.iter().any(|(_, keys)| keys.is_repeated()) {
            return self.find_or_read(views, moment, size).await;
        }
        let single: Vec<_> = views.iter().map(|(_, keys)| keys.is_repeated().then(|| keys.first())).collect();
        let distinct = views.iter().zip(&single);
        let distinct: Vec<_> =
            distinct.map(|((view, keys), single)| (*view, single.as_ref().unwrap_or(keys))).collect();
        let mut copies = self.find_or_read(&distinct, moment, size).await?;
        for (rows, (_, keys)) in copies.iter_mut().zip(views) {
            while rows.len() < keys.len() {
                let row = rows.first().and_then(Option::as_ref);
                size.add(row)?;
                rows.push(row.cloned());
            }
        }
        Ok(copies)
    }

    /// Returns the row of each key in some tables: from memory, from other nodes, or from runs and segments.
    async fn find_or_read(
        &self,
        views: &[(&PlannedView, &HashedKeys)],
        moment: &Moment,
        size: &Arc<Size>,
    ) -> Result<Vec<RowCopies>> {
        let tables: Vec<_> = views.iter().map(|(view, keys)| (&view.rows, *keys)).collect();
        let found: Vec<KnownRows> = match moment.is_now {
            true => self.find_on_nodes(&tables, moment, size).await?,
            false => views.iter().map(|(_, keys)| KnownRows::nothing(keys.len())).collect(),
        };
        if found.iter().zip(views).all(|(known, (view, _))| known.answers(view)) {
            return Ok(found.into_iter().map(|view| view.rows).collect());
        }
        let views: Vec<_> = views
            .iter()
            .map(|(view, keys)| (view.rows.clone(), view.definition.clone(), (*keys).clone()))
            .collect();
        let moment = moment.clone();
        self.on_blocking_thread(size, move |online, size| {
            let mut rows = Vec::with_capacity(views.len());
            for ((table, definition, keys), found) in views.iter().zip(found) {
                let keys: Vec<(&[u8], u64)> = keys.iter().collect();
                let moment = online.with_late_changes(&moment, definition, &keys)?;
                let greatest = online.read_unknown(table, &keys, found, &moment, size)?;
                rows.push(online.replace_deleted(definition, table, &keys, greatest, &moment, size)?);
            }
            Ok(rows)
        })
        .await
    }
}
