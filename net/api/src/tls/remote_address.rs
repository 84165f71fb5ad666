//! Checks that a client certificate contains the address of the client.
//!
//! Source: etcd 3.7.4 client/pkg/transport/listener_tls.go (checkCertSAN, isHostInDNS).

use std::net::{IpAddr, ToSocketAddrs};

use super::certificate::CertificateNames;
use super::settings::quoted;

/// What a certificate lists instead of the address of the client. The texts are those of etcd.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error(
        "x509: certificate is valid for {}, not {remote}",
        .listed.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
    )]
    OtherAddresses { remote: IpAddr, listed: Vec<IpAddr> },
    #[error("tls: \"{remote}\" does not match any of DNSNames {}", quoted(.listed))]
    OtherHosts { remote: IpAddr, listed: Vec<String> },
}

/// Checks that the address `remote` belongs to the names in a certificate. A certificate without host names and
/// addresses may be used from any address. Host names are looked up, which may block.
pub fn check_address(names: &CertificateNames, remote: IpAddr) -> Result<(), AddressError> {
    let CertificateNames { dns_names, ip_addresses, .. } = names;
    if (dns_names.is_empty() && ip_addresses.is_empty()) || ip_addresses.contains(&remote) {
        return Ok(());
    }
    if dns_names.is_empty() {
        return Err(AddressError::OtherAddresses { remote, listed: ip_addresses.clone() });
    }
    if is_address_of(dns_names, remote) {
        return Ok(());
    }
    Err(AddressError::OtherHosts { remote, listed: dns_names.clone() })
}

fn is_address_of(dns_names: &[String], remote: IpAddr) -> bool {
    let without_wildcards = dns_names.iter().filter(|name| !name.starts_with("*."));
    for name in without_wildcards {
        let found = (name.as_str(), 0).to_socket_addrs();
        if found.is_ok_and(|mut found| found.any(|address| address.ip() == remote)) {
            return true;
        }
    }
    let Ok(remote_name) = dns_lookup::lookup_addr(&remote) else { return false };
    let remote_name = remote_name.trim_end_matches('.');
    dns_names.iter().any(|name| match name.strip_prefix('*').filter(|domain| domain.starts_with('.')) {
        Some(domain) => remote_name.ends_with(domain),
        None => remote_name == name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_must_contain_the_remote_address() {
        let names = |dns: &[&str], ips: &[&str]| CertificateNames {
            common_name: String::new(),
            dns_names: dns.iter().map(|name| (*name).to_owned()).collect(),
            ip_addresses: ips.iter().map(|ip| ip.parse().expect("the address is valid")).collect(),
        };
        let remote = "127.0.0.1".parse().expect("the address is valid");
        assert_eq!(check_address(&names(&[], &[]), remote), Ok(()));
        assert_eq!(check_address(&names(&[], &["10.0.0.1", "127.0.0.1"]), remote), Ok(()));
        assert_eq!(check_address(&names(&["localhost"], &["10.0.0.1"]), remote), Ok(()));
        let text = "x509: certificate is valid for 10.0.0.1, not 127.0.0.1";
        assert_eq!(check_address(&names(&[], &["10.0.0.1"]), remote).expect_err("refused").to_string(), text);
        let text = "tls: \"127.0.0.1\" does not match any of DNSNames [\"*.invalid\"]";
        assert_eq!(
            check_address(&names(&["*.invalid"], &[]), remote).expect_err("refused").to_string(),
            text
        );
    }
}
