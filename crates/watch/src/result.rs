//! What a check has found.

use std::collections::BTreeSet;

use lineate_state::StoredAction;
use lineate_types::{Action, HasKind, Name, Phrase, TimestampUs, phrase};
use serde::{Deserialize, Serialize};

use crate::LogPosition;

/// How many columns a summary names.
const NAMED: usize = 10;
/// Follows the column of a recorded finding of skew. The column is a key, and the same feature has a finding of drift.
const SKEW_SUFFIX: &str = " (skew)";

/// How a monitor's summary begins if its alias has no version. A view of results without codes has only these words.
pub(crate) const NO_VERSION: &str = "no version has the alias";

/// How the finding of a column begins if its distribution is not compared. The same holds for these words.
pub(crate) const NOT_COMPARED: &str = "not compared";

/// The outcome of a check, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Nothing is wrong.
    Passed,
    /// It cannot be computed.
    #[default]
    Unknown,
    /// Something is wrong.
    Failed,
}

/// The result of a check, a monitor or a gate.
#[derive(Debug, Clone, PartialEq)]
pub struct CheckResult {
    /// The project.
    pub project: Name,
    /// The name of the watch, or `gate:MODEL@ALIAS`.
    pub check: String,
    /// When it was computed.
    pub checked_at: TimestampUs,
    /// Since when it has had this state, if it is recorded.
    pub since: Option<TimestampUs>,
    /// The outcome as a whole.
    pub summary: Finding,
    /// Its parts, such as the columns of a monitor.
    pub findings: Vec<Finding>,
    /// The models with an alias that are at risk, such as `churn@v3`.
    pub models: Vec<String>,
    /// A query that finds the rows.
    pub query: String,
}

/// The outcome of a check, or of one of its parts.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Finding {
    /// What it is about: a column, a slice or a setting. Empty for the whole check.
    pub column: String,
    /// The outcome.
    pub state: State,
    /// What `value` is, such as `distance`.
    pub statistic: Option<String>,
    /// What was measured.
    pub value: Option<f64>,
    /// What that is compared with.
    pub limit: Option<f64>,
    /// The start of the window in which it was measured.
    #[serde(with = "optional_time")]
    pub window: Option<TimestampUs>,
    /// What there is to say, for people. It is recorded, sent in alerts and published in reports, so it quotes no row.
    #[serde(default, with = "optional_text")]
    pub detail: Option<Phrase>,
    /// What follows the detail for a caller who may read the rows, such as the error of a source. It can quote rows, so it is not
    /// recorded.
    #[serde(skip)]
    pub cause: Option<Phrase>,
    /// The id of a prediction with skew. It is a value of a row, so it is not recorded.
    #[serde(skip)]
    pub(crate) example: Option<String>,
    /// Where the log has that prediction.
    #[serde(skip)]
    pub example_row: Option<LogPosition>,
    /// What exactly it says, if other code reacts to that.
    #[serde(skip)]
    pub(crate) code: Option<FindingCode>,
}

/// The findings to which other code reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FindingCode {
    /// The leader has not yet seen a source work or fail for good.
    Premature,
    /// It stands in for a recorded result that cannot be told from the rows of callers.
    Doubtful,
    /// A column is above its limit, but was not in the window before.
    FirstTimeAbove,
    /// No version has the alias that a monitor watches.
    NoVersion,
    /// A column has passed without a comparison of its distribution.
    NotCompared,
}

impl FindingCode {
    /// The codes that are recorded, with their values in the column `code`. The others only matter while a check runs.
    const RECORDED: [(Self, &str); 2] =
        [(Self::NoVersion, "no_version"), (Self::NotCompared, "not_compared")];

    /// Its value in the column `code`, if it is recorded.
    pub(crate) fn encode(self) -> Option<String> {
        Self::RECORDED.into_iter().find(|(code, _)| *code == self).map(|(_, name)| name.to_owned())
    }

    /// Undoes [`Self::encode`]. `None` for a code of a later release.
    pub(crate) fn decode(value: &str) -> Option<Self> {
        Self::RECORDED.into_iter().find(|(_, name)| *name == value).map(|(code, _)| code)
    }
}

impl State {
    /// Its name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Unknown => "unknown",
            Self::Failed => "failed",
        }
    }

    pub(crate) const fn of(is_good: bool) -> Self {
        if is_good { Self::Passed } else { Self::Failed }
    }
}

impl Finding {
    /// The statistic of the share of predictions that differ from training.
    pub const SKEW: &str = "skew";

    /// Whether it has passed without a comparison of the distribution of its column.
    pub fn is_uncompared(&self) -> bool {
        self.code == Some(FindingCode::NotCompared)
    }

    /// Makes its example the cause, for a caller who may read the rows.
    #[must_use]
    pub fn with_example(mut self) -> Self {
        if let (Some(detail), Some(id), Some(row)) = (&mut self.detail, self.example.take(), self.example_row)
        {
            let mut text = detail.to_string();
            self.cause = Some(row.replace_by_id(&mut text, &id));
            *detail = Phrase::with_actions(text, detail.actions().to_vec());
        }
        self
    }

