//! Recovery code that both engines share: the acceptor's promise and the commit index.

use quorate_consensus_api::{Index, LogSummary, NodeId, StartError};

use crate::acceptor::Acceptor;
use crate::quorum_config::QuorumConfig;

/// Restores the acceptor from the log summary. Fails if the promise cannot be decoded, if the
/// quorum configuration has changed, or if the log is compacted beyond its snapshot.
pub(crate) fn recover_acceptor(
    node: NodeId,
    summary: &LogSummary,
    configured: QuorumConfig,
) -> Result<Acceptor, StartError> {
    let accepted_max = summary
        .runs()
        .iter()
        .map(|run| run.generation)
        .max()
        .unwrap_or_default();
    let acceptor = Acceptor::recover(summary.hard_state.as_ref(), accepted_max, configured)
        .ok_or_else(|| refuse(node, "its promise cannot be read".to_owned()))?;
    let persisted = acceptor.quorum_config();
    if !persisted.matches(configured) {
        let problem = format!(
            "it was begun with {persisted}, and {configured} is configured; these settings cannot change, so restore the former"
        );
        return Err(refuse(node, problem));
    }
    let snapshot = summary.snapshot_index();
    if summary.compacted > snapshot {
        return Err(refuse(
            node,
            format!("entries after the snapshot at {snapshot} are compacted"),
        ));
    }
    Ok(acceptor)
}

/// Returns the commit index that is certain after a restart. It follows from the snapshot and the
/// watermark, which only ever covers slots that were written too.
pub(crate) fn recover_commit(summary: &LogSummary) -> Index {
    let start = summary.snapshot_index().max(summary.compacted);
    let contiguous = summary.first_hole(start.next()).prev();
    summary.watermark.min(contiguous).max(start)
}

/// Returns the error for a log that the engine of `node` cannot start from.
pub(crate) fn refuse(node: NodeId, problem: String) -> StartError {
    StartError::Log { node, problem }
}
