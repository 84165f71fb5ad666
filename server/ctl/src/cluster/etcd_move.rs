//! How far a cluster has moved from etcd, and what to do next.

use std::time::Duration;

use holdfast_api::equality::Equality;
use holdfast_api::go::duration;

use super::overview::{MemberReading, MemberView, Overview};
use super::probe::Software;

/// The earliest patch release of each minor version with which the move is tested.
const TESTED: [(&str, u32); 3] = [("3.5.", 36), ("3.6.", 17), ("3.7.", 4)];

/// A cluster in which members of Holdfast follow etcd.
pub struct EtcdMove<'a> {
    overview: &'a Overview,
    /// The members that respond, by their programs.
    etcd: Vec<&'a MemberView>,
    holdfast: Vec<(&'a MemberView, Equality)>,
    unreported: Vec<&'a MemberView>,
}

impl EtcdMove<'_> {
    pub fn of(overview: &Overview) -> Option<EtcdMove<'_>> {
        let mut all = EtcdMove { overview, etcd: Vec::new(), holdfast: Vec::new(), unreported: Vec::new() };
        for (view, MemberReading { software, .. }) in overview.readings() {
            match software {
                Software::Etcd => all.etcd.push(view),
                Software::Unreported { .. } => all.unreported.push(view),
                Software::Holdfast(_) => all.holdfast.extend(software.equality().map(|it| (view, it))),
            }
        }

        // Holdfast never leads etcd, so a member without a report follows it too.
        let etcd_leads = all.etcd.iter().any(|view| view.member.id == overview.leader);
        (!all.holdfast.is_empty() || etcd_leads && !all.unreported.is_empty()).then_some(all)
    }

    /// The program of each member, and what is known about its data.
    pub fn programs(&self) -> Vec<String> {
        let of_etcd = self.etcd.iter().map(|view| {
            let is_untested = view.reading.as_ref().is_ok_and(|reading| is_untested(&reading.status.version));
            let advice = if is_untested {
                " Its release is older than the tested ones; upgrade it first."
            } else {
                ""
            };
            format!("{} runs etcd.{advice}", self.name(view))
        });
        let of_holdfast = self.holdfast.iter().map(|(view, equality)| {
            let data = match *equality {
                Equality::Equal { seconds, writes } => {
                    let time = duration::format(Duration::from_secs(seconds));
                    format!("has been equal to that of etcd for {time} and {writes} writes")
                }
                Equality::Different => "differs from that of etcd".to_owned(),
                Equality::Deferred => {
                    "has not been compared, because that would pause etcd's leader".to_owned()
                }
                _ => "has not been compared with that of etcd yet".to_owned(),
            };
            let users = if self.holdfast.len() + self.unreported.len() == 1 {
                " Users and roles are not compared yet."
            } else {
                ""
            };
            format!("{} runs Holdfast. Its data {data}.{users}", self.name(view))
        });
        let of_unreported = self.unreported.iter().map(|view| {
            format!("{} runs Holdfast, but does not report how its data compares.", self.name(view))
        });
        of_etcd.chain(of_holdfast).chain(of_unreported).collect()
    }

    /// How many more voters may fail: any of them, and followers only. An election is certain only if one program has a
    /// majority, because Holdfast does not lead etcd, and votes for no etcd that lags behind it.
    pub fn tolerated_failures(&self) -> (usize, usize) {
        let (etcd, holdfast, majority) = self.voters();
        let followers = (etcd + holdfast).saturating_sub(majority);
        let without_leader = etcd.saturating_sub(1).max(holdfast);
        ((without_leader + 1).saturating_sub(majority).min(followers), followers)
    }

    pub fn tolerance(&self) -> String {
        match self.tolerated_failures() {
            (_, 0) => "The cluster tolerates no failure of a voter.".to_owned(),
            (any, followers) if any == followers => {
                format!("The cluster tolerates the failure of any {any} of its voters.")
            }
            (0, followers) => format!(
                "The cluster tolerates the failure of {followers} of its followers. If the leader fails, writes may \
                 stop \
                 until it returns, so do not pause here."
            ),
            (any, followers) => {
                format!(
                    "The cluster tolerates the failure of any {any} of its voters, or of {followers} followers."
                )
            }
        }
    }

    pub fn next_step(&self) -> String {
        let with = |wanted| {
            self.holdfast.iter().find(|(_, equality)| *equality == wanted).map(|(view, _)| self.name(view))
        };
        if let Some(name) = with(Equality::Different) {
            return format!(
                "Do not continue, and keep all members running. The log of {name} says what differs. Either side may \
                 be wrong, so save a backup of each member before you replace one."
            );
        }
        let is_urgent = |kind| !["quota", "certificate", "clocks"].contains(&kind);
        if self.overview.problems.iter().any(|problem| is_urgent(problem.kind)) {
            return "Repair what needs attention before you stop another member.".to_owned();
        }
        if let Some(view) = self.unreported.first() {
            return format!(
                "Use the holdfastctl of the release that {} runs, or upgrade that member.",
                self.name(view)
            );
        }
        if let Some(name) = with(Equality::Unknown) {
            return format!("Wait until {name} has compared its data.");
        }
        let swap = |view: &MemberView| {
            let is_needed = self.tolerated_failures().1 == 0 && !view.member.is_learner;
            let pause = if is_needed { " (writes fail until it runs again)" } else { "" };
            format!("stop {}, and start holdfast --from-etcd with its flags{pause}", self.name(view))
        };
        let (_, holdfast, _) = self.voters();
        match self
            .etcd
            .iter()
            .min_by_key(|view| (view.member.id == self.overview.leader, !view.member.is_learner))
        {
            None => "Wait for the takeover.".to_owned(),
            Some(leader) if leader.member.id == self.overview.leader => {
                let comparison = with(Equality::Deferred).map_or("", |_| {
                    " To compare the data before that, run `endpoint hashkv --cluster`, which pauses writes."
                });
                format!(
                    "Save a backup, {}. Holdfast then takes over, and etcd can return only if all members \
                     stop.{comparison}",
                    swap(leader)
                )
            }
            Some(follower) if holdfast == 0 => {
                format!("When you trust the trial, save a backup, {}.", swap(follower))
            }
            Some(follower) => format!("Now {}.", swap(follower)),
        }
    }

    /// The responding voters of etcd and of Holdfast, and the majority of all voters.
    fn voters(&self) -> (usize, usize, usize) {
        let is_voter = |view: &MemberView| !view.member.is_learner;
        (
            self.etcd.iter().filter(|view| is_voter(view)).count(),
            self.holdfast
                .iter()
                .map(|(view, _)| view)
                .chain(&self.unreported)
                .filter(|view| is_voter(view))
                .count(),
            self.overview.members.iter().filter(|view| is_voter(view)).count() / 2 + 1,
        )
    }

    fn name(&self, view: &MemberView) -> String {
        self.overview.name_of(view.member.id)
    }
}

fn is_untested(version: &str) -> bool {
    let patch = |minor| version.strip_prefix(minor)?.parse::<u32>().ok();
    TESTED.into_iter().any(|(minor, tested)| patch(minor).is_some_and(|patch| patch < tested))
}
