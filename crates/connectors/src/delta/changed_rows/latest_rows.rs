//! Follows the latest row of each key, for a view without an `identity` whose event time is a column.
//!
//! In such a view, a deletion also hides the earlier rows of its key. The passes here take a key for the identity of a row, and rank its
//! rows by their event times.

use std::{
    cmp::Ordering,
    collections::{HashMap, HashSet},
    sync::Arc,
};

use lineate_sources::reader::Failure;

use super::{ChangedRows, ComparisonPass, CreatedTimes, Remains, RowIdentity, RowSender, Side, SoughtValues};
use crate::delta::created_times::{DAY_US, START_OF_TIME};

impl ChangedRows<'_> {
    /// Whether the version removes a row of a key of which the latest version has only earlier rows, apart from future ones.
    pub(in crate::delta) fn hides_earlier_rows(&self, sender: &mut RowSender<'_>) -> Result<bool, Failure> {
        let Some(by_key) = self.by_key() else { return Ok(false) };
        if !self.may_have_earlier_rows(sender)? {
            return Ok(false);
        }
        for mut pass in by_key.passes(self.count(Side::Old, sender)?) {
            // Find the keys for which the version has no row that is as late as the removed ones.
            pass.future_us = Some(self.future_us().max(sender.now().0));
            pass.compare_sides(sender)?;
            pass.remains.retain(|key, _| {
                pass.remaining_times.order(&pass.old_times, key).is_none_or(Ordering::is_lt)
            });
            if pass.remains.is_empty() {
                continue;
            }

            // Find their latest rows in the table.
            pass.search_latest_version(sender)?;
            if pass
                .remains
                .keys()
                .any(|key| pass.remaining_times.order(&pass.old_times, key) == Some(Ordering::Less))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The time after which a row of the version is in the future. The margin allows for clocks and time zones.
    fn future_us(&self) -> i64 {
        self.version.changes.time_ms.saturating_mul(1_000).saturating_add(DAY_US)
    }

    /// Spares the search if a table only drops its oldest rows.
    fn may_have_earlier_rows(&self, sender: &mut RowSender<'_>) -> Result<bool, Failure> {
        let Some(name) = self.event_time.filter(|name| self.has_statistics(name)) else { return Ok(true) };
        let mut removed = SoughtValues::new(name);
        self.version.read_side(Side::Old, self.keys, &mut |batch| {
            let mut rows: Vec<(usize, RowIdentity)> =
                (0..batch.num_rows()).map(|row| (row, [0, 0])).collect();
            self.retain_identified(&batch, &mut rows);
            removed.note(&batch, &rows)?;
            sender.alive()
        })?;
        let earlier = self.version.table.parts_where(self.latest, removed.up_to_greatest().map(Arc::new));
        Ok(!earlier.is_ok_and(|parts| parts.is_empty()))
    }

    fn by_key(&self) -> Option<Self> {
        Some(Self {
            keys: self.entity_keys,
            created_time: Some(self.event_time?),
            ranks_by_created_time: false,
            ..*self
        })
    }
}

impl ComparisonPass<'_> {
    /// The vanished rows that a later row of their key takes over from, as when an update sets `updated_at`. They stay as its past.
    pub(super) fn superseded_rows(
        &self,
        sender: &mut RowSender<'_>,
    ) -> Result<HashSet<RowIdentity>, Failure> {
        let mut superseded = HashSet::new();
        let ChangedRows { version, keys: names, file_options, .. } = *self.changed;
        let Some(by_key) = self.changed.by_key().filter(|_| self.has_vanished()) else {
            return Ok(superseded);
        };
        let Some(key_pass) = by_key.passes(1).pop() else { return Ok(superseded) };
        let has_vanished = |identity: &RowIdentity| self.remains.get(identity) == Some(&Remains::Nothing);

        // Only the keys of this pass fit in memory.
        let mut keys: HashSet<RowIdentity> = HashSet::new();
        version.read_side(Side::Old, names, &mut |batch| {
            let all = key_pass.rows_where(&batch, |_| true)?;
            keys.extend(self.rows_where(&batch, has_vanished)?.into_iter().map(|(row, _)| all[row].1));
            sender.alive()
        })?;

        // Find their latest event times on both sides.
        let mut old_times = CreatedTimes::new(by_key.created_time, file_options);
        let mut new_times = CreatedTimes::new(by_key.created_time, file_options);
        for (side, times) in [(Side::Old, &mut old_times), (Side::New, &mut new_times)] {
            version.read_side(side, names, &mut |batch| {
                times.note(&batch, &key_pass.rows_where(&batch, |key| keys.contains(key))?)?;
                sender.alive()
            })?;
        }

        // Take the latest old row of each key that has moved forward. A future row does not take over.
        let future_us = self.changed.future_us();
        version.read_side(Side::Old, names, &mut |batch| {
            let all = key_pass.rows_where(&batch, |_| true)?;
            let orders = old_times.compare(&batch, &all)?;
            for (row, identity) in self.rows_where(&batch, has_vanished)? {
                if orders[row].is_eq()
                    && new_times.order(&old_times, &all[row].1) == Some(Ordering::Greater)
                    && !new_times.is_after(&all[row].1, future_us)
                {
                    superseded.insert(identity);
                }
            }
            sender.alive()
        })?;
        Ok(superseded)
    }

    /// The deleted rows that may be dated after their version, and before which the table has no row of their key.
    pub(super) fn first_rows_ahead(
        &self,
        superseded: &HashSet<RowIdentity>,
        sender: &mut RowSender<'_>,
    ) -> Result<HashSet<RowIdentity>, Failure> {
        let ChangedRows { version, number, latest, keys: names, ends_earlier_states, .. } = *self.changed;
        let is_deleted = |identity: &RowIdentity| {
            self.remains.get(identity) == Some(&Remains::Nothing) && !superseded.contains(identity)
        };
        let is_needed = ends_earlier_states && self.remains.keys().any(is_deleted);
        let Some(by_key) = self.changed.by_key().filter(|_| is_needed) else { return Ok(HashSet::new()) };
        let Some(mut key_pass) = by_key.passes(1).pop() else { return Ok(HashSet::new()) };

        let mut keys: HashMap<RowIdentity, RowIdentity> = HashMap::new();
        version.read_side(Side::Old, names, &mut |batch| {
            let all = key_pass.rows_where(&batch, |_| true)?;
            let mut deleted = Vec::new();
            for (row, identity) in self.rows_where(&batch, is_deleted)? {
                keys.insert(identity, all[row].1);
                deleted.push(all[row]);
            }
            key_pass.old_times.note(&batch, &deleted)?;
            sender.alive()
        })?;
        let made_at = version.changes.time_ms.saturating_mul(1_000);
        keys.retain(|_, key| key_pass.old_times.may_be_after(key, made_at));

        if !keys.is_empty() && (latest.version() != number || self.changed.may_have_earlier_rows(sender)?) {
            key_pass.remains = keys.values().map(|key| (*key, Remains::Nothing)).collect();
            key_pass.future_us = Some(START_OF_TIME);
            let snapshot = version.table.first_of(&[number], latest)?;
            if !key_pass.find_duplicates(&snapshot, &[], sender)? {
                key_pass.search_latest_version(sender)?;
            }
            keys.retain(|_, key| key_pass.remains.get(&*key) == Some(&Remains::Nothing));
        }
        Ok(keys.into_keys().collect())
    }
}
