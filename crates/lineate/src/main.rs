//! The `lineate` binary: one command line for a store in this process and for a server.
//!
//! Invariants:
//! - commands that read or change a store that is open speak to it through `lineate-client` alone, so that an
//!   embedded store and a server run the same code and print the same. Only `ingest` also names its files to an embedded
//!   store, instead of sending them;
//! - standard output carries the answer, in text or as one JSON document (rows: one object a line), nothing else;
//!   progress, logs and errors go to standard error;
//! - the exit code is 0 for done, 1 for failed or not verified, 2 for a wrong command line,
//!   130 for interrupted.

#![allow(
    rustdoc::broken_intra_doc_links,
    reason = "the comments on arguments are their help: `[@vN]` is not a link"
)]

mod allocator;
mod cli;
mod command;
mod connection;
mod entity;
mod error;
mod help;
mod inputs;
mod local_path;
mod objects;
mod output;
mod remote;
mod rows;
mod session;
mod signing;
mod target;
mod telemetry;
mod this_build;
mod yaml_text;

use std::process::ExitCode;

fn main() -> ExitCode {
    allocator::keep_free_memory();
    // If this fails, fewer segments and connections are open at once.
    let _ = lineate_os::raise_descriptor_limit();
    if let Some(code) = this_build::run_as_executor().or_else(this_build::print_kind_if_asked) {
        return code;
    }
    lineate_types::program_version::set_build(this_build::METADATA);
    let cli = match cli::parse() {
        Ok(cli) => cli,
        Err(refusal) => return cli::refuse(&refusal),
    };
    let format = cli.global.format;
    match command::run(cli) {
        Ok(command::Outcome::Done) => ExitCode::SUCCESS,
        Ok(command::Outcome::NotVerified) => ExitCode::FAILURE,
        Err(error) if error.is_closed_pipe() => ExitCode::SUCCESS,
        Err(error) => {
            output::failure::print(&error, format);
            ExitCode::from(error.exit_code())
        }
    }
}
