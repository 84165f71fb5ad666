//! Searches for a path from a certificate to a trusted authority, with the rules of Go's crypto/x509.
//!
//! Source: Go crypto/x509/verify.go (Verify, isValid, buildChains, checkChainForKeyUsage), x509.go
//! (CheckSignatureFrom), cert_pool.go (findPotentialParents).

use super::certificate::{Certificate, Time};
use super::refusal::{Candidate, CertificateRefusal};

mod policies;

const ANY_PURPOSE: &str = "2.5.29.37.0";
const SERVER: &str = "1.3.6.1.5.5.7.3.1";
const CLIENT: &str = "1.3.6.1.5.5.7.3.2";

/// The number of issuers that one search tries, as in Go, since the other side chooses the certificates that it sends.
/// It also limits the length of a path, and so the depth of the recursion.
const SIGNATURE_CHECKS_MAX: usize = 100;

/// The purpose for which a certificate is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificatePurpose {
    Server,
    Client,
}

impl CertificatePurpose {
    /// Returns whether a certificate may be used for this purpose. One that lists no purposes may be used for all.
    fn is_permitted_by(self, certificate: &Certificate) -> bool {
        let required = match self {
            CertificatePurpose::Server => SERVER,
            CertificatePurpose::Client => CLIENT,
        };
        let purposes = &certificate.extensions.purposes;
        purposes.is_empty() || purposes.iter().any(|purpose| purpose == required || purpose == ANY_PURPOSE)
    }
}

/// A search for a path among trusted roots and the intermediates that the other side has sent.
pub struct Search<'a> {
    pub roots: &'a [Certificate],
    pub intermediates: &'a [Certificate],
    pub purpose: CertificatePurpose,
    pub now: Time,
}

/// The number of issuers that a search has tried, and its first failure of each kind.
#[derive(Default)]
struct Progress {
    signature_checks: usize,
    /// An authority with the right name that has not signed the certificate, or may not sign certificates.
    not_signer: Option<Candidate>,
    /// An authority that has signed the certificate, but is not valid now or at this position.
    not_valid: Option<Candidate>,
    /// Why a path that reaches a root is not valid.
    invalid_path: Option<CertificateRefusal>,
}

impl<'a> Search<'a> {
    /// Searches for a path from `certificate` to a root, unless it is one of the roots.
    /// Errors: there is no valid path; the error has the most specific reason.
    pub fn find(&self, certificate: &'a Certificate) -> Result<(), CertificateRefusal> {
        check_validity(certificate, self.now)?;
        if self.roots.iter().any(|root| root.der() == certificate.der()) {
            return self.check_path(&[certificate]);
        }
        let mut progress = Progress::default();
        if self.extend_path(&mut vec![certificate], &mut progress) {
            return Ok(());
        }
        Err(match progress {
            Progress { invalid_path: Some(refusal), .. } => refusal,
            _ if progress.signature_checks > SIGNATURE_CHECKS_MAX => CertificateRefusal::TooManySignatures,
            Progress { not_valid: Some(authority), .. } => CertificateRefusal::Authority(Box::new(authority)),
            Progress { not_signer, .. } => CertificateRefusal::UnknownAuthority(not_signer.map(Box::new)),
        })
    }

    /// Extends `path`, whose last certificate still needs an issuer, up to a root. Returns whether that gave a valid
    /// path.
    fn extend_path(&self, path: &mut Vec<&'a Certificate>, progress: &mut Progress) -> bool {
        let child = *path.last().expect("a path begins with a certificate");
        let roots = possible_issuers(self.roots, child).map(|root| (true, root));
        let intermediates = possible_issuers(self.intermediates, child).map(|issuer| (false, issuer));
        for (is_root, issuer) in roots.chain(intermediates) {
            progress.signature_checks += 1;
            if progress.signature_checks > SIGNATURE_CHECKS_MAX {
                return false;
            }
            if path.iter().any(|used| is_same_authority(used, issuer)) {
                continue;
            }
            if let Err(refusal) = check_signer(issuer, child) {
                progress.not_signer.get_or_insert_with(|| Candidate::new(issuer, refusal));
                continue;
            }
            if let Err(refusal) = self.check_position(issuer, is_root, path.len() - 1) {
                progress.not_valid.get_or_insert_with(|| Candidate::new(issuer, refusal));
                continue;
            }
            path.push(issuer);
            if is_root {
                let Err(refusal) = self.check_path(path) else { return true };
                progress.invalid_path.get_or_insert(refusal);
            } else if self.extend_path(path, progress) {
                return true;
            }
            path.pop();
        }
        false
    }

