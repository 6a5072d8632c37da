//! The stored state, and its checkpoints. A checkpoint is a blob with the whole state (`docs/formats/checkpoint.md`).
//!
//! The key-value store is never the authority. It can be rebuilt from the checkpoint that the log references, and the
//! log entries after it. Invariants:
//! - a checkpoint contains the state at exactly the position that it names, because the state does not change while it
//!   is copied;
//! - a checkpoint is durable before the log is truncated, and is used only if its hash is correct;
//! - while the stored state is being rebuilt, it has no position;
//! - a stored state or checkpoint is used only if the entries of this log produced it. The chain hash of its position
//!   proves that.
//!
//! Deliberately absent: erasable texts, which are not part of the state.

mod format;
mod reading;
mod rebuild;
mod stored_state;
#[cfg(test)]
mod tests;

use lineate_consensus::LogPosition;
use lineate_state::codec;
use lineate_storage::kv::OrderedKv;

use crate::Result;

pub use reading::read_checkpoint;
pub use rebuild::rebuild_if_needed;
pub(crate) use rebuild::survey_if_usable;
pub use stored_state::StoredState;

/// The tree of the key-value store that contains the state.
pub const TREE: &str = "store";
/// The key of the log position of the stored state: index, term, chain.
const APPLIED: &[u8] = b"a";

/// The log position of the stored state.
fn stored_position(kv: &dyn OrderedKv) -> Result<LogPosition> {
    let Some(bytes) = kv.get(TREE, APPLIED)? else { return Ok(LogPosition::NOTHING) };
    let (index, term, chain) = codec::decode("applied position", &bytes)?;
    Ok(LogPosition { index, term, chain })
}

fn encode_position(LogPosition { index, term, chain }: LogPosition) -> Vec<u8> {
    codec::encode(&(index, term, chain))
}
