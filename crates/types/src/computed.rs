//! Definitions of views whose rows the store computes (`docs/design/windows.md`).

use std::fmt;

use minicbor::{Decode, Encode};

use crate::{DataType, Derived, DurationUs, HistoryId, Name, TimestampUs, ViewId, WindowBounds, Zone};

/// Which rows of a view are versions of the same event.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub enum EventIdentity {
    /// Rows with the same key, event time and values of these features, which are given by their stored columns. A row with a null in
    /// one of them is an event of its own.
    #[n(0)]
    Columns(#[n(0)] Vec<Name>),
    /// Every row is an event.
    #[n(1)]
    Row,
}

/// How the store computes the rows of a view. Callers cannot write to such a view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub enum Computation {
    /// Aggregates over windows of events. They are computed when they are read, so the history of the view stays empty.
    #[n(0)]
    Aggregates(#[n(0)] Aggregates),
    /// The events of another view, by the key of another entity. Such a view is hidden, and has no records.
    #[n(1)]
    Copy(#[n(0)] EventCopy),
    /// The result of a query over other views. Each refresh stores it as rows.
    #[n(2)]
    Derived(#[n(0)] Derived),
}

/// The aggregates of a view.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Aggregates {
    /// The view version with the events. Values and filters use the names of its columns.
    #[n(0)]
    pub events: ViewId,
    /// Its history, whose loads and seals are the lineage of the aggregates.
    #[n(1)]
    pub events_history: HistoryId,
    /// The history that is read: that of the events, or of their copy if the view has another entity.
    #[n(2)]
    pub read_history: HistoryId,
    /// One for each feature of the view, in their order.
    #[n(3)]
    pub features: Vec<Aggregate>,
}

/// One feature: a function of the events in a window.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct Aggregate {
    /// The function.
    #[n(0)]
    pub function: AggregateFunction,
    /// Its argument. Events for which it is null are skipped, unless it keeps nulls. `None` for `count: "*"`.
    #[n(1)]
    pub value: Option<EventExpression>,
    /// Only events for which this is true count.
    #[n(2)]
    pub filter: Option<EventExpression>,
    /// Only events with all of these values count (`for_each`).
    #[n(3)]
    pub bucket: Vec<BucketValue>,
    /// The length of the window. It includes its start, and not its end. With `over_all`, this is the greatest duration.
    #[n(4)]
    pub window: DurationUs,
    /// At time T, the window ends this long before T. `None` if it ends at T. Since level 11.
    #[n(5)]
    pub offset: Option<DurationUs>,
    /// `Some(true)` if the window has no start (`over: all`), and otherwise `None`. Since level 11.
    #[n(6)]
    pub over_all: Option<bool>,
    /// The end of the window is rounded down to a multiple of this since 1970. `None` if the window slides. Since level 14.
    #[n(7)]
    pub step: Option<DurationUs>,
    /// `Some(true)` if an event without a value has a null in the list of `last_k`, and otherwise `None`. Since level 14.
    #[n(8)]
    pub keeps_nulls: Option<bool>,
    /// If set, the result is a map from each of its values to the function of the events with that value. Since level 17.
    #[n(9)]
    pub by: Option<EventExpression>,
    /// If set, the step is whole days, and it, the offset and the window count on the clocks of this zone. Whole weeks then begin on
    /// Mondays. Since revision 7.
    #[n(10)]
    pub step_zone: Option<Zone>,
}