    /// Checks that an authority may have `intermediates` certificates between itself and the end entity. Only a root
    /// may have version 1.
    fn check_position(
        &self,
        authority: &Certificate,
        is_root: bool,
        intermediates: usize,
    ) -> Result<(), CertificateRefusal> {
        check_validity(authority, self.now)?;
        let constraints = authority.extensions.basic_constraints;
        if !is_root && constraints.is_none() {
            return Err(CertificateRefusal::NotAnAuthority);
        }
        if constraints.and_then(|it| it.intermediates_max).is_some_and(|max| intermediates as u64 > max) {
            return Err(CertificateRefusal::TooManyIntermediates);
        }
        Ok(())
    }

    /// Checks what the authorities demand of all certificates under them. Shape of `path`: from the end entity to the
    /// root.
    fn check_path(&self, path: &[&Certificate]) -> Result<(), CertificateRefusal> {
        if !self.purpose.is_permitted_by(path[0]) {
            return Err(CertificateRefusal::WrongPurpose);
        }
        if !policies::are_valid(path) {
            return Err(CertificateRefusal::InvalidPolicies);
        }
        for (position, authority) in path.iter().enumerate().skip(1) {
            let refused =
                |refusal| CertificateRefusal::Authority(Box::new(Candidate::new(authority, refusal)));
            if !self.purpose.is_permitted_by(authority) {
                return Err(refused(CertificateRefusal::WrongPurpose));
            }
            let Some(constraints) = &authority.extensions.name_constraints else { continue };
            for names in path[..position].iter().filter_map(|it| it.extensions.alternative_names.as_ref()) {
                constraints.check(names).map_err(|why| refused(CertificateRefusal::NameNotAllowed(why)))?;
            }
        }
        Ok(())
    }
}

/// The certificates with the name of the issuer of `child`. Those with the key identifier that it names come first, and
/// those with another one last.
fn possible_issuers<'a>(
    certificates: &'a [Certificate],
    child: &Certificate,
) -> std::vec::IntoIter<&'a Certificate> {
    let mut issuers: Vec<_> = certificates.iter().filter(|it| it.subject() == child.issuer()).collect();
    let wanted = &child.extensions.authority_key_id;
    issuers.sort_by_key(|issuer| {
        let id = &issuer.extensions.subject_key_id;
        (id != wanted, id != wanted && !id.is_empty() && !wanted.is_empty())
    });
    issuers.into_iter()
}

/// Authorities that sign each other would form a loop, so a path contains each only once.
fn is_same_authority(one: &Certificate, other: &Certificate) -> bool {
    one.subject() == other.subject()
        && one.key() == other.key()
        && one.extensions.alternative_names == other.extensions.alternative_names
}

/// Errors: the certificate is not valid now, or has a critical extension that is not understood.
fn check_validity(certificate: &Certificate, now: Time) -> Result<(), CertificateRefusal> {
    if certificate.extensions.has_unhandled_critical {
        return Err(CertificateRefusal::UnhandledExtension);
    }
    let (start, end) = (certificate.not_before(), certificate.not_after());
    if now < start {
        return Err(CertificateRefusal::NotYetValid { now, start });
    }
    if now > end {
        return Err(CertificateRefusal::Expired { now, end });
    }
    Ok(())
}

/// Checks that `issuer` may sign certificates and has signed `child`. Any certificate of version 1 may, since it cannot
/// have the extension that marks authorities.
fn check_signer(issuer: &Certificate, child: &Certificate) -> Result<(), CertificateRefusal> {
    let is_authority = issuer.extensions.basic_constraints.map_or(!issuer.is_version_3, |it| it.is_authority);
    if !is_authority || issuer.extensions.forbids_signing {
        return Err(CertificateRefusal::MayNotSign);
    }
    Ok(child.check_signature(issuer)?)
}
