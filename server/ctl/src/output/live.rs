//! Connections, the quotas of prefixes, and blocked clients.

use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_api::proto::holdfast::v1::{ClientTurns, ClientUsage, DisconnectResponse, GroupUsage};
use holdfast_incident::words::printable;

use super::top::write_screen;
use super::{Lines, Printable, Style, Unsupported};
use crate::go::humanize;
use crate::go::json::{Object, bytes, list, string};
use crate::read::top::live::{Disconnection, Live, percent};
use crate::screen::{Columns, plain};

const GROUP_HEADER: &[&str] = &["GROUP", "SIZE", "HISTORY", "QUOTA", "USED"];
const CONNECTION_HEADER: &[&str] =
    &["CONNECTION", "MEMBER", "REQUESTS/S", "IN/S", "OUT/S", "STREAMS", "WATCHERS", "LEASES", "MEMORY"];
const TURNS_HEADER: &[&str] = &["TAKING TURNS", "MEMBER", "RUNNING", "WAITING", "WORK", "DELAYED"];

impl Live {
    pub(crate) fn tables(&self) -> impl Iterator<Item = Columns> {
        let groups = Columns {
            header: GROUP_HEADER,
            rows: self.groups.iter().map(group_row).collect(),
            text_count: 1,
        };
        let connections = Columns {
            header: CONNECTION_HEADER,
            rows: self.clients.iter().map(connection_row).collect(),
            text_count: 2,
        };
        let turns =
            Columns { header: TURNS_HEADER, rows: self.all_turns().map(turns_row).collect(), text_count: 2 };
        [groups, connections, turns].into_iter().filter(|table| !table.rows.is_empty())
    }

    fn all_turns(&self) -> impl Iterator<Item = (&str, &ClientTurns)> {
        self.turns.iter().flat_map(|(member, clients)| clients.iter().map(|client| (member.as_str(), client)))
    }

    /// `is_known`: whether the reader learns elsewhere that a member is missing.
    pub(crate) fn notes(&self, is_known: impl Fn(&str) -> bool) -> Vec<String> {
        let blocks = self.blocks.iter().map(|(member, block)| {
            format!(
                "{member} blocks {} for another {}.",
                printable(&block.client),
                seconds(block.remaining_seconds)
            )
        });
        let missing = self.missing.iter().filter(|(member, _)| !is_known(member));
        let causes = self.turns.iter().map(|(member, clients)| {
            let busiest = &clients[0];
            let name = name_of(&busiest.address, &busiest.user, busiest.connections);
            format!("Requests wait at {member}, where {name} causes {} % of the work.", busiest.work_percent)
        });
        causes
            .chain(blocks)
            .chain(
                missing
                    .map(|(member, why)| format!("Connections of {member} are missing: {}.", printable(why))),
            )
            .collect()
    }

    pub(super) fn add_json(&self, object: Object) -> Object {
        let blocks = self.blocks.iter().map(|(member, block)| {
            of_member(member)
                .raw("client", string(&block.client))
                .raw("remaining_seconds", block.remaining_seconds)
        });
        let missing = self.missing.iter().map(|(member, why)| of_member(member).raw("reason", string(why)));
        object
            .raw("groups", list(self.groups.iter().map(group_json)))
            .raw("connections", list(self.clients.iter().map(connection_json)))
            .raw("connections_missing", list(missing))
            .raw("blocks", list(blocks))
            .raw("turns", list(self.all_turns().map(turns_json)))
    }
}

impl Printable for Live {
    fn simple(&self, out: &mut Lines) {
        write_screen(self.tables(), &self.notes(|_| false), out);
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(self.add_json(Object::new()).to_string())
    }
}

fn group_row(group: &GroupUsage) -> Vec<String> {
    let mode = if group.is_enforced { "" } else { " (warn)" };
    let (quota, used) = match percent(group) {
        Some(percent) => (humanize::bytes(group.quota_bytes) + mode, format!("{percent}%")),
        None => ("none".to_owned(), "-".to_owned()),
    };
    vec![
        plain(&group.prefix),
        humanize::bytes(group.bytes),
        humanize::bytes(group.history_bytes),
        quota,
        used,
    ]
}

