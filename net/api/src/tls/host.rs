//! Checks that a certificate is valid for a host.
//!
//! Source: Go crypto/x509/verify.go (VerifyHostname, HostnameError).

use std::net::IpAddr;

use super::certificate::CertificateNames;
use super::refusal::CertificateRefusal;
use crate::go::quote::printable;

/// Checks that `host`, a name or an address, is one of the alternative names. The common name does not count.
pub fn check_host(names: &CertificateNames, host: &str) -> Result<(), CertificateRefusal> {
    let CertificateNames { common_name, dns_names, ip_addresses } = names;
    let without_brackets = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let address = without_brackets.parse::<IpAddr>().ok();
    let is_valid = match address {
        Some(address) => ip_addresses.contains(&address.to_canonical()),
        None => dns_names.iter().any(|pattern| is_match(pattern, host)),
    };
    if is_valid {
        return Ok(());
    }
    let addresses: Vec<String> = ip_addresses.iter().map(ToString::to_string).collect();
    let valid = if address.is_some() { &addresses } else { dns_names };
    Err(CertificateRefusal::WrongHost(
        if dns_names.is_empty() && addresses.is_empty() && is_match(common_name, host) {
            "x509: certificate relies on legacy Common Name field, use SANs instead".to_owned()
        } else if !valid.is_empty() {
            format!("x509: certificate is valid for {}, not {host}", printable(valid.join(", ").as_bytes()))
        } else if address.is_some() {
            format!("x509: cannot validate certificate for {host} because it doesn't contain any IP SANs")
        } else {
            format!("x509: certificate is not valid for any names, but wanted to match {host}")
        },
    ))
}

/// A wildcard stands for the whole first label. It and a final dot of `host` are special only if `host` is well-formed.
fn is_match(pattern: &str, host: &str) -> bool {
    let relative = host.strip_suffix('.').unwrap_or(host);
    let is_by_wildcard = match (pattern.strip_prefix("*."), relative.split_once('.')) {
        (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
        _ => false,
    };
    let is_identical = !matches!(host, "" | ".") && pattern.eq_ignore_ascii_case(host);
    is_identical || (is_well_formed(relative) && (is_by_wildcard || pattern.eq_ignore_ascii_case(relative)))
}

fn is_well_formed(host: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    host.split('.').all(|label| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_escapes_the_names_of_the_certificate() {
        let names =
            CertificateNames { dns_names: vec!["a\n\x1b[2J".to_owned()], ..CertificateNames::default() };
        let refusal = check_host(&names, "b").expect_err("it has another name");
        assert_eq!(refusal.to_string(), r"x509: certificate is valid for a\n\x1b[2J, not b");
    }
}
