//! Integration tests of the state machine.

mod access;
mod contracts;
mod derived;
mod events;
mod files;
mod filling;
mod golden;
mod golden_events;
mod host;
mod inputs;
mod ledger_files;
mod levels;
mod loads;
mod new_log;
mod objects;
mod on_demand;
mod plans;
mod removal;
mod replay;
mod retention;
mod row_erasure;
mod runs;
mod signing_key;
mod state_hash;
mod stored;
mod texts;
