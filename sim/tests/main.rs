//! The seeds and scenarios of ring 1. `cargo test` runs them inside the program `processes`, whose other tests mostly
//! wait. `cargo quick` runs them alone.

mod archive;
mod bad_disks;
mod ring1;
mod scenarios;

use holdfast_report::times::Part;

/// With this priority, all threads of these tests together get about as much CPU time as one thread of a real member.
const NICE: i32 = 10;

/// Lets the threads that this one starts give way to real members, and times them as a part of `cargo test`.
fn begin_part(name: &'static str) -> Part {
    // On other systems, the priority is that of the whole process.
    if cfg!(target_os = "linux") {
        rustix::process::nice(NICE).expect("any thread may lower its priority");
    }
    Part::begin(name)
}
