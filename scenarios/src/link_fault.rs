//! Faults of single links, between members or between a holder and members.

use crate::action::Action;
use crate::fields::Fields;
use crate::format::{Group, PROBABILITY, TIME};
use crate::members::{MemberGroup, MemberRef};
use crate::table::Read;

/// Limit for a delay. The end of a run waits for the messages that are still on their way.
const DELAY_S_MAX: u64 = 600;

/// What a link does to messages.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum LinkFault {
    /// It loses each one with this probability.
    Loss(f64),
    /// Each one takes this much longer, in ns.
    Delay(u64),
}

/// A fault of the links between a holder and some members.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HolderLink<'a> {
    pub holder: &'a str,
    pub members: &'a MemberGroup,
    pub strikes_requests: bool,
    pub strikes_responses: bool,
    pub fault: LinkFault,
}

impl LinkFault {
    /// What a partition does.
    pub const CUT: LinkFault = LinkFault::Loss(1.0);

    pub(crate) fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        match self {
            LinkFault::Loss(share) => f.need("share", PROBABILITY, share),
            LinkFault::Delay(adds_ns) => {
                f.need("adds", TIME, adds_ns)?;
                if *adds_ns > DELAY_S_MAX * 1_000_000_000 {
                    return Err(f.error(format!("a delay may add at most {DELAY_S_MAX} s")));
                }
                Ok(())
            }
        }
    }
}

/// Lists the two sides of a partition or of a link. `both`: the fault strikes both directions.
pub(crate) fn side_fields(
    from: &mut MemberGroup,
    to: &mut MemberGroup,
    both: bool,
    f: &mut Fields<'_>,
) -> Read<()> {
    let (key, other_key) = if both { ("between", "and") } else { ("from", "to") };
    f.need(key, Group, from)?;
    f.need(other_key, Group, to)?;

    if (&*from, &*to) == (&MemberGroup::Rest, &MemberGroup::Rest) {
        return Err(f.error("`rest` means all members that are not on the other side"));
    }
    Ok(())
}

impl MemberGroup {
    /// The name in a group that has nothing else.
    pub fn only_name(&self) -> Option<&str> {
        let MemberGroup::Of(members) = self else { return None };
        if let [MemberRef::Named(name)] = &members[..] { Some(name) } else { None }
    }
}

impl Action {
    /// The fault of a holder's links, if that is what this resolved action is. Only holders still have names in it.
    pub fn holder_link(&self) -> Option<HolderLink<'_>> {
        self.link_of(&|_| true)
    }

    pub(crate) fn link_of(&self, is_holder: &dyn Fn(&str) -> bool) -> Option<HolderLink<'_>> {
        let (from, to, both, fault) = match self {
            Action::Cut { from, to, both } => (from, to, *both, LinkFault::CUT),
            Action::Impair { from, to, both, fault } => (from, to, *both, *fault),
            _ => return None,
        };

        let link = |holder, members, is_sender: bool| HolderLink {
            holder,
            members,
            strikes_requests: both || is_sender,
            strikes_responses: both || !is_sender,
            fault,
        };
        match [from, to].map(|side| side.only_name().filter(|name| is_holder(name))) {
            [Some(holder), _] => Some(link(holder, to, true)),
            [None, Some(holder)] => Some(link(holder, from, false)),
            [None, None] => None,
        }
    }
}
