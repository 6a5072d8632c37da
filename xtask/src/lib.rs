//! The tasks of this repository: the gate (`cargo xtask ci`) and its steps.
//!
//! Where to look: [`gate`] holds the steps in order, [`layers`] the table of who may import whom, [`tidy`] the
//! rules for text, manifests and docs, [`packages`] what is installed for tests, [`python`] the virtual environment of
//! the Python tests, [`lint`] the checks of Python and JavaScript, [`explore`] property tests with new seeds, [`fuzz`] long runs of the
//! fuzz targets, `long` and [`heavy`] the tests beside the gate, [`wheel`] the package for `pip install`.
//!
//! Invariants:
//! - a step has exactly three ends: passed, failed, skipped; a skip carries an id listed in `docs/testing.md`;
//! - `tidy` and `layers` read the checkout and change nothing, so they run as tests too;
//! - no step of CI builds with optimisations, and nothing names a machine or a package mirror.

#![expect(clippy::print_stdout, reason = "a task runner speaks on stdout")]

pub mod explore;
pub mod fuzz;
pub mod gate;
pub mod heavy;
pub mod layers;
pub mod lint;
mod long;
pub mod packages;
pub mod picture;
pub mod process;
pub mod programs;
pub mod python;
mod rust_tests;
pub mod screenshot;
pub mod skips;
pub mod tidy;
mod tiers;
pub mod tree;
mod unify;
pub mod wheel;

use std::{io, path::PathBuf};

/// Why a task could not do its work. What a step finds wrong with the checkout is not an error but a finding.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file could not be read or written.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// A program could not be started, or its output not be read.
    #[error("cannot run `{program}`; is it installed and on the PATH?")]
    Run {
        /// The command line.
        program: String,
        /// What the system said.
        #[source]
        source: io::Error,
    },
    /// A program ended with a failure.
    #[error("`{program}` failed ({status})")]
    Failed {
        /// The command line.
        program: String,
        /// How it ended.
        status: String,
    },
    /// Rust tests failed.
    #[error("repeat each with `cargo xtask test -- NAME`:\n  {}", failed.join("\n  "))]
    Tests {
        /// The package and the name of each.
        failed: Vec<String>,
    },
    /// A program printed something else than expected.
    #[error("`{program}` printed something unexpected: {why}")]
    Output {
        /// The command line.
        program: String,
        /// What is wrong with it.
        why: String,
    },
}
