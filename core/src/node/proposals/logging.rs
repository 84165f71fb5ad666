//! Appends proposals to the log of a leader: its own, and those that other members forward.

use bytes::Bytes;

use super::{Offer, Proposals, Queued};
use crate::command::Command;
use crate::conf::ConfCommand;
use crate::peer::{Caller, Proposal};
use crate::raft::{Consensus, Dropped};
use crate::state::State;
use crate::status::Status;

impl Proposals {
    /// Appends queued proposals to the log of this member, which is the leader, in order. A membership change stays
    /// queued while an earlier one is not applied. Returns the callers whose proposals are refused.
    pub fn log(&mut self, consensus: &mut Consensus) -> Vec<(Caller, Status)> {
        self.log_forwarded_change(consensus);
        let term = consensus.term();
        let mut refused = Vec::new();
        let mut batch = Vec::new();
        for queued in std::mem::take(&mut self.queued) {
            match &queued.proposal {
                _ if queued.leader_of.is_some_and(|leader_term| leader_term != term) => {}
                Proposal::Command(_) => batch.push(queued),
                Proposal::Conf(bytes) => {
                    let bytes = bytes.clone();
                    refused.extend(self.log_batch(consensus, std::mem::take(&mut batch)));
                    match self.append_change(consensus, bytes) {
                        Err(Dropped::PendingConf) => self.queued.push_back(queued),
                        result => refused.extend(self.on_logged(consensus, queued, result)),
                    }
                }
            }
        }
        refused.extend(self.log_batch(consensus, batch));
        refused
    }

    /// Appends the commands that another member forwards. The sender repeats those that this one drops.
    pub fn log_forwarded(&mut self, consensus: &mut Consensus, state: &State, commands: Vec<Proposal>) {
        if !consensus.is_leader() {
            return;
        }

        // A member that lags repeats commands that have long been applied.
        let term = consensus.term();
        let is_new_change = |change: ConfCommand| !state.seen.contains(change.header.id);
        let mut batch = Vec::new();
        let mut ids = Vec::new();
        for proposal in commands {
            match proposal {
                Proposal::Command(bytes) => {
                    // A command that cannot be decoded would stop every member that applies it.
                    let Ok(Command { header, .. }) = Command::decode(bytes.clone()) else { continue };
                    if !state.seen.contains(header.id) && !self.backlog.contains(term, header.id) {
                        batch.push(bytes);
                        ids.push(header.id);
                    }
                }
                // The sender has checked this change without knowing of the other one, and will check it again.
                Proposal::Conf(_) if consensus.is_committing_change() => {}
                Proposal::Conf(bytes) if ConfCommand::decode(bytes.clone()).is_ok_and(is_new_change) => {
                    self.forwarded_change = Some((consensus.term(), bytes));
                    self.log_forwarded_change(consensus);
                }
                Proposal::Conf(_) => {}
            }
        }

        if !batch.is_empty() && self.append(consensus, &mut batch).is_ok() && !self.imitates_etcd {
            self.backlog.add(term, state.applied, consensus.last_index(), ids);
        }
    }

    fn log_forwarded_change(&mut self, consensus: &mut Consensus) {
        if let Some((term, bytes)) = self.forwarded_change.take_if(|_| !consensus.has_open_change())
            && term == consensus.term()
        {
            let _dropped_like_a_command = self.append_change(consensus, bytes);
        }
    }

    /// Proposes consecutive commands together.
    fn log_batch(&mut self, consensus: &mut Consensus, batch: Vec<Queued>) -> Vec<(Caller, Status)> {
        if batch.is_empty() {
            return Vec::new();
        }
        let mut commands: Vec<Bytes> = batch.iter().map(|queued| queued.proposal.bytes().clone()).collect();
        let result = self.append(consensus, &mut commands);

        let logged = batch.into_iter().zip(commands);
        let logged = logged.map(|(queued, bytes)| Queued { proposal: Proposal::Command(bytes), ..queued });
        logged.filter_map(|queued| self.on_logged(consensus, queued, result)).collect()
    }

    /// Returns the caller if the proposal was refused, and cannot be in a log.
    fn on_logged(
        &mut self,
        consensus: &Consensus,
        queued: Queued,
        result: Result<(), Dropped>,
    ) -> Option<(Caller, Status)> {
        if result.is_err() && !queued.is_repeat {
            self.refused.insert(queued.counter);
            return queued.waiting.caller.map(|caller| (caller, Status::TooManyRequests));
        }

        let offer = result.is_err().then(|| Offer::DueBy(consensus.last_index()));
        self.due_by_max = self.due_by_max.max(consensus.last_index());
        self.in_flight.insert(queued.counter, Queued { offer, ..queued });
        None
    }

    /// Appends commands with the time. It is added in place, so that the log shares the memory of each.
    fn append(&mut self, consensus: &mut Consensus, commands: &mut [Bytes]) -> Result<(), Dropped> {
        if self.imitates_etcd {
            let as_etcd = |bytes: &Bytes| {
                Command::decode(bytes.clone()).expect("only valid commands are proposed").encode_from_etcd()
            };
            return consensus.propose(commands.iter().map(as_etcd));
        }

        let logged = self.stamper.add_time(consensus, commands);
        consensus.propose(commands.iter().cloned())?;
        self.stamper.on_logged(logged);
        Ok(())
    }

    fn append_change(&mut self, consensus: &mut Consensus, mut change: Bytes) -> Result<(), Dropped> {
        let logged = self.stamper.add_time(consensus, std::slice::from_mut(&mut change));
        consensus.propose_conf(change)?;
        self.stamper.on_logged(logged);
        Ok(())
    }
}
