//! Archives in S3. Every address that a tool could use, that of the metadata service too, belongs to the test.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;

use holdfast_report::or_skip;
use holdfast_tests::process::Program;
use holdfast_tests::s3::{S3Server, SECRET_KEY};
use holdfast_tests::wait::block_until;

use super::site::Site;

#[test]
fn two_uploaders_write_one_encrypted_archive() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let Some(s3) = or_skip(S3Server::start(&site.path("s3"))) else { return };
    site.variables = s3.variables();
    for (name, text) in
        [("key", "a".repeat(64)), ("copy", "a".repeat(64) + "\r\n"), ("other", "b".repeat(64))]
    {
        fs::write(site.path(name), text).expect("scratch is writable");
    }
    // The first base needs several parts.
    site.put_many("0", 9, 1 << 20);
    let archive = "s3://backups/a/b/ --encryption-key-file=key";
    let mut first = site.upload(&format!("--every=1h {archive}"));
    first.wait_for("passed its check");
    assert!(first.stop());
    site.ctl("del --prefix 0");
    site.put_many("k", 40, 10);

    let mut uploaders = [(); 2].map(|()| site.upload(&format!("--every=1h {archive}")));
    block_until("one stands by", || uploaders.iter().any(|uploader| uploader.count("stands by") > 0));
    uploaders.sort_by_key(|uploader| uploader.count("stands by"));
    let [writer, standby] = &mut uploaders;
    assert!(writer.stop());
    site.ctl("put k1 after-the-stop");
    site.wait_saved(archive);
    assert!(standby.stop());

    site.ctl("compact 12 --physical");
    let mut last = site.upload(&format!("--every=2s --keep=1 {archive}"));
    block_until("old objects are removed", || last.count("passed its check") >= 2);
    assert!(last.stop());
    assert_eq!(last.count("remove s3://") + last.count(SECRET_KEY), 0);
    for (flag, text) in
        [("-wtable", "pass --encryption-key-file"), ("--encryption-key-file=other", "another key")]
    {
        assert!(
            site.utl(&format!("snapshot status s3://backups/a/b {flag}")).expect_err(flag).contains(text)
        );
        let refused = site.try_ctl(&format!("snapshot save --every=1h s3://backups/a/b {flag}"));
        assert!(refused.expect_err(flag).contains(text));
    }
    let before = site.keys();
    site.restore("s3://backups/a/b --encryption-key-file=copy");
    assert_eq!(site.keys(), before);
}

/// Directs the tools to a server that always sends this status, and repeats the request as S3's errors do. Returns the
/// requests.
fn serve(site: &mut Site, status: &'static str) -> mpsc::Receiver<String> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    site.variables.extend([("AWS_ENDPOINT_URL", url.clone()), ("AWS_METADATA_ENDPOINT", url)]);
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || -> io::Result<()> {
        loop {
            let (mut stream, _) = listener.accept()?;
            let mut request = [0; 4096];
            let length = stream.read(&mut request)?;
            let body = format!("<Code>Refused</Code>{}", String::from_utf8_lossy(&request[..length]));
            sender.send(body.clone()).map_err(io::Error::other)?;
            write!(
                stream,
                "HTTP/1.1 {status}\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )?;
            io::copy(&mut stream, &mut io::sink())?;
        }
    });
    requests
}

#[test]
fn credentials_are_neither_guessed_nor_logged_and_a_careless_store_is_refused() {
    let mut site = Site::new(Program::holdfast(), &[]);
    let requests = serve(&mut site, "403 Forbidden");
    let save = "snapshot save --every=1h s3://backups";
    for refused in [site.try_ctl(save), site.utl("snapshot restore s3://backups")] {
        assert!(refused.expect_err("refused").contains("there are no credentials for S3"));
    }
    assert_eq!(requests.try_iter().count(), 0);
    site.try_ctl(&format!("{save} --s3-instance-credentials")).expect_err("the service refuses");
    assert!(requests.try_iter().any(|request| request.contains("/latest/api/token")));

    let text =
        "[default]\naws_access_key_id=hidden1\naws_secret_access_key=hidden2\naws_session_token=hidden3\n";
    fs::write(site.path("credentials"), text).expect("scratch is writable");
    site.variables.push(("AWS_SHARED_CREDENTIALS_FILE", "credentials".to_owned()));
    let refused = site.try_ctl(save).expect_err("the store refuses");
    assert!(requests.try_iter().any(|request| request.contains("hidden3")));
    assert!(refused.contains("Refused") && !refused.contains("hidden"), "{refused}");
    let refused = site.utl("snapshot restore s3://id:hidden@backups").expect_err("that is no bucket");
    assert!(!refused.contains("hidden"), "{refused}");

    let _requests = serve(&mut site, "200 OK");
    assert!(site.try_ctl(save).expect_err("it is careless").contains("ignores the header If-None-Match"));
}
