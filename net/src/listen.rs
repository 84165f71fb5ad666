//! The ports for clients and members. This module has everything that the simulated transport does not need.

pub mod authority;
mod connection_limit;
mod cork;
mod counted_body;
mod delayed_end;
mod handshakes;
mod header_block;
mod http1;
mod http_router;
pub mod huffman;
mod large_response;
mod listener;
mod long_text;
mod peer;
mod services;
mod small_call;
mod socket;
mod stand_in;
mod status_text;
mod turns;

pub use connection_limit::ConnectionLimit;
pub use http_router::respond_plainly;
pub use http_router::{HttpRouter, PlainHttp, Response, is_grpc, whole_body};
pub(crate) use http_router::{clean_path, redirect};
pub(crate) use http1::discard_body;
pub use hyper::body::Incoming;
pub(crate) use large_response::{Previews, respond_in_chunks, respond_with_stream};
pub use listener::{Bound, Listener, keep_alive};
pub(crate) use long_text::{LongText, LongTexts, copy_text};
pub use peer::{PROTOCOL_HEADER, serve_peers, serve_waiting_host};
pub use services::{Call, CallLimits, GrpcServices, split_path, within};
pub use socket::{PortSecurity, SocketOptions, serve};
pub use stand_in::StandIn;
