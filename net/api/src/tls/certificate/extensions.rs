//! The extensions of certificates. Those that do not affect a path are parsed too, because Go refuses a certificate if
//! one of them is malformed.
//!
//! Source: Go crypto/x509/parser.go (processExtensions).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::ParseError;
use super::name_constraints::NameConstraints;
use super::reader::{DerReader, INTEGER, OCTET_STRING, OID, constructed, oid_numbers, primitive};
use super::syntax::{ascii, uri_host};

/// The tags of the kinds of names.
pub const EMAIL: u8 = primitive(1);
pub const DNS: u8 = primitive(2);
pub const URI: u8 = primitive(6);
pub const IP: u8 = primitive(7);

/// The contents of the object identifier of a policy. Its numbers may have any size.
pub type Policy = Vec<u8>;

/// The extensions of a certificate. A field is empty if its extension is absent.
#[derive(Clone, Debug, Default)]
pub struct Extensions {
    pub has_unhandled_critical: bool,
    pub basic_constraints: Option<BasicConstraints>,
    /// Whether the key usage lists uses, but not the signing of certificates.
    pub forbids_signing: bool,
    /// The object identifiers in the extended key usage.
    pub purposes: Vec<String>,
    pub alternative_names: Option<AlternativeNames>,
    pub name_constraints: Option<NameConstraints>,
    pub subject_key_id: Vec<u8>,
    pub authority_key_id: Vec<u8>,
    pub policies: BTreeSet<Policy>,
    /// Shape: a policy of the issuer, and a policy of the subject that is equivalent to it.
    pub policy_mappings: Vec<(Policy, Policy)>,
    /// The number of further certificates after which a path needs a policy.
    pub require_explicit_policy: Option<u64>,
    /// The number of further certificates after which policies cannot be mapped.
    pub inhibit_policy_mapping: Option<u64>,
    /// The number of further certificates after which `anyPolicy` does not count.
    pub inhibit_any_policy: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub struct BasicConstraints {
    pub is_authority: bool,
    pub intermediates_max: Option<u64>,
}

/// The alternative names of the kinds that Go knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlternativeNames {
    pub dns_names: Vec<String>,
    pub ip_addresses: Vec<IpAddr>,
    pub emails: Vec<String>,
    pub uris: Vec<String>,
}

impl Extensions {
    /// Reads the contents of a certificate's field of extensions.
    pub(super) fn read(mut field: DerReader<'_>) -> Result<Extensions, ParseError> {
        let list = field.sequence().and_then(|list| {
            list.list(|list| {
                let mut fields = list.sequence()?;
                Some((fields.oid()?, fields.flag()?, fields.nested(OCTET_STRING)?))
            })
        });
        let mut extensions = Extensions::default();
        let mut seen = BTreeSet::new();
        for (oid, is_critical, value) in list.ok_or(ParseError::Malformed("extensions"))? {
            if !seen.insert(oid.clone()) {
                return Err(ParseError::DuplicateExtension(oid));
            }
            let is_handled = extensions.add(&oid, is_critical, value)?;
            extensions.has_unhandled_critical |= is_critical && !is_handled;
        }
        Ok(extensions)
    }

    /// Returns whether the extension is understood.
    fn add(&mut self, oid: &str, is_critical: bool, mut value: DerReader<'_>) -> Result<bool, ParseError> {
        let (name, read) = match oid {
            "2.5.29.14" => ("subject key identifier", self.read_subject_key_id(value)),
            "2.5.29.15" => ("key usage", self.read_key_usage(value)),
            "2.5.29.17" => ("subject alternative names", self.read_alternative_names(value)),
            "2.5.29.19" => ("basic constraints", self.read_basic_constraints(value)),
            "2.5.29.30" => ("name constraints", self.read_name_constraints(value)),
            "2.5.29.31" => ("CRL distribution points", check_list(value, check_distribution_point)),
            "2.5.29.32" => ("certificate policies", self.read_policies(value)),
            "2.5.29.33" => ("policy mappings", self.read_policy_mappings(value)),
            "2.5.29.35" => ("authority key identifier", self.read_authority_key_id(value)),
            "2.5.29.36" => ("policy constraints", self.read_policy_constraints(value)),
            "2.5.29.37" => ("extended key usages", self.read_purposes(value)),
            "2.5.29.54" => {
                let count = value.i64(INTEGER);
                ("inhibit any policy", count.map(|count| self.inhibit_any_policy = count.try_into().ok()))
            }
            "1.3.6.1.5.5.7.1.1" => ("authority info access", check_list(value, check_access_description)),
            _ => return Ok(false),
        };
        read.ok_or(ParseError::InvalidExtension(name))?;
        match oid {
            "2.5.29.14" | "2.5.29.35" | "1.3.6.1.5.5.7.1.1" if is_critical => Err(ParseError::Critical(name)),
            "2.5.29.17" => Ok(self.alternative_names != Some(AlternativeNames::default())),
            "2.5.29.30" => Ok(self.name_constraints.as_ref().is_some_and(|it| !it.has_unknown_kind)),
            _ => Ok(true),
        }
    }