/// A function of the values in a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode)]
pub enum AggregateFunction {
    /// The number of values.
    #[n(0)]
    Count,
    /// The exact sum, rounded once. Null if its type cannot hold a sum of integers or durations.
    #[n(1)]
    Sum,
    /// The exact sum as the nearest `float64`, divided by the count.
    #[n(2)]
    Avg,
    /// The least value. Floats have their total order.
    #[n(3)]
    Min,
    /// The greatest value. Floats have their total order.
    #[n(4)]
    Max,
    /// The population variance: the exact `n·Σx² − (Σx)²` as the nearest `float64`, divided by `n²`.
    #[n(5)]
    Variance,
    /// The exact number of distinct values. Floats are compared by their bits.
    #[n(6)]
    Distinct,
    /// The value with the rank `max(1, ⌈at·n⌉)`, among values that are rounded to eight significant bits.
    #[n(7)]
    Percentile {
        /// `at`, in millionths.
        #[n(0)]
        millionths: u32,
    },
    /// A list of the values of the latest events by rank, the latest first.
    #[n(8)]
    LastK {
        /// The maximum length of the list.
        #[n(0)]
        k: u32,
    },
    /// A list of the most frequent values. Of equally frequent ones, the least comes first. This and the following need level 11.
    #[n(9)]
    TopK {
        /// The maximum length of the list.
        #[n(0)]
        k: u32,
    },
    /// The first value of [`Self::TopK`].
    #[n(10)]
    Mode,
    /// The values of [`Self::TopK`] as text, each with the number of its events.
    #[n(11)]
    Histogram {
        /// The maximum number of entries.
        #[n(0)]
        k: u32,
    },
    /// Like [`Self::LastK`], with only the latest event of each value. Floats are compared by their bits.
    #[n(12)]
    LastUnique {
        /// The maximum length of the list.
        #[n(0)]
        k: u32,
    },
    /// The sum of the values, each times `2^(-age / half_life)`.
    #[n(13)]
    DecayedSum {
        /// The age at which a value counts half.
        #[n(0)]
        half_life: DurationUs,
    },
    /// Like [`Self::DecayedSum`], as if each value were 1.
    #[n(14)]
    DecayedCount {
        /// The age at which a value counts half.
        #[n(0)]
        half_life: DurationUs,
    },
}

/// A column of events, or an expression in SQL over their columns.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct EventExpression {
    /// As it was written.
    #[n(0)]
    pub text: String,
    /// The type of its values.
    #[n(1)]
    pub data_type: DataType,
    /// The columns that it uses, in the order of the view.
    #[n(2)]
    pub inputs: Vec<Name>,
}

/// A value that a column of an event must have.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct BucketValue {
    /// The column. It has text, integers or booleans.
    #[n(0)]
    pub column: Name,
    /// The value as text: the text itself, decimal digits, `true` or `false`.
    #[n(1)]
    pub value: String,
}

/// A version of a copy of events. Its columns have the stored names and the types that they have in the original; only the keys differ.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Encode, Decode)]
pub struct EventCopy {
    /// The history of the original.
    #[n(0)]
    pub of: HistoryId,
    /// The stored columns that identify an event beside the key and the time of the original. If they are set, an event only counts under
    /// the key of its latest version (`docs/design/windows.md#events-that-move`). Since level 14.
    #[n(1)]
    pub identity: Option<Vec<Name>>,
}

impl EventCopy {
    /// The further columns of a copy with an identity, given its keys. In a tombstone, they have the key that its version names.
    pub fn named_keys(keys: &[crate::KeyColumn]) -> Vec<crate::KeyColumn> {
        let named = keys.iter().enumerate().map(|(position, key)| crate::KeyColumn {
            name: Name::new(format!("lineate_named_key_{position}")).expect("invariant: this is a name"),
            key_type: key.key_type,
        });
        named.collect()
    }
}

impl Aggregates {
    /// The greatest [`Aggregate::reach`]. `None` means forever.
    pub fn reach(&self) -> Option<DurationUs> {
        self.features.iter().try_fold(DurationUs(0), |longest, feature| Some(longest.max(feature.reach()?)))
    }
}

impl Aggregate {
    /// Whether its window has no start (`over: all`).
    pub fn is_lifetime(&self) -> bool {
        self.over_all == Some(true)
    }

    /// Its value, its filter and what it groups by, as far as it has them.
    pub fn expressions(&self) -> impl Iterator<Item = &EventExpression> {
        self.value.iter().chain(&self.filter).chain(&self.by)
    }

    /// How its window follows the time of a label or lookup.
    pub fn bounds(&self) -> WindowBounds {
        WindowBounds { offset: self.offset.unwrap_or(DurationUs(0)), step: self.step, zone: self.step_zone }
    }

