//! Recovery code that both engines share: the acceptor's promise and the commit index.

use consensus_api::{Index, LogSummary, NodeId, StartError};

use crate::acceptor::Acceptor;
use crate::quorum_config::QuorumConfig;

/// Restores the acceptor from the log summary. Fails if the promise cannot be decoded, if the quorum configuration has changed, or if the log
/// is compacted beyond its snapshot.
pub(crate) fn acceptor_of(
    node: NodeId,
    outline: &LogSummary,
    given: QuorumConfig,
) -> Result<Acceptor, StartError> {
    let accepted_max = outline.runs().iter().map(|run| run.generation).max().unwrap_or_default();
    let acceptor = Acceptor::recover(outline.hard_state.as_ref(), accepted_max, given)
        .ok_or_else(|| refuse(node, "its promise cannot be read".to_owned()))?;
    let former = acceptor.sizes();
    if !former.fit(given) {
        let problem = format!(
            "it was begun with {former}, and {given} is configured; these settings cannot change, so restore the former"
        );
        return Err(refuse(node, problem));
    }
    let snapshot = outline.snapshot_index();
    if outline.compacted > snapshot {
        return Err(refuse(node, format!("entries after the snapshot at {snapshot} are compacted")));
    }
    Ok(acceptor)
}

/// Returns the commit index that is certain after a restart. It follows from the snapshot and the watermark, which only ever covers slots
/// that were written too.
pub(crate) fn chosen_in(outline: &LogSummary) -> Index {
    let start = outline.snapshot_index().max(outline.compacted);
    let unbroken = outline.first_hole(start.next()).prev();
    outline.watermark.min(unbroken).max(start)
}

pub(crate) fn refuse(node: NodeId, problem: String) -> StartError {
    StartError::Log { node, problem }
}
