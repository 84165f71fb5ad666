//! The state of a cluster, put together from what its endpoints have reported.

use std::collections::BTreeSet;
use std::fmt;

use holdfast_api::proto::etcdserverpb as pb;

use super::probe::{ClockOffset, Probe, ProbeError, Software};
use super::problem::{Problem, problems};
use crate::screen::plain;

pub(super) const DAY_SECONDS: i64 = 24 * 60 * 60;

#[derive(Clone, Debug)]
pub struct Overview {
    /// When the members were checked, in milliseconds since 1970.
    pub at_unix_ms: i64,
    pub cluster_id: u64,
    /// 0: the members that respond know none.
    pub leader: u64,
    pub revision: i64,
    /// Sorted by name. Members without a name come last.
    pub members: Vec<MemberView>,
    /// Alarms with the ids of the members that have raised them.
    pub alarms: BTreeSet<(u64, String)>,
    pub problems: Vec<Problem>,
}

/// A member in the list of the cluster, and its response.
#[derive(Clone, Debug)]
pub struct MemberView {
    pub member: pb::Member,
    pub reading: Result<MemberReading, Silence>,
}

/// Why none of a member's client URLs has led to it.
#[derive(Clone, Debug)]
pub enum Silence {
    Unstarted,
    NoUrl,
    AtUrls(Vec<(String, ProbeError)>),
}

/// What was read from a member that responds.
#[derive(Clone, Debug)]
pub struct MemberReading {
    pub endpoint: String,
    pub status: pb::StatusResponse,
    pub software: Software,
    /// Number of committed entries that the member has not applied.
    pub lag: u64,
    /// Days until the certificate expires; less than 0 if it has expired. `None`: no TLS.
    pub certificate_days: Option<i64>,
    /// The same time in seconds since 1970.
    pub certificate_end_s: Option<i64>,
    pub clock: Option<ClockOffset>,
}

impl Overview {
    /// `list`: the members of the cluster. `probes`: the endpoints that the user has given, and those of the members.
    pub fn new(at_unix_ms: i64, list: &pb::MemberListResponse, probes: &[Probe]) -> Overview {
        let cluster_id = list.header.map_or(0, |header| header.cluster_id);
        let is_own =
            |status: &&pb::StatusResponse| status.header.is_none_or(|header| header.cluster_id == cluster_id);
        let statuses = || probes.iter().filter_map(|probe| probe.status.as_ref().ok()).filter(is_own);
        let newest = statuses().map(|status| status.raft_index).max().unwrap_or(0);
        // A member that is cut off may still believe in an earlier leader.
        let is_denied = |claim: &pb::StatusResponse| {
            let mut own = statuses()
                .filter(|it| it.header.is_some_and(|header| header.member_id == claim.leader))
                .peekable();
            own.peek().is_some() && own.all(|it| it.leader == 0 && it.raft_term >= claim.raft_term)
        };
        let leading = statuses()
            .filter(|status| status.leader != 0 && !is_denied(status))
            .max_by_key(|status| status.raft_term);
        let members = list.members.iter().map(|member| MemberView {
            member: member.clone(),
            reading: probes
                .iter()
                .filter_map(|probe| MemberReading::of(member, probe, newest, at_unix_ms))
                // A proxy hides which server responds.
                .min_by_key(|reading| !reading.software.is_holdfast())
                .ok_or_else(|| silence(member, &list.members, probes)),
        });
        let mut members: Vec<MemberView> = members.collect();
        members.sort_by(|a, b| {
            let key = |view: &MemberView| (view.member.name.is_empty(), view.member.name.clone());
            key(a).cmp(&key(b))
        });
        let header = |status: &pb::StatusResponse| status.header.map_or(0, |header| header.revision);
        let mut overview = Overview {
            at_unix_ms,
            cluster_id,
            leader: leading.map_or(0, |status| status.leader),
            revision: statuses().map(header).max().unwrap_or(0),
            members,
            alarms: statuses().flat_map(|status| &status.errors).filter_map(|error| alarm(error)).collect(),
            problems: Vec::new(),
        };
        overview.problems = problems(&overview);
        overview
    }

    /// The members that respond.
    pub fn readings(&self) -> impl Iterator<Item = (&MemberView, &MemberReading)> {
        self.members.iter().filter_map(|view| Some((view, view.reading.as_ref().ok()?)))
    }

