//! A real S3 server on loopback: SeaweedFS.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use holdfast_report::{Skip, on_path};

use crate::process::free_port;
use crate::wait::block_until;

pub const BUCKET: &str = "backups";
pub const KEY_ID: &str = "id-of-the-tests";
pub const SECRET_KEY: &str = "secret-of-the-tests";

const FLAGS: &str = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
                     -master.volumeSizeLimitMB=64 -volume.max=100 -volume.preStopSeconds=0 -volume.minFreeSpace=0 \
                     -s3 -s3.iam=false -s3.port.iceberg=0 -filer.localSocket=f.sock -s3.localSocket=s.sock";

pub struct S3Server {
    process: Child,
    pub url: String,
}

impl S3Server {
    /// Starts a server in a new directory, and creates `BUCKET`. Errors: `weed` or `curl` is not installed.
    pub fn start(directory: &Path) -> Result<S3Server, Skip> {
        let mut command = Command::new(on_path("weed")?);
        let curl = on_path("curl")?;
        fs::create_dir(directory).expect("scratch is writable");
        let port = free_port();
        command.args(FLAGS.split(' ')).arg(format!("-s3.port={port}"));
        command.args(["master", "volume", "filer"].map(|part| format!("-{part}.port={}", free_port())));
        command.args(
            ["master", "volume", "filer", "s3"].map(|part| format!("-{part}.port.grpc={}", free_port())),
        );
        command.env_clear().env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        let log = File::create(directory.join("log")).expect("scratch is writable");
        let process = command.current_dir(directory).stdout(Stdio::null()).stderr(log).spawn();
        let server =
            S3Server { process: process.expect("it is installed"), url: format!("http://127.0.0.1:{port}") };
        // The second object waits about 15 seconds for its volume.
        for (path, body) in [("", ""), ("/first", "1"), ("/second", "2")] {
            let mut put = Command::new(&curl);
            put.env_clear().args([
                "-q",
                "-fs",
                "-m60",
                "-HContent-Type: text/plain",
                "-XPUT",
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
                "-d",
                body,
            ]);
            put.args(["-Hx-amz-content-sha256: UNSIGNED-PAYLOAD", "-u", &format!("{KEY_ID}:{SECRET_KEY}")]);
            put.arg(format!("{}/{BUCKET}{path}", server.url));
            block_until("SeaweedFS stores objects", || {
                put.output().is_ok_and(|output| output.status.success())
            });
        }
        Ok(server)
    }

    /// The environment of a client.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let keys =
            [("AWS_ACCESS_KEY_ID", KEY_ID.to_owned()), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY.to_owned())];
        [("AWS_ENDPOINT_URL", self.url.clone())].into_iter().chain(keys).collect()
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // Fails if the process has ended.
        self.process.kill().ok();
        self.process.wait().expect("the process is ours");
    }
}
