//! Which `lineate` is run: the one that `LINEATE_BIN` names, or else the one of this checkout.

use std::{
    env,
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use xtask::{programs, tree};

use crate::Result;

/// The path of `lineate`. Unless `LINEATE_BIN` names one, it is built if anything changed, and optimised if this program is.
///
/// # Errors
/// It does not build.
pub fn program() -> Result<PathBuf> {
    static BUILT: Mutex<Option<PathBuf>> = Mutex::new(None);
    if let Some(named) = env::var_os("LINEATE_BIN") {
        return Ok(named.into());
    }
    // Tests that run at the same time wait here for the first one to build it.
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(program) = &*built {
        return Ok(program.clone());
    }
    Ok(built.insert(programs::build_in_own_profile(&tree::root())?.join("lineate")).clone())
}
