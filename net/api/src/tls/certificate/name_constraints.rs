//! Name constraints, with which an authority limits the alternative names of all certificates under it.
//!
//! Names and constraints are converted to keys, such that a constraint covers a name if its key is a prefix of the
//! name's key. So a name costs one binary search, however many constraints there are.
//!
//! Source: Go crypto/x509/constraints.go, parser.go (parseNameConstraintsExtension).

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::extensions::{AlternativeNames, DNS, EMAIL, IP, URI, address};
use super::reader::{DerReader, constructed};
use super::syntax::{ascii, is_domain, mailbox, uri_host};

/// The constraints of one authority. Shape: the keys of the maps are the tags of the kinds of names.
#[derive(Clone, Debug)]
pub struct NameConstraints {
    /// A kind without an entry is not limited.
    permitted: BTreeMap<u8, Subtrees>,
    excluded: BTreeMap<u8, Subtrees>,
    /// Whether there is a constraint of another kind, such as one for subjects. It is not enforced.
    pub has_unknown_kind: bool,
}

/// The constraints for one kind of name.
#[derive(Clone, Debug, Default)]
struct Subtrees {
    /// Shape: the key and the text of each constraint, sorted. No key is a prefix of another.
    sorted: Vec<(String, String)>,
    /// The constraints that are domains, by their text after the first label, in lower case.
    by_parent: BTreeMap<String, String>,
}

/// A name that is compared with constraints.
struct Name<'a> {
    tag: u8,
    text: &'a str,
    key: String,
    /// Empty for an address.
    domain: &'a str,
}

