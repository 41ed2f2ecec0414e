//! Refuses control characters in the name of a cluster that a member is about to bootstrap.

use quorate::internal::check_cluster_name;
use quorate::storage::log_owner;
use quorate_program::Explanation;

use crate::member::options::MemberOptions;
use crate::state::LOG;

/// Checks `--cluster`, unless the member has a log or joins a running cluster.
pub(super) fn check_new_cluster(options: &MemberOptions) -> Result<(), Explanation> {
    let Err(invalid) = check_cluster_name(&options.common.cluster) else {
        return Ok(());
    };
    let is_unlisted = !options.peers.is_empty() && !options.is_listed();
    // The start reports a log that cannot be read.
    let has_log = [options.data.clone(), options.data.join(LOG)]
        .iter()
        .any(|directory| !matches!(log_owner(directory), Ok(None)));
    if options.join || is_unlisted || has_log {
        return Ok(());
    }
    Err(invalid.with_further_remedy("To join an existing cluster of this name, give --join"))
}
