//! Lets all commands share their compiled dependencies. It has no code.
//!
//! Cargo compiles a package again, with everything that depends on it, when another of its features is enabled, and it chooses features by the
//! selected packages. So the manifest of this crate enables what the whole workspace would add. The programs depend on it, and `cargo xtask`
//! selects it beside any other crate. `cargo xtask unify` names the features that are missing.
