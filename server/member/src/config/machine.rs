//! Settings that concern the machine: its memory, sockets and addresses.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use holdfast_api::go::duration::GoDuration;
use holdfast_net::peer::PeerTimeouts;

use super::report::ConfigReport;
use super::url::{Url, join};
use super::value::GivenFlags;

/// Settings that concern the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// `--memory-mlock`
    pub is_memory_locked: bool,
    /// `--socket-reuse-port`
    pub is_port_shared: bool,
    /// `--feature-gates=SetMemberLocalAddr`: source address of connections to other members.
    pub local_address: Option<IpAddr>,
    /// `--raft-read-timeout`, `--raft-write-timeout`
    pub peer_timeouts: PeerTimeouts,
}

pub fn read(settings: &GivenFlags, peer_urls: &[Url], report: &mut ConfigReport) -> Machine {
    Machine {
        is_memory_locked: settings.bool("memory-mlock"),
        is_port_shared: settings.bool("socket-reuse-port"),
        local_address: local_address(settings, peer_urls, report),
        peer_timeouts: PeerTimeouts {
            read: at_least(settings, "raft-read-timeout", PeerTimeouts::MIN.read, report),
            write: at_least(settings, "raft-write-timeout", PeerTimeouts::MIN.write, report),
        },
    }
}

/// Reads a duration, and raises it to `minimum` if it is shorter.
/// Source: etcd 3.7.4 server/etcdmain/config.go (configFromCmdLine).
fn at_least(settings: &GivenFlags, name: &str, minimum: Duration, report: &mut ConfigReport) -> Duration {
    let value = settings.duration(name);
    if value < minimum {
        report.notes.push(format!("{name} increased to minimum value: {}", GoDuration::from(minimum)));
    }
    value.max(minimum)
}

/// The first suitable address among the advertised peer URLs, if the gate `SetMemberLocalAddr` is enabled.
/// Source: etcd 3.7.4 server/embed/config.go (InferLocalAddr).
fn local_address(settings: &GivenFlags, peer_urls: &[Url], report: &mut ConfigReport) -> Option<IpAddr> {
    if !settings.is_gate_open("SetMemberLocalAddr") {
        return None;
    }
    let mut addresses = peer_urls.iter().filter_map(|url| url.host.parse::<IpAddr>().ok());
    let found = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    match found {
        Some(address) => report.notes.push(format!("setting member local address: {address}")),
        None => report.warnings.push(format!(
            "unable to set a member local address due to lack of suitable local addresses: {}",
            join(peer_urls)
        )),
    }
    found
}

/// Returns the address from which this machine sends packets to other networks; `None`: there is no route. No packet is
/// sent: connecting a UDP socket only selects a route.
pub fn default_host() -> Option<String> {
    // These addresses are reserved for documentation, so only the default route applies to them.
    [("0.0.0.0:0", "192.0.2.1:9"), ("[::]:0", "[2001:db8::1]:9")].into_iter().find_map(|(from, to)| {
        let socket = UdpSocket::bind(from).ok()?;
        socket.connect(to).ok()?;
        let address: IpAddr = socket.local_addr().ok()?.ip();
        (!address.is_unspecified() && !address.is_loopback()).then(|| address.to_string())
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::config;
    use super::*;

    #[test]
    fn peer_timeouts_are_raised_to_their_minimum() {
        let config = config(&["--raft-read-timeout=1s", "--raft-write-timeout=7s"]);
        assert_eq!(
            config.machine.peer_timeouts,
            PeerTimeouts { write: Duration::from_secs(7), ..PeerTimeouts::MIN }
        );
        assert!(
            config.remarks.notes.contains(&"raft-read-timeout increased to minimum value: 5s".to_owned())
        );
    }

    #[test]
    fn local_address_is_the_first_that_other_machines_can_reach() {
        let urls = "--initial-advertise-peer-urls=http://127.0.0.1:1,http://a.example:1,http://10.0.0.9:1";
        let gate = "--feature-gates=SetMemberLocalAddr=true";
        assert_eq!(config(&[urls]).machine.local_address, None);
        assert_eq!(config(&[urls, gate]).machine.local_address, Some(IpAddr::from([10, 0, 0, 9])));
        let without_urls = config(&[gate]);
        assert_eq!(without_urls.machine.local_address, None);
        assert!(
            without_urls
                .remarks
                .warnings
                .iter()
                .any(|text| text.starts_with("unable to set a member local address"))
        );
    }
}
