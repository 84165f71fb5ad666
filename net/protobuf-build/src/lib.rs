//! Generates the message types of raft-rs without `protoc`.
//!
//! The build script of `raft-proto` calls the package `protobuf-build`. The one on crates.io runs `protoc`, accepts
//! only its versions 3.x, and brings none for Apple silicon. The workspace replaces it with this one, which has only
//! the methods that this script calls. The generator is the same, but its parser is written in Rust.

use std::path::PathBuf;
use std::{env, fs};

use protobuf_codegen_pure::Codegen;

/// The files to compile, and the directories in which their imports are.
#[derive(Debug, Default)]
pub struct Builder {
    files: Vec<PathBuf>,
    includes: Vec<PathBuf>,
}

impl Builder {
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Selects all `.proto` files of a directory.
    pub fn search_dir_for_protos(&mut self, directory: &str) -> &mut Builder {
        let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{directory}: {error}"));
        self.files = entries.map(|entry| entry.expect("the directory is readable").path()).collect();
        self.files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
        self.files.sort();
        self
    }

    pub fn includes(&mut self, directories: &[String]) -> &mut Builder {
        self.includes = directories.iter().map(PathBuf::from).collect();
        self
    }

    /// Changes nothing, because the parser contains Google's files and `rustproto.proto`.
    pub fn include_google_protos(&mut self) -> &mut Builder {
        self
    }

    /// Writes a module for each file to `OUT_DIR/protos`, and a `mod.rs` that declares them.
    pub fn generate(&self) {
        let output = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR")).join("protos");
        fs::create_dir_all(&output).expect("OUT_DIR is writable");

        let generated = Codegen::new().inputs(&self.files).includes(&self.includes).out_dir(&output).run();
        generated.unwrap_or_else(|error| panic!("cannot compile {:?}: {error}", self.files));

        let modules = self.files.iter().filter_map(|file| file.file_stem());
        let declarations: String = modules.map(|name| format!("pub mod {};\n", name.display())).collect();
        fs::write(output.join("mod.rs"), declarations).expect("OUT_DIR is writable");
    }
}