    fn read_subject_key_id(&mut self, mut value: DerReader<'_>) -> Option<()> {
        self.subject_key_id = value.contents(OCTET_STRING)?.to_vec();
        Some(())
    }

    fn read_authority_key_id(&mut self, mut value: DerReader<'_>) -> Option<()> {
        let id = value.sequence()?.optional(primitive(0), DerReader::contents)?;
        self.authority_key_id = id.unwrap_or_default().to_vec();
        Some(())
    }

    fn read_key_usage(&mut self, mut value: DerReader<'_>) -> Option<()> {
        const DEFINED_USES: u16 = 0b1111_1111_1000_0000;
        const KEY_CERT_SIGN: u16 = 0b0000_0100_0000_0000;
        let bits = value.bits()?;
        let uses = u16::from_be_bytes([0, 1].map(|index| bits.get(index).copied().unwrap_or(0)));
        self.forbids_signing = uses & DEFINED_USES != 0 && uses & KEY_CERT_SIGN == 0;
        Some(())
    }

    fn read_purposes(&mut self, mut value: DerReader<'_>) -> Option<()> {
        self.purposes = value.sequence()?.list(DerReader::oid)?;
        Some(())
    }

    fn read_basic_constraints(&mut self, mut value: DerReader<'_>) -> Option<()> {
        let mut fields = value.sequence()?;
        let is_authority = fields.flag()?;
        let intermediates_max = fields.optional(INTEGER, |fields, tag| fields.i64(tag)?.try_into().ok())?;
        self.basic_constraints = Some(BasicConstraints { is_authority, intermediates_max });
        Some(())
    }

    fn read_alternative_names(&mut self, mut value: DerReader<'_>) -> Option<()> {
        let names = self.alternative_names.insert(AlternativeNames::default());
        for (tag, bytes) in value.sequence()?.list(DerReader::any)? {
            match tag {
                DNS => names.dns_names.push(ascii(bytes)?),
                IP => names.ip_addresses.push(address(bytes)?),
                EMAIL => names.emails.push(ascii(bytes)?),
                URI => names.uris.push(ascii(bytes).filter(|uri| uri_host(uri).is_some())?),
                _ => {}
            }
        }
        Some(())
    }

    fn read_name_constraints(&mut self, value: DerReader<'_>) -> Option<()> {
        self.name_constraints = Some(NameConstraints::read(value)?);
        Some(())
    }

    fn read_policies(&mut self, mut value: DerReader<'_>) -> Option<()> {
        let policies = value.sequence()?.list(|list| list.sequence()?.contents(OID))?;
        let add = |policy: &[u8]| oid_numbers(policy).is_some() && self.policies.insert(policy.to_vec());
        policies.into_iter().all(add).then_some(())
    }

    fn read_policy_mappings(&mut self, mut value: DerReader<'_>) -> Option<()> {
        self.policy_mappings = value.sequence()?.list(|list| {
            let mut pair = list.sequence()?;
            Some((pair.contents(OID)?.to_vec(), pair.contents(OID)?.to_vec()))
        })?;
        Some(())
    }

    /// Go ignores negative numbers in these constraints.
    fn read_policy_constraints(&mut self, mut value: DerReader<'_>) -> Option<()> {
        let mut fields = value.sequence()?;
        let mut count =
            |tag| Some(fields.optional(tag, DerReader::i64)?.and_then(|it| u64::try_from(it).ok()));
        self.require_explicit_policy = count(primitive(0))?;
        self.inhibit_policy_mapping = count(primitive(1))?;
        Some(())
    }
}

/// Checks a sequence of sequences.
fn check_list(mut value: DerReader<'_>, check: fn(DerReader<'_>) -> Option<()>) -> Option<()> {
    value.sequence()?.list(|list| check(list.sequence()?)).map(drop)
}

fn check_distribution_point(mut point: DerReader<'_>) -> Option<()> {
    if let Some(mut name) = point.optional(constructed(0), DerReader::nested)? {
        let mut full_name = name.nested(constructed(0))?;
        while full_name.is_at(URI) {
            full_name.any()?;
        }
    }
    Some(())
}

fn check_access_description(mut description: DerReader<'_>) -> Option<()> {
    description.oid()?;
    description.optional(URI, DerReader::contents).map(drop)
}

pub(super) fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    }
}
