//! Checks a member that is about to bootstrap a cluster.

use quorate::internal::check_cluster_name;
use quorate::storage::log_owner;
use quorate_program::{Explanation, printable_path};

use crate::member::options::MemberOptions;
use crate::state::LOG;

/// Checks `--no-bootstrap` and `--cluster`, unless the member has a log or joins a running cluster.
pub(super) fn check_new_cluster(options: &MemberOptions) -> Result<(), Explanation> {
    let is_unlisted = !options.peers.is_empty() && !options.is_listed();
    // The start reports a log that cannot be read.
    let has_log = [options.data.clone(), options.data.join(LOG)]
        .iter()
        .any(|directory| !matches!(log_owner(directory), Ok(None)));
    if options.join || is_unlisted || has_log {
        return Ok(());
    }
    // With discovery, the machine waits for an existing cluster instead.
    if options.discovery.no_bootstrap && !options.uses_discovery() {
        let data = printable_path(&options.data);
        return Err(Explanation::new(format!(
            "{data} holds no log, and --no-bootstrap forbids a new, empty cluster"
        ))
        .with_remedy(
            "pass the directory of this node's data to --data; to join a running cluster, give --join",
        ));
    }
    check_cluster_name(&options.common.cluster).map_err(|invalid| {
        invalid.with_further_remedy("To join an existing cluster of this name, give --join")
    })
}
