//! The messages and services of etcd's gRPC API, generated from the files in `proto`.

#![allow(
    missing_docs,
    clippy::all,
    clippy::pedantic,
    clippy::unwrap_used,
    unused_qualifications,
    unreachable_pub,
    reason = "generated"
)]

pub use etcdserverpb::*;

/// The KV, Watch, Lease, Cluster, Maintenance and Auth APIs.
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// Implements a redacted `Debug` for messages that contain a password or a token.
macro_rules! hide {
    ($($message:ident)*) => {
        $(impl std::fmt::Debug for $message {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(concat!(stringify!($message), " (hidden)"))
            }
        })*
    };
}
hide!(AuthenticateRequest AuthenticateResponse AuthUserAddRequest AuthUserChangePasswordRequest);

/// The Lock API.
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The Election API.
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// The standard gRPC health API.
pub mod health {
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}
