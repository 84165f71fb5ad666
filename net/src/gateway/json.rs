//! Converts messages of the API to and from JSON with their descriptors. Fields have the names of the `.proto` files.
//!
//! Source: etcd 3.7.4 server/embed/serve.go (registerGateway: UseProtoNames, EmitUnpopulated off, DiscardUnknown).

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::{BufMut, Bytes, BytesMut};
use prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions, ServiceDescriptor,
};
use serde::de::DeserializeSeed;
use tokio::sync::Semaphore;
use tonic::Status;

use super::read;
use super::routes::ROUTES;
use super::write::PART_BYTES;

/// The messages and services of the API. A process with many members decodes them only once.
static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(holdfast_api::proto::DESCRIPTORS).expect("the build has written valid descriptors")
});

/// A method that the gateway can call.
#[derive(Clone, Debug)]
pub struct Method {
    /// `/package.Service/Method`.
    pub path: String,
    pub(super) input: MessageDescriptor,
    pub(super) output: MessageDescriptor,
    pub is_client_streaming: bool,
    pub is_server_streaming: bool,
}

/// The methods of the gateway by their routes.
pub fn methods() -> HashMap<&'static str, Method> {
    let find = |service: &str, method: &str| {
        let service = DESCRIPTORS.get_service_by_name(service).expect("every service of the routes exists");
        service.methods().find(|known| known.name() == method).expect("every method of the routes exists")
    };
    ROUTES.iter().map(|(path, service, method)| (*path, Method::new(&find(service, method)))).collect()
}

/// All methods of all services, including those without a route.
pub fn all_methods() -> Vec<Method> {
    let of_service =
        |service: ServiceDescriptor| service.methods().map(|method| Method::new(&method)).collect::<Vec<_>>();
    DESCRIPTORS.services().flat_map(of_service).collect()
}

impl Method {
    fn new(method: &MethodDescriptor) -> Method {
        Method {
            path: format!("/{}/{}", method.parent_service().full_name(), method.name()),
            input: method.input(),
            output: method.output(),
            is_client_streaming: method.is_client_streaming(),
            is_server_streaming: method.is_server_streaming(),
        }
    }

    /// Converts a request to a gRPC frame. An empty body is a request without fields. As in etcd, unknown fields and
    /// anything after the first JSON value are ignored.
    /// Errors: `InvalidArgument`, with the position in the JSON text.
    pub fn request_frame(&self, json: &[u8]) -> Result<Bytes, Status> {
        if json.iter().all(u8::is_ascii_whitespace) {
            return Ok(frame(&[]));
        }
        let mut from = serde_json::Deserializer::from_slice(json);
        let message = read::Message(&self.input).deserialize(&mut from);
        let message = message
            .map_err(|error| Status::invalid_argument(format!("{}: {error}", self.input.full_name())))?;
        Ok(frame(&message))
    }

    /// Converts a response message to JSON.
    pub fn response_json(&self, reply: Bytes) -> Result<Vec<u8>, Status> {
        to_json(&self.output, reply).map_err(Status::from)
    }

    /// Like `request_frame`, but converts a long text on another thread, so that other clients need not wait.
    pub(super) async fn read_request(&self, json: Bytes) -> Result<Bytes, Status> {
        /// A long request takes several times its size in memory while it is converted.
        static ONE_AT_A_TIME: Semaphore = Semaphore::const_new(1);
        if json.len() < PART_BYTES {
            return self.request_frame(&json);
        }
        let permit = ONE_AT_A_TIME.acquire().await;
        let method = self.clone();
        let conversion = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            method.request_frame(&json)
        });
        conversion.await.map_err(|error| Status::internal(error.to_string()))?
    }
}

/// Why a response cannot be converted to JSON.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResponseError {
    #[error("{name}: {1}", name = .0.full_name())]
    Decode(MessageDescriptor, prost::DecodeError),
    #[error("{name}: {1}", name = .0.full_name())]
    Serialize(MessageDescriptor, serde_json::Error),
    #[error(transparent)]
    FieldHead(#[from] prost::DecodeError),
    #[error("the response has an unknown field")]
    UnknownField,
    #[error("a field is too long")]
    FieldTooLong,
    #[error("no response has a field of type {0:?}")]
    WireType(prost::encoding::WireType),
}

impl From<ResponseError> for Status {
    fn from(error: ResponseError) -> Status {
        Status::internal(error.to_string())
    }
}

/// Converts an encoded message to JSON. Errors: it is no such message.
pub(super) fn to_json(descriptor: &MessageDescriptor, encoded: Bytes) -> Result<Vec<u8>, ResponseError> {
    let mut json = Vec::with_capacity(encoded.len() * 2);
    let message = DynamicMessage::decode(descriptor.clone(), encoded)
        .map_err(|error| ResponseError::Decode(descriptor.clone(), error))?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut json), &options)
        .map_err(|error| ResponseError::Serialize(descriptor.clone(), error))?;
    Ok(json)
}

/// Encodes a gRPC frame.
/// Shape: a flag byte, a big-endian length of four bytes, the message.
fn frame(message: &[u8]) -> Bytes {
    let length = message.len();
    let mut bytes = BytesMut::with_capacity(5 + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).expect("the length of a body is limited"));
    bytes.put_slice(message);
    bytes.freeze()
}

/// Returns the length of the first JSON value in `bytes`, or `None` if it is not complete yet.
/// Errors: the bytes cannot become a JSON value.
pub fn first_value_bytes(bytes: &[u8]) -> Result<Option<usize>, Status> {
    let mut values = serde_json::Deserializer::from_slice(bytes).into_iter::<serde::de::IgnoredAny>();
    match values.next() {
        None => Ok(None),
        Some(Ok(_)) => Ok(Some(values.byte_offset())),
        Some(Err(error)) if error.is_eof() => Ok(None),
        Some(Err(error)) => Err(Status::invalid_argument(error.to_string())),
    }
}

/// The body of an error response.
/// Source: google.rpc.Status in JSON, grpc-gateway v2 runtime/errors.go (DefaultHTTPErrorHandler).
pub fn error_json(status: &Status) -> serde_json::Value {
    match status.message() {
        "" => serde_json::json!({ "code": status.code() as i32 }),
        message => serde_json::json!({ "code": status.code() as i32, "message": message }),
    }
}

#[cfg(test)]
mod tests;
