//! Translates the keys `names`, `slow` and `holder`, which earlier releases have written into `[incident]`.

use holdfast_incident::go_client::renewal_interval_ms;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{FLAG, List, Number, TEXT, TIME};
use holdfast_scenarios::table::Read;
use holdfast_scenarios::{Action, Down, Holder, LinkFault, MemberGroup, MemberNames};

use super::{TIME_S_MAX, Timed, group_of};
use crate::plan::{MS, Plan, SECOND};

/// A holder renews its lease for the first time this long after its start, and has the response this much later.
const START_NS: i64 = 20_000_000;
const RESPONSE_NS: i64 = 100_000_000;

/// Sets the names of the plan, and returns the steps that the other keys stand for.
pub(super) fn read(f: &mut Fields<'_>, plan: &mut Plan) -> Read<Vec<Timed>> {
    let mut names: Vec<String> = Vec::new();
    f.field("names", List(TEXT), &mut names)?;
    // These names were only printed, so any list was valid.
    if let Some(names) = MemberNames::new(names.clone()).ok().filter(|_| !names.is_empty()) {
        plan.names = names;
    }

    let last_member = plan.members.len() as u64 - 1;
    let mut steps = Vec::new();
    f.each("slow", |f| slow_link(f, last_member, &mut steps))?;
    f.table("holder", |f| holder(f, last_member, &mut steps))?;
    Ok(steps)
}

fn time_ns(f: &mut Fields<'_>, key: &str) -> Read<i64> {
    let mut time_ns = 0;
    f.need(key, TIME, &mut time_ns)?;
    if time_ns > TIME_S_MAX * SECOND {
        return Err(f.error(format!("an incident may last for at most {TIME_S_MAX} seconds")));
    }
    Ok(time_ns.cast_signed())
}

fn member(f: &mut Fields<'_>, key: &str, last_member: u64) -> Read<MemberGroup> {
    let mut number = 0_usize;
    f.need(key, Number(0, last_member), &mut number)?;
    Ok(MemberGroup::one(number))
}

fn slow_link(f: &mut Fields<'_>, last_member: u64, steps: &mut Vec<Timed>) -> Read<()> {
    let from = member(f, "between", last_member)?;
    let to = member(f, "and", last_member)?;
    let at_ns = time_ns(f, "at")?;
    let lasts_ns = time_ns(f, "lasts")?;
    let round_trip_ns = time_ns(f, "round_trip")?;

    let name = Some(format!("slow link {}", steps.len() / 2 + 1));
    let fault = LinkFault::Delay(round_trip_ns.unsigned_abs() / 2);
    let mut delay = Timed::new(at_ns, Action::Impair { from, to, both: true, fault });
    delay.step.name.clone_from(&name);
    steps.push(delay);
    steps.push(Timed::new(at_ns + lasts_ns, Action::Heal(name)));
    Ok(())
}

fn holder(f: &mut Fields<'_>, last_member: u64, steps: &mut Vec<Timed>) -> Read<()> {
    let mut holder =
        Holder { name: "holder".to_owned(), to: member(f, "member", last_member)?, ..Holder::default() };
    f.need("ttl", Number(1, TIME_S_MAX), &mut holder.ttl_s)?;
    // The holder renews as often as etcd's client does.
    f.need("every", TIME, &mut 0)?;
    let renews_ns = time_ns(f, "renews_at")?;
    let mut stops = false;
    f.field("stops", FLAG, &mut stops)?;
    let resumes_ns = if f.has("resumes_at") { Some(time_ns(f, "resumes_at")?) } else { None };

    let members = group_of(&holder);
    let silent_ns = renews_ns + RESPONSE_NS;
    let fault = match resumes_ns {
        Some(resumes_ns) => {
            Action::Pause { members, lasts_ns: (resumes_ns - silent_ns).max(1).unsigned_abs() }
        }
        None => Action::Crash { members, power: false, down: Down::UntilStarted },
    };
    let interval_ns = renewal_interval_ms(holder.ttl_s.cast_signed()) * MS.cast_signed();
    steps.push(Timed::new(renews_ns % interval_ns - START_NS, Action::Holder(holder)));
    steps.extend(stops.then(|| Timed::new(silent_ns, fault)));
    Ok(())
}
