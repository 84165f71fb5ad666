//! Teams with quotas for their prefixes, beside the ordinary workload. A team is refused when its own prefix is full,
//! and for no other reason. Source: docs/operate/quotas.md.

use std::sync::Arc;

use holdfast_core::internal::quotas::QuotaRules;
use holdfast_core::request::{AuthRequest, CompactRequest, Secret};
use holdfast_core::{Input, Request, Response, Status};

use super::calls::{delete, get, list};
use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS};
use super::{Outcome, require};
use crate::plan::{MS, SECOND};

/// "The size of a group includes its history, and about 55 bytes for each revision of a key."
const REVISION_BYTES: std::ops::RangeInclusive<u64> = 40..=70;

/// "Beyond 80 %, puts that create a key are refused."
const CREATION_PERCENT: u64 = 80;

const TEAMS: [&str; 3] = ["team/a/", "team/b/", "team/c/"];

/// What the client of a team knows about its prefix.
#[derive(Default)]
struct Team {
    prefix: &'static str,
    /// The keys are numbered from 0.
    key_count: u64,
    /// Of all revisions since it was last emptied.
    revision_count: u64,
    bytes: u64,
}

struct Tenants<'a> {
    cluster: &'a mut Cluster,
    quota_bytes: u64,
    teams: [Team; 3],
}

/// The load has a quota that is only reported, and another team one that it never reaches.
fn rules(quota_bytes: u64) -> Arc<QuotaRules> {
    let text = format!("team/*/ {quota_bytes}\nteam/large/ 100MB\nload/ 1kB warn\n");
    Arc::new(text.parse().expect("the rules are valid"))
}

pub fn run(cluster: &mut Cluster) -> Outcome {
    let quota_bytes = cluster.rng.between(5000, 20_000);
    let size = *cluster.rng.pick(&[1, 3, 3]);
    cluster.found(size, |member, rng| {
        member.quota_rules = Some(rules(quota_bytes));
        member.limits.work_max = *rng.pick(&[2, 5, 10_000]);
        member.turn_ns = rng.log_between(MS / 20, MS / 2);
        member.limits.log_tail_bytes_max = *rng.pick(&[1 << 10, 1 << 20]);
    })?;
    cluster.begin_load(100 * MS, 10, 300)?;

    let teams = TEAMS.map(|prefix| Team { prefix, ..Team::default() });
    let mut tenants = Tenants { cluster, quota_bytes, teams };
    for _ in 0..40 {
        let team = tenants.cluster.rng.weighted(&[6, 3, 1]);
        match tenants.cluster.rng.weighted(&[20, 8, 2, 2, 1]) {
            0 => tenants.write(team, 1)?,
            1 => tenants.write(team, 12)?,
            2 => tenants.empty(team)?,
            3 => tenants.change_rules()?,
            _ => tenants.restart_follower()?,
        }
    }

    tenants.cluster.running().try_for_each(|m| tenants.check_sizes(m))?;
    cluster.check_load(0, &[], SECOND, "the load has no quota")?;
    hide_quotas(cluster)
}

/// A user without the permission to write learns nothing about a prefix.
fn hide_quotas(cluster: &mut Cluster) -> Outcome {
    cluster.load.interval_ns = None;
    cluster.pass(cluster.prompt_ns())?;

    let add_user = |name: &str| AuthRequest::UserAdd {
        name: name.into(),
        password: Secret::default(),
        no_password: true,
    };
    let make_root = AuthRequest::UserGrantRole { name: "root".into(), role: "root".into() };
    for request in [add_user("root"), add_user("guest"), make_root, AuthRequest::Enable] {
        cluster.succeed(0, Request::Auth(request), "anyone may do that")?;
    }

    cluster.calls.user = Some("guest");
    let put = Request::Put(cluster.calls.put("team/a/too large", 30_000));
    cluster.refuse(0, put, Status::PermissionDenied, "its user has no role")?;

    cluster.calls.user = Some("root");
    cluster.succeed(0, Request::Auth(AuthRequest::Disable), "root may do that").map(drop)
}

impl Team {
    fn least_bytes(&self) -> u64 {
        self.bytes + self.revision_count * REVISION_BYTES.start()
    }

    fn most_bytes(&self) -> u64 {
        self.bytes + self.revision_count * REVISION_BYTES.end()
    }
}

