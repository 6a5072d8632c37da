//! What a run does.

/// The settings of a run. Equal settings produce equal runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Decides everything that happens.
    pub seed: u64,
    /// How long there are faults, in seconds of simulated time. After that, the cluster must recover.
    pub seconds: u32,
    /// How many of the last lines of the trace are kept.
    pub trace_lines: usize,
    /// A deliberate mistake, which the invariants must find. Only for tests of the simulation itself.
    pub flaw: Option<Flaw>,
}

/// A mistake that an implementation could make.
///
/// Flaws are planted in the simulation's disk, state machine and callers, so the driver has no switches for them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flaw {
    /// A voter whose disk was lost comes back with its old peer id, with an empty log.
    LostVoterReturns,
    /// A retried request is applied again.
    RepeatsTakeEffect,
    /// A leader answers reads by its own clock, and not above the answers of earlier leaders.
    AnswersGoBack,
    /// The log is not synced.
    SyncIsSkipped,
    /// A leader answers reads without asking a quorum whether it still leads.
    LeaseReads,
    /// A command names a file that only one node has. So the log can be truncated before a majority has the rows.
    FilesAreNotCopied,
    /// A leader begins to use a new command although some voters cannot read it.
    LevelIsRaisedEarly,
}
