//! The state in memory, and the state machine that applies committed commands to it.

pub(super) mod access;
pub(super) mod hashed_state;
pub(super) mod machine;
pub(super) mod state;
