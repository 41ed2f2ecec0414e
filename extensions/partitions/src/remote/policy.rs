//! [`ClientPolicy`]: how a layer on top of partitions restricts the commands of remote clients.

use bytes::Bytes;
use client::Permission;

use crate::partition::Partition;

/// A host's rules for the commands of remote clients. Pass a policy to [`Partitions::serve_with`](crate::Partitions::serve_with).
///
/// Without a policy, every command requires [`Permission::Write`], and is proposed unchanged. A query always requires
/// [`Permission::Read`].
pub trait ClientPolicy<S: Partition>: Send + Sync + 'static {
    /// Returns the permission that `command` requires. A command that requires only [`Permission::Read`] must be safe to repeat.
    fn permission(&self, command: &S::Command) -> Permission;

    /// Returns the command to propose for a client that has the permission `granted`. Use it to set fields that the host controls. The
    /// keys of the command must not change.
    fn rewrite(&self, command: S::Command, _granted: Permission) -> S::Command {
        command
    }

    /// Returns the bytes that clients get from [`RemotePartitions::settings`](crate::RemotePartitions::settings).
    fn settings(&self) -> Bytes {
        Bytes::new()
    }
}
