//! The plan with which a small world begins: the settings of the server, and nothing that happens by itself.

use holdfast_core::Options;
use holdfast_core::storage::wal::LayoutConfig;

use super::{MS, MemberPlan, Plan, Profile, SECOND};
use crate::disk::DiskFaults;
use crate::rng::Rng;

/// Five voters, a copy of each, and two newcomers.
const MACHINES_MAX: usize = 12;

/// Small files, so that a run fills several.
const LAYOUT: LayoutConfig =
    LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 2 };

impl Plan {
    /// No message takes longer than `one_way_ns`.
    pub fn of_small_world(seed: u64, founder_count: usize, one_way_ns: u64) -> Plan {
        let mut plan = Plan::draw_for_scenario(seed, Profile::NoFaults, founder_count);
        plan.use_server_settings();
        plan.has_added_faults = true;
        plan.digest_turns = 2000;

        plan.clients.count = 0;
        plan.streams.count = 0;
        plan.streams.eager_progress = 0.0;
        plan.clients.returns_at_deadline = 0.0;

        let network = &mut plan.network;
        network.has_connections = true;
        network.base_ns = (one_way_ns / 2, one_way_ns * 4 / 5);
        network.tail = 0.01;
        network.reports_loss = 0.0;
        network.passes_bytes = Rng::named(seed, "bytes").chance(0.2);

        let server = Options::default();
        plan.settings.objection_wait_ns = server.objection_wait_ns;
        plan.settings.auth_token_ttl_ns = 300 * SECOND;

        let member = MemberPlan {
            turn_ns: MS / 20,
            layout: LAYOUT,
            client_memory_bytes: server.response_budget_bytes,
            reads_checkpoints: true,
            ..MemberPlan::plain(DiskFaults::default())
        };
        plan.members.fill(member.clone());
        plan.membership.joining = vec![member; MACHINES_MAX - founder_count];
        plan
    }
}
