//! Responses with keys and values: get, put, del, txn.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::base;
use pb::response_op::Response as Op;
use prost::Message as _;

use super::{Lines, Printable, Style, Unsupported, headed, header_fields, lease_field};
use crate::go::json::{self, Object};

pub fn simple_kv(out: &mut Lines, kv: &base::KeyValue) {
    let hex = out.style.hex;
    let shown = |bytes: &[u8]| if hex { escaped(bytes) } else { bytes.to_vec() };
    if !out.style.value_only {
        out.line(shown(&kv.key));
    }
    out.line(shown(&kv.value));
}

/// Formats bytes as `\x66\x6f`.
fn escaped(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>().into_bytes()
}

/// `prefix` precedes each name; it is `Prev` for previous values.
pub fn kv_fields(out: &mut Lines, prefix: &str, kv: &base::KeyValue) {
    out.quoted(&format!("{prefix}Key"), &kv.key);
    out.field(&format!("{prefix}CreateRevision"), kv.create_revision);
    out.field(&format!("{prefix}ModRevision"), kv.mod_revision);
    out.field(&format!("{prefix}Version"), kv.version);
    out.quoted(&format!("{prefix}Value"), &kv.value);
    lease_field(out, &format!("{prefix}Lease"), kv.lease.0);
}

pub fn kv_json(kv: &base::KeyValue) -> Object {
    Object::new()
        .bytes("key", &kv.key)
        .number("create_revision", kv.create_revision)
        .number("mod_revision", kv.mod_revision)
        .number("version", kv.version)
        .bytes("value", &kv.value)
        .number("lease", kv.lease.0)
}

fn range_json(response: &pb::RangeResponse) -> Object {
    headed(response.header.as_ref())
        .list("kvs", response.kvs.iter().map(|kv| kv_json(kv)))
        .flag("more", response.more)
        .number("count", response.count)
}

fn put_json(response: &pb::PutResponse) -> Object {
    headed(response.header.as_ref()).object("prev_kv", response.prev_kv.as_ref().map(|kv| kv_json(kv)))
}

fn delete_json(response: &pb::DeleteRangeResponse) -> Object {
    headed(response.header.as_ref())
        .number("deleted", response.deleted)
        .list("prev_kvs", response.prev_kvs.iter().map(|kv| kv_json(kv)))
}

fn txn_json(response: &pb::TxnResponse) -> Object {
    headed(response.header.as_ref())
        .flag("succeeded", response.succeeded)
        .list("responses", response.responses.iter().map(|op| Object::new().raw("Response", op_json(op))))
}

fn op_json(op: &pb::ResponseOp) -> Object {
    let object = Object::new();
    match &op.response {
        Some(Op::ResponseRange(response)) => object.raw("response_range", range_json(response)),
        Some(Op::ResponsePut(response)) => object.raw("response_put", put_json(response)),
        Some(Op::ResponseDeleteRange(response)) => object.raw("response_delete_range", delete_json(response)),
        Some(Op::ResponseTxn(response)) => object.raw("response_txn", txn_json(response)),
        None => object,
    }
}

impl Printable for pb::RangeResponse {
    fn simple(&self, out: &mut Lines) {
        for kv in &self.kvs {
            simple_kv(out, kv);
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        for kv in &self.kvs {
            kv_fields(out, "", kv);
        }
        out.field("More", self.more);
        out.field("Count", self.count);
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(range_json(self).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Printable for pb::PutResponse {
    fn simple(&self, out: &mut Lines) {
        out.line("OK");
        if let Some(kv) = &self.prev_kv {
            simple_kv(out, kv);
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        if let Some(kv) = &self.prev_kv {
            kv_fields(out, "Prev", kv);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(put_json(self).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Printable for pb::DeleteRangeResponse {
    fn simple(&self, out: &mut Lines) {
        out.line(self.deleted.to_string());
        for kv in &self.prev_kvs {
            simple_kv(out, kv);
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        out.field("Deleted", self.deleted);
        for kv in &self.prev_kvs {
            kv_fields(out, "Prev", kv);
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(delete_json(self).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}

impl Printable for pb::TxnResponse {
    fn simple(&self, out: &mut Lines) {
        out.line(if self.succeeded { "SUCCESS" } else { "FAILURE" });
        for op in &self.responses {
            out.line("");
            match &op.response {
                Some(Op::ResponseRange(response)) => response.simple(out),
                Some(Op::ResponsePut(response)) => response.simple(out),
                Some(Op::ResponseDeleteRange(response)) => response.simple(out),
                Some(Op::ResponseTxn(response)) => response.simple(out),
                None => out.line("unexpected response"),
            }
        }
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        header_fields(out, self.header.as_ref());
        out.field("Succeeded", self.succeeded);
        for op in &self.responses {
            match &op.response {
                Some(Op::ResponseRange(response)) => response.fields(out)?,
                Some(Op::ResponsePut(response)) => response.fields(out)?,
                Some(Op::ResponseDeleteRange(response)) => response.fields(out)?,
                Some(Op::ResponseTxn(response)) => response.fields(out)?,
                None => out.field("Unknown", json::string("no answer")),
            }
        }
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        Ok(txn_json(self).to_string())
    }

    fn protobuf(&self) -> Result<Vec<u8>, Unsupported> {
        Ok(self.encode_to_vec())
    }
}
