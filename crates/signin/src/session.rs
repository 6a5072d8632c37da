//! What one ID token says about a person who has signed in. The types have no `Debug`, so that they cannot get into a log.

use lineate_types::TimestampUs;
use serde::{Deserialize, Serialize};

/// Releases up to 0.16 read and write only the first three fields.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) user: String,
    /// Without `group:PROVIDER:`.
    pub(crate) groups: Vec<String>,
    pub(crate) expires_us: i64,
    /// How many renewals the provider has answered.
    #[serde(default)]
    pub(crate) generation: u32,
    /// None if this is the last session of its sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refresh: Option<Refresh>,
}

/// How and when to get the next session.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Refresh {
    pub(crate) token: String,
    pub(crate) due_us: i64,
    /// No renewal extends the sign-in beyond this time.
    pub(crate) ends_us: i64,
}

impl Session {
    /// When its sign-in ends at the latest.
    pub(crate) fn ends(&self) -> TimestampUs {
        TimestampUs(self.refresh.as_ref().map_or(self.expires_us, |refresh| refresh.ends_us))
    }
}
