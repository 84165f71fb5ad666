//! The example of `docs/use/library.md`.

use std::time::Duration;

use holdfast_server::embed::{Error, Member};

pub fn run_member(data_dir: &str) -> Result<(), Error> {
    let member = Member::start([
        &format!("--data-dir={data_dir}"),
        "--listen-client-urls=http://127.0.0.1:0",
        "--advertise-client-urls=http://127.0.0.1:0",
        "--listen-peer-urls=http://127.0.0.1:0",
    ])?;
    member.wait_until_ready(Duration::from_secs(60))?;
    println!("any etcd client can connect to {}", member.client_urls()[0]);
    member.stop()
}
