//! All that can be said about the moments of a run, as facts with their spans of time.
//!
//! The page and `inspect` show a moment by selecting the facts that hold at it.

mod health;

use std::ops::Range;

use holdfast_core::base::LeaseId;
use holdfast_core::internal::command::{Action, Command};
use holdfast_core::internal::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::internal::lineage::Claim;
use holdfast_core::internal::seen::HistoryId;
use holdfast_core::storage::wal::EntryKind;
use holdfast_incident::words::printable;
use holdfast_scenarios::{Action as Step, MemberRef};
use holdfast_sim::checks::cluster::commands::model_command;
use holdfast_sim::describe;
use holdfast_sim::plan::MS;
use holdfast_sim::record::views::{EntryView, MemberViews, ONGOING, Role, StatusView};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::HolderRecord;
use serde_json::{Value, json};

use crate::faults::periods::periods;
use crate::faults::{self, time};
use crate::findings::{committed_ns, locks};

pub struct Facts {
    pub members: Vec<MemberFacts>,
    pub faults: Vec<Fact>,
    pub holders: Vec<Fact>,
}

#[derive(Default)]
pub struct MemberFacts {
    pub status: Vec<Fact>,
    pub clock: Vec<Fact>,
    pub unreached: Vec<Fact>,
    pub verdict: Vec<Fact>,
    pub alarms: Vec<Fact>,
    pub size: Vec<Fact>,
    pub memory: Vec<Fact>,
    pub leases: Vec<Fact>,
    pub keys: Vec<Fact>,
    pub log: Vec<EntryFact>,
}

#[derive(Clone)]
pub struct Fact {
    pub span_ns: Range<u64>,
    pub text: String,
    /// The same for programs.
    pub json: Value,
}

pub struct EntryFact {
    pub span_ns: Range<u64>,
    pub index: u64,
    pub term: u64,
    pub text: String,
    /// From this time on, its member knows that it is committed.
    pub committed_ns: u64,
    /// Whether the cluster commits another entry at this index.
    pub is_overwritten: bool,
}

impl Facts {
    /// Those of a run with a record.
    pub fn of(output: &RunOutput) -> Facts {
        let views = output.record.iter().flat_map(|record| &record.views);
        let mut members: Vec<MemberFacts> = views.map(|views| MemberFacts::of(output, views)).collect();

        let mut faults = Vec::new();
        for period in periods(output) {
            for (from, to) in period.blocked_links(members.len()) {
                members[from].unreached.push(Fact::plain(period.span_ns.clone(), output.plan.names.of(to)));
            }
            for member in period.action.members() {
                let MemberRef::Number(m) = member else { continue };
                match period.action {
                    Step::CutClients(_) => {
                        members[m].unreached.push(Fact::plain(period.span_ns.clone(), "clients".to_owned()));
                    }
                    Step::Suspend { .. } => members[m].stop_clock(&period.span_ns),
                    _ => {}
                }
            }
            let text = format!("since {}, {}", time(output, period.span_ns.start), period.text);
            faults.push(Fact::plain(period.span_ns, text));
        }

        let holders = output.holders.iter().flat_map(|holder| holder_facts(output, holder)).collect();
        Facts { members, faults, holders }
    }
}

impl Fact {
    fn plain(span_ns: Range<u64>, text: String) -> Fact {
        Fact { span_ns, json: text.as_str().into(), text }
    }
}