    /// The first time of its window, for a label or lookup at a time.
    pub fn start(&self, at: TimestampUs) -> TimestampUs {
        if self.is_lifetime() { TimestampUs::MIN } else { self.bounds().start(at, self.window) }
    }

    /// How long an event can count after its event time: the sum of offset, window and step, and a day more if the steps follow clocks
    /// that can change. `None` means forever.
    pub fn reach(&self) -> Option<DurationUs> {
        (!self.is_lifetime())
            .then_some(DurationUs(self.window.0.saturating_add(self.bounds().greatest_lag().0)))
    }

    /// How long lookups need each single event. Without a start, older events only count as a summary.
    pub fn horizon(&self) -> DurationUs {
        /// An event behind the summary has its key read again, so events that are a little late must not be.
        const DAY: DurationUs = DurationUs(86_400_000_000);
        let bounds = self.bounds();
        self.reach().unwrap_or(WindowBounds { offset: bounds.offset.max(DAY), ..bounds }.greatest_lag())
    }

    /// Whether stores below level 11 cannot have it.
    pub fn needs_level_11(&self) -> bool {
        use AggregateFunction::{Avg, Count, Distinct, LastK, Max, Min, Percentile, Sum, Variance};
        let has_earlier_function = matches!(
            self.function,
            Count | Sum | Avg | Min | Max | Variance | Distinct | Percentile { .. } | LastK { .. }
        );
        !has_earlier_function || self.offset.is_some() || self.over_all.is_some()
    }

    /// Whether stores below level 18 cannot have it, because of what it does with decimals.
    pub fn has_decimals_of_level_18(&self) -> bool {
        self.value.as_ref().is_some_and(|value| self.function.takes_since_level_18(&value.data_type))
            || self.by.as_ref().is_some_and(|by| matches!(by.data_type, DataType::Decimal { .. }))
    }
}

impl AggregateFunction {
    /// The greatest precision of a decimal whose digits always fit into 64 bits. Longer ones take more memory.
    pub const DECIMAL_DIGITS: u8 = 18;
    /// The most half-lives in a window.
    pub const HALF_LIVES: i64 = 256;