/// Why the constraints do not allow a name. The texts are those of Go.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("{kind} {text:?} is not permitted by any constraint")]
    NotPermitted { kind: &'static str, text: String },
    #[error("{kind} {text:?} is excluded by constraint {constraint:?}")]
    Excluded { kind: &'static str, text: String, constraint: String },
    #[error("x509: cannot parse dnsName {text:?}")]
    InvalidDnsName { text: String },
    #[error("cannot parse rfc822Name {text:?}")]
    InvalidEmail { text: String },
    #[error("cannot parse URI host {host:?}")]
    InvalidHost { host: String },
    #[error("URI with empty host ({uri:?}) cannot be matched against constraints")]
    EmptyHost { uri: String },
    #[error("URI with IP ({uri:?}) cannot be matched against constraints")]
    AddressAsHost { uri: String },
}

impl NameConstraints {
    pub(super) fn read(mut value: DerReader<'_>) -> Option<NameConstraints> {
        let mut fields = value.sequence()?;
        let mut bases = |tag| {
            let subtrees = fields.optional(tag, DerReader::nested)?.unwrap_or(DerReader(&[]));
            subtrees.list(|subtrees| subtrees.sequence()?.any())
        };
        let permitted = bases(constructed(0))?;
        let excluded = bases(constructed(1))?;
        if !value.is_empty() || !fields.is_empty() || (permitted.is_empty() && excluded.is_empty()) {
            return None;
        }
        Some(NameConstraints {
            has_unknown_kind: permitted.iter().chain(&excluded).any(|(tag, _)| !is_known_kind(*tag)),
            permitted: by_kind(&permitted)?,
            excluded: by_kind(&excluded)?,
        })
    }

    /// Errors: a name is not permitted, is excluded, or cannot be compared.
    pub fn check(&self, names: &AlternativeNames) -> Result<(), NameError> {
        for address in &names.ip_addresses {
            let key = address_key(*address, 0);
            self.check_name("IP address", &Name { tag: IP, text: &address.to_string(), key, domain: "" })?;
        }
        for text in &names.dns_names {
            if !is_domain(text) {
                return Err(NameError::InvalidDnsName { text: text.clone() });
            }
            self.check_name("DNS name", &Name { tag: DNS, text, key: domain_key(text), domain: text })?;
        }
        for text in &names.uris {
            let domain = &uri_domain(text)?;
            self.check_name("URI", &Name { tag: URI, text, key: domain_key(domain), domain })?;
        }
        for text in &names.emails {
            let (local, domain) =
                mailbox(text).ok_or_else(|| NameError::InvalidEmail { text: text.clone() })?;
            let key = mailbox_key(&local, domain);
            self.check_name("email address", &Name { tag: EMAIL, text, key, domain })?;
        }
        Ok(())
    }

    fn check_name(&self, kind: &'static str, name: &Name<'_>) -> Result<(), NameError> {
        let Name { tag, text, key, domain } = name;
        if self.permitted.get(tag).is_some_and(|permitted| permitted.covering(key).is_none()) {
            return Err(NameError::NotPermitted { kind, text: text.to_string() });
        }
        let Some(excluded) = self.excluded.get(tag) else { return Ok(()) };
        match excluded.covering(key).or_else(|| excluded.matched_by_wildcard(domain)) {
            Some(constraint) => {
                Err(NameError::Excluded { kind, text: text.to_string(), constraint: constraint.clone() })
            }
            None => Ok(()),
        }
    }
}

impl Subtrees {
    fn add(&mut self, tag: u8, base: &[u8]) -> Option<()> {
        if tag == IP {
            self.sorted.push(network(base)?);
            return Some(());
        }
        let text = ascii(base)?;
        let key = if tag == EMAIL && text.contains('@') {
            let (local, domain) = mailbox(&text)?;
            mailbox_key(&local, domain)
        } else if tag == URI && text.parse::<IpAddr>().is_ok() {
            return None;
        } else {
            self.by_parent.extend(parent(&text).map(|parent| (parent, text.clone())));
            // A leading dot limits the constraint to subdomains.
            match text.strip_prefix('.') {
                Some(domain) if !domain.is_empty() && is_domain(domain) => domain_key(domain) + ".",
                _ => is_domain(&text).then(|| domain_key(&text))?,
            }
        };
        self.sorted.push((key, text));
        Some(())
    }

    fn covering(&self, key: &str) -> Option<&String> {
        let after = self.sorted.partition_point(|(prefix, _)| prefix.as_str() <= key);
        let (prefix, text) = self.sorted[..after].last()?;
        key.starts_with(prefix).then_some(text)
    }

    /// If `domain` is a wildcard, returns a constraint that is one of the hosts that it stands for.
    fn matched_by_wildcard(&self, domain: &str) -> Option<&String> {
        self.by_parent.get(&parent(domain.strip_prefix('*')?)?)
    }
}

fn is_known_kind(tag: u8) -> bool {
    matches!(tag, DNS | EMAIL | IP | URI)
}

fn by_kind(bases: &[(u8, &[u8])]) -> Option<BTreeMap<u8, Subtrees>> {
    let mut kinds: BTreeMap<u8, Subtrees> = BTreeMap::new();
    for (tag, base) in bases.iter().filter(|(tag, _)| is_known_kind(*tag)) {
        kinds.entry(*tag).or_default().add(*tag, base)?;
    }
    for Subtrees { sorted, .. } in kinds.values_mut() {
        sorted.sort();
        sorted.dedup_by(|(key, _), (earlier, _)| key.starts_with(earlier.as_str()));
    }
    Some(kinds)
}

fn parent(domain: &str) -> Option<String> {
    domain.split_once('.').map(|(_, parent)| parent.to_ascii_lowercase())
}

/// Shape: the labels from last to first, in lower case, each between a dot and a space.
fn domain_key(domain: &str) -> String {
    let labels = domain.rsplit_terminator('.').flat_map(|label| [".", label, " "]);
    labels.collect::<String>().to_ascii_lowercase()
}

/// Shape: the key of the domain, `@`, the local part, and a character that is not ASCII, so that no local part has it.
fn mailbox_key(local: &str, domain: &str) -> String {
    format!("{}@{local}¶", domain_key(domain))
}

/// Shape: the family, then a digit for each bit except the last `host_bits`. As in Go, IPv4 addresses in the form of
/// IPv6 are a family of their own.
fn address_key(address: IpAddr, host_bits: usize) -> String {
    let (family, bits) = match (address, address.to_canonical()) {
        (IpAddr::V4(_), IpAddr::V4(address)) => ('4', format!("{:032b}", address.to_bits())),
        (_, IpAddr::V4(address)) => ('m', format!("{:032b}", address.to_bits())),
        (_, IpAddr::V6(address)) => ('6', format!("{:0128b}", address.to_bits())),
    };
    format!("{family}{}", &bits[..bits.len().saturating_sub(host_bits)])
}

/// Returns the key and the text of a network. Shape of `base`: an address, and a mask of the same length.
fn network(base: &[u8]) -> Option<(String, String)> {
    let (start, mask) = base.split_at(base.len() / 2);
    let start = address(start).filter(|_| start.len() == mask.len())?;
    let mask: String = mask.iter().map(|byte| format!("{byte:08b}")).collect();
    let host_mask = mask.trim_start_matches('1');
    let text = format!("{start}/{}", mask.len() - host_mask.len());
    (!host_mask.contains('1')).then(|| (address_key(start, host_mask.len()), text))
}

/// Errors: the host of the URI is not a domain.
fn uri_domain(uri: &str) -> Result<String, NameError> {
    let host = uri_host(uri).filter(|host| !host.is_empty());
    let host = host.ok_or_else(|| NameError::EmptyHost { uri: uri.to_owned() })?;
    let name_before_port = host.rsplit_once(':').map(|(name, _)| name);
    let domain = name_before_port.unwrap_or(&host);
    if host.starts_with('[') || domain.parse::<IpAddr>().is_ok() {
        return Err(NameError::AddressAsHost { uri: uri.to_owned() });
    }
    if name_before_port.is_some_and(|name| name.contains([':', ']'])) || !is_domain(domain) {
        return Err(NameError::InvalidHost { host });
    }
    Ok(domain.to_owned())
}
