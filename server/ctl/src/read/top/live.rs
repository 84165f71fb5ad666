//! What the members report about this moment: their connections, the quotas of prefixes, and blocked clients.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{join, join_all};
use holdfast_api::proto::holdfast::v1::turns_client::TurnsClient;
use holdfast_api::proto::holdfast::v1::usage_client::UsageClient;
use holdfast_api::proto::holdfast::v1::{
    ClientBlock, ClientTurns, ClientUsage, DisconnectRequest, DisconnectResponse, GroupUsage, TurnsRequest,
    UsageRequest,
};
use holdfast_client::{ChannelError, Client};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::cluster::overview::{MemberView, Overview, is_unstarted};

/// Clients, blocks and reasons each have the name of their member.
#[derive(Debug, Default)]
pub(crate) struct Live {
    pub clients: Vec<(String, ClientUsage)>,
    /// For each member at which a client waits, the clients that wait or are served. The busiest one is the first.
    pub turns: Vec<(String, Vec<ClientTurns>)>,
    /// Each as the member with the least room sees it.
    pub groups: Vec<GroupUsage>,
    pub blocks: Vec<(String, ClientBlock)>,
    pub missing: Vec<(String, String)>,
}

/// A request, with the name and the answer of each member.
pub(crate) struct Disconnection {
    pub request: DisconnectRequest,
    pub members: Vec<(String, Result<DisconnectResponse, MemberCallError>)>,
}

/// Why a member has not answered a call.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberCallError {
    #[error("no response")]
    NoResponse,
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error("its server does not support this")]
    Unsupported,
    #[error("{}", .0.message())]
    Refused(Box<Status>),
}

impl Live {
    pub async fn read(
        client: &Client,
        overview: &Overview,
        prefix: &[u8],
        timeout: Duration,
        count_max: usize,
    ) -> Live {
        let read_usage =
            |channel| async move { UsageClient::new(channel).read(client.request(UsageRequest {})).await };
        let read_turns =
            |channel| async move { TurnsClient::new(channel).read(client.request(TurnsRequest {})).await };
        let (usages, turns) = join(
            ask_members(client, overview, timeout, read_usage),
            ask_members(client, overview, timeout, read_turns),
        )
        .await;

        // A failure of the call for the turns is also one of the other call, and is reported once.
        let mut live = Live::default();
        for (member, turns) in turns {
            let mut clients = turns.map(|turns| turns.clients).unwrap_or_default();
            clients.truncate(count_max);
            live.turns.extend((!clients.is_empty()).then_some((member, clients)));
        }
        for (member, usage) in usages {
            match usage {
                Ok(usage) => {
                    live.clients.extend(usage.clients.into_iter().map(|client| (member.clone(), client)));
                    live.blocks.extend(usage.blocks.into_iter().map(|block| (member.clone(), block)));
                    live.groups.extend(usage.groups);
                }
                Err(why) => live.missing.push((member, why.to_string())),
            }
        }

        live.clients.sort_by_key(|(_, client)| Reverse(client.weight()));
        live.clients.truncate(count_max);

        live.groups.retain(|group| group.prefix.starts_with(prefix) || prefix.starts_with(&group.prefix));
        live.groups.sort_by_key(percent);
        let fullest: BTreeMap<_, _> =
            live.groups.into_iter().map(|group| (group.prefix.clone(), group)).collect();
        live.groups = fullest.into_values().collect();
        live.groups.sort_by_key(|group| Reverse((percent(group), group.bytes)));
        live.groups.truncate(count_max);
        live
    }
}

/// `None`: it has no quota.
pub(crate) fn percent(group: &GroupUsage) -> Option<u64> {
    group.bytes.saturating_mul(100).checked_div(group.quota_bytes)
}

/// Makes a call on each member that has started. Returns its name with the response, or with the reason for none.
pub(crate) async fn ask_members<T, F: Future<Output = Result<Response<T>, Status>>>(
    client: &Client,
    overview: &Overview,
    timeout: Duration,
    call: impl Fn(Channel) -> F,
) -> Vec<(String, Result<T, MemberCallError>)> {
    let ask = async |view: &MemberView| {
        let endpoint = &view.reading.as_ref().map_err(|_| MemberCallError::NoResponse)?.endpoint;
        let channel = client.channel_to(endpoint).await?;
        call(channel).await.map(Response::into_inner).map_err(|status| match status.code() {
            Code::Unimplemented => MemberCallError::Unsupported,
            _ => MemberCallError::Refused(Box::new(status)),
        })
    };

    let started: Vec<&MemberView> =
        overview.members.iter().filter(|view| !is_unstarted(&view.member)).collect();
    let results =
        join_all(started.iter().map(|view| tokio::time::timeout(timeout, ask(view))).collect::<Vec<_>>())
            .await;
    let names = started.iter().map(|view| overview.name_of(view.member.id));
    names
        .zip(results.into_iter().map(|result| result.unwrap_or_else(|_| Err(MemberCallError::NoResponse))))
        .collect()
}