fn name_of(address: &str, user: &str, connection_count: u64) -> String {
    let user = if user.is_empty() { String::new() } else { format!(" ({user})") };
    let count = match connection_count {
        0 => ", closed".to_owned(),
        1 => String::new(),
        count => format!(", {count} alike"),
    };
    plain(format!("{address}{user}{count}").as_bytes())
}

fn turns_row((member, client): (&str, &ClientTurns)) -> Vec<String> {
    vec![
        name_of(&client.address, &client.user, client.connections),
        member.to_owned(),
        client.running.to_string(),
        client.waiting.to_string(),
        format!("{}%", client.work_percent),
        format!("{}%", client.delayed_percent),
    ]
}

fn connection_row((member, client): &(String, ClientUsage)) -> Vec<String> {
    vec![
        name_of(&client.address, &client.user, client.connections),
        member.clone(),
        client.requests_per_second.to_string(),
        humanize::bytes(client.received_bytes_per_second),
        humanize::bytes(client.sent_bytes_per_second),
        client.streams.to_string(),
        client.watchers.to_string(),
        client.leases.to_string(),
        humanize::bytes(client.memory_bytes),
    ]
}

fn group_json(group: &GroupUsage) -> Object {
    Object::new()
        .raw("prefix", bytes(&group.prefix))
        .raw("bytes", group.bytes)
        .raw("history_bytes", group.history_bytes)
        .raw("quota_bytes", group.quota_bytes)
        .raw("is_enforced", group.is_enforced)
}

fn connection_json((member, client): &(String, ClientUsage)) -> Object {
    of_member(member)
        .raw("address", string(&client.address))
        .raw("user", string(&client.user))
        .raw("count", client.connections)
        .raw("requests_per_second", client.requests_per_second)
        .raw("received_bytes_per_second", client.received_bytes_per_second)
        .raw("sent_bytes_per_second", client.sent_bytes_per_second)
        .raw("streams", client.streams)
        .raw("watchers", client.watchers)
        .raw("leases", client.leases)
        .raw("memory_bytes", client.memory_bytes)
}

fn turns_json((member, client): (&str, &ClientTurns)) -> Object {
    of_member(member)
        .raw("address", string(&client.address))
        .raw("user", string(&client.user))
        .raw("count", client.connections)
        .raw("running", client.running)
        .raw("waiting", client.waiting)
        .raw("work_percent", client.work_percent)
        .raw("delayed_percent", client.delayed_percent)
}

fn of_member(name: &str) -> Object {
    Object::new().raw("member", string(name))
}

fn seconds(count: u64) -> String {
    duration::format(Duration::from_secs(count))
}

impl Disconnection {
    fn effect(&self, response: &DisconnectResponse) -> String {
        let closed = match response.closed_connections {
            1 => "closed 1 connection".to_owned(),
            count => format!("closed {count} connections"),
        };
        match self.request.block_seconds {
            _ if self.request.unblock && response.was_blocked => "ended the block".to_owned(),
            _ if self.request.unblock => "had no such block".to_owned(),
            0 => closed,
            count => format!("{closed}, and blocks the client for {}", seconds(count)),
        }
    }
}

impl Printable for Disconnection {
    fn simple(&self, out: &mut Lines) {
        for (member, result) in &self.members {
            match result {
                Ok(response) => out.line(format!("{member}: {}", self.effect(response))),
                Err(why) => out.line(format!("{member}: failed: {}", printable(&why.to_string()))),
            }
        }

        let includes_caller = self.members.iter().flat_map(|(_, result)| result).any(|it| it.includes_caller);
        if includes_caller && self.request.block_seconds > 0 {
            out.line("This blocks your own requests too, except for `top --watch` and `client unblock`.");
        }
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let members = self.members.iter().map(|(member, result)| match result {
            Ok(response) => of_member(member)
                .raw("closed_connections", response.closed_connections)
                .raw("was_blocked", response.was_blocked),
            Err(why) => of_member(member).raw("error", string(&why.to_string())),
        });
        Ok(list(members).to_string())
    }
}
