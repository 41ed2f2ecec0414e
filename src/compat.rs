//! Released names and paths that have a replacement. All of them keep compiling, and none appears
//! in the documentation.

#![allow(deprecated, reason = "this module defines the deprecated items")]

/// Re-exports the names that releases 0.1.0 and 0.1.1 had at the crate root. The list is closed: a
/// new item goes into a module.
macro_rules! released_root_paths {
    () => {
        #[cfg(feature = "client")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use crate::compat::ClientPortConfig;
        #[cfg(not(feature = "__engine"))]
        #[doc(hidden)]
        pub use crate::engine::NoEngine;
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use crate::{compat::Errand, compat::Survivor, engine::DefaultEngine};
        #[cfg(feature = "__engine")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use crate::{compat::Unnamed, engine::AutoEngine};
        #[cfg(feature = "client")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use ::client::{
            AdminClient, BackupUpload, ClientAccess, ClientConfig, ClientCredentials,
            ClientListenerConfig, ClientOptions, ClientPort, ClientPortOptions, Endpoint,
            GroupStatus, InProcess, Permission, Remote, Reply as ClientReply,
            Request as ClientRequest, RestoreListener, Secret, enable_keepalive,
        };
        #[cfg(all(feature = "client", feature = "tls"))]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use ::client::{ClientTls, ListenerTls};
        #[cfg(feature = "json")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use consensus_api::Json;
        #[cfg(feature = "protobuf")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use consensus_api::Protobuf;
        #[doc(hidden)]
        pub use consensus_api::internal::{Amount, Reads, StateFormat, check_amount, mutation};
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use consensus_api::{
            Address, AddressError, After, Applied, Arrival, Batch, Capabilities, CatchUp, Clock,
            ClusterId, ClusterName, Commands, Delivery, Dice, DurableState, Effects,
            ElectionTimers, Engine, EngineName, Entry, EntryKind, EntryRange, Event, Failure,
            FlowLimits, Form, Frame, Generation, GroupId, GroupStorage, HARD_STATE_BYTES_MAX,
            Handover, Identity, InFlight, Incarnation, Index, Lane, Laws, LogReader, LogRemoval,
            LogStorage, LogSummary, LogTime, Membership, MembershipChange, MembershipError,
            Message, MessageError, Moment, Newcomers, NoSnapshots, Op, OptionError, Outcome,
            Outgoing, Outline, PROTOCOL_VERSION, Payload, PayloadError, PeerConnection,
            PeerProgress, PeerRefusal, PeerRefusalKind, Prng, ProposalId, Raw, Reach, ReadId,
            ReadQueue, ReadRound, RecordError, Recovered, RecoveredGroups, Refusal, Role, Room,
            Run, SNAPSHOT_CHUNK_BYTES_MAX, SendError, Sent, SerdeForm, SerdeSnapshot, SessionId,
            SessionOp, Setup, Simple, SimpleLog, SimpleReader, Snapshot, SnapshotMark,
            SnapshotReader, SnapshotStorage, SnapshotWriter, Standing, StorageError, StoreId,
            Succession, Time, Timer, Timing, TrackedLog, TransferRequest, Transport,
            TransportError, UnhashedTime, WallInterval, Window, Wire, WriteSeq, option_amount,
            option_check, option_choose, option_default, option_range, option_value, option_words,
            options, quorum, record, released_options, wire,
        };
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use node::{
            AdminRequest, ApplyOn, BackupError, BackupInfo, Choice as EngineChoice, ClusterVersion,
            CompactionPolicy, GroupBuilder, HostBuilder, HostChannel, HostConfig, HostStatus,
            LocalNetwork, LocalTransport, MemoryLog, MemoryLogs, MemoryReader, NewCluster,
            NoStorage, NoTransport, Options, Removal, SessionAnswer, SnapshotSource, StoreRefusal,
            SystemClock, UnsafeRecovery, Upgrade, change_engine, restore_backup, write_backup,
        };
        #[cfg(feature = "multi-paxos")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use paxos::{MultiPaxosConfig, Options as MultiPaxosOptions};
        #[cfg(feature = "paxos")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use paxos::{PaxosConfig, single::Options as PaxosOptions};
        #[cfg(feature = "raft")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use raft::{Options as RaftOptions, RaftConfig};
        #[cfg(feature = "paxos")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use registers::RegistersConfig;
        #[cfg(feature = "file")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use storage_file::{
            Confirmed, FileLogConfig, FileLogOptions, FileLogs, FileSnapshots, RecoveryMode,
        };
        #[cfg(all(feature = "tcp", not(feature = "client")))]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use transport_tcp::Secret;
        #[cfg(feature = "tls")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use transport_tcp::Tls;
        #[cfg(feature = "tcp")]
        #[doc(hidden)]
        #[allow(deprecated)]
        pub use transport_tcp::{
            Listener as TcpListener, Options as TcpOptions, Peers, Resolver, TcpConfig,
        };
    };
}
pub(crate) use released_root_paths;

// Released in `health`. A re-export cannot be deprecated.
#[doc(hidden)]
pub use crate::internal::{approximate, byte_size};

#[doc(hidden)]
#[deprecated(note = "use `admin::AdminRequest`")]
pub type Errand = node::AdminRequest;

#[doc(hidden)]
#[deprecated(note = "use `admin::UnsafeRecovery`")]
pub type Survivor<E, L> = node::UnsafeRecovery<E, L>;

#[cfg(feature = "__engine")]
#[doc(hidden)]
#[deprecated(note = "use `engine::AutoEngine`")]
pub type Unnamed = crate::engine::AutoEngine;

#[cfg(feature = "client")]
#[doc(hidden)]
#[deprecated(note = "use `config::ClientListenerConfig`")]
pub type ClientPortConfig = client::ClientListenerConfig;

#[doc(hidden)]
#[deprecated(note = "use `cluster_with_config`")]
pub fn cluster_with<E: crate::engine::Engine, S: crate::StateMachine, const N: usize>(
    new: impl Fn() -> S,
    options: &node::Options,
) -> Result<[crate::Node<S>; N], crate::StartError> {
    crate::local::cluster_with_config::<E, S, N>(new, &options.clone().into())
}
