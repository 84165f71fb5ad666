//! Evidence that a process has ended: true or false, prompt or late, and at all members or only at some.

use holdfast_core::Input;
use holdfast_core::base::MemberId;

use super::World;
use super::event::ProcessEvent;
use crate::marks::Mark;
use crate::plan::{MS, SECOND};

impl World {
    /// The kernel closes the connections of a process, and refuses the next two attempts of each member.
    pub(super) fn spread_evidence(&mut self, ended: usize) {
        if !self.env.plan.settings.orders_elections {
            return;
        }
        for m in (0..self.machines.len()).filter(|m| self.network.reaches(ended, *m)) {
            let Some(run) = self.machines[m].run_number() else { continue };
            if self.env.plan.network.has_connections && !self.has_address(m, ended) {
                continue;
            }
            let pause_ns = match self.env.draw_irregularity(
                m,
                b"missed evidence",
                self.env.plan.network.missed_evidence,
            ) {
                Some(mut rng) => rng.log_between(MS, 10 * SECOND),
                None => self.network.round_trip_ns(m, ended) * 3 / 2,
            };

            // The end of a connection follows its last message, after which the member may follow its sender again.
            let closed_ns = self.network.last_arrival_ns(ended, m).saturating_sub(self.env.clock.now_ns) + MS;
            for pause_ns in [pause_ns, closed_ns.max(2 * pause_ns + MS)] {
                self.env
                    .clock
                    .schedule_after(pause_ns, ProcessEvent::Evidence { ended: ended as u32 }.of(run));
            }
        }
    }

    /// On each tick.
    pub(super) fn invent_evidence(&mut self, m: usize) {
        if self.env.draw_irregularity(m, b"false evidence", self.env.plan.network.false_evidence).is_some()
            && let Some(leader) = self.checks.leader().filter(|leader| *leader != m)
        {
            self.on_evidence(m, leader);
        }
    }

    pub(super) fn on_evidence(&mut self, m: usize, ended: usize) {
        let is_running = self.checks.leader() == Some(ended);
        self.env.marks.hit_if(Mark::FalseEvidence, is_running);
        self.tell_of_end(m, ended, if is_running { Input::PeerDisconnected } else { Input::PeerEnded });
    }

    pub fn tell_of_end(&mut self, m: usize, ended: usize, evidence: fn(MemberId) -> Input) {
        self.env.trace.line(self.env.clock.now_ns, || format!("m{m} has evidence that m{ended} has ended"));
        let id = self.machines[ended].id;
        self.checks.on_evidence(m, id);

        self.machines[m].add_news(evidence(id));
        self.machines.on_lost(&mut self.env, m, ended);
    }
}
