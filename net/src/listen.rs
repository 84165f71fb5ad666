//! The ports for clients and members. This module has everything that the simulated transport does not need.

#[cfg(not(madsim))]
mod authority;
#[cfg(not(madsim))]
mod connection_limit;
#[cfg(not(madsim))]
mod cork;
#[cfg(not(madsim))]
mod delayed_end;
#[cfg(not(madsim))]
mod header_block;
#[cfg(not(madsim))]
mod http1;
#[cfg(not(madsim))]
mod http_router;
#[cfg(not(madsim))]
mod huffman;
#[cfg(not(madsim))]
mod large_response;
#[cfg(not(madsim))]
mod listener;
#[cfg(not(madsim))]
mod long_text;
#[cfg(not(madsim))]
mod peer;
#[cfg(not(madsim))]
mod services;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod small_call;
#[cfg(not(madsim))]
mod socket;

#[cfg(not(madsim))]
pub use connection_limit::ConnectionLimit;
#[cfg(not(madsim))]
#[doc(hidden)]
pub use http_router::respond_plainly;
#[cfg(not(madsim))]
pub use http_router::{HttpRouter, PlainHttp, Response, is_grpc, whole_body};
#[cfg(not(madsim))]
pub(crate) use http_router::{clean_path, redirect};
#[cfg(not(madsim))]
pub(crate) use http1::discard_body;
#[cfg(not(madsim))]
pub use hyper::body::Incoming;
#[cfg(not(madsim))]
pub(crate) use large_response::{Previews, respond_in_chunks, respond_with_stream};
#[cfg(not(madsim))]
pub use listener::{Bound, Listener, keep_alive};
#[cfg(not(madsim))]
pub(crate) use long_text::{LongText, LongTexts, copy_text};
#[cfg(not(madsim))]
pub use peer::{PROTOCOL_HEADER, serve_peers, serve_waiting_host};
#[cfg(not(madsim))]
pub use services::{Call, CallLimits, GrpcServices, split_path, within};
#[cfg(madsim)]
pub use simulated::{PACE, listen_madsim, listen_peers_madsim, serve_waiting_host};
#[cfg(not(madsim))]
pub use socket::{Options, Security, serve};

#[cfg(not(madsim))]
#[doc(hidden)]
pub use crate::{
    from_etcd::is_etcd as is_real_etcd, listen::ConnectionLimit as Room, listen::HttpRouter as Edge,
};
