//! Generates the messages of raft-rs without `protoc`.
//!
//! The root manifest puts this crate in the place of the published `protobuf-build`, which runs a bundled `protoc` and has none for Apple
//! Silicon. It has only the calls that the build script of raft-proto makes, and parses with protox.

use std::{
    env,
    error::Error,
    fs,
    path::{Path, PathBuf},
};

use protobuf::{Message, descriptor::FileDescriptorSet};

/// The only file of raft-proto, and the module that it becomes.
const NAME: &str = "eraftpb";

/// Collects the directories with `.proto` files.
#[derive(Debug, Default)]
pub struct Builder {
    directories: Vec<PathBuf>,
}

impl Builder {
    /// Starts without directories.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the directory of the file to compile.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Self {
        self.directories.push(directory.into());
        self
    }

    /// Adds directories of imported files.
    pub fn includes(&mut self, directories: &[String]) -> &mut Self {
        self.directories.extend(directories.iter().map(PathBuf::from));
        self
    }

    /// Adds the options of rust-protobuf. Google's files are built into protox.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self.directories.push(Path::new(env!("CARGO_MANIFEST_DIR")).join("include"));
        self
    }

    /// Writes the module to `protos` in `OUT_DIR`.
    ///
    /// # Panics
    /// If that fails, which fails the build.
    pub fn generate(&self) {
        self.write().expect("generates the messages of raft-proto");
    }

    fn write(&self) -> Result<(), Box<dyn Error>> {
        let files = [format!("{NAME}.proto")];
        let mut parser = protox::Compiler::new(&self.directories)?;
        parser.include_imports(true).open_files(&files)?;
        let parsed = FileDescriptorSet::parse_from_bytes(&parser.encode_file_descriptor_set())?;
        let output = Path::new(&env::var("OUT_DIR")?).join("protos");
        fs::create_dir_all(&output)?;
        protobuf_codegen::gen_and_write(parsed.get_file(), &files, &output, &Default::default())?;
        Ok(fs::write(output.join("mod.rs"), format!("pub mod {NAME};\n"))?)
    }
}