impl Tenants<'_> {
    /// A member that has applied all earlier writes.
    fn current_member(&mut self) -> Outcome<usize> {
        let m = self.cluster.other_than(&[]);
        self.cluster.succeed(m, Request::Range(get("team/")), "a full prefix serves reads")?;
        Ok(m)
    }

    /// Sends puts to one member at once, after a large one of another team. They all create keys, or all update one.
    fn write(&mut self, team: usize, count: u64) -> Outcome {
        let m = self.current_member()?;
        let Team { prefix, key_count, .. } = self.teams[team];
        let creates = key_count == 0 || self.cluster.rng.chance(0.6);
        let bytes_max = if creates { self.quota_bytes * CREATION_PERCENT / 100 } else { self.quota_bytes };

        let large = Request::Put(self.cluster.calls.put("team/large/key", self.quota_bytes));
        let large = self.cluster.send(m, large);

        let value_len = self.cluster.rng.log_between(8, self.quota_bytes / 5);
        let mut sent = Vec::new();
        for number in 0..count {
            let key = format!("{prefix}{:03}", if creates { key_count + number } else { 0 });
            let put = self.cluster.calls.put(&key, value_len);
            let bytes = (put.key.len() + put.value.len()) as u64;

            let request = self.cluster.in_any_form(put);
            sent.push((self.cluster.send(m, request), bytes));
        }

        self.cluster.expect_reply(large, Ok(()), SECOND, "its prefix has room")?;
        sent.into_iter().try_for_each(|(number, bytes)| {
            let is_accepted = self.judge(team, number, bytes, bytes_max)?;
            self.teams[team].key_count += u64::from(creates && is_accepted);
            Ok(())
        })
    }

    /// Returns whether the put was accepted.
    fn judge(&mut self, team: usize, number: usize, bytes: u64, bytes_max: u64) -> Outcome<bool> {
        let result = self.cluster.await_reply(number)?;
        let what = self.cluster.calls.list[number].describe(self.cluster.now_ns());
        let team = &mut self.teams[team];
        let after = Team { bytes: team.bytes + bytes, revision_count: team.revision_count + 1, ..*team };

        if result.is_ok() {
            let least_bytes = after.least_bytes();
            let fits = least_bytes <= bytes_max;
            require!(
                "refusal",
                "prefix-stays-within",
                fits,
                "{what}; its prefix has {least_bytes} of {bytes_max} bytes"
            );
            *team = after;
            return Ok(true);
        }

        // The member rounds the share down to whole percent.
        let most_bytes = after.most_bytes();
        require!(
            "refusal",
            "prefix-is-full-when-refused",
            result == Err(Status::TooManyRequests) && most_bytes + 100 > bytes_max,
            "{what}; its prefix would have at most {most_bytes} of {bytes_max} bytes (new keys may use \
             {CREATION_PERCENT} % of a quota)"
        );
        Ok(false)
    }

    /// "To make room, delete keys and compact."
    fn empty(&mut self, team: usize) -> Outcome {
        let m = self.current_member()?;
        let prefix = self.teams[team].prefix;
        self.cluster.succeed(m, Request::DeleteRange(delete(prefix)), "a full prefix serves deletions")?;
        self.compact(m)
    }

    /// Removes the history of all teams.
    fn compact(&mut self, m: usize) -> Outcome {
        // A compaction keeps the tombstones of its own revision.
        self.cluster.put(m, "other", 10, "it has no quota")?;
        self.cluster.compact(m)?;
        for m in self.cluster.running() {
            self.cluster.succeed(m, Request::Range(get("team/")), "nothing is broken")?;
            self.cluster.succeed(m, Request::Defragment, "nothing is broken")?;
        }

        for team in 0..TEAMS.len() {
            self.recount(m, team)?;
        }
        Ok(())
    }

    fn recount(&mut self, m: usize, team: usize) -> Outcome {
        let prefix = self.teams[team].prefix;
        let response = self.cluster.succeed(m, Request::Range(list(prefix)), "nothing is broken")?;
        let Response::Range(range) = response else { unreachable!("the request is a range") };

        let count = range.kvs.len() as u64;
        let bytes = range.kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as u64).sum();
        self.teams[team] = Team { prefix, key_count: count, revision_count: count, bytes };
        Ok(())
    }

    /// "A member reads the file again [...], and counts its keys by the new rules in the background."
    fn change_rules(&mut self) -> Outcome {
        // The keys change, and their history is compacted, while they are counted.
        let revision = self.cluster.calls.revision;
        let compaction = self.cluster.send(0, Request::Compact(CompactRequest { revision, physical: false }));
        self.cluster.pass_up_to(self.cluster.round_ns())?;

        self.quota_bytes = self.cluster.rng.between(5000, 20_000);
        for m in self.cluster.running() {
            self.cluster.plan_mut(m).quota_rules = Some(rules(self.quota_bytes));
            self.cluster.pass_input(m, Input::PrefixQuotas(rules(self.quota_bytes)));
        }
        self.cluster.put(0, "team/large/key", 100, "its prefix has room")?;
        let _may_be_compacted = self.cluster.await_reply(compaction)?;

        self.cluster.pass(2 * HEARTBEAT_NS)?;
        self.compact(0)
    }

    /// "After a start or a snapshot, a member enforces no quota until it has counted its keys."
    fn restart_follower(&mut self) -> Outcome {
        let leader = self.cluster.settle("a cluster without faults")?;
        let m = if self.cluster.size() == 1 { leader } else { self.cluster.other_than(&[leader]) };
        self.cluster.kill(m);
        self.cluster.pass_up_to(3 * ELECTION_NS)?;

        self.cluster.start(m)?;
        self.cluster.settle("a cluster after a restart")?;
        self.cluster.pass(2 * HEARTBEAT_NS)?;
        self.check_sizes(m)
    }

    /// Compares what `top` shows with what the teams have written.
    fn check_sizes(&mut self, m: usize) -> Outcome {
        self.cluster.succeed(m, Request::Range(get("team/")), "nothing is broken")?;
        for team in &self.teams {
            let group = self.cluster.node(m).groups().find(|group| group.prefix == team.prefix.as_bytes());
            let bytes = group.map_or(0, |group| group.bytes);
            let expected = team.least_bytes()..=team.most_bytes();
            require!(
                "report",
                "prefix-size-is-reported",
                expected.contains(&bytes),
                "m{m} reports {bytes} bytes for {}, which has {expected:?}",
                team.prefix
            );
        }
        Ok(())
    }
}
