//! Converts a long message to JSON in parts, while it arrives.
//!
//! A list of all keys would otherwise take many times its size in memory, and block the other clients of the thread.
//! The message is split into its fields, and long nested messages into theirs. Each field is converted like a message
//! of its own.

use bytes::{Buf, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

use super::json::{ResponseError, to_json};

/// A message of this length is converted in parts, of about this length.
pub const PART_BYTES: usize = 64 << 10;

/// The most bytes of a field before its contents: a key, and a number or a length.
const FIELD_HEAD_BYTES_MAX: usize = 5 + 10;

/// A message that is being converted. The elements of a list must follow each other, as our encoders write them.
pub struct JsonWriter {
    /// The message, and those in it that have begun; the innermost last.
    open: Vec<OpenMessage>,
    json: Vec<u8>,
}

struct OpenMessage {
    descriptor: MessageDescriptor,
    /// Bytes of the fields that have not begun.
    remaining_bytes: usize,
    last_field: Option<FieldDescriptor>,
}

impl JsonWriter {
    /// Begins a message of `length` bytes.
    pub fn new(descriptor: MessageDescriptor, length: usize) -> JsonWriter {
        let mut writer = JsonWriter { open: Vec::new(), json: Vec::new() };
        writer.begin_message(descriptor, length);
        writer
    }

    pub fn is_complete(&self) -> bool {
        self.open.is_empty()
    }

    /// Takes the next fields from `bytes`. Returns the next part of the JSON; `None` if that needs more bytes.
    /// Errors: the bytes are no such message.
    pub fn write(&mut self, bytes: &mut BytesMut) -> Result<Option<Vec<u8>>, Status> {
        while self.json.len() < PART_BYTES
            && let Some(message) = self.open.last()
        {
            if message.remaining_bytes == 0 {
                self.end_list();
                self.open.pop();
                self.json.push(b'}');
            } else if !self.write_field(bytes)? {
                return Ok(None);
            }
        }
        Ok(Some(std::mem::take(&mut self.json)))
    }

    /// Converts the next field, or begins it if it is a long message. Returns false if it has not arrived.
    fn write_field(&mut self, bytes: &mut BytesMut) -> Result<bool, ResponseError> {
        let message = self.open.last_mut().expect("a message is open");
        let Some(head) = bytes.get(..FIELD_HEAD_BYTES_MAX.min(message.remaining_bytes)) else {
            return Ok(false);
        };
        let (number, head_bytes, content_bytes) = read_head(head)?;
        let field = message.descriptor.get_field(number).ok_or(ResponseError::UnknownField)?;
        let field_bytes = head_bytes.saturating_add(content_bytes);
        let remaining_bytes =
            message.remaining_bytes.checked_sub(field_bytes).ok_or(ResponseError::FieldTooLong)?;
        if let Kind::Message(nested) = field.kind()
            && content_bytes >= PART_BYTES
        {
            message.remaining_bytes = remaining_bytes;
            bytes.advance(head_bytes);
            self.begin_field(field);
            self.begin_message(nested, content_bytes);
            return Ok(true);
        }
        if bytes.len() < field_bytes {
            return Ok(false);
        }
        message.remaining_bytes = remaining_bytes;
        let json = to_json(&message.descriptor, bytes.split_to(field_bytes).freeze())?;
        // The JSON is `{"name":value}` or `{"name":[value]}`, or `{}` for a default value.
        let brackets = usize::from(field.is_list());
        if let Some(value) = json.get(field.name().len() + 4 + brackets..json.len() - 1 - brackets) {
            self.begin_field(field);
            self.json.extend_from_slice(value);
        }
        Ok(true)
    }

    fn begin_message(&mut self, descriptor: MessageDescriptor, length: usize) {
        self.open.push(OpenMessage { descriptor, remaining_bytes: length, last_field: None });
        self.json.push(b'{');
    }

    /// Writes what comes before a value: the name of its field, unless it continues a list.
    fn begin_field(&mut self, field: FieldDescriptor) {
        let last_field = self.open.last().and_then(|message| message.last_field.as_ref());
        if field.is_list() && last_field == Some(&field) {
            return self.json.push(b',');
        }
        if last_field.is_some() {
            self.end_list();
            self.json.push(b',');
        }
        let bracket = if field.is_list() { "[" } else { "" };
        self.json.extend_from_slice(format!("\"{}\":{bracket}", field.name()).as_bytes());
        self.open.last_mut().expect("a message is open").last_field = Some(field);
    }

    /// Closes the last field of the innermost message if it is a list.
    fn end_list(&mut self) {
        if self
            .open
            .last()
            .and_then(|message| message.last_field.as_ref())
            .is_some_and(FieldDescriptor::is_list)
        {
            self.json.push(b']');
        }
    }
}

/// Returns the length of the JSON of a message, without keeping either. `chunks`: the `length` bytes of the message.
/// Errors: the bytes are no such message.
pub async fn json_bytes(
    descriptor: MessageDescriptor,
    length: usize,
    mut chunks: impl Iterator<Item: AsRef<[u8]>>,
) -> Result<usize, Status> {
    let mut writer = JsonWriter::new(descriptor, length);
    let mut bytes = BytesMut::new();
    let mut json_bytes = 0;
    while !writer.is_complete() {
        if let Some(part) = writer.write(&mut bytes)? {
            json_bytes += part.len();
            // The other clients of the thread must not wait for the whole message.
            tokio::task::yield_now().await;
        } else {
            let chunk = chunks.next().ok_or_else(|| Status::internal("the response is incomplete"))?;
            bytes.extend_from_slice(chunk.as_ref());
        }
    }
    Ok(json_bytes)
}

/// Returns the number of the field at the start of `head`, the length of its head, and that of the contents after it.
fn read_head(head: &[u8]) -> Result<(u32, usize, usize), ResponseError> {
    let mut rest = head;
    let (number, wire_type) = decode_key(&mut rest)?;
    let value = decode_varint(&mut rest)?;
    let content_bytes = match wire_type {
        WireType::Varint => 0,
        WireType::LengthDelimited => usize::try_from(value).unwrap_or(usize::MAX),
        other => return Err(ResponseError::WireType(other)),
    };
    Ok((number, head.len() - rest.len(), content_bytes))
}

#[cfg(test)]
mod tests {
    use holdfast_api::proto::etcdserverpb::response_op::Response as Op;
    use holdfast_api::proto::etcdserverpb::{RangeResponse, ResponseHeader, ResponseOp, TxnResponse};
    use holdfast_api::wire::KeyValue;
    use holdfast_core::base;
    use prost::Message;

    use super::*;
    use crate::gateway::json::methods;

    fn range(value_lengths: &[usize]) -> ResponseOp {
        let kv = |bytes: &usize| {
            let key = b"k"[..].into();
            let value = vec![b'v'; *bytes].into();
            KeyValue(base::KeyValue {
                key,
                value,
                create_revision: 2,
                mod_revision: 3,
                version: 1,
                lease: base::LeaseId(0),
            })
        };
        let range =
            RangeResponse { header: None, kvs: value_lengths.iter().map(kv).collect(), more: true, count: 9 };
        ResponseOp { response: Some(Op::ResponseRange(range)) }
    }

    fn txn(responses: Vec<ResponseOp>) -> TxnResponse {
        TxnResponse { header: Some(ResponseHeader::default()), succeeded: true, responses }
    }

    #[test]
    fn parts_are_short_and_together_equal_the_json_of_the_whole() {
        let nested = txn(vec![range(&[1_000; 300]), ResponseOp::default()]);
        let nested = ResponseOp { response: Some(Op::ResponseTxn(nested)) };
        let message = txn(vec![range(&[]), nested, range(&[0, PART_BYTES, 7]), range(&[1])]).encode_to_vec();
        let descriptor = methods()["/v3/kv/txn"].output.clone();
        let expected = to_json(&descriptor, message.clone().into()).expect("the message is valid");
        for chunk_bytes in [1, 999, message.len()] {
            let mut writer = JsonWriter::new(descriptor.clone(), message.len());
            let mut chunks = message.chunks(chunk_bytes);
            let mut bytes = BytesMut::new();
            let mut json = Vec::new();
            while !writer.is_complete() {
                match writer.write(&mut bytes).expect("the message is valid") {
                    Some(part) => {
                        assert!(part.len() < 3 * PART_BYTES, "{} bytes", part.len());
                        json.extend(part);
                    }
                    None => bytes.extend_from_slice(chunks.next().expect("the message is incomplete")),
                }
            }
            assert!(json == expected && bytes.is_empty(), "chunks of {chunk_bytes} bytes");
        }
    }
}
