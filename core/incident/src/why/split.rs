//! Why the members of an incident form two clusters.

use super::leader::leaderships;
use super::remedy::remedy;
use super::{Subject, What, WhyAnswer};
use crate::event::Id;
use crate::forced::{self, without_forks};
use crate::incident::Incident;
use crate::trouble::{self, TroubleCause};
use crate::words::date_and_time;

/// The evidence covers this many election timeouts before and after the start of the second cluster.
const CONTEXT_ELECTIONS: i64 = 3;

/// Explains a split brain. `None`: the timelines show no second cluster next to one that has a leader.
pub fn split(incident: &Incident) -> Option<WhyAnswer> {
    let forced = forced::starts(incident).into_iter().filter(|start| start.is_fork);
    let forced = forced.map(|start| (start.at_ms, start.member, TroubleCause::Forced));
    let restored = forced::restores(incident)
        .into_iter()
        .map(|start| (start.at_ms, start.member, TroubleCause::Restored));
    let mut starts: Vec<_> = forced.chain(restored).collect();
    starts.sort();
    let (at_ms, _, cause) = *starts.first()?;
    let members: Vec<Id> =
        starts.iter().filter(|(.., it)| *it == cause).map(|(_, member, _)| *member).collect();

    let original = &*without_forks(incident);
    let has_left = |member: Id| {
        let mut own = incident.timelines.iter().filter(|it| it.member == member);
        starts.iter().any(|(_, it, _)| *it == member) && own.nth(1).is_none()
    };
    let leader = leaderships(original).into_iter().rfind(|it| it.until_ms > at_ms && !has_left(it.member))?;

    let names = incident.names();
    let left = names.list(members.iter().copied());
    let stayed = original.members_at(at_ms - 1).iter().map(|peer| peer.id).filter(|id| !has_left(*id));
    let how =
        if cause == TroubleCause::Forced { "with --force-new-cluster" } else { "from a restored backup" };
    let mut answer = WhyAnswer::plain(format!(
        "This is a split brain: the members have formed two clusters since {}.",
        date_and_time(at_ms)
    ));
    answer.sentences.push(format!("The second cluster began when {left} started {how}."));
    answer.sentences.push(format!(
        "The original cluster went on with {}, led by {}.",
        names.list(stayed),
        names.of(leader.member)
    ));

    let mut troubles = trouble::find(original, at_ms, at_ms);
    troubles.retain(|it| !has_left(it.member) && it.peer.is_none());
    let context = trouble::describe(&names, leader.member, &troubles);
    answer.sentences.extend(context.into_iter().map(|sentence| sentence + "."));
    answer
        .sentences
        .push("Each cluster accepts writes that the other lacks, and grants the same locks.".to_owned());
    answer.causes.push(cause);
    answer.remedy = remedy(incident, cause, &[]);

    let context_ms = CONTEXT_ELECTIONS * incident.timing_at(at_ms).0;
    let what = What::Split { members };
    Some(
        answer.about(
            incident,
            Subject { at_ms, from_ms: at_ms - context_ms, until_ms: at_ms + context_ms, what },
        ),
    )
}
