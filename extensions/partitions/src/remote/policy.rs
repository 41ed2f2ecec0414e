//! [`ClientPolicy`]: how a layer on top of partitions restricts the commands of remote clients.

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_client::Permission;
use quorate_consensus_api::{DecodeBudget, Payload};

use crate::error::Error;
use crate::partition::Partition;
use crate::shard::request::encode_with_header;

/// The reason for refusing a [`ClientPolicy::call`] on a host whose policy
/// serves none.
pub(crate) const NO_CALLS: &str = "the host serves only commands and queries";

/// A host's rules for the commands of remote clients. Pass a policy to
/// [`Partitions::serve_with`](crate::Partitions::serve_with).
///
/// Without a policy, every command requires [`Permission::Write`], and is proposed unchanged. A
/// query always requires [`Permission::Read`]. An [internal
/// command](quorate_consensus_api::StateMachine::is_internal_command) is refused with any policy.
pub trait ClientPolicy<S: Partition>: Send + Sync + 'static {
    /// Returns the permission that `command` requires. A command that requires only
    /// [`Permission::Read`] must be safe to repeat.
    fn permission(&self, command: &S::Command) -> Permission;

    /// Checks a command that the client's permission `granted` allows, before it is proposed. Use it
    /// for a rule that depends on the state of other partitions. An error goes to the client, and
    /// the command has no effect.
    fn check(
        &self,
        _command: &S::Command,
        _granted: Permission,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the command to propose for a client that has the permission `granted`. Use it to set
    /// fields that the host controls. The keys of the command must not change.
    fn rewrite(&self, command: S::Command, _granted: Permission) -> S::Command {
        command
    }

    /// Returns the bytes that clients get from
    /// [`RemotePartitions::settings`](crate::RemotePartitions::settings).
    fn settings(&self) -> Bytes {
        Bytes::new()
    }

    /// Serves a request that refers to state in the memory of this host. The client has at least
    /// [`Permission::Write`]. Only the remote tables of `quorate-transactions` send such requests.
    fn call(&self, _request: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async { Err(Error::refused(NO_CALLS)) })
    }
}

/// A [`ClientPolicy`] that works on encoded commands.
pub(crate) trait AnyPolicy: Send + Sync {
    fn permission(&self, command: Bytes) -> Permission;

    /// Checks and rewrites a command.
    fn admit(&self, command: Bytes, granted: Permission) -> BoxFuture<'_, Result<Bytes, Error>>;

    fn settings(&self) -> Bytes;

    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, Error>>;
}

impl<S: Partition> AnyPolicy for Box<dyn ClientPolicy<S>> {
    fn permission(&self, command: Bytes) -> Permission {
        let budget = DecodeBudget::new(command.len());
        S::Command::decode_limited(command, &budget)
            .map_or(Permission::Write, |command| (**self).permission(&command))
    }

    fn admit(&self, command: Bytes, granted: Permission) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            let budget = DecodeBudget::new(command.len());
            let command =
                S::Command::decode_limited(command, &budget).map_err(Error::unreadable)?;
            let checked = (**self).check(&command, granted);
            checked.await?;
            encode_with_header(&[], &(**self).rewrite(command, granted)).map_err(Error::unreadable)
        })
    }

    fn settings(&self) -> Bytes {
        (**self).settings()
    }

    fn call(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        (**self).call(request)
    }
}
