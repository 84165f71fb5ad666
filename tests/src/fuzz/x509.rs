//! Fuzz targets for certificates, their chains, keys and revocation lists. Each input is an outline of DER values.

use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::FutureExt;
use holdfast_net::tls::authorities::Authorities;
use holdfast_net::tls::certificate::{Certificate, ParseError};
use holdfast_net::tls::public_key::PublicKey;
use holdfast_net::tls::rustls::SignatureScheme;
use holdfast_net::tls::rustls::client::danger::ServerCertVerifier;
use holdfast_net::tls::rustls::pki_types::pem::PemObject;
use holdfast_net::tls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use holdfast_net::tls::verify::{Allowed, ServerVerifier};
use holdfast_net::tls::{Revoked, signing_key, with_explained_errors};

use super::outline::{expand, of_der, take_der};
use super::{assert_printable, without_numbers, without_quotes};
use crate::pki::draft::{self, Draft, oid, sequence, subject};
use crate::pki::key::{Digest, Key};
use crate::pki::{pem, wrap};

/// The time at which chains are checked, in 2030.
const NOW_S: i64 = 1_900_000_000;

const CHAIN_LENGTH_MAX: usize = 6;

fn read(der: &[u8]) -> Result<Certificate, ParseError> {
    Certificate::read(&CertificateDer::from(der))
}

/// The part of a certificate that its issuer has signed.
fn signed_part(mut certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, mut parts) = take_der(&mut certificate)?;
    take_der(&mut parts).map(|(tag, contents)| wrap(tag, contents))
}

/// A root with a key of RSA, and certificates with all known extensions that it has signed.
static SIGNED: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let root = Draft { key: Key::Rsa, ..Draft::authority() };
    let sign = |draft: Draft| draft::chain("fuzz", &[root.clone(), draft]).swap_remove(1);
    let uri = wrap(0x86, b"http://a.test/list");
    let with_links = Draft::leaf()
        .with("2.5.29.31", &sequence(&[&sequence(&[&wrap(0xa0, &wrap(0xa0, &uri))])]))
        .with("1.3.6.1.5.5.7.1.1", &sequence(&[&sequence(&[&oid("1.3.6.1.5.5.7.48.1"), &uri])]));
    let odd = Draft { not_before: wrap(0x17, b"9912312359+0130"), key: Key::Ed25519, ..Draft::leaf() };
    let mut with_pss = sign(Draft { digest: Digest::Pss(32), version: 1, ..odd.clone() });
    // Its signature is random, and the inputs must be the same in every run.
    with_pss.iter_mut().rev().take(256).for_each(|byte| *byte = 1);
    let drafts = [
        Draft { subject: Some(subject(0x1e, b"\0a\0+\0\0")), digest: Digest::Sha384, ..odd.clone() },
        Draft { subject: Some(subject(0x13, b"a, b")), version: 2, digest: Digest::Sha512, ..odd },
        with_links,
        leaf(),
        with_name_constraints(),
        with_policies(),
    ];
    draft::chain("fuzz", std::slice::from_ref(&root))
        .into_iter()
        .chain(drafts.map(sign))
        .chain([with_pss])
        .collect()
});

fn leaf() -> Draft {
    let names = [
        wrap(0x82, b"*.a.test"),
        wrap(0x87, &[10, 0, 0, 1]),
        wrap(0x87, &[0xfd; 16]),
        wrap(0x81, b"\"m\\e\"@a.test"),
        wrap(0x86, b"spiffe://me@b.a.test:1/%41?q#f"),
    ];
    Draft::leaf()
        .with("2.5.29.17", &wrap(0x30, &names.concat()))
        .with("2.5.29.37", &sequence(&[&oid("1.3.6.1.5.5.7.3.1")]))
        .with("2.5.29.35", &sequence(&[&wrap(0x80, b"id")]))
        .with("2.5.29.32", &sequence(&[&sequence(&[&oid("1.2.2")])]))
}

fn with_name_constraints() -> Draft {
    let subtrees = |tag, bases: &[(u8, &[u8])]| {
        wrap(tag, &bases.iter().flat_map(|(kind, base)| sequence(&[&wrap(*kind, base)])).collect::<Vec<_>>())
    };
    let permitted = subtrees(0xa0, &[(0x82, b"a.test"), (0x81, b"me@a.test"), (0x86, b".a.test")]);
    let excluded = subtrees(0xa1, &[(0x82, b"x.b.a.test"), (0x87, &[10, 0, 0, 2, 255, 255, 255, 254])]);
    Draft::leaf()
        .critical("2.5.29.19", &sequence(&[&[1, 1, 0xff], &[2, 1, 1]]))
        .critical("2.5.29.30", &sequence(&[&permitted, &excluded]))
        .with("2.5.29.32", &sequence(&[&sequence(&[&oid("2.5.29.32.0")])]))
        .with("2.5.29.15", &[3, 2, 1, 6])
        .with("2.5.29.14", &wrap(0x04, b"id"))
}

