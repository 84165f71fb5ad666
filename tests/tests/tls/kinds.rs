//! Various kinds of client certificates, shown to Holdfast and to a real etcd. Both must accept and refuse the same
//! ones.

use std::path::Path;

use holdfast_report::or_skip;
use holdfast_tests::etcd::real_etcd;
use holdfast_tests::pki::{Authority, Pair};
use holdfast_tests::process::{Program, Server};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    KeyUsagePurpose, NameConstraints, SanType, SerialNumber, date_time_ymd,
};

use super::{CLIENTS, HERE, Pki, hex, put, text, transport, trusting, until_logged};

const EXPIRED: &str = "x509: certificate has expired or is not yet valid: current time ";
const UNKNOWN: &str = "x509: certificate signed by unknown authority";
const PURPOSE: &str = "x509: certificate specifies an incompatible key usage";
const NOT_A_SIGNER: &str = "parent certificate cannot sign this kind of certificate";

/// A client certificate, and the reason in the log if it is refused.
struct Kind {
    name: &'static str,
    shown: Pair,
    refused: Option<&'static str>,
}

/// The certificates made so far, and the authorities that the servers trust.
struct Kinds<'a> {
    pki: &'a Pki,
    trusted: String,
    all: Vec<Kind>,
}

impl Kinds<'_> {
    /// Adds a certificate of version 3 and one of version 1, both issued by `authority`.
    fn add_under(&mut self, authority: &Authority, name: &'static str, refused: Option<&'static str>) {
        let (first, second) = (self.pki.path(&format!("{name} 3")), self.pki.path(&format!("{name} 1")));
        let shown = authority.issue_as(&first, name, |_| {});
        self.all.push(Kind { name, shown, refused });
        let shown = authority.issue_version_1(&second, name, |_| {});
        self.all.push(Kind { name, shown, refused });
    }

    fn add_root(
        &mut self,
        name: &'static str,
        refused: Option<&'static str>,
        change: impl FnOnce(&mut CertificateParams),
    ) {
        let authority = Authority::new_as(name, change);
        self.trusted += authority.pem();
        self.add_under(&authority, name, refused);
    }

    fn add_intermediate(
        &mut self,
        name: &'static str,
        refused: Option<&'static str>,
        change: impl FnOnce(&mut CertificateParams),
    ) {
        let authority = self.pki.authority.intermediate(name, change);
        self.add_under(&authority, name, refused);
    }

    fn add(
        &mut self,
        name: &'static str,
        refused: Option<&'static str>,
        change: impl FnOnce(&mut CertificateParams),
    ) {
        let shown = self.pki.authority.issue_as(&self.pki.path(name), name, change);
        self.all.push(Kind { name, shown, refused });
    }
}

fn critical(params: &mut CertificateParams) {
    let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    extension.set_criticality(true);
    params.custom_extensions = vec![extension];
}

fn roots(kinds: &mut Kinds<'_>) {
    kinds.add_root("a usual root", None, |_| {});
    kinds.add_root("an expired root", Some(EXPIRED), |params| {
        (params.not_before, params.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(2001, 1, 1));
    });
    kinds.add_root("a root of the future", Some(EXPIRED), |params| {
        (params.not_before, params.not_after) = (date_time_ymd(2090, 1, 1), date_time_ymd(2091, 1, 1));
    });
    kinds.add_root("a root that is no authority", Some(NOT_A_SIGNER), |params| {
        params.is_ca = IsCa::ExplicitNoCa;
    });
    kinds.add_root("a root without constraints", Some(NOT_A_SIGNER), |params| params.is_ca = IsCa::NoCa);
    kinds.add_root("a root that may not sign", Some(NOT_A_SIGNER), |params| {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    });
    kinds.add_root("a root for servers", Some(PURPOSE), |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
    kinds.add_root(
        "a root with an unknown critical extension",
        Some("x509: unhandled critical extension"),
        critical,
    );
    let authority = Authority::new_version_1("a root of version 1");
    kinds.trusted += authority.pem();
    kinds.add_under(&authority, "a root of version 1", None);
    kinds.add_under(&Authority::new("an unknown root"), "an unknown root", Some(UNKNOWN));
    kinds.add_under(
        &Authority::new("ours"),
        "an unknown root with the name of the trusted one",
        Some(UNKNOWN),
    );
}

fn constrained_roots(kinds: &mut Kinds<'_>) {
    let flat = Authority::new_as("a flat root", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    });
    kinds.trusted += flat.pem();
    kinds.add_under(&flat, "under a flat root", None);
    let why = "x509: too many intermediates for path length constraint";
    kinds.add_under(&flat.intermediate("too deep", |_| {}), "too deep", Some(why));
    let constrained = Authority::new_as("a root for example.com", |params| {
        let permitted_subtrees = vec![GeneralSubtree::DnsName("example.com".to_owned())];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    kinds.trusted += constrained.pem();
    kinds.add_under(&constrained, "without names under a root for example.com", None);
    for (name, host, refused) in [
        ("within its names", "a.example.com", None),
        ("outside its names", "a.example.org", Some("is not authorized to sign for this name")),
    ] {
        let shown = constrained.issue(&kinds.pki.path(name), name, &[host]);
        kinds.all.push(Kind { name, shown, refused });
    }
    let outside = constrained.issue_as(&kinds.pki.path("an authority outside"), "an authority", |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.subject_alt_names = vec![SanType::DnsName("a.example.org".try_into().expect("a name"))];
    });
    let refused = Some("is not authorized to sign for this name");
    kinds.all.push(Kind { name: "an authority outside its names", shown: outside, refused });
}

fn intermediates(kinds: &mut Kinds<'_>) {
    kinds.add_intermediate("an intermediate", None, |_| {});
    kinds.add_intermediate("an expired intermediate", Some(EXPIRED), |params| {
        (params.not_before, params.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(2001, 1, 1));
    });
    kinds.add_intermediate("no intermediate", Some(NOT_A_SIGNER), |params| {
        params.is_ca = IsCa::ExplicitNoCa;
    });
    kinds.add_intermediate("an intermediate that may not sign", Some(NOT_A_SIGNER), |params| {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    });
    kinds.add_intermediate("an intermediate for servers", Some(PURPOSE), |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    });
}