    /// Its name in definitions.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Count | Self::DecayedCount { .. } => "count",
            Self::Sum | Self::DecayedSum { .. } => "sum",
            Self::Avg => "avg",
            Self::Min => "min",
            Self::Max => "max",
            Self::Variance => "variance",
            Self::Distinct => "distinct",
            Self::Percentile { .. } => "percentile",
            Self::LastK { .. } | Self::LastUnique { .. } => "last_k",
            Self::TopK { .. } => "top_k",
            Self::Mode => "mode",
            Self::Histogram { .. } => "histogram",
        }
    }

    /// The most values in its result, if that is a list or a map.
    pub const fn k(self) -> Option<u32> {
        match self {
            Self::LastK { k } | Self::LastUnique { k } | Self::TopK { k } | Self::Histogram { k } => Some(k),
            _ => None,
        }
    }

    /// Its half-life, if values decay.
    pub const fn half_life(self) -> Option<DurationUs> {
        match self {
            Self::DecayedSum { half_life } | Self::DecayedCount { half_life } => Some(half_life),
            _ => None,
        }
    }

    /// Whether it is `last_k`, with or without `unique`.
    pub const fn is_last_k(self) -> bool {
        matches!(self, Self::LastK { .. } | Self::LastUnique { .. })
    }

    /// Whether its window can be `all`. That needs a summary of any number of events that does not grow with them.
    pub const fn takes_lifetime(self) -> bool {
        matches!(self, Self::Count | Self::Sum | Self::Avg | Self::Variance | Self::Min | Self::Max)
            || self.is_last_k()
    }

    /// Whether it can have `by`.
    pub const fn takes_groups(self) -> bool {
        matches!(self, Self::Count | Self::Sum | Self::Avg | Self::Min | Self::Max)
    }

    /// Whether values of a type are decimals that it does not take in stores below level 18.
    pub fn takes_since_level_18(self, values: &DataType) -> bool {
        let DataType::Decimal { precision, .. } = values else { return false };
        match self {
            Self::Count
            | Self::DecayedCount { .. }
            | Self::Distinct
            | Self::LastK { .. }
            | Self::LastUnique { .. } => false,
            Self::Sum | Self::Min | Self::Max => *precision > Self::DECIMAL_DIGITS,
            _ => true,
        }
    }

    /// Returns the type of the result for values of a type. `None` if the function does not take them.
    pub fn result_type(self, values: &DataType) -> Option<DataType> {
        use DataType::{
            Date, Decimal, Duration, Float32, Float64, Int32, Int64, List, Map, Struct, Timestamp, Vector,
        };
        let is_number = matches!(values, Int32 | Int64 | Float32 | Float64 | Decimal { .. });
        let is_scalar = !matches!(values, List(_) | Map(_) | Struct(_) | Vector { .. });
        let is_category = matches!(
            values,
            DataType::String | DataType::Bool | DataType::UInt64 | Int32 | Int64 | Decimal { .. }
        );
        match (self, values) {
            (Self::Count, _) => Some(Int64),
            (Self::DecayedCount { .. }, _) => Some(Float64),
            (Self::Sum, Int32 | Int64) => Some(Int64),
            (Self::Sum, Duration) => Some(Duration),
            (Self::Sum, Decimal { scale, .. }) => Some(Decimal { precision: 38, scale: *scale }),
            (
                Self::Sum | Self::DecayedSum { .. } | Self::Avg | Self::Variance | Self::Percentile { .. },
                _,
            ) => is_number.then_some(Float64),
            (Self::Min | Self::Max, _) => {
                (is_number || matches!(values, Timestamp | Date | Duration)).then(|| values.clone())
            }
            (Self::Distinct, _) => is_scalar.then_some(Int64),
            (Self::LastK { .. } | Self::LastUnique { .. }, _) => {
                is_scalar.then(|| List(Box::new(values.clone())))
            }
            (Self::TopK { .. }, _) => is_category.then(|| List(Box::new(values.clone()))),
            (Self::Mode, _) => is_category.then(|| values.clone()),
            (Self::Histogram { .. }, _) => is_category.then(|| Map(Box::new(Int64))),
        }
    }
}

impl EventExpression {
    /// The column, if the expression is nothing else. Then no query engine is needed.
    pub fn column(&self) -> Option<&Name> {
        self.inputs.first().filter(|column| column.as_str() == self.text)
    }
}

/// For people: `sum(amount) over 1h where amount > 0 for channel = web`.
impl fmt::Display for Aggregate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.as_ref().map_or("*", |value| &value.text);
        write!(f, "{}({value}", self.function.as_str())?;
        match self.function {
            AggregateFunction::Percentile { millionths } => write!(f, ", {}", f64::from(millionths) / 1e6)?,
            AggregateFunction::LastUnique { k } => write!(f, ", {k}, unique")?,
            AggregateFunction::LastK { k } if self.keeps_nulls.is_some() => write!(f, ", {k}, with nulls")?,
            other => other.k().map_or(Ok(()), |k| write!(f, ", {k}"))?,
        }
        f.write_str(")")?;
        if let Some(by) = &self.by {
            write!(f, " by {}", by.text)?;
        }
        match self.is_lifetime() {
            true => f.write_str(" over all")?,
            false => write!(f, " over {}", self.window)?,
        }
        if let Some(offset) = self.offset {
            write!(f, " before {offset}")?;
        }
        if let Some(step) = self.step {
            write!(f, " in steps of {step}")?;
        }
        if self.bounds().begins_on_mondays() {
            f.write_str(" from Monday")?;
        }
        if let Some(zone) = self.step_zone.filter(|zone| *zone != Zone::UTC) {
            write!(f, " in {zone}")?;
        }
        if let Some(half_life) = self.function.half_life() {
            write!(f, " with half-life {half_life}")?;
        }
        if let Some(filter) = &self.filter {
            write!(f, " where {}", filter.text)?;
        }
        self.bucket.iter().try_for_each(|BucketValue { column, value }| write!(f, " for {column} = {value}"))
    }
}
