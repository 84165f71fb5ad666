//! Members with small and unequal memory limits, and clients that take too much. The limits and budgets hold, and
//! modest clients are served. Source: docs/operate/memory.md.

use holdfast_core::boundary::UNREAD_NS;
use holdfast_core::internal::sizes::Sizes;
use holdfast_core::request::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use holdfast_core::{Request, Response, Status};

use super::calls::{NEVER, bytes, delete, list};
use super::cluster::{Cluster, HEARTBEAT_NS, REQUEST_NS};
use super::load::PREFIX;
use super::watchers::WatcherState;
use super::{Outcome, denials, floods, hoards, require};
use crate::plan::{MS, MemberPlan, SECOND};
use crate::rng::Rng;

/// The smallest limit of a world. With the sizes below, it stands for about 64 MiB.
pub const LIMIT_BYTES: u64 = 1 << 20;

/// The reserve covers the growth of one turn, so the work of a turn is scaled down too.
const WORK_MAX: u32 = 150;

/// The data is in so many pages of equal size.
pub const PAGE_COUNT: u64 = 10;

/// `--max-request-bytes`.
const REQUEST_BYTES_MAX: u64 = 12 << 10;

/// The floors of the core, scaled down with the limit.
pub fn scaled_sizes() -> Sizes {
    Sizes {
        floor_share_bytes: 32 << 10,
        floor_write_bytes: 1 << 10,
        floor_encoded_bytes: 8 << 10,
        floor_unsent_bytes: 16 << 10,
        floor_long_work: 20,
        floor_batch_bytes: 1 << 10,
        floor_client_bytes: 4 << 10,
        floor_tail_bytes: 8 << 10,
        floor_backlog_bytes: 128 << 10,
        batch_bytes_max: 16 << 10,
        record_bytes_max: 8 << 10,
        revision_events_max: 8,
        ..Sizes::default()
    }
}

/// Gives a member a limit, with the settings that the server derives from it.
pub fn limit_memory(member: &mut MemberPlan, limit_bytes: u64) {
    member.memory_limit_bytes = Some(limit_bytes);
    member.sizes = scaled_sizes();

    let limits = &mut member.limits;
    limits.append_bytes_max = 16 << 10;
    limits.checkpoint_piece_bytes_max = 16 << 10;
    limits.watch_credit_bytes = 32 << 10;
    limits.work_max = WORK_MAX;
    *limits = limits.clone().within_memory(limit_bytes);
}

fn configure(member: &mut MemberPlan, rng: &mut Rng) {
    let limit_bytes = rng.between(LIMIT_BYTES, 2 * LIMIT_BYTES);
    limit_memory(member, limit_bytes);

    // The default of `--client-memory-bytes` is far above a small limit.
    let client_bytes = *rng.pick(&[limit_bytes / 4, limit_bytes / 2, 16 * limit_bytes]);
    member.client_memory_bytes = Some(client_bytes / 2);
    member.limits.work_max = *rng.pick(&[30, WORK_MAX]);
    member.request_bytes_max = REQUEST_BYTES_MAX as usize;
}

/// The member whose clients take too much, and its data.
#[derive(Clone, Copy)]
pub struct Site {
    pub m: usize,
    page_key_count: u64,
    value_len: u64,
}

type Greed = fn(&mut Cluster, Site) -> Outcome;

const GREEDS: [(&str, Greed); 14] = [
    ("many lists on one connection", floods::list_on_one_connection),
    ("many writes on a few connections", floods::write_on_few_connections),
    ("writes on one connection without a break", floods::write_without_a_break),
    ("leaked streams beside those that renew leases", hoards::leak_streams_beside_renewals),
    ("large requests that arrive in parts", hoards::upload_in_parts),
    ("a reader that outlasts the requests behind it", outlast_requests),
    ("a watcher that reads slowly, and never has read everything", trickle_events),
    ("lists that are read at once", read_pages),
    ("lists that are never read", freeze_readers),
    ("slow readers beside a compaction", compact_beside_readers),
    ("watchers that stop reading", freeze_watchers),
    ("a client that leaks watchers", leak_watchers),
    ("a burst of large writes", flood_with_writes),
    ("a large deletion with watchers", delete_pages),
];

