//! The syntax of domains, email addresses and URIs in certificates. It is Go's, which is wider than that of the RFCs.
//!
//! Source: Go crypto/x509/parser.go (domainNameValid), verify.go (parseRFC2821Mailbox), net/url/url.go (Parse).

use std::net::Ipv6Addr;

pub fn ascii(bytes: &[u8]) -> Option<String> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii()).map(str::to_owned)
}

/// Whether a text is empty, or consists of labels of visible characters.
pub fn is_domain(text: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_graphic());
    text.is_empty() || text.split('.').all(is_label)
}

/// Splits an email address into its local part, without quotes and escapes, and its domain.
pub fn mailbox(address: &str) -> Option<(String, &str)> {
    let (local, rest) = match address.strip_prefix('"') {
        Some(quoted) => quoted_local_part(quoted)?,
        None => plain_local_part(address)?,
    };
    Some((local, rest.strip_prefix('@').filter(|domain| is_domain(domain))?))
}

/// Returns the text up to the closing quote, and the rest after it.
fn quoted_local_part(text: &str) -> Option<(String, &str)> {
    let mut local = String::new();
    let mut rest = text.chars();
    loop {
        let character = match rest.next()? {
            '"' => return Some((local, rest.as_str())),
            '\t' => return None,
            '\\' => rest.next()?,
            other => other,
        };
        if matches!(character, '\0' | '\n' | '\r') {
            return None;
        }
        local.push(character);
    }
}

/// Returns the text before `@`, and the rest.
fn plain_local_part(text: &str) -> Option<(String, &str)> {
    let mut local = String::new();
    let mut rest = text.chars();
    while !rest.as_str().starts_with('@') {
        local.push(match rest.next()? {
            '\\' => rest.next()?,
            other if other.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(other) => other,
            _ => return None,
        });
    }
    (!local.split('.').any(str::is_empty)).then_some((local, rest.as_str()))
}

/// Returns the host of a URI with its port, or an empty text if it has no host. `None`: the URI is malformed.
pub fn uri_host(uri: &str) -> Option<String> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|character: char| character.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let uri = uri.split_once('?').map_or(uri, |(before_query, _)| before_query);
    let (scheme, rest) = uri.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", uri));
    if !scheme.is_empty() && !rest.starts_with('/') {
        return Some(String::new());
    }
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let is_valid_path = has_valid_escapes(path) && !path.split('/').next()?.contains(':');
    let is_valid_user = has_valid_escapes(user) && consists_of(user, "-._:~!$&'()*+,;=%@");
    (is_valid_path && is_valid_user && is_host(host, scheme)).then(|| host.replace("%25", "%"))
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic()) && consists_of(text, "+-.")
}

fn is_host(host: &str, scheme: &str) -> bool {
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let is_valid = if let Some(bracketed) = host.strip_prefix('[') {
        bracketed.rsplit_once(']').is_some_and(|(address, rest)| {
            let (address, zone) = address.split_once("%25").unwrap_or((address, "none"));
            let is_address = address.parse::<Ipv6Addr>().is_ok() && !zone.is_empty() && !zone.contains('[');
            is_address && (rest.is_empty() || rest.strip_prefix(':').is_some_and(is_port))
        })
    } else {
        // Other schemes may list several hosts, each with a port.
        let is_web = ["http", "https"].iter().any(|web| scheme.eq_ignore_ascii_case(web));
        let name_and_port = if is_web { host.split_once(':') } else { host.rsplit_once(':') };
        !host.contains('[') && name_and_port.is_none_or(|(_, port)| is_port(port))
    };
    is_valid && is_domain(host) && consists_of(&host.replace("%25", ""), "-_.~!$&'()*+,;=:[]<>\"")
}

/// Whether a text has only letters, digits and these other characters.
fn consists_of(text: &str, others: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || others.contains(character))
}

fn has_valid_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|rest| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
}
