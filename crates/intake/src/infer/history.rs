//! Recognises a history table, which has a row for each version of an entity, with the times between which it was valid.
//!
//! The end of a version, and whether it is the current one, are written when the next version arrives. As features, they would tell each label
//! what happens after it. Names only suggest such columns: trips and coupons also have a start and an end. So the rows must show it, too.

use lineate_types::DataType;

use super::{
    Known,
    columns::{Column, Found},
    names,
    roles::{self, Candidates},
    rows::Counted,
};
use crate::Result;

/// Why the columns are left out.
const END: &str = "the end of a row in a history table is only known later, so labels would see their future \
                   (docs/time.md#history-tables)";
const FLAG: &str = "it says whether a row was replaced later, so labels would see their future (docs/time.md#history-tables)";

/// January 1, 2099. From then on, a time stands for no end.
const NEVER_US: i64 = 4_070_908_800_000_000;
/// How long before the start of the next version a version ends: tables with inclusive ends leave out one unit of their times.
const UNITS_US: [i64; 5] = [0, 1, 1_000, 1_000_000, 86_400_000_000];

/// The columns of a history table, by position.
#[derive(Debug)]
pub(super) struct History {
    /// When a version begins.
    pub(super) start: usize,
    end: Option<usize>,
    /// The columns that mark the current versions.
    flags: Vec<usize>,
    /// The keys whose last version has an end.
    ended_keys: usize,
}

impl History {
    /// Returns `None` for other tables. Only reads the rows if names suggest a history.
    pub(super) fn find(
        columns: &[Column],
        known: &Known,
        has_keys: bool,
        count: impl Fn(&Candidates) -> Result<Counted>,
    ) -> Option<Self> {
        // What the caller has named is never left out.
        let all = || columns.iter().enumerate().filter(|(_, column)| matches!(column.found, Found::Type(_)));
        let is_time = |column: &Column| known.event_time.as_ref() == Some(&column.name);
        let unnamed = || all().filter(|(_, column)| !is_time(column) && !known.keys.contains(&column.name));
        let mut flags: Vec<usize> =
            unnamed().filter(|(_, column)| is_flag(column)).map(|(at, _)| at).collect();
        let period = unnamed().filter(|(_, end)| names::is_end(&end.name)).find_map(|(end_at, end)| {
            let mut starts = all().filter(|(_, start)| roles::has_real_times(start) || is_time(start));
            let (start_at, _) = starts.find(|(_, start)| names::is_start_of(&start.name, &end.name))?;
            (roles::has_real_times(end) || names::is_validity(&end.name)).then_some((start_at, end_at, end))
        });
        if period.is_none() && flags.is_empty() {
            return None;
        }

        // Read the rows as versions.
        let start = period.map(|(start_at, ..)| start_at);
        let known =
            Known { event_time: known.event_time.clone().filter(|_| start.is_none()), ..known.clone() };
        let mut candidates = roles::candidates(columns, &known, has_keys, start).ok()?;
        candidates.created_time = None;
        candidates.end = period.filter(|(.., end)| roles::has_real_times(end)).map(|(_, end_at, _)| end_at);
        let counted = count(&candidates).ok()?;
        let keys = roles::choose(columns, &candidates, &counted, &known).ok()?.keys;
        let versions = counted.ends_and_next_starts(&keys);
        let has_versions =
            !counted.gaps(&keys).is_empty() && 2 * counted.repeated(&keys) < counted.rows() as u64;

        // Without a flag, some versions must be open, and the others must follow each other, or be named as versions and rarely overlap.
        let is_open = |end: Option<i64>| end.is_none_or(|end| end >= NEVER_US);
        let successions = || versions.iter().filter_map(|(end, next)| Some((*end, (*next)?)));
        let seamless = successions()
            .filter(|(end, next)| end.is_some_and(|end| UNITS_US.contains(&next.saturating_sub(end))));
        let overlapping = successions().filter(|(end, next)| end.is_some_and(|end| end > *next));
        let mostly_overlap = 2 * overlapping.count() > successions().count();
        let has_ends = period.is_some_and(|(.., end)| {
            (names::is_validity(&end.name) && !mostly_overlap || 2 * seamless.count() > successions().count())
                && versions.iter().any(|(end, _)| is_open(*end))
        });

        // A key has one current version, but a loan can be current in every month. The margin is for samples, which the passes cut differently.
        let key_count = versions.iter().filter(|(_, next)| next.is_none()).count() as u64;
        flags.retain(|at| has_ends || columns.get(*at).is_some_and(|flag| flag.trues <= 2 * key_count));
        if !has_versions || !has_ends && flags.is_empty() {
            return None;
        }

        // A name such as `is_active` can also be a state of the entity. A flag is true as often as versions are open.
        let open = versions.iter().filter(|(end, _)| is_open(*end)).count() as u64;
        let marks_open = |column: &Column| names::has_word(&column.name, "active") && column.trues == open;
        flags.extend(unnamed().filter(|(_, column)| has_ends && marks_open(column)).map(|(at, _)| at));
        Some(Self {
            start: candidates.event_time?,
            end: period.map(|(_, end_at, _)| end_at),
            flags,
            ended_keys: match counted.is_partial {
                true => 0,
                false => versions.iter().filter(|(end, next)| next.is_none() && !is_open(*end)).count(),
            },
        })
    }

    /// Leaves out the columns that are only known later.
    pub(super) fn leave_out(&self, columns: &mut [Column]) {
        for (at, why) in
            self.end.map(|at| (at, END)).into_iter().chain(self.flags.iter().map(|at| (*at, FLAG)))
        {
            if let Some(column) = columns.get_mut(at) {
                column.leave_out(why);
            }
        }
    }

    /// Warns of keys that would keep their last values for ever.
    pub(super) fn warning(&self, columns: &[Column]) -> Option<String> {
        let Column { name, .. } = columns.get(self.end.filter(|_| self.ended_keys > 0)?)?;
        let keys =
            if self.ended_keys == 1 { "1 key".to_owned() } else { format!("{} keys", self.ended_keys) };
        Some(format!(
            "the last row of {keys} has an end in `{name}`, but a row counts until the next one; load a deletion for each such \
             end (docs/time.md#history-tables)"
        ))
    }
}

/// Whether a column seems to mark the current versions. A number or text that is only named `latest` or `curr` is a price or a currency.
fn is_flag(column: &Column) -> bool {
    let has_two_values = column.is_type(&DataType::Bool)
        || (column.is_type(&DataType::Int64) || column.is_type(&DataType::String))
            && !names::is_one_word(&column.name);
    has_two_values && names::is_current_flag(&column.name)
}
