//! Resolves `--cluster` against existing data.

use quorate_program::name;

use crate::cli::options::{Options, Subcommand};
use crate::format::{resolve_in_backup, resolve_in_directory};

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
            resolve_in_backup(&mut restore.cluster, &restore.backup).await;
            restore.new_cluster = name::parse(&restore.new_cluster);
        }
        Some(_) => {}
    }
}
