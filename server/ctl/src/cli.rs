//! The command line: a table of commands and flags, the parser, and the help texts.
//!
//! The table contains the names, types and defaults of etcdctl's commands. clap parses flags with it, and completion
//! scripts are generated from it. Usage errors have the texts of cobra and pflag, the libraries of etcdctl.

pub mod find;
pub mod globals;
pub mod parse;
pub mod parsed_args;
pub mod spec;
pub mod usage;
