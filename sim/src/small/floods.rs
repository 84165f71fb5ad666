//! Clients of the world of memory that send much at once. They wait for themselves, and nobody else does.
//! Source: docs/reference/clients.md ("Turns").

use holdfast_core::{Request, Response};

use super::calls::{get, list};
use super::cluster::{Cluster, REQUEST_NS};
use super::memory::{PAGE_COUNT, Site, page};
use super::{Outcome, require};
use crate::plan::MS;

const MODEST_CLIENT: u16 = 1;
const FIRST_GREEDY_CLIENT: u16 = 2;

impl Cluster {
    fn send_as(&mut self, client: u16, m: usize, request: Request) -> usize {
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
            self.calls.list[modest].describe(self.now_ns),
            flood.len()
        );
        Ok(())
    }

    fn expect_served(&mut self, flood: &[usize]) -> Outcome {
        let expect =
            |number: &usize| self.expect_reply(*number, Ok(()), 2 * REQUEST_NS, "a flood only waits");
        flood.iter().map(expect).try_for_each(|reply: Outcome<Option<Response>>| reply.map(drop))
    }
}

/// One connection asks for each page several times. Its own get passes them, and so does the list of another client.
pub fn list_on_one_connection(cluster: &mut Cluster, site: Site) -> Outcome {
    const READING_NS: u64 = 30 * MS;
    let send_list = |cluster: &mut Cluster, client, number| {
        let number = cluster.send_as(client, site.m, Request::Range(list(&page(number % PAGE_COUNT))));
        cluster.calls.list[number].reading_ns = READING_NS;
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

/// Small or large writes arrive on a few connections. A put passes them: of another client at any member, or on the
/// same connection if they are large.
pub fn write_on_few_connections(cluster: &mut Cluster, site: Site) -> Outcome {
    let is_large = cluster.rng.chance(0.5);
    let (count, value_len) = if is_large { (30, 4000) } else { (120, 20) };
    let connection_count = cluster.rng.between(1, 3) as u16;
    let mut flood = Vec::new();
    for number in 0..count {
        let put = cluster.calls.put("flood/key", value_len);
        flood.push(cluster.send_as(
            FIRST_GREEDY_CLIENT + number % connection_count,
            site.m,
            Request::Put(put),
        ));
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
