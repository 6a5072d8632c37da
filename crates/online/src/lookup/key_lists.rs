//! Looks up a view by lists of keys. The rows of all elements are found like those of entities. Then the results of each list are packed
//! into one row, so that replies need not know about lists.

use std::sync::Arc;

use arrow::array::ArrayRef;
use lineate_replica::{
    Error, Result,
    read::{KeyLists, ViewPlan},
};
use lineate_segment::Rank;

use super::{Online, RowCopies, Size};
use crate::{
    found_rows::live_column,
    hashed_keys::HashedKeys,
    keys::LookupKeys,
    moment::Moment,
    plan::{LookupPlan, PlannedList, PlannedView},
    row::{PackedRow, RowHeader},
};

/// Bytes of rows with lists whose keys are built without a handoff to another thread.
const LIST_BYTES_INLINE: usize = 8 * 1024;
/// The same for the rows of the elements, and their results.
const ROW_BYTES_INLINE: usize = 64 * 1024;
/// The approximate memory for an element besides its row: its key, its hash and its place.
const ELEMENT_BYTES: usize = 96;

/// The lookup of one view.
struct ListLookup {
    plan: Arc<LookupPlan>,
    /// The position of the view in the plan.
    view: usize,
    /// That position, and those of its other aliases that find the same rows.
    aliases: Vec<usize>,
    /// The parts of its keys that were sent.
    sent: HashedKeys,
    /// The rows of each view that a key comes from. Other views have none.
    sources: Vec<RowCopies>,
    moment: Moment,
}

impl Online {
    /// For each of some aliases that find the same rows, returns a row with the results for each entity, or none if its list is null.
    /// `copies` has the rows of the views whose keys were sent.
    pub(super) async fn rows_of_lists(
        &self,
        plan: &Arc<LookupPlan>,
        aliases: &[usize],
        keys: &LookupKeys,
        copies: &[RowCopies],
        moment: &Moment,
        size: &Arc<Size>,
    ) -> Result<Vec<RowCopies>> {
        let lookup = Arc::new(ListLookup::new(plan, aliases, keys, copies, moment)?);
        // A small map can stand for a long list.
        let is_small = !lookup.parts(lookup.view)?.1.repeats_keys()
            && lookup.sources.iter().map(|rows| bytes_of(rows)).sum::<usize>() <= LIST_BYTES_INLINE;
        let (lists, elements) = if is_small {
            lookup.keys(size)?
        } else {
            let lookup = lookup.clone();
            self.on_blocking_thread(size, move |_, size| lookup.keys(size)).await?
        };
        let planned = lookup.parts(lookup.view)?.0;
        let found =
            self.rows_in_views(&[(planned, &elements)], moment, size).await?.pop().unwrap_or_default();
        let mut results = if bytes_of(&found) + found.len() * lookup.element_bytes()? <= ROW_BYTES_INLINE {
            lookup.results(&lists, &found, size)?
        } else {
            self.on_blocking_thread(size, move |_, size| lookup.results(&lists, &found, size)).await?
        };
        // All entities have the same list.
        for rows in &mut results {
            while rows.len() < keys.entities() {
                let row = rows.first().and_then(Option::as_ref);
                size.add(row)?;
                rows.push(row.cloned());
            }
        }
        Ok(results)
    }
}

impl ListLookup {
    /// Takes only the first entity if all have the same keys, as the user of a ranking request does.
    fn new(
        plan: &Arc<LookupPlan>,
        aliases: &[usize],
        keys: &LookupKeys,
        copies: &[RowCopies],
        moment: &Moment,
    ) -> Result<Self> {
        let view = *aliases.first().ok_or_else(|| no_list(plan))?;
        let planned = plan.views.get(view).ok_or_else(|| no_list(plan))?;
        let is_source = |number: usize| planned.key_features.iter().any(|from| from.view == number);
        let mut read =
            plan.views.iter().enumerate().filter(|(number, _)| *number == view || is_source(*number));
        let is_repeated = read.all(|(_, read)| keys.built(read.keys).is_repeated());
        let sent = keys.built(planned.keys);
        let sent = if is_repeated { sent.first() } else { sent.clone() };
        let sources = copies.iter().enumerate().map(|(number, rows)| {
            rows.iter().take(if is_source(number) { sent.len() } else { 0 }).cloned().collect()
        });
        let sources: Vec<RowCopies> = sources.collect();
        Ok(Self {
            plan: plan.clone(),
            view,
            aliases: aliases.to_vec(),
            sent,
            sources,
            moment: moment.clone(),
        })
    }

