//! Checks the time and the address that a member has recorded for each put that it acknowledges.

use std::collections::BTreeSet;

use holdfast_core::base::Revision;
use holdfast_core::internal::changes::stamp_of;
use holdfast_core::{Request, Response};

use crate::plan::MS;
use crate::world::environment::Environment;
use crate::world::machines::Machines;
use crate::world::{address_of, true_ms};

/// "A leader whose clock is up to five seconds behind repeats the last time until it has caught up" (past.md).
const REPEATED_MS_MAX: i64 = 5000;

/// The time must be one that some clock of the run has shown while the put was open.
pub fn check_stamp(env: &mut Environment, machines: &Machines, m: usize, op: usize, response: &Response) {
    let put = &env.history.ops[op];
    let (Request::Put(request), Response::Put(response)) = (&put.request, response) else { return };
    let Some(process) = &machines[m].process else { return };
    let revision = Revision(response.header.revision);
    let Ok(stamp) = stamp_of(process.node.state(), &request.key, revision) else { return };

    let errors_ms: BTreeSet<i64> = machines.iter().flat_map(|it| it.journal.errors_ms.clone()).collect();
    let are_clocks_right = errors_ms.is_empty();
    let right_ms = |at_ns: u64| true_ms(at_ns) - (env.plan.duration.lead_in_ns / MS).cast_signed();
    let sent_ms = right_ms(put.call.at_ns);
    let latest_ms = right_ms(env.clock.now_ns) + if are_clocks_right { 0 } else { REPEATED_MS_MAX };

    let has_right_time = stamp.unix_ms.map_or(!are_clocks_right, |unix_ms| {
        errors_ms.iter().chain(&[0]).any(|error_ms| (sent_ms..=latest_ms).contains(&(unix_ms - error_ms)))
    });
    let address = address_of(op as u64);
    if has_right_time && stamp.author.client.address.is_none_or(|recorded| recorded == address) {
        return;
    }

    let what = format!(
        "{m} has {stamp:?} for revision {revision}, which {address:?} has put at {sent_ms} to {latest_ms} ms; \
         clocks were ahead by {errors_ms:?} ms",
        m = env.plan.names.of(m)
    );
    env.fail("read", "stamp-of-put", what);
}
