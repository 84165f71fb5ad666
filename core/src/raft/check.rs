//! Checks Raft messages from other members, because raft-rs 0.7.0 panics on messages that no correct member sends.
//!
//! An invalid message is dropped and reported. One kind stops this member: a leader relies on entries that this member
//! acknowledged but no longer has, for instance because its disk was replaced (etcd #21178). It must not vote or
//! acknowledge any more.

use raft::eraftpb::{ConfState, EntryType, Message, MessageType};

/// Terms and indexes from here on are invalid: at a million entries per second, a cluster needs 140,000 years to reach
/// this.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// Longest valid context of a heartbeat: that of a read round.
const CONTEXT_LEN_MAX: usize = 16;

/// Why a message is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageError {
    /// No correct member sends this message.
    Lie(&'static str),
    /// This member has acknowledged entry `commit` to a leader of the current term or a later one, but its log ends at
    /// `last`.
    LostEntries { commit: u64, last: u64 },
}

impl MessageError {
    /// What the message contains, for the log.
    pub(crate) fn what(self) -> &'static str {
        match self {
            MessageError::Lie(what) => what,
            MessageError::LostEntries { .. } => "a commit index beyond the end of the log",
        }
    }
}

/// The state of the receiver of a message.
#[derive(Clone, Copy, Debug)]
pub struct Receiver {
    pub id: u64,
    pub term: u64,
    /// Whether the receiver leads in `term`.
    pub leads: bool,
    pub last_index: u64,
}

/// Checks a message. `from` is the sender, as verified by the connection.
pub fn check(m: &Message, from: u64, receiver: Receiver) -> Result<(), MessageError> {
    let invalid = |what| Err(MessageError::Lie(what));
    check_envelope(m, from, receiver)?;
    match m.get_msg_type() {
        MessageType::MsgAppend => check_append(m),
        MessageType::MsgHeartbeat => {
            if m.term >= receiver.term && m.commit > receiver.last_index {
                Err(MessageError::LostEntries { commit: m.commit, last: receiver.last_index })
            } else {
                Ok(())
            }
        }
        MessageType::MsgAppendResponse => {
            // Indexes are only checked if this member leads in the message's term. Otherwise the message may refer to
            // entries of an earlier run that were not durable and are gone.
            let is_for_this_term = m.term == receiver.term && receiver.leads;
            if is_for_this_term && (m.index > receiver.last_index || m.commit > receiver.last_index) {
                return invalid("an acknowledgement of entries that were never sent");
            }
            if is_for_this_term && m.reject && m.reject_hint > receiver.last_index {
                invalid("a hint beyond the log")
            } else {
                Ok(())
            }
        }
        MessageType::MsgHeartbeatResponse => {
            if m.term == receiver.term && receiver.leads && m.commit > receiver.last_index {
                invalid("a commit index beyond the log")
            } else {
                Ok(())
            }
        }
        MessageType::MsgRequestVote
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgTimeoutNow => Ok(()),
        _ => invalid("a type that is not sent between members"),
    }
}

/// Checks the announcement of a snapshot. `conf` is the configuration in the received state.
pub fn check_announcement(
    m: &Message,
    from: u64,
    receiver: Receiver,
    conf: &ConfState,
) -> Result<(), MessageError> {
    let invalid = |what| Err(MessageError::Lie(what));
    check_envelope(m, from, receiver)?;
    let metadata = m.get_snapshot().get_metadata();
    if m.get_msg_type() != MessageType::MsgSnapshot || metadata.index == 0 {
        return invalid("the announcement is not a snapshot message");
    }
    if metadata.index >= NUMBER_MAX || metadata.term == 0 || metadata.term > m.term {
        return invalid("the snapshot has an impossible index or term");
    }
    if !has_same_members(metadata.get_conf_state(), conf) {
        return invalid("the announced configuration is not that of the state");
    }
    if !conf.voters.contains(&receiver.id) && !conf.learners.contains(&receiver.id) {
        return invalid("the snapshot does not contain the receiver as a member");
    }
    Ok(())
}

fn has_same_members(a: &ConfState, b: &ConfState) -> bool {
    let sorted = |ids: &[u64]| {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids
    };
    sorted(&a.voters) == sorted(&b.voters) && sorted(&a.learners) == sorted(&b.learners)
}

/// Checks the fields that all messages have in common.
fn check_envelope(m: &Message, from: u64, receiver: Receiver) -> Result<(), MessageError> {
    let invalid = |what| Err(MessageError::Lie(what));
    if m.from != from || m.to != receiver.id || from == receiver.id {
        return invalid("the sender or receiver is not that of the connection");
    }
    if m.term == 0 || [m.term, m.index, m.commit, m.log_term].iter().any(|n| *n >= NUMBER_MAX) {
        return invalid("a term or index is out of range");
    }
    if m.request_snapshot != 0 || m.context.len() > CONTEXT_LEN_MAX {
        return invalid("a field is set that is never used");
    }
    Ok(())
}

