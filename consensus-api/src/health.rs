//! The inputs of the health model: [`Findings`] that a storage, a transport or a service reports
//! about itself.
//!
//! A finding is a current condition, not an event. The node collects all findings again for each
//! health check, so a condition disappears when its source stops reporting it.

use std::path::PathBuf;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::LogTime;

/// The impact of a problem.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The member serves no requests, or could not take over from a failed member.
    Error,
    /// The member serves requests, but with less redundancy or headroom.
    Warning,
}

macro_rules! problem_kinds {
    ($($(#[$doc:meta])+ $variant:ident = $name:literal,)+) => {
        /// The category of a problem. Its [name](Self::name) is the label `kind` of the metrics,
        /// and is stable.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        #[non_exhaustive]
        pub enum ProblemKind {
            $($(#[$doc])+ $variant,)+
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Returns the name in metrics and JSON, such as `disk_full`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }
    };
}

problem_kinds! {
    /// The node has stopped.
    Stopped = "stopped",
    /// The node was removed from the cluster.
    Removed = "removed",
    /// Several clusters have the same name, a member or a listed peer belongs to another cluster,
    /// or the initial members have different states.
    ClusterMismatch = "cluster_mismatch",
    /// The cluster or a member has no leader. With a leaderless engine, it reaches no majority.
    NoLeader = "no_leader",
    /// A member runs on a disk other than the disk that the membership records.
    StoreRefused = "store_refused",
    /// No member is connected to a member.
    MemberUnreachable = "member_unreachable",
    /// A member is connected, but does not respond.
    MemberUnresponsive = "member_unresponsive",
    /// The handshake with a member fails, for example because of a certificate or a secret.
    HandshakeRefused = "handshake_refused",
    /// Running members do not reach each other.
    BrokenLink = "broken_link",
    /// A member's disk is full.
    DiskFull = "disk_full",
    /// A member's disk is nearly full.
    DiskLow = "disk_low",
    /// A member's disk syncs slowly, or not at all.
    SlowSync = "slow_sync",
    /// A member's log or snapshot is corrupt.
    DataDamaged = "data_damaged",
    /// A member cannot take a snapshot.
    SnapshotFailed = "snapshot_failed",
    /// A member lacks committed entries.
    ReplicationLag = "replication_lag",
    /// A member's state machine is behind its committed entries.
    ApplyLag = "apply_lag",
    /// A certificate expires soon, or has expired.
    CertificateExpiry = "certificate_expiry",
    /// A member's wall clock differs from the other members' clocks.
    ClockSkew = "clock_skew",
    /// The members have run different versions for a long time.
    VersionSkew = "version_skew",
    /// A single zone has a majority of the voters.
    ZoneMajority = "zone_majority",
    /// Discovery is misconfigured, or cannot gossip.
    Discovery = "discovery",
    /// A problem of the service, or of a kind that this version does not know.
    Other = "other",
    /// A partition has no leader, or less than a majority of its replicas.
    PartitionUnavailable = "partition_unavailable",
    /// A partition has fewer up-to-date replicas than it should have.
    UnderReplicated = "under_replicated",
    /// Transactions hold locks that the table cannot resolve.
    StuckLocks = "stuck_locks",
    /// A partition refuses writes that add data, because a host has reached its limit.
    WritesRefused = "writes_refused",
    /// No backup of a table can begin.
    BackupBlocked = "backup_blocked",
    /// A member's disk has no room for a copy of the state, such as a snapshot or an export.
    NoRoomForCopy = "no_room_for_copy",
    /// A member cannot read or export the snapshot that another member needs.
    SnapshotUnavailable = "snapshot_unavailable",
    /// A member's transport cannot send an entry of its log.
    EntryTooLarge = "entry_too_large",
    /// The leader's commit index stands still behind the end of its log.
    CommitStalled = "commit_stalled",
    /// An archive lacks recent entries, or its archiver no longer reports.
    ArchiveLag = "archive_lag",
    /// The oldest event of the outbox has not been delivered for a long time.
    OutboxStuck = "outbox_stuck",
    /// The command of a timer neither removes nor postpones the timer, so the timer keeps firing.
    TimerLoop = "timer_loop",
    /// A member has a certificate, but still accepts members without TLS.
    TlsOptional = "tls_optional",
    /// The operator has let a port serve other machines without a credential, or has given the same
    /// secret to two permissions.
    Insecure = "insecure",
    /// An archive has missed entries, so some states within its retention cannot be restored.
    ArchiveGap = "archive_gap",
    /// The replicas have different states.
    Diverged = "diverged",
    /// A member cannot compute the digest of its state.
    NotCompared = "not_compared",
    /// A member may have lost its last write in a crash, so the cluster waits for another member.
    TornTail = "torn_tail",
    /// A member has a secret, but still accepts members or clients without it.
    SecretOptional = "secret_optional",
    /// A client uses the handshake of release 0.1.3, whose secret encrypts nothing.
    OldClient = "old_client",
}

impl ProblemKind {
    /// Returns whether this state lasts until the operator chooses to end it. The status shows such
    /// a problem, but nothing waits for its end.
    pub const fn is_chosen(self) -> bool {
        matches!(self, Self::Insecure | Self::OldClient)
    }

    /// Returns whether a [`Condition`] of this kind describes the whole cluster, instead of the
    /// member that reports the condition.
    pub const fn is_cluster_wide(self) -> bool {
        matches!(
            self,
            Self::PartitionUnavailable
                | Self::UnderReplicated
                | Self::StuckLocks
                | Self::WritesRefused
                | Self::BackupBlocked
                | Self::ArchiveLag
                | Self::ArchiveGap
                | Self::OutboxStuck
                | Self::TimerLoop
                | Self::Diverged
        )
    }
}

impl Serialize for ProblemKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for ProblemKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Ok(Self::ALL
            .iter()
            .copied()
            .find(|kind| kind.name() == name)
            .unwrap_or(Self::Other))
    }
}

/// A current fault of the reporting member, or of its cluster if the kind [is
/// cluster-wide](ProblemKind::is_cluster_wide).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Condition {
    /// The category.
    pub kind: ProblemKind,
    /// The impact. A member with an [`Error`](Severity::Error) does not count towards the failures
    /// that the cluster tolerates.
    pub severity: Severity,
    /// The affected object, such as a file name. Conditions with the same kind and subject have the
    /// same start time.
    pub subject: String,
    /// What is wrong. The node puts `Node 3: ` in front of it.
    pub cause: String,
    /// What the operator should do.
    pub remedy: String,
}

impl Condition {
    /// Creates a condition with the severity [`Severity::Warning`].
    pub fn warning(kind: ProblemKind, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        let cause = cause.into();
        let remedy = remedy.into();
        Self {
            kind,
            severity: Severity::Warning,
            subject: String::new(),
            cause,
            remedy,
        }
    }

    /// Creates a condition with the severity [`Severity::Error`].
    pub fn error(kind: ProblemKind, cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            severity: Severity::Error,
            ..Self::warning(kind, cause, remedy)
        }
    }

    /// Sets the [subject](Self#structfield.subject).
    #[must_use]
    pub fn subject(self, subject: impl Into<String>) -> Self {
        Self {
            subject: subject.into(),
            ..self
        }
    }
}

