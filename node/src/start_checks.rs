//! The checks of a node's members, log and snapshot that a start and a restore share.

use quorate_consensus_api::{
    Failure, Index, Membership, NodeId, SNAPSHOT_CHUNK_BYTES_MAX, Snapshot, SnapshotReader,
    StartError,
};
use quorate_replica::internal::SnapshotHeader;

use crate::disk::archive::Checkpoint;
use crate::worker::fallback_runtime::FallbackRuntime;

/// Returns the error that the log of `node` cannot be used. In `problem`, "it" is the log.
pub(crate) fn refuse(node: NodeId, problem: String) -> StartError {
    StartError::Log { node, problem }
}

/// Returns the initial membership. Fails if `members` is too long, has duplicates, or lacks `node`.
pub(crate) fn check_members(node: NodeId, members: &[NodeId]) -> Result<Membership, StartError> {
    let invalid = |problem| Err(StartError::Members { node, problem });
    let Ok(initial_members) = Membership::of_voters(members.iter().copied()) else {
        return invalid(
            "there are too many members; three or five are usual, and 1024 is the maximum",
        );
    };
    if initial_members.voters().len() != members.len() {
        return invalid("a node is listed twice among the members; list each once");
    }
    if !initial_members.is_voter(node) {
        return invalid(
            "it is not among the members; the list names every initial member, this one included; a node that was added later starts as a joining node, every time",
        );
    }
    Ok(initial_members)
}

/// Fails if a state machine that persists its own state is ahead of the log.
pub(crate) fn check_persisted_index(
    node: NodeId,
    persisted: Option<Index>,
    last: Index,
) -> Result<(), StartError> {
    let Some(persisted) = persisted.filter(|persisted| *persisted > last) else {
        return Ok(());
    };
    let problem = format!(
        "the state machine says that it holds everything up to entry {persisted}, but the log ends at {last}: one of the two belongs to another node, or was lost; give both an empty directory, and add the node again. If the log was just restored from a backup, empty only the directory of the state"
    );
    Err(StartError::Log { node, problem })
}

/// Returns whether `snapshot` only refers to a database. Blocks.
pub(crate) fn is_checkpoint(
    snapshot: &dyn SnapshotReader,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<bool, StartError> {
    let read = |offset, bytes| {
        let read = fallback.wait(|| snapshot.read_at(offset, bytes));
        Ok::<_, StartError>(read.map_err(|Failure(problem)| refuse(node, problem))??)
    };
    let mut checkpoint = Vec::new();
    Checkpoint
        .write_to(&mut checkpoint)
        .map_err(|error| refuse(node, error.to_string()))?;
    let first_chunk = read(0, SNAPSHOT_CHUNK_BYTES_MAX)?;
    let Some(data_offset) = SnapshotHeader::len_with_sessions(&first_chunk) else {
        return Ok(false);
    };
    if snapshot.len().checked_sub(data_offset) != Some(checkpoint.len() as u64) {
        return Ok(false);
    }
    Ok(read(data_offset, checkpoint.len())? == checkpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_members_node_not_listed_suggests_join() {
        let error = check_members(NodeId(4), &[1, 2, 3].map(NodeId))
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("a node that was added later starts as a joining node"),
            "{error}"
        );
    }
}