impl MemberFacts {
    /// All but the log, each with its heading.
    pub fn sections(&self) -> [(&'static str, &[Fact]); 9] {
        [
            ("role", &self.status),
            ("clock", &self.clock),
            ("cannot reach", &self.unreached),
            ("verdict", &self.verdict),
            ("alarms", &self.alarms),
            ("size", &self.size),
            ("memory", &self.memory),
            ("leases", &self.leases),
            ("keys", &self.keys),
        ]
    }

    fn stop_clock(&mut self, stop_ns: &Range<u64>) {
        let split = |fact: Fact| {
            let Range { start, end } = fact.span_ns;
            let [from_ns, until_ns] = [stop_ns.start, stop_ns.end].map(|at_ns| at_ns.clamp(start, end));
            let text = "stands still, which postpones its deadlines".to_owned();
            let mut during = Fact { span_ns: from_ns..until_ns, text, json: fact.json.clone() };
            during.json["rate"] = 0.into();
            [
                Fact { span_ns: start..from_ns, ..fact.clone() },
                during,
                Fact { span_ns: until_ns..end, ..fact },
            ]
        };
        self.clock = self.clock.drain(..).flat_map(split).filter(|fact| !fact.span_ns.is_empty()).collect();
    }

    fn of(output: &RunOutput, views: &MemberViews) -> MemberFacts {
        let mut facts = MemberFacts {
            verdict: views.verdict.all.iter().map(health::verdict_fact).collect(),
            alarms: views.alarms.all.iter().map(|period| health::alarm_fact(output, period)).collect(),
            size: views.size.all.iter().map(health::size_fact).collect(),
            memory: views.memory.all.iter().map(health::memory_fact).collect(),
            log: entry_facts(output, views),
            ..MemberFacts::default()
        };
        for period in &views.status.all {
            extend_or_add(&mut facts.status, status_fact(output, period.span_ns.clone(), &period.value));
            extend_or_add(&mut facts.clock, clock_fact(period.span_ns.clone(), &period.value));
        }

        for period in &views.leases.all {
            let id = format!("{:x}", period.key.0);
            let ttl_s = period.value.ttl_s;
            let deadline_ns = period.value.deadline_ms.map(|ms| ms * MS);
            let deadline =
                deadline_ns.map_or(String::new(), |ns| format!(", expires at {}", time(output, ns)));
            facts.leases.push(Fact {
                span_ns: period.span_ns.clone(),
                text: format!("{id}: TTL {ttl_s} s{deadline}"),
                json: json!({ "id": id, "ttl_s": ttl_s, "expires_at_s": deadline_ns.map(|ns| seconds(output, ns)) }),
            });
        }

        for period in &views.keys.all {
            let view = &period.value;
            let [key, value] = [&period.key, &view.value].map(|bytes| describe::readable(bytes));
            let rest = if view.value_len > view.value.len() {
                format!("… ({} bytes)", view.value_len)
            } else {
                String::new()
            };
            let lease = (view.lease != LeaseId(0)).then(|| format!("{:x}", view.lease.0));
            let attached = lease.as_ref().map_or(String::new(), |id| format!(", lease {id}"));
            facts.keys.push(Fact {
                span_ns: period.span_ns.clone(),
                text: format!("{key} = \"{value}\"{rest}, revision {}{attached}", view.mod_revision),
                json: json!({
                    "key": key, "value": value, "value_bytes": view.value_len,
                    "mod_revision": view.mod_revision, "lease": lease,
                }),
            });
        }
        facts
    }
}

/// A time of the run, on the clock of its scenario.
pub fn seconds(output: &RunOutput, at_ns: u64) -> f64 {
    at_ns.saturating_sub(output.plan.duration.lead_in_ns) as f64 / 1e9
}

fn extend_or_add(facts: &mut Vec<Fact>, next: Fact) {
    match facts.last_mut().filter(|last| last.text == next.text) {
        Some(last) => last.span_ns.end = next.span_ns.end,
        None => facts.push(next),
    }
}

pub fn role_text(output: &RunOutput, status: &StatusView) -> String {
    match status.role {
        Role::Down => "down".to_owned(),
        Role::Leaderless => "knows no leader".to_owned(),
        Role::Follows(leader) => format!("follows {leader}", leader = output.plan.names.of(leader)),
        Role::Leads if status.is_forked => "leads a new cluster".to_owned(),
        Role::Leads => "leads".to_owned(),
    }
}

fn status_fact(output: &RunOutput, span_ns: Range<u64>, status: &StatusView) -> Fact {
    let StatusView { term, revision, is_forked, .. } = status;
    let (role, leader) = match status.role {
        Role::Down => ("down", None),
        Role::Leaderless => ("leaderless", None),
        Role::Follows(leader) => ("follower", Some(output.plan.names.of(leader))),
        Role::Leads => ("leader", None),
    };
    Fact {
        span_ns,
        text: format!("{}, term {term}, revision {revision}", role_text(output, status)),
        json: json!({ "role": role, "follows": leader, "term": term, "revision": revision, "new_cluster": is_forked }),
    }
}

fn clock_fact(span_ns: Range<u64>, status: &StatusView) -> Fact {
    let StatusView { clock_rate, wall_clock_ahead_s, .. } = *status;
    let speed = if clock_rate == 1.0 {
        "true speed".to_owned()
    } else {
        format!("{} times the true speed", clock_rate as f32)
    };
    let date = match wall_clock_ahead_s {
        0 => String::new(),
        ahead_s => format!(", wall clock {}", faults::offset(ahead_s)),
    };
    Fact {
        span_ns,
        text: speed + &date,
        json: json!({ "rate": clock_rate, "wall_clock_ahead_s": wall_clock_ahead_s }),
    }
}

fn entry_facts(output: &RunOutput, views: &MemberViews) -> Vec<EntryFact> {
    let statuses = &views.status.all;
    let facts = views.log.all.iter().map(|period| {
        let first = statuses.partition_point(|status| status.span_ns.end <= period.span_ns.start);
        let mut during =
            statuses[first..].iter().take_while(|status| status.span_ns.start < period.span_ns.end);
        let committing = during.find(|status| status.value.committed >= period.key);

        let is_forked = statuses.get(first).is_some_and(|status| status.value.is_forked);
        let chosen = output.history.log.get(period.key as usize - 1).filter(|_| !is_forked);
        let is_overwritten = chosen.is_some_and(|entry| entry.term != period.value.term)
            && committing.is_none_or(|status| !status.value.is_forked);
        EntryFact {
            span_ns: period.span_ns.clone(),
            index: period.key,
            term: period.value.term,
            text: entry_text(output, &period.value),
            committed_ns: committing
                .filter(|_| !is_overwritten)
                .map_or(ONGOING, |status| status.span_ns.start),
            is_overwritten,
        }
    });
    facts.collect()
}

fn entry_text(output: &RunOutput, entry: &EntryView) -> String {
    let decoded = match entry.kind {
        EntryKind::Normal if entry.data.is_empty() => Ok("a term begins".to_owned()),
        EntryKind::Normal if Claim::is_in(&entry.data) => Ok("a leadership begins".to_owned()),
        EntryKind::Normal => {
            Command::decode_entry(entry.data.clone()).map(|(command, _)| match command.action {
                _ if command.header.id.member == HistoryId::FOUNDER => "a new cluster begins".to_owned(),
                Action::StateVersionSet { version } => format!("state version {version}"),
                action => describe::command(&model_command(action)),
            })
        }
        EntryKind::Conf => ConfCommand::decode(entry.data.clone()).map(|command| {
            let verb = match command.change {
                ConfChangeKind::Add { .. } => "add",
                ConfChangeKind::Remove(_) => "remove",
                ConfChangeKind::Promote(_) => "promote",
                ConfChangeKind::UpdatePeerUrls { .. } => "update",
            };
            let id = command.change.member_id();
            let number = output.history.ids.iter().position(|known| *known == id);
            number.map_or(format!("{verb} member {id:x}"), |m| {
                format!("{verb} {m}", m = output.plan.names.of(m))
            })
        }),
    };
    decoded.unwrap_or_else(|error| format!("unreadable: {}", error.0))
}

fn holder_facts(output: &RunOutput, record: &HolderRecord) -> Vec<Fact> {
    let [name, lock] = [&record.holder.name, &record.holder.lock].map(|text| printable(text));
    let facts = holder_stages(output, record).into_iter().map(|(span_ns, stage)| Fact {
        span_ns,
        text: format!("{name} {}", stage.text(&lock)),
        json: json!({
            "name": record.holder.name, "lock": record.holder.lock, "lease": format!("{:x}", record.lease.0),
            "believes": stage != HolderStage::Waits, "holds": stage == HolderStage::Holds,
        }),
    });
    facts.collect()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HolderStage {
    Waits,
    Holds,
    OnlyBelieves,
}

impl HolderStage {
    pub fn text(self, lock: &str) -> String {
        match self {
            HolderStage::Waits => format!("waits for {lock}"),
            HolderStage::Holds => format!("holds {lock}"),
            HolderStage::OnlyBelieves => format!("has lost {lock}, unaware"),
        }
    }
}

pub fn holder_stages(output: &RunOutput, record: &HolderRecord) -> Vec<(Range<u64>, HolderStage)> {
    let ended_ns = record.ended.map_or(output.history.recovery_since.at_ns + 1, |(at_ns, _)| at_ns);
    let acquired_ns = record.acquired_ns.unwrap_or(ended_ns);
    let removed_ns = locks::removal(output, record).map(|index| committed_ns(&output.history, index));
    let lost_ns = removed_ns.unwrap_or(ended_ns).max(acquired_ns).min(ended_ns);

    let stages = [
        (record.started_ns..acquired_ns, HolderStage::Waits),
        (acquired_ns..lost_ns, HolderStage::Holds),
        (lost_ns..ended_ns, HolderStage::OnlyBelieves),
    ];
    stages.into_iter().filter(|(span_ns, _)| !span_ns.is_empty()).collect()
}
