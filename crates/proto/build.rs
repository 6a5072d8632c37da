//! Compiles `proto` with protox, so that building needs no protoc.

use std::{env, error::Error, fs, path::PathBuf};

use protox::prost_reflect::prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from("../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    let mut files = Vec::new();
    for package in ["lineate/v1", "lineate/peer/v1"] {
        for entry in fs::read_dir(root.join(package))? {
            files.push(entry?.path());
        }
    }
    files.sort();
    let descriptors = protox::compile(files, [root])?;
    let mut public = descriptors.clone();
    public.file.retain(|file| file.package() == "lineate.v1");
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("lineate.v1.bin"), public.encode_to_vec())?;
    let mut messages = tonic_prost_build::Config::new();
    messages.enable_type_names();
    tonic_prost_build::configure()
        .codec_path("crate::codec::BoundedCodec")
        .bytes(".")
        .btree_map(".")
        .emit_rerun_if_changed(false)
        .compile_fds_with_config(descriptors, messages)?;
    Ok(())
}
