//! The scripts and programs in `docs/recipes` print what they should.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_report::{Skip, is_installed, on_path, or_skip, skip};
use holdfast_tests::foreign::{WITHIN, build, build_go, go, run};
use holdfast_tests::process::{Program, Server, built, built_example};

/// Each script with its output.
const RECIPES: [(&str, &str); 9] = [
    (
        "lock",
        "five at once, one at a time: 5\nthe later holder: SUCCESS\nthe earlier holder: FAILURE\nvalue: new\n",
    ),
    ("election", "elected: first\nthen: second\n"),
    (
        "registry",
        "registered: 10.0.0.1:80 10.0.0.2:80\nalive: 10.0.0.1:80\nwatched: DELETE recipes/registry/web/b\n",
    ),
    ("config", "read: one 1\nread again: two 2\n"),
    ("queue", "taken: first second third\nleft: \nsubscriber 1: hello world\nsubscriber 2: hello world\n"),
    (
        "tasks",
        "first claims 1: SUCCESS\nsecond claims 1: FAILURE\nsecond claims 2: SUCCESS\nfirst finishes 1: FAILURE\n\
         second claims 1: SUCCESS\nsecond finishes 1: SUCCESS\nsecond finishes 2: SUCCESS\nleft: 0\n",
    ),
    ("barrier", "before: 0\nafter: 3\n"),
    (
        "cas",
        "create: SUCCESS\ncreate again: FAILURE\nswap 1 for 2: SUCCESS\nswap 1 for 3: FAILURE\nvalue: 2\n\
         in order: 1 2 3\n",
    ),
    (
        "commit",
        "first prepares alice: SUCCESS\nfirst prepares bob: SUCCESS\nprepared: alice 100 bob 0\n\
         second prepares bob: FAILURE\nfirst commits: SUCCESS\ncommitted: alice 70 bob 30\nsettled: alice 70 bob 30\n\
         third prepares alice: SUCCESS\nthird commits: FAILURE\nundone: alice 70 bob 30\n",
    ),
];

/// Recipes that exist as programs too.
const PROGRAMS: [&str; 4] = ["lock", "election", "registry", "config"];

/// The programs that the shell scripts use, apart from etcdctl and the builtins of the shell.
const SCRIPT_TOOLS: [&str; 12] =
    ["sh", "awk", "cat", "cut", "grep", "head", "paste", "sed", "sleep", "sort", "tail", "tr"];

/// The limit for the tests of a language. Go and Maven compile them first.
const TESTS_WITHIN: Duration = Duration::from_secs(600);

/// Runs a recipe and compares its output.
fn check(name: &str, mut command: Command, scratch: &Path, server: &Server) {
    let directory = scratch.join(name);
    command.env("ETCDCTL_ENDPOINTS", server.endpoint());
    command.envs([("ETCDCTL_COMMAND_TIMEOUT", "60s"), ("ETCDCTL_DIAL_TIMEOUT", "60s")]);
    let (ended, output) = run(command, &directory, WITHIN);
    assert!(ended.is_some_and(|status| status.success()), "{name} ends with {ended:?}:\n{output}");
    let (_, expected) = RECIPES.iter().find(|(known, _)| *known == name).expect("in the table");
    assert_eq!(output, *expected, "{name}");
}

fn recipes() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/recipes")
}

#[test]
fn every_recipe_prints_its_output() {
    if !is_installed(&SCRIPT_TOOLS) {
        return;
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let tools = scratch.path().join("bin");
    std::fs::create_dir(&tools).expect("scratch is writable");
    symlink(built("holdfastctl"), tools.join("etcdctl")).expect("scratch is writable");
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    let mut scripts = 0;
    for entry in std::fs::read_dir(recipes()).expect("the recipes are in the repository") {
        scripts += usize::from(entry.expect("readable").path().extension().is_some_and(|kind| kind == "sh"));
    }
    assert_eq!(scripts, RECIPES.len(), "each script is run");
    let path = format!("{}:{}", tools.display(), std::env::var("PATH").expect("there is a path"));
    for (name, _) in RECIPES {
        let mut command = Command::new("sh");
        command.arg(recipes().join(format!("{name}.sh"))).env("PATH", &path);
        check(name, command, scratch.path(), &server);
    }
}

/// Runs the programs of a language. `prepare` builds them and returns a function that creates the command for a
/// program, or what this machine lacks.
fn check_programs(prepare: impl Fn(&Path) -> Result<Runner, Skip>) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let Some(runner) = or_skip(prepare(scratch.path())) else { return };
    let server = Server::start(Program::holdfast(), scratch.path(), &[]);
    PROGRAMS.iter().for_each(|name| check(name, runner(name), scratch.path(), &server));
}

type Runner = Box<dyn Fn(&str) -> Command>;

#[test]
fn programs_in_rust() {
    check_programs(|_| Ok(Box::new(|name| Command::new(built_example(name)))));
}

#[test]
fn programs_in_python() {
    check_programs(|_| {
        on_path("python3")?;
        Ok(Box::new(|name| {
            let mut command = Command::new("python3");
            command.arg("-B").arg(recipes().join("python").join(format!("{name}.py")));
            command
        }))
    });
}