fn with_policies() -> Draft {
    Draft::authority()
        .with("2.5.29.32", &sequence(&[&sequence(&[&oid("1.2.1")]), &sequence(&[&oid("2.5.29.32.0")])]))
        .with("2.5.29.33", &sequence(&[&sequence(&[&oid("1.2.1"), &oid("1.2.2")])]))
        .with("2.5.29.36", &sequence(&[&[0x80, 1, 0], &[0x81, 1, 1]]))
        .with("2.5.29.54", &[2, 1, 1])
}

/// Parses a certificate. Its signature must be valid only if the signed part is unchanged.
pub fn certificate(input: &[u8]) -> String {
    static ROOT: LazyLock<Certificate> = LazyLock::new(|| read(&SIGNED[0]).expect("it is valid"));
    let der = expand(input, &mut wrap);
    let certificate = match read(&der) {
        Ok(certificate) => certificate,
        Err(error) => {
            assert_printable(&error.to_string());
            return without_quotes(error);
        }
    };
    assert!(read(&der[..der.len() - 1]).is_err(), "a cut certificate is accepted");
    assert!(read(&[&der[..], &[5, 0]].concat()).is_err(), "a value after a certificate is ignored");
    let (subject, issuer, key) = (certificate.subject(), certificate.issuer(), certificate.key());
    assert_printable(&format!(
        "{subject} {issuer} {key} {} {}",
        certificate.not_before(),
        certificate.not_after()
    ));
    let signature = certificate.check_signature(&ROOT).map_err(without_numbers);
    let is_genuine = || SIGNED.iter().any(|genuine| signed_part(genuine) == signed_part(&der));
    assert!(signature.is_err() || is_genuine(), "a changed certificate has a valid signature");
    let names = certificate.names();
    let counts =
        [names.common_name.len(), names.dns_names.len(), names.ip_addresses.len()].map(|it| it.min(2));
    format!("{} {counts:?} {signature:?}", without_numbers(key))
}

pub fn certificate_seeds() -> Vec<Vec<u8>> {
    SIGNED.iter().map(|der| of_der(der)).collect()
}

/// The signed parts of valid chains, from the root to the server. All have the same key.
static CHAINS: LazyLock<Vec<Vec<Vec<u8>>>> = LazyLock::new(|| {
    let chains = [
        vec![leaf()],
        vec![Draft { version: 1, ..Draft::leaf() }, leaf()],
        vec![with_name_constraints(), leaf()],
        vec![Draft::authority(), with_policies(), leaf()],
        vec![Draft::authority(), with_name_constraints(), with_policies(), leaf()],
    ];
    let parts =
        |drafts: &Vec<Draft>| draft::chain("fuzz", drafts).iter().filter_map(|it| signed_part(it)).collect();
    chains.iter().map(parts).collect()
});

/// Completes a certificate with a valid signature.
fn sign(signed: &[u8]) -> Vec<u8> {
    let signer = Key::P256.signer().choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
    let signature = signer.expect("the key has the scheme").sign(signed).expect("signing succeeds");
    sequence(&[
        signed,
        &sequence(&[&oid("1.2.840.10045.4.3.2")]),
        &wrap(0x03, &[&[0], &signature[..]].concat()),
    ])
}

/// Signs the certificates of the input, and checks the last one as that of a server. The first one is trusted.
pub fn chain(input: &[u8]) -> String {
    static UNCHANGED: LazyLock<BTreeMap<&[u8], Vec<u8>>> =
        LazyLock::new(|| CHAINS.iter().flatten().map(|signed| (&signed[..], sign(signed))).collect());
    let der = expand(input, &mut wrap);
    let mut rest = &der[..];
    let mut chain = Vec::new();
    while let Some((tag, contents)) = take_der(&mut rest).filter(|_| chain.len() < CHAIN_LENGTH_MAX) {
        let signed = wrap(tag, contents);
        chain
            .push(CertificateDer::from(UNCHANGED.get(&signed[..]).cloned().unwrap_or_else(|| sign(&signed))));
    }
    let Some(Ok(root)) = chain.first().map(Certificate::read) else { return "no root".to_owned() };
    let (server, authorities) = chain.split_last().expect("it has a root");
    let verifier = ServerVerifier::new(Authorities::of(vec![root]), Allowed::default());
    let mut intermediates = authorities.get(1..).unwrap_or_default().to_vec();
    if let Err(why) = verify(&verifier, server, &intermediates) {
        assert_printable(&why);
        let reason = why.split(" [subject").next().and_then(|it| it.rsplit("x509: ").next());
        return without_quotes(reason.unwrap_or_default()).chars().take(28).collect();
    }
    let parsed: Vec<_> = chain.iter().map(|der| Certificate::read(der).expect("all were parsed")).collect();
    assert!(has_current_path(&parsed), "a chain without a path is accepted");
    if *server != chain[0] {
        let mut forged = server.to_vec();
        *forged.last_mut().expect("it has a signature") ^= 1;
        intermediates.reverse();
        assert!(verify(&verifier, &forged.into(), &intermediates).is_err(), "a wrong signature is accepted");
    }
    if intermediates.len() > 1 {
        assert_eq!(verify(&verifier, server, &intermediates), Ok(()), "the order of a chain matters");
    }
    format!("{} are accepted", chain.len())
}