pub fn run(cluster: &mut Cluster) -> Outcome {
    let size = *cluster.rng.pick(&[1, 3]);
    cluster.found(size, configure)?;

    // Short values are copied into responses, and long ones are shared with the store.
    let value_len = *cluster.rng.pick(&[200, 400, 2000]);
    let data_bytes = cluster.rng.between(LIMIT_BYTES / 8, LIMIT_BYTES / 3);
    let page_key_count = data_bytes / PAGE_COUNT / (value_len + 200);
    let site = Site { m: cluster.other_than(&[]), page_key_count, value_len };
    (0..PAGE_COUNT).try_for_each(|page| write_page(cluster, site, page))?;

    cluster.begin_load(80 * MS, 10, 100)?;
    let modest_watcher = cluster.watch(site.m, PREFIX, MS);
    for _ in 0..2 {
        let (name, greed) = *cluster.rng.pick(&GREEDS);
        let since_ns = cluster.now_ns();
        cluster.log(|| format!("m{} has {name}", site.m));
        cluster.describe_members();

        greed(cluster, site)?;
        cluster.check_load(since_ns, &[], SECOND, &format!("a modest client is beside {name}"))?;
        cluster.pass(2 * HEARTBEAT_NS)?;
        cluster.compact(site.m)?;
    }

    let state = cluster.watchers[modest_watcher].state;
    require!(
        "watch",
        "memory-modest-watcher-stays",
        state == WatcherState::Open,
        "a modest watcher is {state:?}"
    );
    let election_count = cluster.election_count();
    require!("election", "memory-no-election", election_count == 1, "{election_count} leaders were elected");
    free_everything(cluster, site)?;
    copy_values(cluster)?;
    floods::write_while_disks_pause(cluster, site)?;
    floods::write_without_a_leader(cluster, site)?;
    denials::block_client(cluster, site.m)?;
    denials::hoard_leases(cluster)
}

/// The smallest limit, and the member that has it.
pub fn smallest_limit(cluster: &Cluster) -> (u64, usize) {
    let limit_of = |m: usize| Some((cluster.plan(m).memory_limit_bytes?, m));
    cluster.running().filter_map(limit_of).min().expect("all members run, and have a limit")
}

/// Small requests with `ignore_value` add several times the limit. The member may refuse them, but stays within it.
fn copy_values(cluster: &mut Cluster) -> Outcome {
    const VALUE_LEN: u64 = 10 << 10;
    let (_, m) = smallest_limit(cluster);

    let mut copies = Vec::new();
    for number in 0..cluster.rng.between(1, 8) {
        let key = format!("copied/{number}");
        cluster.put(m, &key, VALUE_LEN, "the store is nearly empty")?;
        copies.push(RequestOp::Put(PutRequest {
            key: bytes(&key),
            ignore_value: true,
            ..PutRequest::default()
        }));
    }

    let count = 3 * LIMIT_BYTES / VALUE_LEN / copies.len() as u64;
    let txn = Request::Txn(TxnRequest { success: copies, ..TxnRequest::default() });
    let sent: Vec<usize> = (0..count).map(|_| cluster.send(m, txn.clone())).collect();
    sent.into_iter().try_for_each(|number| cluster.await_reply(number).map(drop))?;

    cluster.succeed(m, Request::DeleteRange(delete("copied/")), "a deletion always fits")?;
    cluster.compact(m)
}

/// A compaction keeps the tombstones of its own revision, and the next one removes them.
fn free_everything(cluster: &mut Cluster, site: Site) -> Outcome {
    cluster.load.interval_ns = None;
    cluster.pass(cluster.prompt_ns())?;
    cluster.succeed(site.m, Request::DeleteRange(delete("page/")), "a deletion always fits")?;
    cluster.compact(site.m)?;
    cluster.put(site.m, "last", 10, "the store is nearly empty")?;
    cluster.compact(site.m)?;

    let node = cluster.node(site.m);
    let key_count = node.gauges().keys;
    let record_count = node.state().kv.history(0, 0).count() as u64;
    require!(
        "leftover",
        "memory-history-is-freed",
        record_count == key_count,
        "m{} keeps {record_count} revisions of {key_count} keys after a compaction",
        site.m
    );
    Ok(())
}

pub fn page(number: u64) -> String {
    format!("page/{number}/")
}