/// Checks that the entries follow each other and the preceding entry without gaps, with terms that never fall.
fn check_append(m: &Message) -> Result<(), MessageError> {
    let invalid = |what| Err(MessageError::Lie(what));
    if m.log_term > m.term || (m.index == 0) != (m.log_term == 0) {
        return invalid("the preceding entry has an impossible term");
    }
    let (mut index, mut term) = (m.index, m.log_term);
    for entry in m.get_entries() {
        index += 1;
        if entry.index != index {
            return invalid("entries do not follow each other");
        }
        if entry.term < term || entry.term > m.term || entry.term == 0 {
            return invalid("the terms of entries decrease or exceed that of the leader");
        }
        if entry.get_entry_type() == EntryType::EntryConfChangeV2 {
            return invalid("a membership change in more than one step");
        }
        term = entry.term;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    const RECEIVER: Receiver = Receiver { id: 1, term: 5, leads: true, last_index: 9 };

    fn append(index: u64, log_term: u64, entries: &[(u64, u64)]) -> Message {
        let mut m = Message { from: 2, to: 1, term: 5, index, log_term, ..Message::default() };
        m.set_msg_type(MessageType::MsgAppend);
        let entries = entries.iter().map(|&(index, term)| Entry { index, term, ..Entry::default() });
        m.set_entries(entries.collect::<Vec<_>>().into());
        m
    }

    #[test]
    fn appended_entries_must_have_no_gaps() {
        assert_eq!(check(&append(3, 2, &[(4, 2), (5, 5)]), 2, RECEIVER), Ok(()));
        assert_eq!(check(&append(0, 0, &[]), 2, RECEIVER), Ok(()));
        for bad in [
            append(3, 2, &[(5, 2)]),
            append(3, 2, &[(4, 1)]),
            append(3, 2, &[(4, 6)]),
            append(3, 6, &[]),
            append(3, 0, &[]),
        ] {
            assert!(matches!(check(&bad, 2, RECEIVER), Err(MessageError::Lie(_))), "{bad:?}");
        }
        assert!(check(&append(3, 2, &[]), 3, RECEIVER).is_err(), "the connection belongs to another sender");
    }

    #[test]
    fn snapshot_announcement_must_match_the_received_state() {
        let conf = ConfState::from((vec![1, 2, 3], vec![]));
        let announcement = |kind, index, voters: Vec<u64>| {
            let mut m = Message { from: 2, to: 1, term: 5, ..Message::default() };
            m.set_msg_type(kind);
            let metadata = m.mut_snapshot().mut_metadata();
            (metadata.index, metadata.term) = (index, 4);
            *metadata.mut_conf_state() = ConfState::from((voters, vec![]));
            m
        };
        let validate = |m: &Message| check_announcement(m, 2, RECEIVER, &conf);
        assert_eq!(validate(&announcement(MessageType::MsgSnapshot, 9, vec![3, 2, 1])), Ok(()));
        for bad in [
            announcement(MessageType::MsgAppend, 9, vec![1, 2, 3]),
            announcement(MessageType::MsgSnapshot, 0, vec![1, 2, 3]),
            announcement(MessageType::MsgSnapshot, 9, vec![1, 2]),
            Message { term: 3, ..announcement(MessageType::MsgSnapshot, 9, vec![1, 2, 3]) },
        ] {
            assert!(validate(&bad).is_err(), "{bad:?}");
        }
        let other_receiver = Receiver { id: 7, ..RECEIVER };
        let m = Message { to: 7, ..announcement(MessageType::MsgSnapshot, 9, vec![1, 2, 3]) };
        assert!(check_announcement(&m, 2, other_receiver, &conf).is_err());
    }

    #[test]
    fn acknowledgement_for_an_earlier_run_is_valid() {
        let mut m = Message { from: 2, to: 1, term: 5, index: 10, ..Message::default() };
        m.set_msg_type(MessageType::MsgAppendResponse);
        assert!(matches!(check(&m, 2, RECEIVER), Err(MessageError::Lie(_))));
        assert_eq!(check(&m, 2, Receiver { leads: false, ..RECEIVER }), Ok(()));
    }

    #[test]
    fn heartbeat_that_commits_missing_entries_reveals_lost_data() {
        let mut m = Message { from: 2, to: 1, term: 5, commit: 10, ..Message::default() };
        m.set_msg_type(MessageType::MsgHeartbeat);
        assert_eq!(check(&m, 2, RECEIVER), Err(MessageError::LostEntries { commit: 10, last: 9 }));
        m.term = 4;
        assert_eq!(check(&m, 2, RECEIVER), Ok(()), "Raft ignores messages of earlier terms");
    }

    /// A message from member 2 in the current term.
    fn message(kind: MessageType) -> Message {
        let mut m = Message { from: 2, to: 1, term: 5, ..Message::default() };
        m.set_msg_type(kind);
        m
    }

    #[test]
    fn responses_must_not_refer_to_entries_after_the_log() {
        let append = |index, commit, reject, reject_hint| Message {
            index,
            commit,
            reject,
            reject_hint,
            ..message(MessageType::MsgAppendResponse)
        };
        let heartbeat = |commit| Message { commit, ..message(MessageType::MsgHeartbeatResponse) };
        for good in [append(9, 9, true, 9), append(9, 9, false, 10), heartbeat(9)] {
            assert_eq!(check(&good, 2, RECEIVER), Ok(()), "{good:?}");
        }
        for bad in [append(10, 9, false, 0), append(9, 10, false, 0), append(9, 9, true, 10), heartbeat(10)] {
            assert!(matches!(check(&bad, 2, RECEIVER), Err(MessageError::Lie(_))), "{bad:?}");
            assert_eq!(check(&bad, 2, Receiver { leads: false, ..RECEIVER }), Ok(()), "{bad:?}");
            assert_eq!(check(&bad, 2, Receiver { term: 6, ..RECEIVER }), Ok(()), "of another term: {bad:?}");
        }
        let commits_all = Message { commit: 9, ..message(MessageType::MsgHeartbeat) };
        assert_eq!(check(&commits_all, 2, RECEIVER), Ok(()));
    }

    #[test]
    fn invalid_common_fields_are_refused_in_every_message() {
        let vote = || message(MessageType::MsgRequestVote);
        let context = |len: usize| Message { context: vec![0; len].into(), ..vote() };
        for good in [vote(), context(CONTEXT_LEN_MAX), Message { index: NUMBER_MAX - 1, ..vote() }] {
            assert_eq!(check(&good, 2, RECEIVER), Ok(()), "{good:?}");
        }
        for bad in [
            context(CONTEXT_LEN_MAX + 1),
            Message { term: 0, ..vote() },
            Message { term: NUMBER_MAX, ..vote() },
            Message { index: NUMBER_MAX, ..vote() },
            Message { commit: NUMBER_MAX, ..vote() },
            Message { log_term: NUMBER_MAX, ..vote() },
            Message { request_snapshot: 1, ..vote() },
            Message { to: 3, ..vote() },
            message(MessageType::MsgPropose),
        ] {
            assert!(matches!(check(&bad, 2, RECEIVER), Err(MessageError::Lie(_))), "{bad:?}");
        }
        assert!(
            check(&Message { from: 1, ..vote() }, 1, RECEIVER).is_err(),
            "a member sends no messages to itself"
        );
    }

    #[test]
    fn terms_of_entries_must_ascend_up_to_that_of_the_leader() {
        assert_eq!(
            check(&append(3, 5, &[(4, 5)]), 2, RECEIVER),
            Ok(()),
            "all entries have the leader's term"
        );
        assert_eq!(check(&append(0, 0, &[(1, 1), (2, 1)]), 2, RECEIVER), Ok(()));
        assert!(check(&append(0, 1, &[]), 2, RECEIVER).is_err(), "there is no entry before the first one");
        assert!(check(&append(0, 0, &[(1, 0)]), 2, RECEIVER).is_err(), "every entry has a term");
        let mut joint = append(3, 2, &[(4, 2)]);
        joint.mut_entries()[0].set_entry_type(EntryType::EntryConfChangeV2);
        assert!(check(&joint, 2, RECEIVER).is_err());
    }

    #[test]
    fn snapshot_must_have_a_possible_index_term_and_configuration() {
        let conf = ConfState::from((vec![2, 3], vec![1]));
        let validate = |index, term, learners: Vec<u64>| {
            let mut m = message(MessageType::MsgSnapshot);
            let metadata = m.mut_snapshot().mut_metadata();
            (metadata.index, metadata.term) = (index, term);
            *metadata.mut_conf_state() = ConfState::from((vec![2, 3], learners));
            check_announcement(&m, 2, RECEIVER, &conf)
        };
        assert_eq!(validate(NUMBER_MAX - 1, 5, vec![1]), Ok(()), "to a learner, of the leader's own term");
        for (index, term, learners) in
            [(NUMBER_MAX, 5, vec![1]), (9, 0, vec![1]), (9, 6, vec![1]), (9, 5, vec![]), (9, 5, vec![1, 4])]
        {
            assert!(validate(index, term, learners.clone()).is_err(), "{index} {term} {learners:?}");
        }
    }
}
