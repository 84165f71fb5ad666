//! Leases. Their JSON contains the fields of the header directly.

use holdfast_api::proto::etcdserverpb as pb;
use prost::Message as _;

use super::{Lines, Printable, Style, Unsupported, headed, header_fields, header_json, hex16, lease_field};
use crate::go::json::{self, Object};

/// The only protobuf output of etcdctl for leases: its own type contains no message except for the header.
fn header_bytes(header: Option<pb::ResponseHeader>) -> Vec<u8> {
    header.unwrap_or_default().encode_to_vec()
}

fn flat(header: Option<&pb::ResponseHeader>) -> Object {
    header.map_or_else(Object::new, header_json)
}

impl Printable for pb::LeaseGrantResponse {
    fn simple(&self, out: &mut Lines) {
        out.line(format!("lease {} granted with TTL({}s)", hex16(self.id), self.ttl));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        lease_field(out, "ID", self.id);
        out.field("TTL", self.ttl);
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let object = flat(self.header.as_ref()).raw("ID", self.id).raw("TTL", self.ttl);
        Ok(object.raw("Error", json::string(&self.error)).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(header_bytes(self.header))
    }
}

/// The response to a revocation, with the lease id, which it does not repeat.
pub struct RevokedLease {
    pub id: i64,
    pub response: pb::LeaseRevokeResponse,
}

impl Printable for RevokedLease {
    fn simple(&self, out: &mut Lines) {
        out.line(format!("lease {} revoked", hex16(self.id)));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.response.header.as_ref());
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(headed(self.response.header.as_ref()).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Err(Unsupported::Message("*clientv3.LeaseRevokeResponse"))
    }
}

pub struct Renewed(pub pb::LeaseKeepAliveResponse);

impl Printable for Renewed {
    fn simple(&self, out: &mut Lines) {
        out.line(format!("lease {} keepalived with TTL({})", hex16(self.0.id), self.0.ttl));
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.0.header.as_ref());
        lease_field(out, "ID", self.0.id);
        out.field("TTL", self.0.ttl);
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(flat(self.0.header.as_ref()).raw("ID", self.0.id).raw("TTL", self.0.ttl).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(header_bytes(self.0.header))
    }
}

/// The response, and whether its keys are printed.
impl Printable for (pb::LeaseTimeToLiveResponse, bool) {
    fn simple(&self, out: &mut Lines) {
        let (response, with_keys) = self;
        let id = hex16(response.id);
        if response.granted_ttl == 0 && response.ttl == -1 {
            out.line(format!("lease {id} already expired"));
            return;
        }
        out.raw(format!(
            "lease {id} granted with TTL({}s), remaining({}s)",
            response.granted_ttl, response.ttl
        ));
        if *with_keys {
            out.raw(", attached keys([");
            out.raw(response.keys.join(&b' '));
            out.raw("])");
        }
        out.line("");
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        let (response, _) = self;
        header_fields(out, response.header.as_ref());
        lease_field(out, "ID", response.id);
        out.field("TTL", response.ttl);
        out.field("GrantedTTL", response.granted_ttl);
        for key in &response.keys {
            out.quoted("Key", key);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let (response, _) = self;
        let keys = if response.keys.is_empty() {
            "null".to_owned()
        } else {
            json::list(response.keys.iter().map(|key| json::bytes(key)))
        };
        let object = flat(response.header.as_ref()).raw("id", response.id).raw("ttl", response.ttl);
        Ok(object.raw("granted-ttl", response.granted_ttl).raw("keys", keys).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(header_bytes(self.0.header))
    }
}

impl Printable for pb::LeaseLeasesResponse {
    fn simple(&self, out: &mut Lines) {
        out.line(format!("found {} leases", self.leases.len()));
        for lease in &self.leases {
            out.line(hex16(lease.id));
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        for lease in &self.leases {
            lease_field(out, "ID", lease.id);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let leases = json::list(self.leases.iter().map(|lease| Object::new().raw("id", lease.id)));
        Ok(flat(self.header.as_ref()).raw("leases", leases).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(header_bytes(self.header))
    }
}