fn end_entities(kinds: &mut Kinds<'_>) {
    let purposes = |purposes: Vec<ExtendedKeyUsagePurpose>| {
        move |params: &mut CertificateParams| params.extended_key_usages = purposes
    };
    kinds.add("for no purpose", None, purposes(Vec::new()));
    kinds.add("for any purpose", None, purposes(vec![ExtendedKeyUsagePurpose::Any]));
    kinds.add("for clients", None, purposes(vec![ExtendedKeyUsagePurpose::ClientAuth]));
    kinds.add("for servers", Some(PURPOSE), purposes(vec![ExtendedKeyUsagePurpose::ServerAuth]));
    kinds.add("an authority itself", None, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    });
    kinds.add("until the year 9999", None, |params| params.not_after = date_time_ymd(9999, 12, 31));
    kinds.add("expired", Some(EXPIRED), |params| params.not_after = date_time_ymd(2001, 1, 1));
    kinds.add("of the future", Some(EXPIRED), |params| params.not_before = date_time_ymd(2080, 1, 1));
    kinds.add("without a subject", None, |params| {
        params.distinguished_name = rcgen::DistinguishedName::new();
    });
    kinds.add("with the number 0", None, |params| params.serial_number = Some(SerialNumber::from(0)));
    kinds.add("with a number of 40 bytes", None, |params| {
        params.serial_number = Some(SerialNumber::from_slice(&[0x55; 40]));
    });
    kinds.add("with an unknown critical extension", Some("x509: unhandled critical extension"), critical);
    // A certificate that is itself in the bundle needs no authority.
    let unknown = Authority::new("another unknown root");
    let shown = unknown.issue_as(&kinds.pki.path("pinned"), "pinned", |_| {});
    kinds.trusted += &std::fs::read_to_string(&shown.cert).expect("it was written");
    kinds.all.push(Kind { name: "pinned", shown, refused: None });
}

/// Shows each certificate to a server. Returns those with an unexpected result.
async fn show_all(server: &Server, pki: &Pki, kinds: &[Kind]) -> Vec<String> {
    let mut different = Vec::new();
    for Kind { name, shown, refused } in kinds {
        let response = put(&transport(trusting(&pki.ca, Some(shown))), server, "k").await;
        if response.is_err() != refused.is_some() {
            different.push(format!("{name} ({}): {response:?}", shown.cert.display()));
        }
    }
    different
}

#[tokio::test]
async fn accepted_and_refused_certificates_match_etcd() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    let mut kinds = Kinds { pki: &pki, trusted: pki.authority.pem().to_owned(), all: Vec::new() };
    roots(&mut kinds);
    constrained_roots(&mut kinds);
    intermediates(&mut kinds);
    end_entities(&mut kinds);
    let bundle = pki.path("bundle.pem");
    std::fs::write(&bundle, &kinds.trusted).expect("scratch is writable");
    let (cert, key, ca) = (text(&own.cert), text(&own.key), text(&bundle));
    let flags = ["--cert-file", &cert, "--key-file", &key, "--client-cert-auth", "--trusted-ca-file", &ca];
    let start = |program: Program, scratch: &Path| Server::start_as(program, CLIENTS, scratch, &flags);
    let none: [String; 0] = [];
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let server = start(Program::holdfast(), scratch.path());
    assert_eq!(show_all(&server, &pki, &kinds.all).await, none);
    let mut unexplained = Vec::new();
    for Kind { name, shown, refused } in &kinds.all {
        let Some(why) = refused else { continue };
        let serial = format!("\"serial-number\":\"{}\"", hex(shown.serial));
        until_logged(&server, &["rejected connection on client endpoint", &serial]).await;
        let log = server.log();
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(&serial)).collect();
        if lines.len() != 1 || !lines[0].contains(why) {
            unexplained.push(format!("{name}: {lines:#?}"));
        }
    }
    assert_eq!(unexplained, none);
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let scratch = tempfile::tempdir().expect("a scratch directory");
    assert_eq!(show_all(&start(etcd, scratch.path()), &pki, &kinds.all).await, none);
}
