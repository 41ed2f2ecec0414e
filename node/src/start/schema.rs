//! Checks a starting node's program against the schema that its cluster has agreed on.

use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::{Failure, GroupId, Index, LogReader, LogSummary, NodeId, StartError};
use quorate_replica::internal::{AnyApplier, ProgramSchema};

use crate::handle::shared::ServiceType;
use crate::host::group_setup::GroupSetup;
use crate::start_checks::refuse;
use crate::worker::block_on::block_on_timeout;

/// Size of the first read of the log. The schema of a new cluster is in one of its first entries.
const FIRST_READ_BYTES: usize = 4 << 10;
/// Size of each later read.
const READ_BYTES: usize = 1 << 20;
/// Timeout of a read. A reader may need the runtime that the start blocks.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the schema of the node's program. The groups of a host share it.
pub(super) fn program_schema(
    service: &ServiceType,
    applier: &AnyApplier,
    group_setup: Option<&GroupSetup>,
) -> Arc<ProgramSchema> {
    let version = applier.machine_version();
    match group_setup {
        Some(setup) => setup.interned.schema(service, version),
        None => Arc::new((service.program_schema)(version)),
    }
}

/// Checks the program against the schemas in the log after the snapshot, up to the program's `own`
/// schema. So a changed program fails before it applies or proposes any command.
///
/// A failed read ends the search. The running node repairs or reports the damage, and checks the
/// schema when it applies its entry.
pub(super) fn check_logged_schema(
    own: &ProgramSchema,
    applier: &mut AnyApplier,
    summary: &LogSummary,
    reader: &impl LogReader,
    node: NodeId,
) -> Result<(), StartError> {
    let mut latest = applier.agreed_schema().clone();
    let mut next = summary.snapshot_index().next();
    let mut bytes_max = FIRST_READ_BYTES;
    while !own.encoded().is_empty()
        && latest != own.encoded()
        && let Some(run) = summary.runs().iter().find(|run| run.last >= next)
    {
        let range = next.max(run.first)..run.last.next();
        let read = block_on_timeout(reader.read(range, bytes_max), READ_TIMEOUT);
        let entries = read.and_then(Result::ok).unwrap_or_default();
        for entry in &entries {
            let checked = applier.check_schema_in(entry, &mut latest);
            checked.map_err(|failure| refusal(applier, node, failure))?;
        }
        next = entries
            .last()
            .map_or(Index(u64::MAX), |last| last.index.next());
        bytes_max = READ_BYTES;
    }
    Ok(())
}

/// Returns the error of a start at which `applier` has failed.
pub(super) fn refusal(applier: &AnyApplier, node: NodeId, Failure(problem): Failure) -> StartError {
    match applier.incompatibility() {
        Some(cause) => StartError::Incompatible {
            node,
            group: GroupId::ZERO,
            cause: cause.clone(),
        },
        None => refuse(node, problem),
    }
}
