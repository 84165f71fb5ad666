//! `etcdserverpb.Cluster` of the proxy. `MemberList` returns the proxies instead of the members, so that clients
//! continue to connect through them. All other calls are passed on to the cluster.
//!
//! Source: etcd 3.7.4 server/proxy/grpcproxy (`cluster.go`, `register.go`), client/v3/naming/endpoints.

use std::time::Duration;

use bytes::Bytes;
use holdfast_api::dial::host_name;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_end;
use holdfast_client::lease::Session;
use holdfast_client::{CallError, Client};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};
use tracing::{info, warn};

use super::caller::{respond, split_request, status};
use super::namespace::Namespace;

/// Pause between two attempts to register.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct ProxyClusterService {
    pub client: Client,
    pub namespace: Namespace,
    /// `--advertise-client-url`; if empty, `MemberList` returns the real members.
    pub advertised: String,
    /// `--resolver-prefix`; if empty, this proxy does not register itself.
    pub prefix: String,
}

impl ProxyClusterService {
    /// Registers this proxy under a key with a lease, and renews the registration for as long as the proxy runs. The
    /// clients of all proxies with the same prefix find it there.
    pub async fn stay_registered(self, ttl_s: i64) {
        loop {
            match self.register(ttl_s).await {
                Ok(mut session) => {
                    info!(addr = self.advertised, "lease-ttl" = ttl_s, "registered session with lease");
                    session.ended().await;
                    warn!("session expired; possible network partition or server restart");
                }
                Err(error) => warn!(%error, "failed to create a session"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn register(&self, ttl_s: i64) -> Result<Session, CallError> {
        let session = Session::new(&self.client, ttl_s).await?;
        let metadata = json!({ "name": host_name() }).to_string();
        let value = json!({ "Op": 0, "Addr": self.advertised, "Metadata": metadata }).to_string();
        let mut key: Bytes = format!("{}/{}", self.prefix, self.advertised).into();
        self.namespace.add_prefix_to_key(&mut key)?;
        let put = pb::PutRequest { key, value: value.into(), lease: session.lease, ..Default::default() };
        self.client.put(put).await?;
        Ok(session)
    }

    /// Reads the list of registered proxies.
    async fn registered_proxies(&self) -> Result<Vec<pb::Member>, CallError> {
        if self.prefix.is_empty() {
            return Ok(Vec::new());
        }
        let prefix = format!("{}/", self.prefix);
        let (mut key, mut range_end) =
            (Bytes::from(prefix.clone()), Bytes::from(prefix_end(prefix.as_bytes())));
        self.namespace.add_prefix(&mut key, &mut range_end)?;
        let range = pb::RangeRequest { key, range_end, serializable: true, ..Default::default() };
        let found = self.client.range(range).await?;
        Ok(found.kvs.iter().filter_map(|kv| parse_member(&kv.value)).collect())
    }
}

/// Parses the registration of a proxy; `None` if the value has another format.
fn parse_member(value: &[u8]) -> Option<pb::Member> {
    let registration: Value = serde_json::from_slice(value).ok()?;
    let metadata: Value = serde_json::from_str(registration["Metadata"].as_str()?).ok()?;
    let name = metadata["name"].as_str()?;
    let address = registration["Addr"].as_str()?;
    Some(member(name.to_owned(), address.to_owned()))
}

fn member(name: String, address: String) -> pb::Member {
    pb::Member { name, client_ur_ls: vec![address], ..Default::default() }
}

#[tonic::async_trait]
impl pb::cluster_server::Cluster for ProxyClusterService {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        if self.advertised.is_empty() {
            let (_, client, message) = split_request(&self.client, request);
            return respond(client.member_list(message).await);
        }
        let mut members = self.registered_proxies().await.map_err(status)?;
        if members.is_empty() {
            members.push(member(host_name(), self.advertised.clone()));
        }
        Ok(Response::new(pb::MemberListResponse { header: None, members }))
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let (_, client, message) = split_request(&self.client, request);
        respond(client.member_add(message).await)
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let (_, client, message) = split_request(&self.client, request);
        respond(client.member_remove(message).await)
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let (_, client, message) = split_request(&self.client, request);
        respond(client.member_update(message).await)
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let (_, client, message) = split_request(&self.client, request);
        respond(client.member_promote(message).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_of_etcds_proxy_is_parsed() {
        let value = br#"{"Op":0,"Addr":"10.0.0.1:23790","Metadata":"{\"name\":\"box\"}"}"#;
        assert_eq!(parse_member(value), Some(member("box".into(), "10.0.0.1:23790".into())));
        assert_eq!(parse_member(b"something else"), None);
    }
}