#[test]
fn programs_in_java() {
    check_programs(|scratch| {
        on_path("javac")?;
        on_path("java")?;
        let classes = scratch.join("classes");
        let files = std::fs::read_dir(recipes().join("java")).expect("they are in the repository");
        let files = files.map(|file| file.expect("readable").path());
        let sources = files.filter(|path| path.extension().is_some_and(|extension| extension == "java"));
        let mut javac = Command::new("javac");
        javac.arg("-d").arg(&classes).args(sources);
        build(javac, &scratch.join("javac"));
        Ok(Box::new(move |name| {
            let mut command = Command::new("java");
            let class = format!("{}{}", name[..1].to_uppercase(), &name[1..]);
            command.arg("-cp").arg(&classes).arg(class);
            command
        }))
    });
}

#[test]
fn programs_in_go() {
    check_programs(|scratch| {
        let programs = build_go(&recipes().join("go"), scratch)?;
        Ok(Box::new(move |name| Command::new(programs.join(name))))
    });
}

/// Runs the tests of a language with the cluster of a lab. Returns whether they succeed, and their output.
fn run_in_lab(tests: Command, directory: &Path) -> (bool, String) {
    // The tests expect no elections apart from those that they cause. Compilers can delay heartbeats for a second.
    let scenario = directory.with_extension("toml");
    let settings = "timing = { heartbeat = '100ms', election_ticks = 20 }\nstep = [{ when = 'leader' }]";
    std::fs::write(&scenario, settings).expect("scratch is writable");
    let mut command = Command::new(built("holdfast"));
    command.args(["lab", "run"]).arg(scenario).arg("--").arg(tests.get_program()).args(tests.get_args());
    command.envs(tests.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.current_dir(tests.get_current_dir().expect("each language has a folder"));
    let (ended, output) = run(command, directory, TESTS_WITHIN);
    (ended.is_some_and(|status| status.success()), output)
}

/// Runs the tests of a language, which inject faults. `prepare` returns the command that runs them in a folder, or what
/// this machine lacks.
fn check_faults(prepare: impl Fn(&Path) -> Result<Command, Skip>) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let Some(tests) = or_skip(prepare(scratch.path())) else { return };
    let (succeeds, output) = run_in_lab(tests, &scratch.path().join("run"));
    assert!(succeeds, "{output}");
}

fn pytest(folder: &Path) -> Result<Command, Skip> {
    on_path("pytest")?;
    let mut command = Command::new("pytest");
    command.args(["-q", "-p", "no:cacheprovider"]).env("PYTHONDONTWRITEBYTECODE", "1").current_dir(folder);
    Ok(command)
}

#[test]
fn recipes_in_python_survive_faults() {
    check_faults(|_| pytest(&recipes().join("python")));
}

/// A lock whose holder writes without checking that it still holds the lock.
#[test]
fn faults_show_a_mistake_in_a_recipe() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let Some(mut tests) = or_skip(pytest(scratch.path())) else { return };
    tests.args(["-k", "test_holder_without_a_lease"]);
    for file in std::fs::read_dir(recipes().join("python")).expect("they are in the repository") {
        let path = file.expect("readable").path();
        let text = std::fs::read_to_string(&path).expect("it is text");
        let text = text.replace("\"compare\": [held]", "\"compare\": []");
        std::fs::write(scratch.path().join(path.file_name().expect("a file")), text)
            .expect("scratch is writable");
    }
    let (succeeds, output) = run_in_lab(tests, &scratch.path().join("run"));
    assert!(!succeeds && output.contains("FAILED test_recipes.py::test_holder_without_a_lease"), "{output}");
    assert!(output.contains("assert not True"), "the late write has succeeded: {output}");
}

#[test]
fn recipes_in_go_survive_faults() {
    check_faults(|scratch| {
        build_go(&recipes().join("go"), scratch)?;
        Ok(go(&recipes().join("go"), &["test", "-count=1", "-vet=off", "-p=1", "./..."]))
    });
}

#[test]
fn recipes_in_java_survive_faults() {
    if !is_installed(&["mvn", "javac", "cp"]) {
        return;
    }
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let folder = scratch.path().join("java");
    let copied = Command::new("cp").arg("-R").arg(recipes().join("java")).arg(&folder).status();
    assert!(copied.is_ok_and(|status| status.success()), "scratch is writable");
    let mut maven = Command::new("mvn");
    // Without `-U`, Maven remembers for a day that a download has failed.
    maven.args(["-q", "-B", "-U", "test"]).current_dir(&folder);
    let (succeeds, output) = run_in_lab(maven, &scratch.path().join("run"));
    if !succeeds && output.contains("Could not transfer artifact") {
        return skip("Maven cannot download JUnit and its plugins; give it access to its repository");
    }
    assert!(succeeds, "{output}");
    let report = std::fs::read_to_string(folder.join("target/surefire-reports/RecipesTest.txt"));
    assert!(!report.expect("Maven has found the tests").contains("Tests run: 0"), "{output}");
}

#[test]
fn programs_in_javascript_can_use_a_lab() {
    check_faults(|_| {
        on_path("node")?;
        let mut command = Command::new("node");
        command.arg("--test").current_dir(recipes().join("javascript"));
        Ok(command)
    });
}