/// The space that a member's data takes, and the space that its disk has left.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct DiskUsage {
    /// The size of the log and the snapshots, in bytes.
    pub data_bytes: u64,
    /// The space that the process can still use, in bytes.
    pub free_bytes: u64,
    /// The size of the file system, in bytes.
    pub capacity_bytes: u64,
}

/// The space that a directory of a member takes, and the space that a copy of its state needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryUsage {
    /// The directory of a log or of a state on disk.
    pub path: PathBuf,
    /// The device number of the file system.
    pub file_system: u64,
    /// The size of the data in this directory, and the space of the file system.
    pub disk: DiskUsage,
    /// The space that copies leave free, in bytes.
    pub reserve_bytes: u64,
    /// The expected size of the next snapshot or export, in bytes.
    pub copy_bytes: u64,
    /// The size of the copies in progress, in bytes.
    pub temporary_bytes: u64,
}

/// The validity period of a certificate that a member uses.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CertificateValidity {
    /// A noun phrase that identifies the certificate, such as
    /// `the certificate in /etc/orders/node.pem`.
    pub name: String,
    /// The start of the period.
    pub not_before: LogTime,
    /// The end of the period.
    pub not_after: LogTime,
}

/// The facts that the parts of a node report in a health check. The node derives problems from the
/// disk usage and the certificates.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Findings {
    /// The current faults.
    pub conditions: Vec<Condition>,
    /// The usage of the log's disk.
    pub disk: Option<DiskUsage>,
    /// The usage of the directories that quorate's own parts write to.
    pub directories: Vec<DirectoryUsage>,
    /// The certificates in use, including the certificates of authorities.
    pub certificates: Vec<CertificateValidity>,
    /// The address of the member's client listener, as `host:port`. An unspecified host, such as
    /// `0.0.0.0`, stands for the host at which the other members reach this member.
    pub client_address: Option<String>,
    /// Whether the part that manages the members, such as discovery, never gives this member a vote.
    pub is_permanent_learner: bool,
    /// The version of the service's state machine that this member runs, and the agreed version, if
    /// this group only coordinates the service, as the map of partitions does. They replace the
    /// group's own versions in the report.
    pub service_versions: Option<(u32, u32)>,
}
