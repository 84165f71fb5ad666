//! The members with their certificates and users, as an operator sets them up and examines them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use holdfast_net::peer::PeerTransport;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::tls::{TlsDialer, TlsSettings};
use holdfast_tests::client::Client;
use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::links::Links;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{Program, Schemes, ctl_command, run};
use holdfast_tests::wait::until;

use crate::Options;

pub const MEMBERS: usize = 5;
/// This member keeps its process after the upgrade, since a restart would hide a leak.
pub const SPARED: usize = 0;
/// This member has a file system of its own, which can be filled.
pub const ON_SMALL_DISK: usize = MEMBERS - 1;
pub const MEMORY_LIMIT_BYTES: u64 = 512 << 20;

/// The user of the load, who has both a certificate and a password.
pub const USER: &str = "apiserver";
pub const PASSWORD: &str = "secret";

pub struct Site {
    pub cluster: ProcessCluster,
    pub links: Links,
    authority: Authority,
    programs: PathBuf,
}

impl Site {
    pub async fn start(options: &Options) -> Site {
        let previous = Program::Holdfast(options.previous.clone());
        let mut cluster =
            ProcessCluster::prepare(&options.directory, previous, Schemes::SECURE, MEMBERS, &[]);
        let links = Links::between(&mut cluster.members).await;
        let small_disk = cluster.members[ON_SMALL_DISK].directory();
        fs::create_dir(small_disk).expect("scratch is writable");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", "size=1g,mode=700", "none"]).arg(small_disk));
        let mut site =
            Site { cluster, links, authority: Authority::new("soak"), programs: options.directory.clone() };
        site.authority.write(&site.path("ca.pem"));
        for name in ["member", "root", USER] {
            site.issue(name);
        }
        let flags = site.flags();
        for member in 0..MEMBERS {
            site.cluster.members[member].bootstrap(&flags.each_ref().map(String::as_str));
            if options.no_faults {
                site.install(member);
            }
        }
        site.cluster.start_all();
        for line in [
            "user add root --no-password",
            "user grant-role root root",
            &format!("user add {USER}:{PASSWORD}"),
            "role add writer",
            "role grant-permission writer --prefix readwrite /",
            &format!("user grant-role {USER} writer"),
            "auth enable",
        ] {
            run(site.ctl().args(line.split(' ')));
        }
        site
    }

    /// The flags that the previous server knows too.
    pub fn flags(&self) -> [String; 9] {
        [
            self.file_flag("cert-file", "member.pem"),
            self.file_flag("key-file", "member.key"),
            self.file_flag("trusted-ca-file", "ca.pem"),
            self.file_flag("peer-cert-file", "member.pem"),
            self.file_flag("peer-key-file", "member.key"),
            self.file_flag("peer-trusted-ca-file", "ca.pem"),
            "--client-cert-auth".to_owned(),
            "--peer-client-cert-auth".to_owned(),
            "--bcrypt-cost=4".to_owned(),
        ]
    }

    fn file_flag(&self, flag: &str, file: &str) -> String {
        format!("--{flag}={}", self.path(file).display())
    }

    /// Gives a member the server under test for its next start.
    pub fn install(&mut self, member: usize) {
        let program = Program::Holdfast(self.program("holdfast"));
        self.cluster.members[member].set_program(program);
        self.cluster.members[member].set_flags(&[&format!("--memory-limit-bytes={MEMORY_LIMIT_BYTES}")]);
    }

    /// Writes a new certificate and its key.
    pub fn issue(&self, name: &str) {
        self.authority.issue(&self.path(name), name, &["127.0.0.1"]);
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.scratch().join(name)
    }

    pub fn program(&self, name: &str) -> PathBuf {
        self.programs.join(name)
    }

    /// `holdfastctl` as root, for the running members.
    pub fn ctl(&self) -> Command {
        let mut command = ctl_command(&self.program("holdfastctl"), &self.cluster.endpoints().join(","));
        for (flag, file) in [("cacert", "ca.pem"), ("cert", "root.pem"), ("key", "root.key")] {
            command.arg(self.file_flag(flag, file));
        }
        command
    }

    /// Opens connections with the certificate of a user.
    pub fn transport(&self, user: &str) -> PeerTransport {
        let path = |name: &str| self.path(name).display().to_string();
        let settings = TlsSettings {
            trusted_ca_file: path("ca.pem"),
            cert_file: path(&format!("{user}.pem")),
            key_file: path(&format!("{user}.key")),
            ..TlsSettings::default()
        };
        PeerTransport::secure(TlsDialer::new(settings).expect("the files were just written"))
    }

    /// A client with the role root.
    pub async fn client(&self, member: usize) -> Client {
        let member = &self.cluster.members[member];
        let channel = self.transport("root").channel(&member.endpoint()).await;
        Client::over(channel.unwrap_or_else(|why| panic!("{}: {why}\n{}", member.name(), member.log_tail())))
    }

    pub async fn status(&self, member: usize) -> pb::StatusResponse {
        let response = self.client(member).await.maintenance.status(pb::StatusRequest {}).await;
        response.expect("a running member reports its status").into_inner()
    }

    pub async fn header(&self, member: usize) -> pb::ResponseHeader {
        self.status(member).await.header.expect("every response has a header")
    }

    /// Waits until the spared member knows a leader, and returns its index.
    pub async fn leader(&self) -> usize {
        let mut ids = Vec::new();
        for member in 0..MEMBERS {
            ids.push(self.header(member).await.member_id);
        }
        let mut index = None;
        until("there is a leader", async || {
            let leader = self.status(SPARED).await.leader;
            index = ids.iter().position(|id| *id == leader);
            index.is_some()
        })
        .await;
        index.expect("the condition holds")
    }

    /// Waits until all members have the current revision, and checks that they have the same keys there.
    pub async fn await_agreement(&self) {
        let revision = self.header(self.leader().await).await.revision;
        let mut first = None;
        for member in 0..MEMBERS {
            until("a member catches up", async || self.header(member).await.revision >= revision).await;
            let keys = read_keys(self.client(member).await, revision).await;
            let expected = first.get_or_insert_with(|| keys.clone());
            assert!(keys == *expected, "m1 and m{} differ at revision {revision}", member + 1);
        }
    }
}

/// All keys of the load, as the member of `client` has them.
pub async fn read_keys(mut client: Client, revision: i64) -> Vec<holdfast_net::proto::mvccpb::KeyValue> {
    let request = pb::RangeRequest {
        key: "/".into(),
        range_end: "0".into(),
        revision,
        serializable: true,
        ..Default::default()
    };
    client.kv.range(request).await.expect("the member has the revision").into_inner().kvs
}
