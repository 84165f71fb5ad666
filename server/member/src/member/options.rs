//! The options of a member's node, from its flags and its files.

use std::sync::Arc;

use holdfast_core::Options;
use holdfast_core::boundary::PastSize;

use super::recovery::objection_time;
use crate::config::ServerConfig;
use crate::disk::Disk;
use crate::disk::ledger_writer::{read_consent, read_ledger};

/// The history that `--auto-free-space` keeps.
const RETENTION_NS: u64 = 60_000_000_000;

/// `past_size`: what the last run that served clients has recorded.
pub(super) fn node_options(config: &ServerConfig, disk: &impl Disk, past_size: Option<PastSize>) -> Options {
    let mut options = options_of_flags(config);
    options.ledger = read_ledger(disk);
    options.accepted_loss = read_consent(disk);
    options.past_size = past_size;
    options
}

fn options_of_flags(config: &ServerConfig) -> Options {
    let memory = &config.memory;
    Options {
        memory_limit_bytes: memory.limit_bytes(),
        response_budget_bytes: Some(memory.response_bytes()),
        event_budget_bytes: Some(memory.event_bytes()),
        free_space_retention_ns: memory.frees_space.then_some(RETENTION_NS),
        prefix_quotas: config.quotas.as_ref().map(|file| Arc::clone(&file.rules)),
        objection_wait_ns: objection_time(config).as_nanos() as u64,
        has_force_flag: config.cluster.force_new_cluster,
        keeps_revisions: config.cluster.keeps_revisions,
        ..Options::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FlagContext, StartAction, parse};

    #[test]
    fn defaults_of_the_core_are_those_of_a_member_that_other_machines_can_reach() {
        let flags = ["--listen-peer-urls=http://0.0.0.0:2380".to_owned()];
        let Ok(StartAction::Run(config)) = parse(&flags, &FlagContext::EMPTY) else { panic!("it is valid") };
        assert_eq!(options_of_flags(&config), Options::default());
    }
}
