//! The codes of notices. Each code has one cause and one severity.

/// How much attention a notice needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// It says what was done, such as a conversion.
    Note,
    /// The result may not be what the caller wants.
    Warning,
}

/// Makes the enum, with the stable name and the severity of each code.
macro_rules! codes {
    ($($severity:ident { $($(#[$doc:meta])* $code:ident = $name:literal,)* })*) => {
        /// Why there is a notice.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum NoticeCode {
            $($($(#[$doc])* $code,)*)*
        }

        impl NoticeCode {
            /// The stable name on the wire and in JSON.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $($(Self::$code => $name,)*)*
                }
            }

            /// The code with this stable name.
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($($name => Some(Self::$code),)*)*
                    _ => None,
                }
            }

            /// How much attention its notices need.
            pub const fn severity(self) -> Severity {
                match self {
                    $($(Self::$code => Severity::$severity,)*)*
                }
            }
        }
    };
}

codes! {
    Note {
        /// A column or a field of the data was left out.
        ColumnIgnored = "column_ignored",
        /// A part of a file was left out, such as a title, a footer or another sheet.
        PartIgnored = "part_ignored",
        /// A file was skipped, because an earlier load seems to have it.
        FileSkipped = "file_skipped",
        /// A column was found or stored under another name.
        ColumnRenamed = "column_renamed",
        /// Values were read as another type, or in another spelling.
        Converted = "converted",
        /// A column is absent from some rows, or has no values, and is null in them.
        Absent = "absent",
        /// A column is absent from a whole file of a source.
        AbsentFromFile = "absent_from_file",
        /// A file has no rows.
        NoRows = "no_rows",
        /// There were further notices, which are lost or too many.
        NoticesLeftOut = "notices_left_out",
        /// Rows are not returned, because later ones have the same keys and times.
        RowsReplaced = "rows_replaced",
        /// Rows count from when they are written, and earlier labels keep their values.
        CountsFromNow = "counts_from_now",
        /// Refreshes of an earlier release were copied with corrected deletions.
        RefreshesRepaired = "refreshes_repaired",
        /// One file of a load is withdrawn, and its other files stay.
        OtherFilesStay = "other_files_stay",
        /// Refreshes, backfills or fills that were made from withdrawn rows are made again.
        ComputedAgain = "computed_again",
        /// A replay of the source would apply a changed definition to the earlier rows.
        ReplayPossible = "replay_possible",
    }
    Warning {
        /// NaN was kept as a float, and is not null.
        NanKept = "nan_kept",
        /// A text that may stand for a missing value was kept as a text.
        NullKeptAsText = "null_kept_as_text",
        /// A column that looks like numbers, times or booleans stays text.
        KeptAsText = "kept_as_text",
        /// A point was read as a decimal mark, but may separate thousands.
        DoubtfulMark = "doubtful_mark",
        /// Values were kept as they are, but may have been meant otherwise.
        DoubtfulValues = "doubtful_values",
        /// Years of two digits were read as in the future.
        FutureYears = "future_years",
        /// A field of a struct is absent while another one is unknown.
        FieldMayBeRenamed = "field_may_be_renamed",
        /// A deletion lacks a second key of its event.
        NullInDeletion = "null_in_deletion",
        /// A created time equals the delay of the view, and so counts as left out.
        StatedDelay = "stated_delay",
        /// Loaded rows have no created time, and count as known from the load on.
        NoCreatedTime = "no_created_time",
        /// Rows count as known later than their own times say.
        KnownLater = "known_later",
        /// A view has no event time, although its data seems to have one.
        NoEventTime = "no_event_time",
        /// Rows change what earlier labels get.
        ChangesPast = "changes_past",
        /// Some features are null in all rows.
        FeaturesNull = "features_null",
        /// A file was loaded again, because its view has new features.
        LoadedAgain = "loaded_again",
        /// Rows lose to stored rows with the same keys and times.
        Outranked = "outranked",
        /// A table was loaded again, and the rows that it has lost stay in the view.
        DeletedRowsStay = "deleted_rows_stay",
        /// Ids are stored already with another event time, so their events count twice.
        MovedIds = "moved_ids",
        /// Copied events have the same key and times as newer ones.
        TiedEvents = "tied_events",
        /// Rows look like totals, but begin where no step of a window begins.
        MisalignedTotals = "misaligned_totals",
        /// Stored rows could not be read, so the new rows were not compared with them.
        RowsUnreadable = "rows_unreadable",
        /// Rows that lookups need do not fit into memory.
        CacheTooSmall = "cache_too_small",
        /// Rows break a rule of their view, and were written.
        RuleBroken = "rule_broken",
        /// Rows are held, or stay held, in `VIEW_held`.
        RowsHeld = "rows_held",
        /// Rows that could matter were removed by the retention of their view.
        RemovedByRetention = "removed_by_retention",
        /// Rows were left out, because their entities were erased.
        Erased = "erased",
        /// Rows may be earlier versions of events that were erased by a second key.
        ErasedEventsReturn = "erased_events_return",
        /// A model is served other feature definitions than it was trained on.
        Redefined = "redefined",
        /// An expression failed for some rows, and was null instead.
        ExpressionFailed = "expression_failed",
        /// The list of what is affected may be too short or too long.
        IncompleteImpact = "incomplete_impact",
        /// After a withdrawal, mode `known` refuses some times.
        GapInKnownTimes = "gap_in_known_times",
        /// Something that was computed from withdrawn rows could not be made again.
        StillOutdated = "still_outdated",
        /// A source or a copy brings withdrawn rows back.
        WithdrawnRowsReturn = "withdrawn_rows_return",
        /// A fill must be repeated after a withdrawal.
        FillAgain = "fill_again",
        /// Withdrawing the load of a replay does not undo the replay.
        ReplayNotUndone = "replay_not_undone",
        /// Features of a training set may know what happened after their labels.
        Leak = "leak",
        /// Labels have found no row or no event of a view.
        NoMatch = "no_match",
        /// Labels lie after the snapshot.
        LabelsAhead = "labels_ahead",
        /// A derived view lacks refreshes that its schedule has.
        MissingRefresh = "missing_refresh",
        /// A part of a split has no label.
        EmptySplit = "empty_split",
        /// A target is incomplete, or overlaps with the features.
        DoubtfulTarget = "doubtful_target",
        /// A previewed service reads an earlier version of a changed view.
        EarlierVersionRead = "earlier_version_read",
        /// A definition or a rule has an earlier revision, in which its values can be wrong.
        Outdated = "outdated",
        /// A service reads a view that is tagged as deprecated.
        Deprecated = "deprecated",
        /// A definition is valid, but may not do what its author wants.
        DoubtfulDefinition = "doubtful_definition",
        /// An expression or a query uses SQL that often surprises, such as a division of integers.
        SqlPitfall = "sql_pitfall",
        /// Arithmetic on a decimal has become a float before it is compared, rounded or stored.
        InexactArithmetic = "inexact_arithmetic",
        /// A query reads further back than the retention of its input.
        OnlyKeptRows = "only_kept_rows",
        /// A new feature is null in the earlier rows of a source.
        NullUntilReplay = "null_until_replay",
    }
}

impl NoticeCode {
    /// Whether it says that the data lacks the column of the notice.
    pub const fn is_absence(self) -> bool {
        matches!(self, Self::Absent | Self::AbsentFromFile | Self::FieldMayBeRenamed)
    }
}
