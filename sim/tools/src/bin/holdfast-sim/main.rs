//! `holdfast-sim`: runs simulated clusters, and repeats, explains and shrinks failed runs.

mod commands;

fn main() -> std::process::ExitCode {
    commands::main()
}
