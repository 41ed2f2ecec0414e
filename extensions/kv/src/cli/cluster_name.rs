//! Resolves `--cluster` against existing data.
//!
//! Whitespace around a name is ignored. But data may have been written under a name with such
//! whitespace, and must still open with the same command line.

use std::path::Path;

use program::name;
use quorate::backup::BackupInfo;
use quorate::storage::log_owner;
use tokio::fs::File;

use crate::cli::options::{Options, Subcommand};
use crate::console;

/// Replaces the text of each cluster name in `options` by the name that it stands for.
pub(crate) async fn resolve(options: &mut Options) {
    match &mut options.subcommand {
        None => {
            resolve_in_directory(&mut options.common.cluster, &options.data.join("node-1")).await;
        }
        Some(Subcommand::Serve(node) | Subcommand::Node(node) | Subcommand::Join(node)) => {
            resolve_in_directory(&mut node.member.common.cluster, &node.member.data).await;
        }
        Some(Subcommand::UnsafelyRecover(recovery)) => {
            resolve_in_directory(&mut recovery.cluster, &recovery.data).await;
        }
        Some(Subcommand::Restore(restore)) => {
            let recorded = async {
                let backup = BackupInfo::read(File::open(&restore.backup).await.ok()?)
                    .await
                    .ok()?;
                Some(backup.cluster.to_string())
            };
            resolve_text(&mut restore.cluster, recorded).await;
            restore.new_cluster = name::parse(&restore.new_cluster);
        }
        Some(_) => {}
    }
}

/// Ignores errors, because the command reports them when it opens the log.
async fn resolve_in_directory(text: &mut String, directory: &Path) {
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
