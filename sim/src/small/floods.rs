//! Clients of the world of memory that send much at once. They wait for themselves, and nobody else does.
//! Source: docs/reference/clients.md ("Turns").

use holdfast_core::{Request, Response};

use super::calls::{delete, get, list};
use super::cluster::{Cluster, HEARTBEAT_NS, REQUEST_NS};
use super::memory::{PAGE_COUNT, Site, page};
use super::{Outcome, require};
use crate::plan::{MS, SECOND};
use crate::world::stalls::Writes;

pub const MODEST_CLIENT: u16 = 1;
pub const FIRST_GREEDY_CLIENT: u16 = 2;

impl Cluster {
    pub(super) fn send_as(&mut self, client: u16, m: usize, request: Request) -> usize {
        self.calls.client = Some(client);
        let number = self.send(m, request);
        self.calls.client = None;
        number
    }

    /// Waits for a call of a modest client, and then for a flood that was sent before it. All of them succeed.
    fn expect_to_pass(&mut self, modest: usize, flood: &[usize]) -> Outcome {
        self.expect_reply(modest, Ok(()), REQUEST_NS, "its client is modest")?;

        let waiting_count = flood.iter().filter(|number| self.calls.list[**number].is_open()).count();
        require!(
            "timeout",
            "floods-modest-call-passes",
            waiting_count >= flood.len() / 3,
            "{}, when only {waiting_count} of the {} calls of a flood are left",
            self.calls.list[modest].describe(self.now_ns()),
            flood.len()
        );
        Ok(())
    }

    fn expect_served(&mut self, flood: &[usize]) -> Outcome {
        let expect =
            |number: &usize| self.expect_reply(*number, Ok(()), 2 * REQUEST_NS, "a flood only waits");
        flood.iter().map(expect).try_for_each(|reply: Outcome<Option<Response>>| reply.map(drop))
    }

    /// Sends more puts than a leader's log can take at once: large ones on one connection, or small ones on many.
    fn overfill_log(&mut self, members: &[usize]) -> Vec<usize> {
        let large_len = if members.len() > 1 { 4 << 10 } else { 10 << 10 };
        let (connection_count, put_count, value_len) = *self.rng.pick(&[(1, 10, large_len), (80, 80, 1000)]);

        let mut flood = Vec::new();
        for m in members {
            for number in 0..put_count {
                let put = self.calls.put("flood/key", value_len);
                let client = FIRST_GREEDY_CLIENT + number % connection_count;
                flood.push(self.send_as(client, *m, Request::Put(put)));
            }
        }
        flood
    }

    /// Sends a small and a large put.
    fn send_modest_puts(&mut self, m: usize) -> [usize; 2] {
        [20, 3000].map(|value_len| {
            let put = self.calls.put("flood/modest", value_len);
            self.send_as(MODEST_CLIENT, m, Request::Put(put))
        })
    }

    fn expect_modest_served(&mut self, modest: &[usize]) -> Outcome {
        let expect = |number: &usize| self.expect_reply(*number, Ok(()), REQUEST_NS, "its client is modest");
        modest.iter().map(expect).try_for_each(|reply: Outcome<Option<Response>>| reply.map(drop))
    }
}

/// One connection asks for each page several times. Its own get passes them, and so does the list of another client.
pub fn list_on_one_connection(cluster: &mut Cluster, site: Site) -> Outcome {
    const READING_NS: u64 = 30 * MS;
    let send_list = |cluster: &mut Cluster, client, number| {
        let number = cluster.send_as(client, site.m, Request::Range(list(&page(number % PAGE_COUNT))));
        cluster.set_reading_ns(number, READING_NS);
        number
    };
    let flood: Vec<usize> =
        (0..6 * PAGE_COUNT).map(|number| send_list(cluster, FIRST_GREEDY_CLIENT, number)).collect();

    let own = cluster.send_as(FIRST_GREEDY_CLIENT, site.m, Request::Range(get("absent")));
    let other = send_list(cluster, MODEST_CLIENT, 0);
    cluster.expect_reply(own, Ok(()), cluster.prompt_ns(), "it is small")?;
    cluster.expect_reply(
        other,
        Ok(()),
        cluster.prompt_ns() + 4 * READING_NS,
        "its client has no other list",
    )?;

    cluster.expect_served(&flood)?;
    cluster.pass(READING_NS)
}