    /// Returns the lists, and the key of each of their elements.
    fn keys(&self, size: &Size) -> Result<(KeyLists, HashedKeys)> {
        let (Self { plan, moment, .. }, (planned, view, _)) = (self, self.parts(self.view)?);
        let list = planned.key_features.iter().zip(&view.key_features).find(|(key, _)| key.is_list);
        let ((key, from), pooling) = list.zip(view.pooling).ok_or_else(|| no_list(plan))?;
        let rows = self.sources.get(key.view).ok_or_else(|| no_list(plan))?;
        let lists = live_column(rows, &key.cell, &from.feature, &moment.visibility(&from.source), moment.at)?;
        let lists = KeyLists::of(&lists, key.key_type, pooling)?;
        size.reserve_reply(lists.checked_elements(&view.alias)?.saturating_mul(self.element_bytes()?))?;
        let lists = lists.expanded()?;
        let keys = plan.listed_keys(planned, &self.sent, &self.sources, &lists, moment)?;
        Ok((lists, keys))
    }

    /// Packs the results of each alias and list, given the row of each element.
    fn results(&self, lists: &KeyLists, found: &[Option<PackedRow>], size: &Size) -> Result<Vec<RowCopies>> {
        self.aliases.iter().map(|alias| self.results_of(*alias, lists, found, size)).collect()
    }

    fn results_of(
        &self,
        alias: usize,
        lists: &KeyLists,
        found: &[Option<PackedRow>],
        size: &Size,
    ) -> Result<RowCopies> {
        let (_, view, PlannedList { cells, layout }) = self.parts(alias)?;
        let lists = lists.with_pooling(view.pooling.ok_or_else(|| no_list(&self.plan))?);
        let (visibility, at) = (self.moment.visibility(view), self.moment.at);
        let mut columns: Vec<ArrayRef> = Vec::with_capacity(cells.len());
        for (cell, feature) in cells.iter().zip(view.features.fields()) {
            let values = live_column(found, cell, feature, &visibility, at)?;
            columns.push(lists.results(0..lists.lists(), feature, &values)?);
        }
        // Like aggregates, the results have the time of their lookup.
        let rank = Rank { event_time: at, created_time: None, commit_time: at, ordinal: 0 };
        let header = RowHeader { key: &[], rank, is_undated: false, visible_at: at, deleted: false };
        let headers: Vec<_> = (0..lists.lists()).map(|list| (list, header)).collect();
        let packed = layout.pack(&columns.iter().map(Some).collect::<Vec<_>>(), &headers)?;
        let counted = |(list, row): (usize, PackedRow)| {
            size.add(Some(&row)).map(|()| (!lists.is_null(list)).then_some(row))
        };
        packed.into_iter().enumerate().map(counted).collect()
    }

    /// The approximate memory for an element, also if it has no row.
    fn element_bytes(&self) -> Result<usize> {
        let mut bytes = ELEMENT_BYTES;
        for alias in &self.aliases {
            let (_, _, list) = self.parts(*alias)?;
            bytes += list.cells.iter().map(|cell| cell.kind.reply_bytes()).sum::<usize>();
        }
        Ok(bytes)
    }

    fn parts(&self, alias: usize) -> Result<(&PlannedView, &ViewPlan, &PlannedList)> {
        let views = self.plan.views.get(alias).zip(self.plan.service.views.get(alias));
        views
            .and_then(|(planned, view)| Some((planned, view, planned.list.as_ref()?)))
            .ok_or_else(|| no_list(&self.plan))
    }
}

fn bytes_of(rows: &[Option<PackedRow>]) -> usize {
    rows.iter().flatten().map(PackedRow::bytes).sum()
}

fn no_list(plan: &LookupPlan) -> Error {
    Error::Internal(format!("the plan of `{}` lacks a list of keys", plan.name()))
}