fn write_page(cluster: &mut Cluster, site: Site, number: u64) -> Outcome {
    let keys: Vec<String> = (0..site.page_key_count).map(|key| format!("{}{key}", page(number))).collect();
    for keys in keys.chunks((6000 / site.value_len) as usize) {
        let success = keys.iter().map(|key| RequestOp::Put(cluster.calls.put(key, site.value_len))).collect();
        let txn = Request::Txn(TxnRequest { success, ..TxnRequest::default() });
        cluster.succeed(site.m, txn, "the data is far below its share")?;
    }
    Ok(())
}

fn send_list(cluster: &mut Cluster, site: Site, prefix: &str, reading_ns: u64) -> usize {
    let number = cluster.send(site.m, Request::Range(list(prefix)));
    cluster.set_reading_ns(number, reading_ns);
    number
}

/// Lists wait for each other, but none that fits by itself is refused. Some of their clients leave meanwhile.
fn read_pages(cluster: &mut Cluster, site: Site) -> Outcome {
    const LIST_COUNT: u64 = 40;
    const READING_NS: u64 = 20 * MS;
    let lists: Vec<usize> = (0..LIST_COUNT)
        .map(|number| send_list(cluster, site, &page(number % PAGE_COUNT), READING_NS))
        .collect();

    cluster.pass_up_to(cluster.prompt_ns())?;
    lists.iter().step_by(5).for_each(|number| cluster.abandon(*number));

    let within_ns = cluster.prompt_ns() + LIST_COUNT * (READING_NS + 5 * MS);
    for number in
        lists.into_iter().filter(|number| !cluster.calls.list[*number].is_given_up).collect::<Vec<_>>()
    {
        cluster.expect_reply(number, Ok(()), within_ns, "each page fits, and is read at once")?;
    }
    cluster.pass(2 * READING_NS)?;

    // The whole data may not fit, but it does not wait.
    let whole = send_list(cluster, site, "page/", 0);
    let result = cluster.await_reply(whole)?;
    let call = &cluster.calls.list[whole];
    let is_right =
        matches!(result, Ok(_) | Err(Status::TooManyRequests)) && call.took_ns(cluster.now_ns()) <= SECOND;
    require!(
        "refusal",
        "memory-lone-list",
        is_right,
        "{}, but no other one is open",
        call.describe(cluster.now_ns())
    );
    Ok(())
}

/// "The others may wait two seconds for each full budget that those clients were about to receive."
fn freeze_readers(cluster: &mut Cluster, site: Site) -> Outcome {
    let frozen_count = cluster.rng.between(1, 3);
    let prefix = |cluster: &mut Cluster| if cluster.rng.chance(0.5) { "page/".to_owned() } else { page(0) };
    let mut frozen = Vec::new();
    for _ in 0..frozen_count {
        let prefix = prefix(cluster);
        frozen.push(send_list(cluster, site, &prefix, NEVER));
    }
    cluster.pass_up_to(SECOND)?;

    let within_ns = frozen_count * (UNREAD_NS + 2 * HEARTBEAT_NS) + SECOND;
    for number in 0..3 {
        let reader = send_list(cluster, site, &page(number), 5 * MS);
        cluster.expect_reply(reader, Ok(()), within_ns, "clients that do not read lose their responses")?;
    }

    for number in frozen {
        cluster.abandon(number);
        cluster.release_response(number);
    }
    Ok(())
}

/// A client that is still reading keeps its response. What waits behind it is refused when its time is over, but a
/// write is applied anyway, and says so.
fn outlast_requests(cluster: &mut Cluster, site: Site) -> Outcome {
    const READING_NS: u64 = REQUEST_NS + SECOND;
    let readers: Vec<usize> =
        (0..PAGE_COUNT).map(|number| send_list(cluster, site, &page(number), READING_NS)).collect();
    let whole = send_list(cluster, site, "page/", READING_NS);
    cluster.pass(cluster.prompt_ns())?;

    let deletion = DeleteRangeRequest { prev_kv: true, ..delete(&page(0)) };
    let deletion = cluster.send(site.m, Request::DeleteRange(deletion));
    for number in readers.iter().chain([&whole, &deletion]).copied() {
        let result = cluster.await_reply(number)?;
        let refusal = if number == deletion { Status::Canceled } else { Status::TooManyRequests };

        let call = &cluster.calls.list[number];
        let has_waited = call.took_ns(cluster.now_ns()) >= REQUEST_NS || number == whole;
        let is_right = result.is_ok() || (result == Err(refusal) && has_waited);
        require!("refusal", "memory-request-had-its-time", is_right, "{}", call.describe(cluster.now_ns()));
    }

    readers.into_iter().chain([whole]).for_each(|number| cluster.release_response(number));
    write_page(cluster, site, 0)
}

