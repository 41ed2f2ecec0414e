//! The reader of cluster names in stored data.
//!
//! Whitespace around the value of `--cluster` is ignored. But a release before 0.1.2 may have stored
//! a name with such whitespace, and that data must open with the same command line. The test
//! `data_of_a_cluster_name_with_whitespace_still_opens` writes such data.
//!
//! The store's snapshot has a single format, in `state::snapshot`. Its oldest fixture is
//! `tests/released/data/60d44a7/kv-raft.tar.xz`.

use std::path::Path;

use quorate::storage::log_owner;
use quorate_program::name;

/// Parses `text` in place, unless the log in `directory` has exactly that name. Ignores errors,
/// because the start reports them when it opens the log.
pub(crate) fn resolve_cluster_name(text: &mut String, directory: &Path) {
    let parsed = name::parse(text);
    if parsed != *text && matches!(log_owner(directory), Ok(Some((name, _))) if name == *text) {
        tracing::warn!(
            "the data belongs to the cluster {text:?}, with whitespace in its name; give new members and clients --cluster '{text:?}'"
        );
    } else {
        *text = parsed;
    }
}
