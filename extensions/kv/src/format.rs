//! The readers of cluster names in stored data.
//!
//! Whitespace around the value of `--cluster` is ignored. But a release before 0.1.2 may have stored
//! a name with such whitespace, and that data must open with the same command line. The test
//! `data_of_a_cluster_name_with_whitespace_still_opens` writes such data.
//!
//! The store's snapshot has a single format, in `state::snapshot`. Its oldest fixture is
//! `tests/released/data/60d44a7/kv-raft.tar.xz`.

use std::path::Path;

use quorate::backup::BackupInfo;
use quorate::storage::log_owner;
use quorate_program::name;
use tokio::fs::File;

use crate::console;

/// Replaces `text` by the name that it stands for in the backup at `path`. Ignores errors, because
/// the command reports them when it opens the backup.
pub(crate) async fn resolve_in_backup(text: &mut String, path: &Path) {
    let recorded = async {
        let backup = BackupInfo::read(File::open(path).await.ok()?).await.ok()?;
        Some(backup.cluster.to_string())
    };
    resolve_text(text, recorded).await;
}

/// Replaces `text` by the name that it stands for in the log in `directory`. Ignores errors, because
/// the command reports them when it opens the log.
pub(crate) async fn resolve_in_directory(text: &mut String, directory: &Path) {
    let recorded = async {
        match log_owner(directory) {
            Ok(Some((cluster, _))) => Some(cluster),
            Ok(None) | Err(_) => None,
        }
    };
    resolve_text(text, recorded).await;
}

/// Parses `text` in place, unless the data has exactly that name. Awaits `recorded` only if parsing
/// changes the text.
async fn resolve_text(text: &mut String, recorded: impl Future<Output = Option<String>>) {
    let parsed = name::parse(text);
    if parsed != *text && recorded.await.as_ref() == Some(text) {
        console::warn(format_args!(
            "the data belongs to the cluster {text:?}, with whitespace in its name; give new members and clients --cluster '{text:?}'"
        ));
    } else {
        *text = parsed;
    }
}
