//! Requests to other members that have no response yet, and the rounds in which a leader confirms its leadership.

use std::collections::BTreeMap;

use super::Read;
use crate::base::{Instant, MemberId};
use crate::holdings::Holdings;
use crate::peer::{Caller, PeerRequest};
use crate::request::UserIdentity;
use crate::stamp::ClientAddress;

/// Ticks after which a request without a response is repeated.
const RETRY_TICKS: u64 = 3;

/// Everything that this member waits for from others, by number.
///
/// A question stays open when its request is repeated. If only the response to the last request counted, none would
/// count while round trips take longer than `RETRY_TICKS`.
#[derive(Default)]
pub struct Questions {
    /// Number of the last question; unique in this run of the process.
    last: u64,
    open: BTreeMap<u64, Asked>,
    /// The round that was started in the current tick, if any.
    current_round: Option<u64>,
    ticks: u64,
    /// The newest round, if it has waited too long. Another round is needed then, even without new reads.
    overdue_round: Option<u64>,
    /// The reads for the leader whose requests have waited too long, and are to be sent again.
    overdue_reads: Vec<u64>,
}

struct Asked {
    question: Question,
    at_tick: u64,
}

/// What is to be done with the response.
#[derive(Debug)]
pub enum Question {
    /// The reads of a round: they wait for an index that has to be applied first.
    Round(Vec<Read>),
    /// The read is served by the leader.
    Read(Read),
    Promotion(Promotion),
    /// The hash of this member's data.
    DataHash(MemberId),
}

/// A request to promote the learner `id`, for the leader.
#[derive(Clone, Debug)]
pub struct Promotion {
    pub caller: Caller,
    pub identity: Option<UserIdentity>,
    pub address: Option<ClientAddress>,
    pub id: MemberId,
    pub deadline: Instant,
    /// The member that received the request is not the leader. The request is sent again after the next tick.
    pub is_refused: bool,
    /// An earlier copy of the request may have reached a leader.
    pub is_repeated: bool,
}

impl Promotion {
    pub(crate) fn request(&self) -> PeerRequest {
        PeerRequest::Promote { id: self.id, identity: self.identity.clone() }
    }
}

impl Questions {
    /// A new number, for `add`.
    pub fn next_number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub fn add(&mut self, number: u64, question: Question) {
        if matches!(question, Question::Round(_)) {
            self.current_round = Some(number);
            self.overdue_round = None;
        }
        self.open.insert(number, Asked { question, at_tick: self.ticks });
    }

    /// Adds a question under a new number, and returns the number.
    pub fn ask(&mut self, question: Question) -> u64 {
        let number = self.next_number();
        self.add(number, question);
        number
    }

    /// Takes the question with this number, if it is open. A response to a round also concerns all earlier rounds.
    pub fn take(&mut self, number: u64) -> Vec<Question> {
        if !self.is_round(number) {
            return self.open.remove(&number).map(|asked| asked.question).into_iter().collect();
        }
        let rounds = self.open.extract_if(..=number, |_, asked| matches!(asked.question, Question::Round(_)));
        rounds.map(|(_, asked)| asked.question).collect()
    }

    /// Takes the questions that satisfy the condition.
    pub fn take_if(&mut self, condition: impl Fn(&Question) -> bool) -> Vec<Question> {
        let taken = self.open.extract_if(.., |_, asked| condition(&asked.question));
        taken.map(|(_, asked)| asked.question).collect()
    }

    pub fn any(&self, condition: impl Fn(&Question) -> bool) -> bool {
        self.open.values().any(|asked| condition(&asked.question))
    }

    pub fn is_round(&self, number: u64) -> bool {
        matches!(self.open.get(&number), Some(Asked { question: Question::Round(_), .. }))
    }

    /// Whether a round that was started in this tick is open.
    pub(super) fn has_current_round(&self) -> bool {
        self.current_round.is_some_and(|number| self.is_round(number))
    }

    /// Whether the open rounds may be lost. A new round repeats them, since its response also confirms earlier ones.
    pub(super) fn has_overdue_round(&self) -> bool {
        self.overdue_round.is_some_and(|number| self.is_round(number))
    }

    pub(super) fn has_overdue_reads(&self) -> bool {
        !self.overdue_reads.is_empty()
    }

    /// The requests to send again, with their numbers. A response to any copy of a request is valid.
    pub(super) fn take_overdue_reads(&mut self) -> Vec<(u64, PeerRequest)> {
        let request = |number| match &self.open.get(&number)?.question {
            Question::Read(read) => Some((number, read.leader_request())),
            _ => unreachable!("the number belongs to a read"),
        };
        std::mem::take(&mut self.overdue_reads).into_iter().filter_map(request).collect()
    }

    /// The promotions that have had no response for so many ticks, with their numbers. They then count as repeated.
    pub(crate) fn repeat_promotions(&mut self, ticks: u64) -> Vec<(u64, PeerRequest)> {
        let mut requests = Vec::new();
        for (number, asked) in &mut self.open {
            if let Question::Promotion(promotion) = &mut asked.question
                && self.ticks - asked.at_tick > ticks
            {
                asked.at_tick = self.ticks;
                promotion.is_repeated = true;
                requests.push((*number, promotion.request()));
            }
        }
        requests
    }

    /// One heartbeat interval has passed.
    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.current_round = None;
        for (number, asked) in &mut self.open {
            let is_overdue = self.ticks - asked.at_tick > RETRY_TICKS;
            match asked.question {
                Question::Round(_) => self.overdue_round = is_overdue.then_some(*number),
                Question::Read(_) if is_overdue => {
                    asked.at_tick = self.ticks;
                    self.overdue_reads.push(*number);
                }
                Question::Read(_) | Question::Promotion(_) | Question::DataHash(_) => {}
            }
        }
    }

    /// Number of reads that wait for a response.
    pub(super) fn reads(&self) -> usize {
        let reads_of = |asked: &Asked| match &asked.question {
            Question::Round(reads) => reads.len(),
            Question::Read(_) => 1,
            Question::Promotion(_) | Question::DataHash(_) => 0,
        };
        self.open.values().map(reads_of).sum()
    }

    /// Takes the reads that satisfy the condition: first those of rounds, then the others. A round is closed when no
    /// read waits for it or for an earlier one.
    pub(super) fn take_reads(&mut self, condition: impl Fn(&Read) -> bool) -> Vec<Read> {
        let mut of_rounds = Vec::new();
        let mut is_awaited = false;
        let closed = self.open.extract_if(.., |_, asked| match &mut asked.question {
            Question::Round(reads) => {
                of_rounds.extend(reads.extract_if(.., |read| condition(read)));
                is_awaited |= !reads.is_empty();
                !is_awaited
            }
            Question::Read(read) => condition(read),
            Question::Promotion(_) | Question::DataHash(_) => false,
        });
        let read_of = |(_, asked): (u64, Asked)| match asked.question {
            Question::Read(read) => Some(read),
            _ => None,
        };
        let others: Vec<Read> = closed.filter_map(read_of).collect();
        self.overdue_reads.retain(|number| self.open.contains_key(number));
        of_rounds.extend(others);
        of_rounds
    }

    pub(super) fn add_holdings(&self, held: &mut Holdings) {
        // A round counts only while it is open.
        let Questions { open, overdue_reads, current_round: _, overdue_round: _, last: _, ticks: _ } = self;
        // Those for hashes end with their comparison.
        let is_counted = |asked: &&Asked| !matches!(asked.question, Question::DataHash(_));
        held.count("questions to other members", open.values().filter(is_counted).count());
        held.count("overdue questions", overdue_reads.len());
    }
}
