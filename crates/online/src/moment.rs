//! The time of a lookup.

use lineate_replica::read::ViewPlan;
use lineate_segment::{late_changes::LateChanges, matcher::Visibility};
use lineate_types::{ClockCorrections, MatchMode, TimestampUs, ViewDefinition, Withdrawals};

/// The time of a lookup ([`Online::moment`](crate::Online::moment)).
#[derive(Debug, Clone)]
pub struct Moment {
    /// The requested time of day.
    pub(crate) at: TimestampUs,
    /// The read point: only rows with a commit time at or below it are visible. All of them are applied on this node.
    pub(crate) as_of: TimestampUs,
    /// Whether the current time was requested. Only then can the hot table be used.
    pub(crate) is_now: bool,
    /// Which rows count at a past time; `None` means the default mode of each view.
    pub(crate) mode: Option<MatchMode>,
    /// The corrections that convert commit times to times of day, such as `at`.
    pub(crate) corrections: ClockCorrections,
    /// At a past time, those of the view that is being read.
    pub(crate) late_changes: LateChanges,
}

impl Moment {
    /// The commit time up to which the lookup sees what was committed. Later lookups can ask not to be older
    /// ([`Freshness::seen`](lineate_replica::api::Freshness::seen)).
    pub fn read_point(&self) -> TimestampUs {
        self.as_of
    }

    /// The requested time of day; `None` for a lookup of now.
    pub fn past(&self) -> Option<TimestampUs> {
        (!self.is_now).then_some(self.at)
    }

    /// Which rows count: a mode, or `default` if each view has its own. Empty for a lookup of now, which is `served`.
    pub fn mode(&self) -> &'static str {
        match self.mode {
            _ if self.is_now => "",
            Some(mode) => mode.as_str(),
            None => "default",
        }
    }

    /// The current time, if the state can be read at `as_of`.
    pub(crate) fn now(as_of: TimestampUs, corrections: ClockCorrections) -> Self {
        Self {
            at: corrections.time_of(as_of),
            as_of,
            is_now: true,
            mode: None,
            corrections,
            late_changes: LateChanges::default(),
        }
    }

    /// The visibility of rows in a view, with the snapshot `as_of`. For a lookup of now, the default mode is the same as mode `served`,
    /// because rows that were committed later are invisible in both.
    pub(crate) fn visibility(&self, view: &ViewPlan) -> Visibility {
        self.visibility_of(&view.view)
    }

    /// The same, given the definition of the view.
    pub(crate) fn visibility_of(&self, view: &ViewDefinition) -> Visibility {
        let default_mode = view.default_mode();
        Visibility {
            mode: self.mode.unwrap_or(default_mode),
            default_mode,
            snapshot: self.as_of,
            ttl: view.ttl,
            corrections: self.corrections.clone(),
            withdrawals: Withdrawals::default(),
            late_changes: Default::default(),
        }
    }
}