/// Small or large writes arrive on a few connections, as puts or in transactions. A put passes them: of another client
/// at any member, or on the same connection if they are large.
pub fn write_on_few_connections(cluster: &mut Cluster, site: Site) -> Outcome {
    let is_large = cluster.rng.chance(0.5);
    let (count, value_len) = if is_large { (30, 4000) } else { (120, 20) };
    let connection_count = cluster.rng.between(1, 3) as u16;
    let mut flood = Vec::new();
    for number in 0..count {
        let put = cluster.calls.put("flood/key", value_len);
        let write = cluster.in_any_form(put);
        flood.push(cluster.send_as(FIRST_GREEDY_CLIENT + number % connection_count, site.m, write));
    }

    let shares_connection = is_large && cluster.rng.chance(0.5);
    let (client, m) = if shares_connection {
        (FIRST_GREEDY_CLIENT, site.m)
    } else {
        (MODEST_CLIENT, cluster.other_than(&[]))
    };
    let put = cluster.calls.put("flood/modest", 20);
    let modest = cluster.send_as(client, m, Request::Put(put));

    cluster.expect_to_pass(modest, &flood)?;
    cluster.expect_served(&flood)
}

/// One connection always has writes waiting, for longer than any one of them may. None is refused.
pub fn write_without_a_break(cluster: &mut Cluster, site: Site) -> Outcome {
    const OPEN_COUNT: usize = 100;
    const SLOW_NS: u64 = 40 * MS;

    let flush_times: Vec<u64> = cluster.running().map(|m| cluster.set_flush_ns(m, SLOW_NS)).collect();

    // The deletion of a key that does not exist passes the log, and takes no space.
    let send =
        |it: &mut Cluster| it.send_as(FIRST_GREEDY_CLIENT, site.m, Request::DeleteRange(delete("absent")));
    let mut flood: Vec<usize> = (0..OPEN_COUNT).map(|_| send(cluster)).collect();
    let end_ns = cluster.now_ns() + REQUEST_NS + SECOND;
    while cluster.now_ns() < end_ns {
        cluster.expect_served(&[flood.remove(0)])?;
        flood.push(send(cluster));
    }

    for (m, flush_ns) in flush_times.into_iter().enumerate() {
        cluster.set_flush_ns(m, flush_ns);
    }
    cluster.expect_served(&flood)
}

/// All disks pause, but not for long enough to cause an election. Meanwhile more writes arrive than the log can take,
/// at one member or at each. They wait, and leave room for the puts of a modest client.
pub fn write_while_disks_pause(cluster: &mut Cluster, site: Site) -> Outcome {
    const PAUSE_NS: u64 = 700 * MS;

    cluster.running().for_each(|m| cluster.world.stall_disk(m, Writes::Log));

    let is_everywhere = cluster.rng.chance(0.5);
    let members = if is_everywhere { cluster.running().collect() } else { vec![site.m] };
    let flood = cluster.overfill_log(&members);
    cluster.pass(PAUSE_NS)?;

    let modest = cluster.send_modest_puts(site.m);
    cluster.pass(MS)?;
    cluster.running().for_each(|m| cluster.world.release_disk(m));

    cluster.expect_modest_served(&modest)?;
    cluster.expect_served(&flood)
}

/// The other members restart, and meanwhile more writes arrive than the log can take. The next leader refuses none.
pub fn write_without_a_leader(cluster: &mut Cluster, site: Site) -> Outcome {
    const DOWN_NS: u64 = 700 * MS;

    // A leader would keep its office for so short a time.
    if cluster.leader() == Some(site.m) {
        return Ok(());
    }

    let others: Vec<usize> = cluster.running().filter(|m| *m != site.m).collect();
    others.iter().for_each(|m| cluster.kill(*m));
    cluster.pass(HEARTBEAT_NS)?;

    let flood = cluster.overfill_log(&[site.m]);
    cluster.pass(DOWN_NS)?;

    let modest = cluster.send_modest_puts(site.m);
    others.iter().try_for_each(|m| cluster.start(*m))?;

    cluster.expect_modest_served(&modest)?;
    cluster.expect_served(&flood)
}
