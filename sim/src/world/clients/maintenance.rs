//! Requests of operators that do not change the membership: downgrades, backups, and transfers of leadership.

use holdfast_core::Status;
use holdfast_core::internal::backup::HistoryRequest;
use holdfast_core::internal::state::DOWNGRADES_SINCE;
use holdfast_core::request::{DowngradeAction, Request, Response};

use super::Clients;
use crate::checks::cluster::Checks;
use crate::marks::Mark;
use crate::rng::Rng;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// State of the simulated operators.
#[derive(Debug)]
pub struct Maintenance {
    rng: Rng,
    /// The member whose backup is being read, and the next chunk.
    backup: Option<(usize, HistoryRequest)>,
}

impl Maintenance {
    pub fn new(seed: u64) -> Maintenance {
        Maintenance { rng: Rng::named(seed, "maintenance"), backup: None }
    }
}

impl Clients {
    /// Sometimes returns a request, and the member that receives it.
    pub fn next_maintenance_request(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        checks: &Checks,
        client: u32,
    ) -> Option<(usize, Request)> {
        if env.plan.settings.begins_with_etcd && self.maintenance.rng.chance(0.01) {
            return Some((self.choose_member(env, machines, checks, client), Request::HandOver));
        }
        if !env.plan.operators.maintains {
            return None;
        }
        // A downgrade takes seconds, so it is seldom canceled.
        let (action, version) = match self.maintenance.rng.weighted(&[870, 80, 20, 5, 8, 8, 4, 4, 1]) {
            0 => return None,
            1 => return self.next_chunk_request(env, machines, checks, client),
            2 => return Some((self.choose_member(env, machines, checks, client), Request::Backup)),
            3 => return Some((self.choose_member(env, machines, checks, client), Request::HandOver)),
            4 => (DowngradeAction::Enable, "3.6"),
            5 => (DowngradeAction::Validate, "3.6"),
            6 => (DowngradeAction::Validate, "3.5"),
            7 => (DowngradeAction::Enable, "3.4"),
            _ => (DowngradeAction::Cancel, ""),
        };
        let m = self.choose_member(env, machines, checks, client);
        let is_supported = machines[m].process.as_ref()?.node.state().version >= DOWNGRADES_SINCE;
        is_supported.then(|| (m, Request::Downgrade { action, version: version.to_owned() }))
    }

    /// Mostly the member that has made the backup receives the request. Any other one must return the same history.
    fn next_chunk_request(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        checks: &Checks,
        client: u32,
    ) -> Option<(usize, Request)> {
        let (m, request) = self.maintenance.backup?;
        let m = if self.maintenance.rng.chance(0.8) {
            m
        } else {
            self.choose_member(env, machines, checks, client)
        };
        Some((m, Request::BackupHistory(request)))
    }

    /// Learns where the backup continues.
    pub fn on_maintenance_response(
        &mut self,
        env: &mut Environment,
        m: usize,
        result: &Result<Response, Status>,
    ) {
        let reading = &mut self.maintenance.backup;
        match result {
            Ok(Response::Backup { backup, .. }) => *reading = Some((m, HistoryRequest::first(backup))),
            Ok(Response::BackupHistory(chunk)) => {
                env.marks
                    .hit_if(Mark::BackupContinued, reading.is_some_and(|(_, request)| request.from > (0, 0)));
                *reading = reading
                    .zip(chunk.next)
                    .map(|((m, request), from)| (m, HistoryRequest { from, ..request }));
            }
            _ => {}
        }
    }
}