/// Its stream stays, although others wait for memory meanwhile.
fn trickle_events(cluster: &mut Cluster, site: Site) -> Outcome {
    let slow = cluster.watch(site.m, PREFIX, SECOND / 2);
    cluster.pass(UNREAD_NS + SECOND)?;
    delete_pages(cluster, site)?;

    cluster.close_watcher(slow);
    Ok(())
}

/// The values of a response stay in memory until it is sent. The compaction may wait for that, and no longer.
fn compact_beside_readers(cluster: &mut Cluster, site: Site) -> Outcome {
    let reading_ns = cluster.rng.between(SECOND / 2, 3 * SECOND);
    let prefixes = ["page/".to_owned(), page(0), page(1)];
    let readers = prefixes.map(|prefix| send_list(cluster, site, &prefix, reading_ns));
    cluster.pass(cluster.prompt_ns())?;

    for number in 0..PAGE_COUNT / 2 {
        write_page(cluster, site, number)?;
    }
    cluster.compact(site.m)?;
    readers.into_iter().try_for_each(|number| cluster.await_reply(number).map(drop))?;
    cluster.pass(reading_ns)
}

/// A watcher that reads gets all events, however many others have stopped.
fn freeze_watchers(cluster: &mut Cluster, site: Site) -> Outcome {
    let frozen: Vec<usize> =
        (0..cluster.rng.between(1, 12)).map(|_| cluster.watch(site.m, "page/", NEVER)).collect();
    let slow = cluster.watch(site.m, "page/", 50 * MS);
    let quick = cluster.watch(site.m, "page/", MS);

    for number in 0..PAGE_COUNT / 2 {
        write_page(cluster, site, number)?;
    }
    let event_count = (PAGE_COUNT / 2 * site.page_key_count) as usize;
    await_events(cluster, [quick, slow], event_count, frozen.len())?;

    frozen.into_iter().chain([quick, slow]).for_each(|number| cluster.close_watcher(number));
    Ok(())
}

/// Each stream that is not read may hold up the others once.
fn await_events(
    cluster: &mut Cluster,
    watchers: [usize; 2],
    event_count: usize,
    frozen_count: usize,
) -> Outcome {
    let within_ns = frozen_count as u64 * (UNREAD_NS + 2 * HEARTBEAT_NS) + REQUEST_NS;
    for number in watchers {
        let is_done = |cluster: &Cluster| {
            let watcher = &cluster.watchers[number];
            watcher.events.len() >= event_count || watcher.state != WatcherState::Open
        };
        cluster.pass_until(within_ns, is_done)?;

        let watcher = &cluster.watchers[number];
        require!(
            "watch",
            "memory-reader-gets-its-events",
            watcher.events.len() >= event_count,
            "watcher {number} reads, but is {:?} with {} of {event_count} events, beside {frozen_count} that do not",
            watcher.state,
            watcher.events.len()
        );
    }
    Ok(())
}

/// The leaking client gets much of what clients share, and is then refused. A new client is not.
fn leak_watchers(cluster: &mut Cluster, site: Site) -> Outcome {
    const BATCH_COUNT: u64 = 100;
    let leaker = cluster.watch(site.m, "unused/", MS);

    while cluster.watchers[leaker].refused_count == 0 && cluster.watchers[leaker].state == WatcherState::Open
    {
        (0..BATCH_COUNT).for_each(|_| cluster.leak_watcher(leaker));
        cluster.pass(HEARTBEAT_NS + 10 * MS)?;
    }

    let account = cluster.node(site.m).memory();
    let shared_bytes = cluster.node(site.m).shares(&account).expect("each member has a limit").client_bytes;
    require!(
        "refusal",
        "memory-watchers-get-their-share",
        account.watcher_bytes >= shared_bytes / 2,
        "m{} refuses a watcher when they take {} of {shared_bytes} bytes",
        site.m,
        account.watcher_bytes
    );

    let newcomer = cluster.watch(site.m, PREFIX, MS);
    cluster.pass(SECOND / 2)?;
    let state = cluster.watchers[newcomer].state;
    let is_open = state == WatcherState::Open;
    require!(
        "refusal",
        "memory-new-watcher-fits",
        is_open,
        "beside a leaking client, a new one is {state:?}"
    );

    cluster.close_watcher(leaker);
    cluster.close_watcher(newcomer);
    Ok(())
}

