//! Checks exported histories with porcupine, an independent linearizability checker in Go.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_sim::blackbox::export::export;
use holdfast_sim::blackbox::history::ClientHistory;
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::rng::derive;
use holdfast_sim::world::World;

/// Number of histories that porcupine checks.
const HISTORIES: usize = 20;

/// Builds the checker. Errors: what this machine lacks for that.
fn build_checker() -> Result<PathBuf, holdfast_report::Skip> {
    let program = holdfast_report::on_path("go")?;
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/porcupine");
    let checker = Path::new(env!("CARGO_TARGET_TMPDIR")).join("porcupine");
    let go =
        |args: &[&str]| Command::new(&program).args(args).current_dir(&sources).output().expect("go starts");
    let download = go(&["mod", "download"]);
    if !download.status.success() {
        let error = String::from_utf8_lossy(&download.stderr);
        return Err(format!("Go cannot download porcupine; connect to a Go module proxy ({error})").into());
    }
    let to = checker.to_str().expect("the target directory has a name in UTF-8");
    // With the default, Go would need git.
    let built = go(&["build", "-buildvcs=false", "-o", to, "."]);
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Ok(checker)
}

/// Exported histories of runs without failures. Undecided histories are skipped.
fn exports() -> Vec<String> {
    let mut texts = Vec::new();
    for n in 0.. {
        let profile =
            Profile::ALL.into_iter().filter(|profile| profile.suits_blackbox()).cycle().nth(n as usize);
        let plan = Plan::draw_for_blackbox(derive(41, n), profile.expect("the cycle has no end"), 3);
        let outcome = World::new(plan, false).run();
        match export(&ClientHistory::from(&outcome.history)) {
            Ok(text) => texts.push(text),
            Err(why) => assert!(why.starts_with("no order"), "seed {n}: {why}"),
        }
        if texts.len() == HISTORIES {
            return texts;
        }
        assert!(n < 2 * HISTORIES as u64, "only {} of {n} histories are decided", texts.len());
    }
    unreachable!("the loop has no end")
}

/// The history with a read of a value that was never written, and with two writes exchanged.
fn corruptions(text: &str) -> [String; 2] {
    // To refute a read, the checker tries all orders of the calls before it. So this is the first one.
    let (before, read) = text.split_once("\"saw\":{\"0x").expect("the history contains a read");
    // 16 digits of the key, the text between them, and 16 digits of the number.
    let invented = format!("{before}\"saw\":{{\"0x{}00000000000000ff{}", &read[..21], &read[37..]);
    let swapped =
        text.replace("\"revision\":7,", "\"revision\":x,").replace("\"revision\":60,", "\"revision\":7,");
    [invented, swapped.replace("\"revision\":x,", "\"revision\":60,")]
}

#[test]
fn porcupine_accepts_correct_histories_and_refuses_corrupted_ones() {
    let Some(checker) = holdfast_report::or_skip(build_checker()) else { return };
    let mut texts = exports();
    texts.extend(corruptions(&texts[0].clone()));
    let paths: Vec<PathBuf> =
        (0..texts.len()).map(|n| checker.with_file_name(format!("history-{n}.jsonl"))).collect();
    for (path, text) in paths.iter().zip(&texts) {
        std::fs::write(path, text).expect("the target directory can be written");
    }
    let run = Command::new(&checker).args(&paths).output().expect("the checker was just built");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    let output = String::from_utf8_lossy(&run.stdout);
    let mut expected = vec!["Ok"; HISTORIES];
    expected.extend(["Illegal", "Illegal"]);
    assert_eq!(output.lines().collect::<Vec<_>>(), expected);
    check_register_model(&checker);
    let ops: usize = texts.iter().map(|text| text.lines().count()).sum();
    let line = format!("porcupine: {HISTORIES} histories linearizable, 2 not, {ops} operations\n");
    std::io::stdout().write_all(line.as_bytes()).expect("standard output is open");
}

/// A read may miss a write that has no response, but not one that was acknowledged before.
fn check_register_model(checker: &Path) {
    let path = checker.with_file_name("register.jsonl");
    for (returned, saw, verdict) in [("2", "a", "Ok"), ("2", "", "Illegal"), ("null", "", "Ok")] {
        let write = format!(r#"{{"call":1,"return":{returned},"set":"a"}}"#);
        let read = format!(r#"{{"call":3,"return":4,"saw":"{saw}"}}"#);
        std::fs::write(&path, format!("{write}\n{read}")).expect("the target directory can be written");
        let run = Command::new(checker).arg("-register").arg(&path).output().expect("it was just built");
        assert_eq!(String::from_utf8_lossy(&run.stdout).trim(), verdict, "{write} {read}");
    }
}
