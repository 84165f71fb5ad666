//! Creates certificates for tests.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyIdMethod, KeyPair, RevokedCertParams, SerialNumber, SigningKey as _, date_time_ymd,
};

pub mod draft;
pub mod key;

static FIRST: AtomicU64 = AtomicU64::new(1);

/// An authority that signs certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    is_intermediate: bool,
    /// Serial number of the next certificate. Different authorities start with numbers that are far apart.
    next: AtomicU64,
}

/// Paths of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Pair {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub serial: u64,
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        Authority::new_as(name, |_| {})
    }

    /// Creates an authority. `change` can alter its certificate.
    pub fn new_as(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Authority {
        let (params, key) = (authority_params(name, change), KeyPair::generate().expect("a key"));
        let certificate = params.self_signed(&key).expect("its own key");
        let pem = pem("CERTIFICATE", certificate.der());
        Authority::of(Issuer::new(params, key), pem)
    }

    /// Creates an authority with a certificate of version 1.
    pub fn new_version_1(name: &str) -> Authority {
        let (params, key) = (authority_params(name, |_| {}), KeyPair::generate().expect("a key"));
        let certificate = params.self_signed(&key).expect("its own key");
        let pem = pem("CERTIFICATE", &version_1(certificate.der(), &key));
        Authority::of(Issuer::new(params, key), pem)
    }

    /// Creates an intermediate authority. Its certificate, which this one signs, is appended to those that it issues.
    pub fn intermediate(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Authority {
        let (params, key) = (authority_params(name, change), KeyPair::generate().expect("a key"));
        let certificate = params.signed_by(&key, &self.issuer).expect("a good issuer");
        let pem = pem("CERTIFICATE", certificate.der());
        Authority { is_intermediate: true, ..Authority::of(Issuer::new(params, key), pem) }
    }

    fn of(issuer: Issuer<'static, KeyPair>, pem: String) -> Authority {
        let next = AtomicU64::new(FIRST.fetch_add(1 << 20, Ordering::Relaxed));
        Authority { issuer, pem, next, is_intermediate: false }
    }

    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Writes the authority's certificate to a file.
    pub fn write(&self, path: &Path) -> PathBuf {
        write(path, self.pem.as_bytes());
        path.to_path_buf()
    }

    /// Writes the certificates of both authorities to one file.
    pub fn write_with(&self, other: &Authority, path: &Path) {
        write(path, (self.pem.clone() + &other.pem).as_bytes());
    }

    /// Issues a certificate for `names`, which are hosts or addresses. Writes it and its key to `STEM.pem` and
    /// `STEM.key`.
    pub fn issue(&self, stem: &Path, common_name: &str, names: &[&str]) -> Pair {
        self.issue_until(stem, common_name, names, 2090)
    }

    /// Issues a certificate that expires at the beginning of `year`.
    pub fn issue_until(&self, stem: &Path, common_name: &str, names: &[&str], year: i32) -> Pair {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        self.issue_as(stem, common_name, |params| {
            params.subject_alt_names = CertificateParams::new(names).expect("good names").subject_alt_names;
            params.not_after = date_time_ymd(year, 1, 1);
        })
    }

    /// Issues a certificate for servers and clients, without host names. `change` can alter it.
    pub fn issue_as(
        &self,
        stem: &Path,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Pair {
        let (params, serial) = self.params(common_name, change);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a good issuer");
        self.write_pair(stem, certificate.der(), &key, serial)
    }

    /// Issues a certificate of version 1, which has no extensions. `openssl x509 -req` creates such certificates.
    pub fn issue_version_1(
        &self,
        stem: &Path,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Pair {
        let (params, serial) = self.params(common_name, change);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a good issuer");
        self.write_pair(stem, &version_1(certificate.der(), self.issuer.key()), &key, serial)
    }

    fn params(
        &self,
        common_name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> (CertificateParams, u64) {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = date_time_ymd(2000, 1, 1);
        params.not_after = date_time_ymd(2090, 1, 1);
        let serial = self.next.fetch_add(1, Ordering::Relaxed);
        params.serial_number = Some(SerialNumber::from(serial));
        change(&mut params);
        (params, serial)
    }

    fn write_pair(&self, stem: &Path, der: &[u8], key: &KeyPair, serial: u64) -> Pair {
        let pair = Pair { cert: stem.with_extension("pem"), key: stem.with_extension("key"), serial };
        let chain = if self.is_intermediate { self.pem.as_str() } else { "" };
        write(&pair.key, pem("PRIVATE KEY", &key.serialize_der()).as_bytes());
        write(&pair.cert, (pem("CERTIFICATE", der) + chain).as_bytes());
        pair
    }
}

impl Authority {
    /// Writes a revocation list with these certificates, in DER, as etcd reads it, or in PEM.
    pub fn revoke(&self, pairs: &[&Pair], path: &Path, is_text: bool) {
        let revoked = |pair: &&Pair| RevokedCertParams {
            serial_number: SerialNumber::from(pair.serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: pairs.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer).expect("a good issuer");
        if is_text { write(path, pem("X509 CRL", list.der()).as_bytes()) } else { write(path, list.der()) }
    }
}

fn authority_params(name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    params
}

/// Converts a certificate to version 1 by removing the fields that this version does not have, and signs it again.
/// Shape: the signed part, the algorithm, the signature. The signed part begins with the version and ends with the
/// extensions.
fn version_1(der: &[u8], signer: &KeyPair) -> Vec<u8> {
    let [signed, algorithm, _] = &elements(der)[..] else { panic!("a certificate") };
    let fields = elements(signed);
    let signed = wrap(0x30, &fields[1..fields.len() - 1].concat());
    let signature = [&[0], &signer.sign(&signed).expect("signing succeeds")[..]].concat();
    wrap(0x30, &[signed, algorithm.to_vec(), wrap(0x03, &signature)].concat())
}

/// The elements of a DER sequence, including their headers.
fn elements(sequence: &[u8]) -> Vec<&[u8]> {
    let (header, len) = measure(sequence);
    let (mut rest, mut elements) = (&sequence[header..header + len], Vec::new());
    while !rest.is_empty() {
        let (header, len) = measure(rest);
        let (element, after) = rest.split_at(header + len);
        elements.push(element);
        rest = after;
    }
    elements
}

/// The lengths of the header and of the contents of a DER value.
fn measure(der: &[u8]) -> (usize, usize) {
    match der[1] {
        short @ ..0x80 => (2, usize::from(short)),
        long => {
            let digits = &der[2..2 + usize::from(long & 0x7f)];
            (2 + digits.len(), digits.iter().fold(0, |len, digit| len << 8 | usize::from(*digit)))
        }
    }
}

/// Encodes a DER value.
pub fn wrap(tag: u8, contents: &[u8]) -> Vec<u8> {
    let len = u16::try_from(contents.len()).expect("certificates are short").to_be_bytes();
    let header = match len {
        [0, short @ ..0x80] => vec![tag, short],
        [0, long] => vec![tag, 0x81, long],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, contents].concat()
}

/// Writes to a temporary file and renames it, as tools that rotate certificates do.
fn write(path: &Path, bytes: &[u8]) {
    let partial = path.with_extension("partial");
    std::fs::write(&partial, bytes).expect("scratch is writable");
    std::fs::rename(&partial, path).expect("scratch is writable");
}

pub fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let lines: Vec<&str> =
        text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).expect("ASCII text")).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