    /// The name of a member for people. It contains the id if the name does not identify the member.
    pub fn name_of(&self, id: u64) -> String {
        let name = |view: &&MemberView| view.member.id == id && !view.member.name.is_empty();
        let Some(view) = self.members.iter().find(name) else { return format!("{id:x}") };
        let namesakes = self.members.iter().filter(|other| other.member.name == view.member.name).count();
        let name = plain(view.member.name.as_bytes());
        if namesakes == 1 { name } else { format!("{name} ({id:x})") }
    }
}

impl MemberView {
    pub fn role(&self, leader: u64) -> &'static str {
        match &self.reading {
            Err(Silence::Unstarted) => "unstarted",
            Err(_) => "no reply",
            Ok(reading) if reading.status.leader == 0 => "no leader",
            Ok(_) if self.member.is_learner => "learner",
            Ok(_) if self.member.id == leader => "leader",
            Ok(_) => "follower",
        }
    }
}

impl MemberReading {
    /// The bytes that count against the quota. etcd counts its whole file, until it is defragmented.
    pub fn quota_used_bytes(&self) -> i64 {
        if self.software.is_holdfast() { self.status.db_size_in_use } else { self.status.db_size }
    }

    /// `None`: the member has not responded at this endpoint. `newest`: the last committed entry that any member knows.
    fn of(member: &pb::Member, probe: &Probe, newest: u64, at_unix_ms: i64) -> Option<MemberReading> {
        let status = probe.status.as_ref().ok().filter(|_| id_of(probe) == Some(member.id))?.clone();
        Some(MemberReading {
            endpoint: probe.endpoint.clone(),
            software: probe.software.clone(),
            // Releases before 3.4 do not report the applied entry.
            lag: match status.raft_applied_index {
                0 => newest.saturating_sub(status.raft_index),
                applied => newest.saturating_sub(applied),
            },
            certificate_days: probe
                .certificate_end_s
                .map(|end| (end - at_unix_ms / 1000).div_euclid(DAY_SECONDS)),
            certificate_end_s: probe.certificate_end_s,
            clock: probe.clock,
            status,
        })
    }
}

/// A member reports its name and its client URLs when it starts for the first time.
pub fn is_unstarted(member: &pb::Member) -> bool {
    member.name.is_empty() && member.client_ur_ls.is_empty()
}

fn id_of(probe: &Probe) -> Option<u64> {
    Some(probe.status.as_ref().ok()?.header?.member_id)
}

fn silence(member: &pb::Member, members: &[pb::Member], probes: &[Probe]) -> Silence {
    if is_unstarted(member) {
        return Silence::Unstarted;
    }
    if member.client_ur_ls.is_empty() {
        return Silence::NoUrl;
    }

    let errors = member.client_ur_ls.iter().map(|url| {
        let probe = probes.iter().find(|probe| probe.endpoint == *url);
        let error = match probe.map(|probe| (&probe.status, id_of(probe))) {
            Some((Err(error), _)) => error.clone(),
            Some((Ok(_), Some(id))) => {
                let other = members.iter().find(|other| other.id == id);
                ProbeError::OtherMember(
                    other.map_or_else(|| format!("{id:x}"), |other| plain(other.name.as_bytes())),
                )
            }
            _ => ProbeError::NoResponse,
        };
        (url.clone(), error)
    });
    Silence::AtUrls(errors.collect())
}

impl fmt::Display for Silence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Silence::Unstarted => Ok(()),
            Silence::NoUrl => f.write_str("it advertises no URL for clients"),
            Silence::AtUrls(errors) => {
                let each = errors.iter().map(|(url, error)| format!("{}: {error}", plain(url.as_bytes())));
                f.write_str(&each.collect::<Vec<_>>().join("; "))
            }
        }
    }
}

/// Reads an alarm in a status response, in protobuf's text format: `memberID:1 alarm:NOSPACE`. The format
/// omits the id 0, which stands for the whole cluster.
pub(super) fn alarm(error: &str) -> Option<(u64, String)> {
    let field = |name: &str| error.split_whitespace().find_map(|part| part.strip_prefix(name));
    Some((field("memberID:").map_or(Ok(0), str::parse).ok()?, field("alarm:")?.to_owned()))
}
