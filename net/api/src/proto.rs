//! Generated messages, clients and servers, one module for each protobuf package.

#![allow(clippy::all, clippy::too_many_lines, unused_qualifications, reason = "generated")]

/// The encoded `FileDescriptorSet` of all packages.
#[doc(hidden)]
pub static DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

pub mod authpb {
    tonic::include_proto!("authpb");
}

pub mod etcdserverpb {
    tonic::include_proto!("etcdserverpb");

    pub use crate::wire::WatchResponse;
}

pub mod healthpb {
    tonic::include_proto!("grpc.health.v1");
}

pub mod holdfast {
    tonic::include_proto!("holdfast");

    #[doc(hidden)]
    pub use {MembersRequest as MembersQuestion, MembersResponse as MembersAnswer, PeerFrame as Parcel};

    pub mod v1 {
        tonic::include_proto!("holdfast.v1");
    }
}

pub mod mvccpb {
    tonic::include_proto!("mvccpb");

    pub use crate::wire::KeyValue;
}

pub mod v3electionpb {
    tonic::include_proto!("v3electionpb");
}

pub mod v3lockpb {
    tonic::include_proto!("v3lockpb");
}
