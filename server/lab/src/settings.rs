//! The settings of a lab, and those of its members.

use std::net::{Ipv4Addr, UdpSocket};
use std::path::PathBuf;

use holdfast_api::text_file::TextFileError;
use holdfast_member::config::{FlagContext, ServerConfig, StartAction, parse};
use holdfast_member::http::ports;

use super::error::OpenError;

/// Limit of the members of a lab.
pub const MEMBERS_MAX: usize = 5;

/// The numbers of members that a lab can have.
pub const MEMBER_COUNTS: [usize; 3] = [1, 3, MEMBERS_MAX];
pub const MEMBERS_DEFAULT: usize = 3;

/// The default interval of heartbeats, and the election timeout in heartbeats. Elections are faster than in production.
pub const HEARTBEAT_MS: u64 = 50;
pub const ELECTION_TICKS: u64 = 10;

/// Ports for clients. They are below those for outgoing connections, which could otherwise occupy the port of a member
/// that is not running.
const CLIENT_PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The settings of a new lab.
#[derive(Clone, Debug, Default)]
pub struct LabSettings {
    pub member_count: usize,
    /// `None`: the data is in memory.
    pub data_dir: Option<PathBuf>,
    /// `None`: the members have no journals.
    pub journal_dir: Option<PathBuf>,
    /// The client port of the first member; the others have the following ones. 0: any free ports.
    pub client_port: u16,
    /// Flags of `holdfast` for all members.
    pub flags: Vec<String>,
}

/// Keeps other labs from choosing a port, also before its member listens there and while it is down. It is a UDP socket
/// with the same port number, which is never read.
pub type Reservation = UdpSocket;

impl LabSettings {
    /// The settings of all members, as those of a server with these flags, and the reservations of their client ports.
    pub fn configs(&self) -> Result<(Vec<ServerConfig>, Vec<Reservation>), OpenError> {
        if !MEMBER_COUNTS.contains(&self.member_count) {
            return Err(OpenError::MemberCount(self.member_count));
        }
        let names: Vec<String> = (1..=self.member_count).map(|number| format!("n{number}")).collect();
        let cluster: Vec<String> =
            names.iter().enumerate().map(|(index, name)| format!("{name}={}", peer_url(index))).collect();
        let reason = "members of a lab cannot have a configuration file";
        let no_file = |path: &str| Err(TextFileError::Refused { path: path.to_owned(), reason });
        let context = FlagContext { read_file: &no_file, ..FlagContext::EMPTY };
        let (ports, reservations) = self.client_ports()?;
        let mut configs = Vec::new();
        for (index, (name, port)) in names.iter().zip(ports).enumerate() {
            let client_url = format!("http://127.0.0.1:{port}");
            let own = [
                format!("--name={name}"),
                format!("--data-dir={name}"),
                format!("--listen-client-urls={client_url}"),
                format!("--advertise-client-urls={client_url}"),
                "--listen-peer-urls=http://127.0.0.1:0".to_owned(),
                format!("--initial-advertise-peer-urls={}", peer_url(index)),
                format!("--initial-cluster={}", cluster.join(",")),
                "--initial-cluster-token=holdfast-lab".to_owned(),
            ];
            // The flags of the user replace these.
            let defaults = [
                format!("--heartbeat-interval={HEARTBEAT_MS}"),
                format!("--election-timeout={}", HEARTBEAT_MS * ELECTION_TICKS),
                "--bcrypt-cost=4".to_owned(),
                "--log-level=warn".to_owned(),
            ];
            let flags = defaults.into_iter().chain(self.flags.iter().cloned());
            match parse(&flags.chain(own).collect::<Vec<_>>(), &context)? {
                StartAction::Run(config) => configs.push(*config),
                StartAction::Print(_) => return Err(OpenError::FlagsPrint),
            }
        }
        Ok((configs, reservations))
    }

    /// The client port of each member: consecutive ones from `client_port` on, or else any that are free.
    fn client_ports(&self) -> Result<(Vec<u16>, Vec<Reservation>), OpenError> {
        if self.client_port > 0 {
            let ports = (0..self.member_count as u16).map(|index| self.client_port.checked_add(index));
            return Ok((ports.collect::<Option<_>>().ok_or(OpenError::PortTooHigh)?, Vec::new()));
        }
        let offsets = rand::seq::index::sample(&mut rand::rng(), CLIENT_PORTS.len(), 1000);
        let candidates = offsets.into_iter().map(|offset| CLIENT_PORTS.start + offset as u16);
        let reserved = candidates.filter_map(|port| Some((port, reserve(port)?)));
        let (ports, reservations): (Vec<_>, Vec<_>) = reserved.take(self.member_count).unzip();
        if ports.len() < self.member_count { Err(OpenError::NoFreePort) } else { Ok((ports, reservations)) }
    }
}

/// `None`: another lab has reserved the port, or a program listens there.
fn reserve(port: u16) -> Option<Reservation> {
    UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok().filter(|_| ports::is_free(port))
}

/// The peer URL of a member. It is the same in each lab, because the member's id and the data directory depend on it.
/// Nothing listens there, since members use the proxies of `Links`.
pub fn peer_url(index: usize) -> String {
    format!("http://127.0.0.1:{}", index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_ports_cannot_be_chosen_again_before_a_member_listens() {
        let settings = LabSettings { member_count: 3, ..LabSettings::default() };
        let (ports, _reservations) = settings.client_ports().expect("ports are free");
        assert!(ports.into_iter().all(|port| reserve(port).is_none()));
    }
}
