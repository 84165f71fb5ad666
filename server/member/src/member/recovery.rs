//! The introductions of a member, and the time that it waits for objections.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_core::introduction::Objection;
use holdfast_core::{Input, Node};
use holdfast_net::peer::{Greeting, Introductions, Meeting};

use crate::config::{ServerConfig, Url};

/// The time within which a running member connects to one that has started, on the same machine and on another one. It
/// tries a closed port ten times a second, and a machine that it cannot reach twice.
const LOCAL_CONNECTION_TIME: Duration = Duration::from_millis(300);
const REMOTE_CONNECTION_TIME: Duration = Duration::from_secs(1);

/// A member advertises it unless a flag names another, wherever it listens.
const DEFAULT_PEER_PORT: u16 = 2380;

/// How long a member that knows no other voter waits for objections to its start.
pub fn objection_time(config: &ServerConfig) -> Duration {
    let listened = &config.listen.peer_urls;
    let advertised = &config.cluster.initial_advertise_peer_urls;

    // No other member can know the port that the system chooses.
    if listened.iter().all(|url| url.port == 0 && !url.scheme.is_socket_file()) {
        return Duration::ZERO;
    }

    let is_proxy =
        |url: &Url| url.port != DEFAULT_PEER_PORT && listened.iter().all(|own| own.port != url.port);
    if listened.iter().chain(advertised).all(is_local) && !advertised.iter().any(is_proxy) {
        LOCAL_CONNECTION_TIME
    } else {
        REMOTE_CONNECTION_TIME
    }
}

fn is_local(url: &Url) -> bool {
    url.scheme.is_socket_file()
        || url.host == "localhost"
        || url.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Renews the introductions that the probes of connections carry.
pub(super) fn publish_introductions(node: &Node, introductions: &Introductions) {
    let others = node.acquaintances().into_iter();
    introductions.publish(others.map(|id| (id, node.repeated_introduction(id).encode())).collect());
}

/// Responds to the introduction with which a connection begins. Returns what the node has to learn from it.
pub(super) fn meet(
    node: &Node,
    Meeting { member, introduction, is_misdirected, reply }: Meeting,
) -> Option<Input> {
    if is_misdirected && let Some(other) = introduction {
        return Some(Input::MistakenForAnother(Box::new(other)));
    }

    let is_listed_as_removed = node.state().members.is_removed(member);
    let is_removed =
        is_listed_as_removed && introduction.as_ref().is_some_and(|other| node.confirms_removal(other));
    let objection = introduction.as_ref().and_then(|other| {
        let is_stranger = is_listed_as_removed && !is_removed;
        node.judge(other).err().or(is_stranger.then_some(Objection::Diverged))
    });
    let own = node.introduction(member).encode();

    // The connection may have ended.
    reply.send(Greeting { introduction: own, objection, is_removed }).ok();
    introduction.map(|other| Input::Introduced(Box::new(other)))
}
