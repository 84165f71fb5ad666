//! An embedded member in a program that starts other programs. It has a process of its own, because its slow child
//! would keep the files of other tests open.

#![cfg(not(madsim))]

use std::io::{self, Read as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use holdfast_member::embed::Member;

/// Starts a child that is slow between its `fork` and its `exec`, as on a busy machine, and returns after the `fork`.
fn start_slow_child() -> std::thread::JoinHandle<()> {
    let (mut has_forked, mut sender) = io::pipe().expect("a pipe");
    let be_slow = move || {
        sender.write_all(b"!")?;
        std::thread::sleep(Duration::from_secs(2));
        Ok(())
    };

    let mut command = Command::new("true");
    #[expect(unsafe_code, reason = "only `pre_exec` runs between `fork` and `exec`")]
    // SAFETY: a write and a sleep take no lock, and allocate nothing.
    unsafe {
        command.pre_exec(be_slow);
    }

    let parent = std::thread::spawn(move || assert!(command.status().expect("it starts").success()));
    has_forked.read_exact(&mut [0]).expect("the child writes");
    parent
}

#[test]
fn stopped_member_starts_again_although_a_child_has_inherited_its_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let flags = [
        &format!("--data-dir={}", directory.path().display()),
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
    ];
    let start = || {
        let member = Member::start(flags).expect("the flags are valid");
        member.wait_until_ready(Duration::from_mins(2)).expect("it starts");
        member
    };

    let first = start();
    let parent = start_slow_child();
    first.stop().expect("it has not failed");

    start().stop().expect("it has not failed");
    parent.join().expect("the child succeeds");
}
