//! Tells the program how it is compiled, so that it can say when it is not optimised.

fn main() {
    let level = std::env::var("OPT_LEVEL").unwrap_or_default();
    println!("cargo::rustc-env=PROGRAM_OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}
