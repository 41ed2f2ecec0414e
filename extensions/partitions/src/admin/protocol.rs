//! [`AdminRequest`]: the requests of operators on the client port.

use bytes::Bytes;
use quorate_client::{ExtensionRequest, Permission};
use quorate_consensus_api::{GroupId, NodeId};
use quorate_retry::RetrySafety;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::export::Export;
use crate::image::{Image, ImageFormat};
use crate::key::Key;
use crate::map::plan::Move;
use crate::shard::backend::Migration;
use crate::shard::inheritance::Inherited;
use crate::span::Span;
use crate::upload::Upload;
use crate::{Plan, RecoveryPlan};

/// A request of an operator. Programs of different versions exchange the variant indexes: add
/// variants at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum AdminRequest {
    /// Refused. The variant keeps the indexes of the other variants.
    Report,
    CurrentMap,
    Plan,
    /// Returns a [`Description`]. Every backup and restore begins with this request, so it needs
    /// their permission.
    Describe,
    Split(Key),
    Move(Move),
    Run(Plan),
    TransferLeader {
        group: GroupId,
        to: NodeId,
    },
    AddHost {
        host: NodeId,
        address: String,
    },
    Drain(NodeId),
    RemoveHost(NodeId),
    /// Exports the partition that follows the keys `after`, or the first partition.
    BeginExport {
        after: Option<Span>,
    },
    /// Returns the chunk `number` of an export.
    ReadExport {
        export: Export,
        number: u64,
    },
    /// Frees the chunks of an export.
    EndExport(Export),
    /// Executes a step of the restore of the backup `id`.
    Import {
        id: u64,
        step: RestoreStep,
    },
    ReplaceHost {
        old: NodeId,
        new: NodeId,
        address: String,
    },
    /// Plans the recovery from the loss of these hosts.
    PlanRecovery(Vec<NodeId>),
    Recover(RecoveryPlan),
    /// Returns a report, and the impediments of each partition.
    ReportWithImpediments,
    /// Checks that the hosts can import images of this format. Returns the version of the state
    /// machine that they run.
    CheckFormat(ImageFormat),
    /// Returns the pages that replace an older page of the partition `span`.
    MigratePage {
        span: Span,
        migration: Migration,
    },
    /// Returns the part `number` of the records of an export, or `None` after the last part.
    ReadInherited {
        export: Export,
        number: usize,
    },
    /// Checks that the hosts can adopt the backup of a single group with this version. Returns the
    /// format of its image.
    CheckGroupVersion(u32),
    /// Begins to upload the backup of a single group, which has this size.
    BeginUpload {
        bytes: u64,
    },
    /// Appends a chunk to an upload.
    WriteUpload {
        upload: Upload,
        offset: u64,
        chunk: Bytes,
    },
    /// Returns the export of a complete upload, or `None` until a host has converted it.
    ConvertUpload(Upload),
    SetCopies(usize),
}

/// A step of restoring a plain partition. The steps with a span return true if the restore has
/// opened the partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "ImportStep")]
pub(crate) enum RestoreStep {
    /// Stops the empty partition from serving.
    Begin(Span),
    /// Delivers the chunk `number` of `image`, for a client of release 0.1.3.
    Write {
        image: Image,
        number: u64,
        chunk: Bytes,
    },
    /// Checks and loads the delivered chunks. The partition still serves nothing.
    Load(Image),
    /// Makes the partition serve the loaded image.
    Open(Span),
    /// Empties the partition and lets it serve again, unless the restore has opened it.
    Abort(Span),
    /// Lets the stopped partition split. Both halves stay stopped.
    AllowSplits(Span),
    /// Delivers a part of the records that belong to the loaded image.
    Inherit(Span, Inherited),
    /// Delivers consecutive chunks of `image`, from the chunk `first` on. Only the keys and the
    /// format of `image` matter.
    WriteBatch {
        image: Image,
        first: u64,
        chunks: Vec<Bytes>,
    },
}

/// The identity of a cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) cluster: String,
    /// The compiler's name for the state machine's type.
    pub(crate) service: String,
    pub(crate) is_table: bool,
    /// The host's wall clock, in milliseconds since the Unix epoch.
    pub(crate) now_ms: u64,
}

impl ExtensionRequest for AdminRequest {
    const EXTENSION: &'static str = "partitions-admin";

    /// The encoded result, whose type depends on the request.
    type Response = Result<Bytes, Error>;
}

impl AdminRequest {
    pub(super) const fn permission(&self) -> Permission {
        match self {
            Self::Report | Self::ReportWithImpediments | Self::CurrentMap | Self::Plan => {
                Permission::Read
            }
            _ => Permission::Administer,
        }
    }

    /// Returns the consequence of sending the request again after an attempt without a response.
    pub(super) const fn retry_safety(&self) -> RetrySafety {
        match self {
            Self::Import { .. } => RetrySafety::Idempotent,
            _ if self.is_repeatable() => RetrySafety::ReadOnly,
            _ => RetrySafety::AtMostOnce,
        }
    }

    /// Returns true if the request completes within a few `request_deadline`s, and can be sent
    /// again after an unknown outcome.
    pub(super) const fn is_repeatable(&self) -> bool {
        matches!(
            self,
            Self::ReportWithImpediments
                | Self::CurrentMap
                | Self::Plan
                | Self::Describe
                | Self::BeginExport { .. }
                | Self::ReadExport { .. }
                | Self::EndExport(_)
                | Self::Import { .. }
                | Self::PlanRecovery(_)
                | Self::CheckFormat(_)
                | Self::MigratePage { .. }
                | Self::ReadInherited { .. }
                | Self::CheckGroupVersion(_)
                | Self::BeginUpload { .. }
                | Self::WriteUpload { .. }
                | Self::ConvertUpload(_)
        )
    }
}