    /// Leaves out what is not recorded, which includes all that can quote rows. The detail then says where to find the cause.
    pub(crate) fn without_cause(mut self) -> Self {
        if let Some((detail, _)) = self.detail.as_mut().zip(self.cause.take()) {
            detail.push(phrase!("; {check} says why"; check = Action::command_check()));
        }
        Self { example: None, ..self }
    }

    /// The actions of its detail. A record keeps them beside the finding, whose own form has only the text.
    pub(crate) fn stored_actions(&self) -> Vec<StoredAction> {
        self.detail.iter().flat_map(StoredAction::all_of).collect()
    }

    /// Gives a recorded detail its actions back. See [`StoredAction::restore`].
    pub(crate) fn with_stored_actions(mut self, actions: Option<&[StoredAction]>) -> Self {
        self.detail = self.detail.map(|detail| StoredAction::restore(&detail, actions));
        self
    }

    pub(crate) fn caused_by(self, error: &crate::Error) -> Self {
        Self { cause: Some(error.phrase()), ..self }
    }

    pub(crate) fn with_code(self, code: FindingCode) -> Self {
        Self { code: Some(code), ..self }
    }

    pub(crate) fn is_skew(&self) -> bool {
        self.statistic.as_deref() == Some(Self::SKEW)
    }

    /// Its key among the recorded findings of a result.
    pub(crate) fn recorded_column(&self) -> String {
        if self.is_skew() { format!("{}{SKEW_SUFFIX}", self.column) } else { self.column.clone() }
    }

    /// Undoes [`Self::recorded_column`].
    pub(crate) fn with_plain_column(self) -> Self {
        Self { column: self.column.trim_end_matches(SKEW_SUFFIX).to_owned(), ..self }
    }

    pub(crate) fn new(column: &str, state: State, detail: impl Into<Phrase>) -> Self {
        let detail = Some(detail.into()).filter(|detail| !detail.is_empty());
        Self { column: column.to_owned(), state, detail, ..Self::default() }
    }

    pub(crate) fn measured(self, statistic: &str, value: f64, limit: Option<f64>) -> Self {
        Self { statistic: Some(statistic.to_owned()), value: Some(value), limit, ..self }
    }

    /// The worst state of some findings, and which of them have it. `otherwise` is said if all have passed.
    pub(crate) fn summary(findings: &[Self], otherwise: String) -> Self {
        let state = findings.iter().map(|finding| finding.state).max().unwrap_or_default();
        let worst: Vec<&Self> = findings.iter().filter(|finding| finding.state == state).collect();
        let detail = match worst.as_slice() {
            _ if state == State::Passed => otherwise,
            [Self { column, detail: Some(detail), cause, .. }] => {
                let detail = phrase!("{column}: {detail}"; detail = detail);
                return Self { cause: cause.clone(), ..Self::new("", state, detail) };
            }
            _ => {
                let mut names: Vec<&str> = worst.iter().map(|finding| finding.column.as_str()).collect();
                let mut seen = BTreeSet::new();
                names.retain(|name| seen.insert(*name));
                let more = names.len().checked_sub(NAMED).filter(|more| *more > 0);
                names.truncate(NAMED);
                let more = more.map(|more| format!(" and {more} more")).unwrap_or_default();
                format!("{}: {}{more}", state.as_str(), names.join(", "))
            }
        };
        Self::new("", state, detail)
    }
}

impl CheckResult {
    pub(crate) fn new(project: &Name, check: String, checked_at: TimestampUs, summary: Finding) -> Self {
        let (findings, models, query) = Default::default();
        Self { project: project.clone(), check, checked_at, since: None, summary, findings, models, query }
    }

    /// Whether its summary or one of its parts has this code.
    pub(crate) fn has(&self, code: FindingCode) -> bool {
        self.findings.iter().chain([&self.summary]).any(|finding| finding.code == Some(code))
    }

    /// What an alert says: the state, and the parts that fail.
    pub(crate) fn outcome(&self) -> (State, Vec<&str>) {
        let failed = self.findings.iter().filter(|finding| finding.state == State::Failed);
        let mut columns: Vec<&str> = failed.map(|finding| finding.column.as_str()).collect();
        columns.sort_unstable();
        (self.summary.state, columns)
    }
}

/// The text of a phrase, without its actions.
mod optional_text {
    use lineate_types::Phrase;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(phrase: &Option<Phrase>, to: S) -> Result<S::Ok, S::Error> {
        phrase.as_deref().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Phrase>, D::Error> {
        Ok(Option::<String>::deserialize(from)?.map(Phrase::from))
    }
}

/// Times as text, as NDJSON has them.
pub(crate) mod optional_time {
    use lineate_types::TimestampUs;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub(crate) fn serialize<S: Serializer>(time: &Option<TimestampUs>, to: S) -> Result<S::Ok, S::Error> {
        time.map(|time| time.to_string()).serialize(to)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<TimestampUs>, D::Error> {
        Option::<String>::deserialize(from)?.map(|text| text.parse().map_err(D::Error::custom)).transpose()
    }
}
