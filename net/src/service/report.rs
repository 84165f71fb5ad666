//! Reports the state of the member, for `holdfastctl cluster`.

use holdfast_api::proto::holdfast::v1::{self as pb, member_fault, wait_verdict};
use holdfast_core::request::Concern;
use tonic::{Request, Response, Status};

use super::maintenance::{read_status, status_response};
use crate::core_handle::CoreHandle;
use crate::host_facts::HostFacts;

/// Implements the gRPC service `holdfast.v1.Reports`.
pub(crate) enum ReportsService {
    Member(CoreHandle),
    /// The host runs no member.
    Vacant(pb::Vacancy),
}

#[tonic::async_trait]
impl pb::reports_server::Reports for ReportsService {
    async fn get(&self, request: Request<pb::ReportRequest>) -> Result<Response<pb::MemberReport>, Status> {
        let core_handle = match self {
            ReportsService::Member(core_handle) => core_handle,
            ReportsService::Vacant(vacancy) => {
                return Ok(Response::new(pb::MemberReport {
                    vacancy: (*vacancy).into(),
                    ..Default::default()
                }));
            }
        };

        let status = read_status(core_handle, &request).await?;
        let is_starting = core_handle.is_starting();
        let HostFacts { memory_shortage, quotas, equality, slow_flushes, expiries } =
            core_handle.host_facts().clone();
        Ok(Response::new(pb::MemberReport {
            vacancy: pb::Vacancy::None.into(),
            status: Some(status_response(core_handle, &status, is_starting)),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            state_version: status.state_version,
            verdict: status.errors.iter().find_map(verdict),
            is_starting,
            faults: status.errors.iter().filter_map(fault).collect(),
            memory_shortage,
            certificates: expiries.list(),
            slow_flush_ms: slow_flushes.mean().map_or(0, |mean| mean.as_millis() as u64),
            quotas,
            etcd_equality: equality.map(Into::into),
        }))
    }
}

fn verdict(concern: &Concern) -> Option<pb::WaitVerdict> {
    let Concern::Waits { reason, next_step, is_in_doubt } = concern else { return None };
    let kind = if *is_in_doubt { wait_verdict::Kind::Doubt } else { wait_verdict::Kind::Others };
    Some(pb::WaitVerdict { kind: kind.into(), reason: reason.clone(), next_step: next_step.clone() })
}

fn fault(concern: &Concern) -> Option<pb::MemberFault> {
    let kind = match concern {
        Concern::NoLeader | Concern::Waits { .. } | Concern::Alarm(..) => return None,
        Concern::DiskStalled | Concern::DiffersFromEtcd(_) | Concern::DisputedData => {
            member_fault::Kind::Other
        }
        Concern::RefusesMember(_) => member_fault::Kind::RefusedMember,
        Concern::DamagedLog(_) => member_fault::Kind::DamagedLog,
    };
    Some(pb::MemberFault { kind: kind.into(), text: concern.to_string() })
}