/// Errors: the text that a user sees.
fn verify(
    verifier: &ServerVerifier,
    server: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
) -> Result<(), String> {
    let host = ServerName::try_from("b.a.test").expect("it is a host name");
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW_S.unsigned_abs()));
    let handshake = async {
        verifier.verify_server_cert(server, intermediates, &host, &[], now).map_err(io::Error::other)
    };
    let result = with_explained_errors(handshake).now_or_never().expect("it waits for nothing");
    result.map(drop).map_err(|error| error.to_string())
}

/// Whether the names of issuers lead from the last certificate to the first, through certificates that are valid now.
fn has_current_path(chain: &[Certificate]) -> bool {
    let is_current = |it: &&Certificate| (it.not_before().0..=it.not_after().0).contains(&NOW_S);
    let mut reached: Vec<&Certificate> = chain.last().filter(is_current).into_iter().collect();
    for _ in 1..chain.len() {
        let is_issuer = |it: &&Certificate| reached.iter().any(|child| child.issuer() == it.subject());
        let issuers: Vec<_> = chain.iter().filter(is_current).filter(is_issuer).collect();
        reached.extend(issuers);
    }
    reached.iter().any(|it| it.der() == chain[0].der())
}

pub fn chain_seeds() -> Vec<Vec<u8>> {
    CHAINS.iter().map(|chain| of_der(&chain.concat())).collect()
}

/// Reads the input as a public key and as a private one. The public key of a private one must be valid.
pub fn key(input: &[u8]) -> String {
    let der = expand(input, &mut wrap);
    let public = PublicKey::read(&der).map(without_numbers).map_err(without_numbers);
    let private = PrivateKeyDer::try_from(&der[..]).ok().and_then(|key| signing_key::load(&key)).map(|key| {
        let public = key.public_key().expect("each supported key knows its public key");
        PublicKey::read(&public).expect("a key that can sign has a valid public key").to_string()
    });
    format!("{public:?} {private:?}")
}

/// Private keys of the other kinds take many milliseconds to load in a build for tests.
pub fn key_seeds() -> Vec<Vec<u8>> {
    let public = Key::FOR_HANDSHAKES.into_iter().chain([Key::P224]).map(|key| of_der(&key.public()));
    let private = [Key::Ed25519, Key::P521].map(|key| {
        of_der(PrivateKeyDer::from_pem_slice(key.pem().as_bytes()).expect("the PEM has a key").secret_der())
    });
    public.chain(private).collect()
}

/// Reads a revocation list, in DER and in PEM.
pub fn revocations(input: &[u8]) -> String {
    static LISTED: LazyLock<Certificate> = LazyLock::new(|| read(&SIGNED[1]).expect("it is valid"));
    let der = expand(input, &mut wrap);
    let parse = |bytes: &[u8]| Revoked::parse("file", bytes).map_err(|error| error.to_string());
    let revoked = parse(&der);
    if !der.is_empty() {
        assert_eq!(parse(pem("X509 CRL", &der).as_bytes()), revoked, "PEM differs from DER");
    }
    let Ok(revoked) = revoked else { return "no list".to_owned() };
    assert!(parse(&der.repeat(2)).is_err(), "a second list is ignored");
    let is_revoked = revoked.contains(&LISTED);
    let serial_number = Draft::leaf().serial_number;
    assert!(!is_revoked || der.windows(3).any(|it| it == serial_number), "another certificate is revoked");
    format!("{is_revoked} {}", der.len().ilog2())
}

pub fn revocations_seeds() -> Vec<Vec<u8>> {
    let Draft { serial_number, not_before, not_after, .. } = Draft::leaf();
    let algorithm = sequence(&[&oid("1.3.101.112")]);
    let entry = |serial_number: &[u8]| sequence(&[serial_number, &not_before]);
    let entries = sequence(&[&entry(&[2, 2, 0, 0x80]), &entry(&serial_number)]);
    let extensions = wrap(0xa0, &sequence(&[&sequence(&[&oid("2.5.29.20"), &wrap(0x04, &[2, 1, 9])])]));
    let list = |optional: &[&[u8]]| {
        let signed =
            sequence(&[&[2, 1, 1], &algorithm, &subject(0x0c, b"fuzz"), &not_before, &optional.concat()]);
        of_der(&sequence(&[&signed, &algorithm, &wrap(0x03, &[0, 1])]))
    };
    vec![list(&[]), list(&[&entries]), list(&[&not_after, &entries, &extensions])]
}
