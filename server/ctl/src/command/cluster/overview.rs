//! The state of a cluster, put together from what its endpoints have reported.

use std::collections::BTreeSet;

use holdfast_api::equality::Equality;
use holdfast_api::proto::etcdserverpb as pb;

use super::problem::{Problem, expiring_files, memory_shortages, problems};
use crate::output::screen::plain;
use crate::probe::{ClockOffset, Probe};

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
    /// Errors: why the member does not respond. Empty if it has never started.
    pub report: Result<Report, String>,
}

#[derive(Clone, Debug)]
pub struct Report {
    pub endpoint: String,
    pub status: pb::StatusResponse,
    /// Holdfast counts only its data against the quota. etcd counts its whole file, until it is defragmented.
    pub is_holdfast: bool,
    /// `None`: the member does not follow etcd.
    pub equality: Option<Equality>,
    /// Number of committed entries that the member has not applied.
    pub lag: u64,
    /// Days until the certificate expires; less than 0 if it has expired. `None`: no TLS.
    pub certificate_days: Option<i64>,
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
            report: probes
                .iter()
                .filter_map(|probe| Report::of(member, probe, newest, at_unix_ms))
                // A proxy hides which server responds.
                .min_by_key(|report| !report.is_holdfast)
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
        overview.problems =
            [problems(&overview), memory_shortages(&overview, probes), expiring_files(&overview, probes)]
                .concat();
        overview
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
        match &self.report {
            Err(_) if is_unstarted(&self.member) => "unstarted",
            Err(_) => "no reply",
            Ok(report) if report.status.leader == 0 => "no leader",
            Ok(_) if self.member.is_learner => "learner",
            Ok(_) if self.member.id == leader => "leader",
            Ok(_) => "follower",
        }
    }
}

impl Report {
    /// The bytes that count against the quota.
    pub fn quota_used_bytes(&self) -> i64 {
        if self.is_holdfast { self.status.db_size_in_use } else { self.status.db_size }
    }

    /// `None`: the member has not responded at this endpoint. `newest`: the last committed entry that any member knows.
    fn of(member: &pb::Member, probe: &Probe, newest: u64, at_unix_ms: i64) -> Option<Report> {
        let status = probe.status.as_ref().ok().filter(|_| id_of(probe) == Some(member.id))?.clone();
        Some(Report {
            endpoint: probe.endpoint.clone(),
            is_holdfast: probe.is_holdfast,
            equality: probe.equality,
            // Releases before 3.4 do not report the applied entry.
            lag: match status.raft_applied_index {
                0 => newest.saturating_sub(status.raft_index),
                applied => newest.saturating_sub(applied),
            },
            certificate_days: probe
                .certificate_end_s
                .map(|end| (end - at_unix_ms / 1000).div_euclid(DAY_SECONDS)),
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

/// Why none of the member's client URLs has led to it.
fn silence(member: &pb::Member, members: &[pb::Member], probes: &[Probe]) -> String {
    if is_unstarted(member) {
        return String::new();
    }
    if member.client_ur_ls.is_empty() {
        return "it advertises no URL for clients".to_owned();
    }
    let reasons = member.client_ur_ls.iter().map(|url| {
        let probe = probes.iter().find(|probe| probe.endpoint == *url);
        let why = match probe.map(|probe| (&probe.status, id_of(probe))) {
            Some((Err(why), _)) => why.to_string(),
            Some((Ok(_), Some(id))) => {
                let other = members.iter().find(|other| other.id == id);
                let name = other.map_or_else(|| format!("{id:x}"), |other| plain(other.name.as_bytes()));
                format!("the member that responds there is {name}")
            }
            _ => "no response".to_owned(),
        };
        format!("{}: {why}", plain(url.as_bytes()))
    });
    reasons.collect::<Vec<_>>().join("; ")
}

/// Reads an alarm in a status response, in protobuf's text format: `memberID:1 alarm:NOSPACE`. The format
/// omits the id 0, which stands for the whole cluster.
fn alarm(error: &str) -> Option<(u64, String)> {
    let field = |name: &str| error.split_whitespace().find_map(|part| part.strip_prefix(name));
    Some((field("memberID:").map_or(Ok(0), str::parse).ok()?, field("alarm:")?.to_owned()))
}
