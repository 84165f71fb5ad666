//! The scripts of the .deb and the .rpm, in each state of the service. The programs that change the system only record
//! their arguments. `ci/package` installs the real packages, but on a system without systemd.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

use holdfast_report::is_linux;
use holdfast_tests::cluster::{ProcessCluster, STEADY};
use holdfast_tests::process::{Program, Schemes};
use holdfast_tests::wait::block_until;
use tempfile::TempDir;

/// Stands for the programs that change the system.
const PROGRAMS: &str = r#"
record() { echo "$*" >> "$ROOT/calls"; }
systemctl() {
    case "$*" in
        *is-active*) echo "$STATE"; [ "$STATE" = active ] ;;
        *StatusText*) echo "$STATUS" ;;
        *) record systemctl "$@" ;;
    esac
}
timeout() { shift; "$@"; }
"#;

/// A line of /proc/net/tcp with a socket that listens on port 2380.
const LISTENER: &str = "   0: 0100007F:094C 00000000:0000 0A 00000000:00000000 00:00000000 00000000\n";

struct System {
    root: TempDir,
    state: &'static str,
    status: String,
}

impl System {
    fn new(state: &'static str, is_port_used: bool) -> System {
        let root = tempfile::tempdir().expect("a scratch directory");
        for directory in ["bin", "run/systemd/system", "var/lib/holdfast", "proc/net"] {
            fs::create_dir_all(root.path().join(directory)).expect("scratch is writable");
        }
        for name in ["grep", "mkdir", "rmdir"] {
            let path = ["/usr/bin", "/bin"]
                .map(|bin| Path::new(bin).join(name))
                .into_iter()
                .find(|path| path.exists());
            symlink(path.expect("Linux has it"), root.path().join("bin").join(name))
                .expect("scratch is writable");
        }
        fs::write(root.path().join("proc/net/tcp"), if is_port_used { LISTENER } else { "" })
            .expect("scratch is writable");
        System { root, state, status: String::new() }
    }

    /// Runs a script of the .deb, or a section of the .rpm such as `%post`. Returns what it has done to the service.
    fn run(&self, line: &str) -> String {
        let (name, arguments) = line.split_once(' ').expect("each script has an argument");
        let packages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ci/packages");
        let read = |path: &str| fs::read_to_string(packages.join(path)).expect("it is in the repository");
        let mut script = if name.starts_with('%') {
            let spec = read("rpm/holdfast.spec");
            let section = spec.split(&format!("\n{name}\n")).nth(1).expect("the section exists");
            section.split("\n%").next().expect("it has an end").to_owned()
        } else {
            read(&format!("debian/{name}"))
        };
        for path in ["/run/systemd", "/var/lib", "/proc/net", "/usr/bin"] {
            script = script.replace(path, &format!("$ROOT{path}"));
        }
        for program in ["getent", "update-alternatives", "deb-systemd-helper", "deb-systemd-invoke"] {
            script = script.replace(program, &format!("record {program}"));
        }
        let calls = self.root.path().join("calls");
        fs::write(&calls, "").expect("scratch is writable");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!("{PROGRAMS}{script}"), name]).args(arguments.split(' ')).env_clear();
        shell.env("ROOT", self.root.path()).env("PATH", self.root.path().join("bin"));
        let output = shell.env("STATE", self.state).env("STATUS", &self.status).output().expect("sh runs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        let calls = fs::read_to_string(calls).expect("just written");
        let is_action = |word: &&str| ["disable", "restart", "try-restart", "stop"].contains(word);
        calls.split_whitespace().filter(is_action).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn only_an_installation_beside_another_server_disables_the_service() {
    if !is_linux() {
        return;
    }
    for (state, is_port_used, installation, upgrade) in [
        ("inactive", false, "restart", "restart"),
        ("failed", false, "restart", "restart"),
        ("inactive", true, "disable", ""),
        ("failed", true, "disable", ""),
        ("active", true, "restart", "restart"),
        ("activating", true, "restart", "restart"),
        ("deactivating", true, "restart", "restart"),
    ] {
        let system = System::new(state, is_port_used);
        for _ in 0..2 {
            assert_eq!(system.run("postinst configure"), installation, "{state}");
            for line in ["prerm upgrade 0.2.0", "postrm upgrade 0.2.0", "%preun 1", "%post 2"] {
                assert_eq!(system.run(line), "", "{line}");
            }
            assert_eq!(system.run("postinst configure 0.1.0"), upgrade, "{state}");
        }
        assert_eq!(system.run("prerm remove"), "stop");
        system.run("postrm remove");
        assert_eq!(system.run("postinst configure 0.1.0"), installation, "{state}, after a removal");
        assert_eq!(system.run("postinst configure 0.1.0"), upgrade, "{state}");
    }
}

#[test]
fn removal_and_purge_keep_the_data() {
    if !is_linux() {
        return;
    }
    let system = System::new("active", true);
    let lib = system.root.path().join("var/lib");
    fs::write(lib.join("holdfast/data"), "").expect("scratch is writable");
    for line in ["prerm remove", "postrm remove", "postrm purge", "%preun 0", "%postun 0"].repeat(2) {
        system.run(line);
    }
    assert!(lib.join("holdfast/data").exists());
    assert_eq!(fs::read_dir(lib).expect("it is readable").count(), 1, "nothing else is left");
}

#[test]
fn upgrade_does_not_restart_a_member_that_the_majority_needs() {
    if !is_linux() {
        return;
    }
    let mut system = System::new("active", true);
    let socket = system.root.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("scratch is writable");
    manager.set_nonblocking(true).expect("it is a socket");
    let parent = tempfile::tempdir().expect("a scratch directory");
    let mut cluster = ProcessCluster::prepare(parent.path(), Program::holdfast(), Schemes::PLAIN, 3, STEADY);
    cluster.members[0].set_variable("NOTIFY_SOCKET", &socket.to_string_lossy());
    let mut until_upgrades_do = |expected: [&str; 2]| {
        block_until("the member has reported its status", || {
            let mut message = [0; 4096];
            while let Ok(length) = manager.recv(&mut message) {
                let text = String::from_utf8_lossy(&message[..length]);
                if let Some(status) = text.lines().find_map(|line| line.strip_prefix("STATUS=")) {
                    system.status = status.to_owned();
                }
            }
            system.status.starts_with("serving")
                && ["postinst configure 0.1.0", "%postun 1"].map(|line| system.run(line)) == expected
        });
    };
    let all = cluster.initial_cluster();
    for member in &mut cluster.members {
        member.bootstrap(&["--initial-cluster", &all]);
        member.spawn();
    }
    until_upgrades_do(["restart", "try-restart"]);
    cluster.members[2].kill();
    until_upgrades_do(["", ""]);
    cluster.members[2].spawn();
    until_upgrades_do(["restart", "try-restart"]);
}
