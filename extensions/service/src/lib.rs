//! Turns a state machine of quorate into a server program:
//!
//! ```no_run
//! # #[cfg(feature = "program")]
//! fn run<S: quorate_service::Servable + Default>() -> std::process::ExitCode {
//!     quorate_service::Service::in_memory("counter", S::default)
//!         .engine::<quorate::engine_by_feature!()>()
//!         .run()
//! }
//! ```
//!
//! The program runs a member with TLS, a status page, a JSON gateway and an archive, from flags,
//! environment variables or a TOML file. It also runs a cluster for development, calls the service,
//! and has the operator's commands.
//!
//! Start at `Service`. A program with its own `main` starts at `MemberSetup`. The pages "A
//! service's program" and "Embedding a node" in quorate's manual describe both.
//!
//! | feature | adds |
//! |---|---|
//! | `program`, on by default | `Service`; includes `gateway` |
//! | `gateway` | the JSON gateway |
//! | `partitions` | `Service` on partitions and on transactional tables; includes `program` |
//! | `tonic` | the module `grpc`, for a service's own server; includes `program` |
//! | `tls`, on by default | TLS for all ports and commands; without it, the flags for TLS are refused |
//! | `raft`, on by default; `multi-paxos`; `paxos` | that engine; at least one is needed |
//!
//! The feature `tls` compiles aws-lc. To leave it out, depend on the crate with `default-features =
//! false` and `features = ["program", "raft"]`.
//!
//! # Retries
//!
//! A retry at the gateway or with `call` must have the same JSON value. Its whitespace, the order
//! of its fields, its escapes and the notation of its numbers may differ. The order of an array
//! counts, and an omitted field differs from `null`. With `call --idempotency-key`, the key of a
//! command depends on its place in the input, and the first command has the key itself.
//!
//! On partitions, a command whose keys are in several partitions gets the error `keys_apart`, and
//! has no effect. A retry whose first response is no longer kept gets `outcome_unknown`, and is not
//! applied again.
//!
//! # Streams
//!
//! A client may close its sending side after its request, and still gets the response. So the
//! gateway notices a closed connection only when it writes: let a stream of your own route send a
//! heartbeat.

// Each feature must compile alone.
#![cfg(feature = "__engine")]

#[cfg(feature = "program")]
mod commands;
mod configs;
mod credentials;
mod engine;
#[cfg(feature = "gateway")]
mod finite;
#[cfg(feature = "gateway")]
pub mod gateway;
#[cfg(feature = "tonic")]
pub mod grpc;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "gateway")]
mod json_text;
mod member;
#[cfg(feature = "program")]
mod members;
#[cfg(feature = "partitions")]
mod partitioned;
#[cfg(feature = "gateway")]
mod read_level;
mod servable;
#[cfg(feature = "program")]
mod service;
pub mod settings;
mod shape;
mod state;
#[cfg(feature = "program")]
mod state_source;
mod supervisor;

#[cfg(feature = "gateway")]
pub use axum;
pub use clap;
pub use quorate_program::Explanation;
pub use quorate_program::signals::Termination;

#[cfg(feature = "program")]
pub use crate::commands::ClientFlags;
pub use crate::configs::Configs;
pub use crate::credentials::{ClientSecretOptions, CredentialOptions, Credentials, Reloader};
pub use crate::engine::Engine;
#[cfg(feature = "program")]
pub use crate::gateway::own_listener::{Authorization, Authorizer, Connection, OwnListener};
#[cfg(feature = "program")]
pub use crate::member::jobs::Stopping;
pub use crate::member::{
    BoundMember, CommonOptions, DiscoveryOptions, ExposureOptions, Member, MemberOptions,
    MemberSetup, PageOptions, Peer, Placement,
};
pub use crate::servable::Servable;
#[cfg(feature = "program")]
pub use crate::service::{Context, NoFlags, ServerPorts, Service, ServiceError};
pub use crate::state::State;

/// The pages of the manual about this crate, whose code blocks are doctests.
#[cfg(all(doctest, feature = "program"))]
mod manual {
    #[cfg(feature = "tonic")]
    #[doc = include_str!("../../../docs/embedding.md")]
    struct Embedding;
    #[doc = include_str!("../../../docs/getting-started.md")]
    struct GettingStarted;
    #[doc = include_str!("../../../docs/service.md")]
    struct Service;
}
