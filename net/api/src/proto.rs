//! Generated messages, clients and servers, one module for each protobuf package.

#![allow(clippy::all, clippy::too_many_lines, unused_qualifications, reason = "generated")]

/// The encoded `FileDescriptorSet` of all packages.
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

    pub mod v1 {
        tonic::include_proto!("holdfast.v1");

        impl ClientUsage {
            /// Ranks clients. It adds their memory and the bytes of ten seconds, with a kibibyte for a request or a
            /// lease.
            pub fn weight(&self) -> u128 {
                let traffic =
                    u128::from(self.received_bytes_per_second) + u128::from(self.sent_bytes_per_second);
                let items = 10 * u128::from(self.requests_per_second) + u128::from(self.leases);
                u128::from(self.memory_bytes) + 10 * traffic + 1024 * items
            }
        }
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
