//! Lets the first build, the tests and the build with SQL share their compiled dependencies. It has no code.
//!
//! Cargo compiles a package again, with everything that depends on it, when another of its features is enabled. So the manifest of this
//! crate always enables the features that DataFusion and the tests would add. `cargo xtask unify` names any that are missing.