/// "Writes in flight: at most a sixteenth." The others are refused at once, and fit when those have been applied.
fn flood_with_writes(cluster: &mut Cluster, site: Site) -> Outcome {
    const VALUE_LEN: u64 = 8 << 10;
    let limit_bytes = cluster.plan(site.m).memory_limit_bytes.expect("each member has one");
    let interval_ns = cluster.load.interval_ns.take();
    cluster.pass(cluster.prompt_ns())?;

    // A request that is refused for another reason takes no memory from the next ones.
    let too_large = [(); 12].map(|()| Request::Put(cluster.calls.put("flood/large", REQUEST_BYTES_MAX)));
    for number in too_large.map(|put| cluster.send(site.m, put)) {
        cluster.expect_reply(
            number,
            Err(Status::RequestTooLarge),
            SECOND,
            "it exceeds the limit for requests",
        )?;
    }

    let mut accepted_bytes = 0;
    let puts: Vec<Request> =
        (0..40).map(|key| Request::Put(cluster.calls.put(&format!("flood/{key}"), VALUE_LEN))).collect();
    for number in puts.into_iter().map(|put| cluster.send(site.m, put)).collect::<Vec<_>>() {
        let result = cluster.await_reply(number)?;
        accepted_bytes += if result.is_ok() { VALUE_LEN } else { 0 };

        let is_right = matches!(result, Ok(_) | Err(Status::TooManyRequests));
        let what = cluster.calls.list[number].describe(cluster.now_ns());
        require!("refusal", "memory-flood-is-refused", is_right, "{what}; the data is far below its share");
    }
    require!(
        "memory",
        "memory-writes-in-flight",
        (VALUE_LEN..=limit_bytes / 16).contains(&accepted_bytes),
        "m{} accepts {accepted_bytes} bytes of writes at once, with a limit of {limit_bytes}",
        site.m
    );

    cluster.succeed(site.m, Request::DeleteRange(delete("flood/")), "a deletion always fits")?;
    for _ in 0..2 {
        let puts = [0, 1].map(|key| Request::Put(cluster.calls.put(&format!("flood/{key}"), VALUE_LEN)));
        for number in puts.map(|put| cluster.send(site.m, put)) {
            cluster.expect_reply(number, Ok(()), SECOND, "the earlier writes have ended")?;
        }
    }
    cluster.load.interval_ns = interval_ns;
    Ok(())
}

/// One revision has many events, and the response lists them all. It is applied even if that has no memory.
fn delete_pages(cluster: &mut Cluster, site: Site) -> Outcome {
    let frozen: Vec<usize> =
        (0..cluster.rng.below(3)).map(|_| cluster.watch(site.m, "page/", NEVER)).collect();
    let readers = [cluster.watch(site.m, &page(0), MS), cluster.watch(site.m, &page(1), 50 * MS)];
    let deletion = DeleteRangeRequest { prev_kv: cluster.rng.chance(0.5), ..delete("page/") };

    let result = cluster.call(site.m, Request::DeleteRange(deletion))?;
    let key_count = (PAGE_COUNT * site.page_key_count) as i64;
    let is_right = match &result {
        Ok(Response::DeleteRange(response)) => response.deleted == key_count,
        other => *other == Err(Status::Canceled),
    };
    let what = crate::describe::response(&result);
    require!(
        "write",
        "memory-deletion-is-applied",
        is_right,
        "the deletion of {key_count} keys returns {what}"
    );

    await_events(cluster, readers, site.page_key_count as usize, frozen.len())?;
    frozen.into_iter().chain(readers).for_each(|number| cluster.close_watcher(number));

    cluster.succeed(site.m, Request::Range(list("page/")), "there are no pages")?;
    cluster.pass(2 * HEARTBEAT_NS)?;
    cluster.compact(site.m)?;
    (0..PAGE_COUNT).try_for_each(|number| write_page(cluster, site, number))
}
