//! Keys that were erased for good, and are kept out until they are admitted (`docs/design/erasure-and-backup.md#erasures-for-good`).
//!
//! Invariant: a key becomes kept out, or stops being so, only in a command that adds an erasure of it. So no writer has missed the change.
//! A restore is the exception, because nothing else writes at that time.

use std::{fmt, str::FromStr, sync::Arc};

use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name, TimestampUs};
use minicbor::{Decode, Encode};

use super::{Rows, layout};
use crate::codec;

/// How far the erasure for good of a key has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum ExclusionState {
    /// The key waits for a sweep, and is kept out from its next erasure on.
    #[n(0)]
    Requested,
    /// No row with the key is written.
    #[n(1)]
    KeptOut,
    /// The key was admitted again. The entry stays, so that it outranks those in earlier backups.
    #[n(2)]
    Admitted,
}

impl ExclusionState {
    const ALL: [Self; 3] = [Self::Requested, Self::KeptOut, Self::Admitted];

    fn as_str(self) -> &'static str {
        match self {
            Self::Requested => "requested",
            Self::KeptOut => "kept_out",
            Self::Admitted => "admitted",
        }
    }
}

/// The state of a key that was ever to be erased for good. As text, it is the line of a backup's manifest.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Exclusion {
    /// The tag of the key.
    #[n(0)]
    pub tag: Hash,
    /// The project of its entity.
    #[n(1)]
    pub project: Name,
    /// Its entity.
    #[n(2)]
    pub entity: Name,
    /// Its state.
    #[n(3)]
    pub state: ExclusionState,
    /// When it got that state. The time grows with each change of the key, even if the clock was set back.
    #[n(4)]
    pub changed: TimestampUs,
}

impl Rows {
    /// The state of a key, if it was ever to be erased for good.
    pub(crate) fn exclusion_state(&self, tag: &Hash) -> Option<ExclusionState> {
        self.erasures.exclusion(tag).map(|known| known.state)
    }

    /// Stores the next state of a key.
    pub(crate) fn change_exclusion(&mut self, mut next: Exclusion, batch: &mut KvBatch) {
        if let Some(known) = self.erasures.exclusion(&next.tag) {
            next.changed = next.changed.max(TimestampUs(known.changed.0.saturating_add(1)));
        }
        self.merge_exclusion(next, batch);
    }

    /// Stores the state of a key, unless a later one is known.
    pub(crate) fn merge_exclusion(&mut self, exclusion: Exclusion, batch: &mut KvBatch) {
        if self.erasures.exclusion(&exclusion.tag).is_none_or(|known| known.changed < exclusion.changed) {
            batch.put(layout::exclusion(&exclusion.tag), codec::encode(&exclusion));
            Arc::make_mut(&mut self.erasures).insert_exclusion(exclusion);
        }
    }

    /// Keeps out those keys of a new erasure that have waited for it.
    pub(crate) fn keep_out_requested(
        &mut self,
        tags: impl IntoIterator<Item = Hash>,
        now: TimestampUs,
        batch: &mut KvBatch,
    ) {
        for tag in tags {
            if let Some(known) = self.erasures.exclusion(&tag)
                && known.state == ExclusionState::Requested
            {
                let kept_out = Exclusion { state: ExclusionState::KeptOut, changed: now, ..known.clone() };
                self.change_exclusion(kept_out, batch);
            }
        }
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { tag, project, entity, state, changed } = self;
        write!(f, "{tag} {project} {entity} {} {}", state.as_str(), changed.0)
    }
}

impl FromStr for Exclusion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_exclusion(text).ok_or_else(|| format!("`{text}` is not a key that was erased for good"))
    }
}

fn parse_exclusion(text: &str) -> Option<Exclusion> {
    let mut words = text.splitn(5, ' ');
    let state_of = |word: &str| ExclusionState::ALL.into_iter().find(|state| state.as_str() == word);
    Some(Exclusion {
        tag: words.next()?.parse().ok()?,
        project: words.next()?.parse().ok()?,
        entity: words.next()?.parse().ok()?,
        state: state_of(words.next()?)?,
        changed: TimestampUs(words.next()?.parse().ok()?),
    })
}
