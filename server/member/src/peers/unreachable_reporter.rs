//! Log lines that explain why other members cannot connect to this one.

use std::net::IpAddr;

use holdfast_core::base::MemberId;
use holdfast_net::peer::DialFailure;
use tracing::warn;

use crate::config::Url;
use crate::config::url::join;

/// Logs that other members cannot connect to this one.
#[derive(Clone, Debug)]
pub struct UnreachableReporter {
    local: MemberId,
    /// `--listen-peer-urls`.
    listening: Vec<Url>,
}

impl UnreachableReporter {
    pub fn new(local: MemberId, listening: &[Url]) -> UnreachableReporter {
        UnreachableReporter { local, listening: listening.to_vec() }
    }

    /// Logs that the member `from` cannot connect to this one, though this one can connect to it. This member still
    /// takes part in the cluster: the connections that it opens carry the messages in both directions.
    pub fn report(&self, from: MemberId, failure: &DialFailure) {
        let local = format!("{:x}", self.local);
        let remote = format!("{from:x}");
        let DialFailure { url, why } = failure;
        if self.listens_at(url) {
            return warn!(
                "local-member-id" = local,
                "remote-peer-id" = remote,
                url,
                error = why,
                "another member cannot connect to this one; check for a firewall, and check this member's peer URL"
            );
        }
        warn!(
            "local-member-id" = local,
            "remote-peer-id" = remote,
            url,
            error = why,
            "listen-peer-urls" = join(&self.listening),
            "another member cannot connect to this one, which does not listen at its advertised peer URL; start it \
             with \
             --listen-peer-urls={url}, or have connections to that address forwarded"
        );
    }

    /// Whether this member listens at `url`, so that connections need no forwarding. Host names are not resolved.
    fn listens_at(&self, url: &str) -> bool {
        let Ok(url) = Url::parse(url) else { return false };
        self.listening.iter().any(|listening| {
            if listening.scheme.is_socket_file() {
                listening.host == url.host
            } else {
                listening.port == url.port && includes(&listening.host, &url.host)
            }
        })
    }
}

/// Whether a listener on the host `listening` also accepts connections to the host `advertised`. If a name does not
/// show that, the result is true unless the listener is on a loopback address.
fn includes(listening: &str, advertised: &str) -> bool {
    let address = |host: &str| match host {
        "" => Some(IpAddr::from([0, 0, 0, 0])),
        "localhost" => Some(IpAddr::from([127, 0, 0, 1])),
        host => host.parse().ok(),
    };
    match (address(listening), address(advertised)) {
        (Some(listening), _) if listening.is_unspecified() => true,
        (Some(listening), Some(advertised)) => listening == advertised,
        (Some(listening), None) => !listening.is_loopback(),
        (None, _) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_at_another_address_is_recognized() {
        let listens_at = |listening: &str, url: &str| {
            let listening = Url::parse_list(listening).expect("valid URLs");
            UnreachableReporter::new(MemberId(1), &listening).listens_at(url)
        };
        // An operator who follows the output of `member add` leaves `--listen-peer-urls` at its default.
        assert!(!listens_at("http://localhost:2380", "http://10.0.0.4:2380"));
        assert!(!listens_at("http://127.0.0.1:2380", "http://127.0.0.1:12380"));
        assert!(listens_at("http://localhost:2380", "http://127.0.0.1:2380"));
        assert!(listens_at("http://0.0.0.0:2380", "http://10.0.0.4:2380"));
        assert!(listens_at("http://10.0.0.4:1,http://10.0.0.4:2380", "http://m4.example:2380"));
        assert!(!listens_at("unix:///a", "unix:///b"));
        assert!(listens_at("unix:///a", "unix:///a"));
    }
}
