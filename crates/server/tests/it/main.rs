//! A served store on a loopback port, spoken to as strangers speak: what is hostile, slow, gone, or too much.

#![allow(clippy::panic, reason = "a helper that fails its test says why")]

mod broken_downloads;
mod compat;
mod counted;
mod drain;
mod exchange;
mod feast;
mod hostile;
mod hosts;
mod labels;
mod limits;
mod lookups;
mod lost_answers;
mod open_ended;
mod progress;
mod resp;
mod roles;
mod served;
mod sql;
mod uploads;
mod vanished;
