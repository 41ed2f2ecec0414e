//! The server side of an archiver's calls.

use bytes::Bytes;
use quorate_consensus_api::{ClusterId, Error};
use quorate_node::internal::{AnyNode, ArchiveProgress, ArchiveReport, ArchiveTail, NodeInternals};

use crate::protocol::archive::Supply;

/// The reason why the groups of an extension cannot be archived.
pub(crate) const NO_COMMON_POSITION: &str = "partitions and transactions cannot be archived, because their logs have no common position; use `quorate partitions backup`";

/// Returns the encoded entries after `tail`. Without a tail, returns only the state of the node.
pub(crate) async fn read_entries(
    node: &AnyNode,
    tail: Option<ArchiveTail>,
) -> Result<Bytes, Error> {
    let mut supply = Supply::empty(node.archive_source()?);
    if let Some(tail) = tail {
        supply.continuation = node.entries_after(tail).await?;
    }
    Ok(supply.encode())
}

/// Records `report` if the node belongs to `cluster`, and returns the encoded state of the node.
pub(crate) fn record_report(
    node: &AnyNode,
    cluster: ClusterId,
    report: ArchiveReport,
    progress: ArchiveProgress,
) -> Result<Bytes, Error> {
    let source = node.archive_source()?;
    if source.cluster == Some(cluster) {
        node.report_archive(report, progress)?;
    }
    Ok(Supply::empty(source).encode())
}
