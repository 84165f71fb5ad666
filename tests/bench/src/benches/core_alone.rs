//! Measures the core of a single member in this process. Every write to its disk is reported as durable in the next
//! turn.

use holdfast_core::base::{Instant, WaiterId};
use holdfast_core::boundary::{Effect, Effects, Input, Limits};
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::request::{Credentials, PutRequest, Request};
use holdfast_core::storage::wal::Identity;
use holdfast_core::{Boot, Node, Options, Start};
use holdfast_member::config::{FlagContext, StartAction, parse};
use holdfast_member::member::boot::node_config;

use super::Figures;
use crate::load;

/// Number of puts that arrive in one turn.
const BATCH: usize = 64;

/// Puts `count` new keys.
pub fn puts(count: u32) -> Figures {
    let mut node = leader();
    let put = |index| PutRequest { key: load::key(index), value: load::value(index), ..Default::default() };
    let input =
        |index: u32| Input::client(WaiterId(index.into()), Credentials::None, Request::Put(put(index)));
    let mut puts = (0..count).map(input).collect::<Vec<_>>().into_iter();
    let mut inputs = Vec::new();
    let mut effects = Effects::default();
    let started = std::time::Instant::now();
    while puts.len() > 0 {
        inputs.extend(puts.by_ref().take(BATCH));
        run(&mut node, &mut inputs, &mut effects);
    }
    assert_eq!(node.gauges().keys, u64::from(count), "all puts are applied");
    vec![("puts/s", f64::from(count) / started.elapsed().as_secs_f64())]
}

/// A member with the default flags that has elected itself.
fn leader() -> Node {
    let Ok(StartAction::Run(flags)) = parse(&[], &FlagContext::EMPTY) else {
        panic!("the defaults are valid")
    };
    let members = vec![(flags.cluster.name.clone(), vec!["http://localhost:2380".to_owned()])];
    let bootstrap = Bootstrap { token: String::new(), members, name: flags.cluster.name.clone() };
    let member_id = bootstrap.member_id().expect("the member is in its own cluster");
    let config =
        node_config(&flags, Limits::default(), Identity { cluster_id: bootstrap.cluster_id(), member_id });
    let mut node =
        Node::open_with(config, &Options::minimal(), Boot::Fresh(Start::New(bootstrap)), 0, Instant(0))
            .expect("a valid start");
    while !node.gauges().is_leader {
        run(&mut node, &mut vec![Input::Tick], &mut Effects::default());
    }
    node
}

/// Steps the node until it has nothing more to do.
fn run(node: &mut Node, inputs: &mut Vec<Input>, effects: &mut Effects) {
    while !inputs.is_empty() || effects.wake_at.is_some() {
        node.step(Instant(0), inputs, effects);
        inputs.extend(effects.list.drain(..).filter_map(|effect| match effect {
            Effect::Append { through, .. } => Some(Input::Persisted { through }),
            _ => None,
        }));
    }
}
