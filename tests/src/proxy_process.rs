//! A running `holdfast gateway` or `holdfast grpc-proxy`.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use tempfile::NamedTempFile;

use crate::process::{built, ctl_command, free_port};
use crate::wait::WITHIN;

/// The process, which ends when this value is dropped.
pub struct ProxyProcess {
    child: Child,
    pub address: SocketAddr,
    log: NamedTempFile,
}

/// A free address on the loopback interface.
pub fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], free_port()))
}

impl ProxyProcess {
    /// Starts a proxy, and waits until it listens. `name_server`: a file in the format of resolv.conf, with the DNS
    /// server to use.
    pub fn start(kind: &str, flags: &[&str], name_server: Option<&Path>) -> ProxyProcess {
        ProxyProcess::start_at(free_address(), kind, flags, name_server)
    }

    /// Starts a proxy at the given address, and waits until it listens.
    pub fn start_at(
        address: SocketAddr,
        kind: &str,
        flags: &[&str],
        name_server: Option<&Path>,
    ) -> ProxyProcess {
        ProxyProcess::start_program(&built("holdfast"), address, kind, flags, name_server)
    }

    /// Like `start_at`, for Holdfast's or etcd's program.
    pub fn start_program(
        program: &Path,
        address: SocketAddr,
        kind: &str,
        flags: &[&str],
        name_server: Option<&Path>,
    ) -> ProxyProcess {
        let log = NamedTempFile::new().expect("scratch is writable");
        let mut command = Command::new(program);
        command.args([kind, "start", "--listen-addr", &address.to_string()]).args(flags);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(log.reopen().expect("the log file exists"));
        if let Some(path) = name_server {
            command.env("HOLDFAST_RESOLV_CONF", path);
        }
        let child = command.spawn().expect("the program was built");
        let mut proxy = ProxyProcess { child, address, log };
        let began = Instant::now();
        while TcpStream::connect(proxy.address).is_err() {
            let has_ended = proxy.child.try_wait().is_ok_and(|status| status.is_some());
            assert!(!has_ended && began.elapsed() < WITHIN, "the proxy does not listen:\n{}", proxy.log());
            std::thread::sleep(Duration::from_millis(10));
        }
        proxy
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The whole log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log.path()).expect("the log file exists")
    }

    pub fn ctl(&self, args: &[&str]) -> Command {
        let mut command = ctl_command(&built("holdfastctl"), &self.address.to_string());
        command.args(args);
        command
    }

    /// Runs `holdfastctl` through the proxy, which must succeed, and returns its output.
    pub fn run_ctl(&self, args: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.ctl(args).output().expect("the tool was built");
        assert!(status.success(), "{args:?}: {}\n{}", String::from_utf8_lossy(&stderr), self.log());
        String::from_utf8_lossy(&stdout).into_owned()
    }
}

impl Drop for ProxyProcess {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
