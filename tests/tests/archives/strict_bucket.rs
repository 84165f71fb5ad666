//! A bucket with Object Lock, which hides missing objects, renews its keys, and has outages.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use holdfast_tests::process::Program;
use holdfast_tests::wait::block_until;

use super::site::Site;

const REGION: &str = "eu-north-1";

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Vec<u8>>,
    key_id: &'static str,
    /// So many requests get the status 503.
    outage_count: u32,
    /// Objects that are listed, but cannot be read.
    denied: Vec<String>,
}

impl Bucket {
    fn serve(&mut self, mut stream: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(&stream);
        let mut head = String::new();
        while reader.read_line(&mut head)? > "\r\n".len() {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;

        let (status, body) = self.respond(&head, body);
        let length = body.len();
        write!(
            stream,
            "HTTP/1.1 {status} -\r\nETag: \"1\"\r\nContent-Length: {length}\r\n\
             Content-Range: bytes 0-{}/{length}\r\n\r\n",
            length.saturating_sub(1)
        )?;
        if head.starts_with("HEAD") { Ok(()) } else { stream.write_all(&body) }
    }

    fn respond(&mut self, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let target = head.split(' ').nth(1).unwrap_or_default().replace("%2F", "/");
        let name = target.trim_start_matches("/bucket/");
        let is_put = head.starts_with("PUT");

        let status = if self.outage_count > 0 {
            self.outage_count -= 1;
            503
        } else if !head.contains(&format!("Credential={}/", self.key_id)) || !head.contains(REGION) {
            403
        } else if let Some(prefix) = target.split(['?', '&']).find_map(|part| part.strip_prefix("prefix=")) {
            return (200, self.list(prefix).into());
        } else if is_put && !head.contains("content-md5: ") {
            400
        } else if is_put && head.contains("if-none-match") && self.objects.contains_key(name) {
            412
        } else if is_put {
            self.objects.insert(name.to_owned(), body);
            200
        } else if let Some(object) =
            self.objects.get(name).filter(|_| !self.denied.iter().any(|it| it == name))
        {
            return (if head.contains("range: ") { 206 } else { 200 }, object.clone());
        } else {
            403
        };
        (status, Vec::new())
    }

    fn list(&self, prefix: &str) -> String {
        let time = "<LastModified>2027-01-01T00:00:00Z</LastModified>";
        let names = self.objects.keys().filter(|name| name.starts_with(prefix));
        let items = names.map(|name| format!("<Contents><Key>{name}</Key><Size>1</Size>{time}</Contents>"));
        format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(items))
    }
}

/// Returns a bucket, and a site whose tools use it.
fn start_bucket() -> (Arc<Mutex<Bucket>>, Site) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    let shared = Arc::new(Mutex::new(Bucket::default()));
    let served = Arc::clone(&shared);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A tool may end during a request.
            served.lock().expect("no panic").serve(stream).ok();
        }
    });

    let mut site = Site::new(Program::holdfast(), &[]);
    site.variables =
        vec![("AWS_CONFIG_FILE", "config".into()), ("AWS_ENDPOINT_URL", format!("http://{address}"))];
    (shared, site)
}

#[test]
fn restore_uses_an_earlier_base_if_the_newer_ones_are_denied() {
    let (shared, mut site) = start_bucket();
    let bucket = || shared.lock().expect("no panic");
    let config = format!("[default]\nregion={REGION}\naws_access_key_id=id\naws_secret_access_key=s\n");
    fs::write(site.path("config"), config).expect("scratch is writable");
    bucket().key_id = "id";

    let mut uploader = site.upload("--every=1s --keep=1000 s3://bucket");
    site.ctl("put k v");
    let base_count = uploader.count("Snapshot saved");
    block_until("there are two more bases", || uploader.count("Snapshot saved") >= base_count + 2);
    assert!(uploader.stop(), "{}", uploader.log());

    let bases = Vec::from_iter(bucket().objects.keys().filter(|name| name.ends_with(".db")).cloned());
    bucket().denied = bases[1..].to_vec();
    site.restore("s3://bucket");
    assert_eq!(site.ctl("get k"), "k\nv\n");
}

#[test]
fn backup_outlives_renewed_keys_and_a_restore_outlives_an_outage() {
    let (shared, mut site) = start_bucket();
    let bucket = || shared.lock().expect("no panic");
    let set_keys = |id: &'static str, more: &str| {
        let text =
            format!("[default]\nregion={REGION}\naws_access_key_id={id}\naws_secret_access_key=s\n{more}");
        fs::write(site.path("config"), text).expect("scratch is writable");
        bucket().key_id = id;
    };

    set_keys("first", "role_arn=other");
    assert!(site.utl("snapshot status s3://bucket").expect_err("refused").contains("role_arn"));

    set_keys("first", "");
    let mut first = site.upload("--every=1h s3://bucket");
    set_keys("second", "");
    site.ctl("put k v");
    site.wait_saved("s3://bucket");
    assert!(first.stop(), "{}", first.log());

    bucket().outage_count = 6;
    site.restore("s3://bucket");
    assert_eq!(site.ctl("get k"), "k\nv\n");

    bucket().objects.remove("generations/1/0000000001");
    let refused = site.utl("snapshot restore s3://bucket").expect_err("a link is lost");
    assert!(refused.contains("0000000001 is missing"), "{refused}");
    site.restore(refused.split_whitespace().last().expect("it names the base"));
}
