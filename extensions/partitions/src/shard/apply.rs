//! [`Applying`]: applies a command to a shard. The rules are the same in memory and on disk; only
//! [`UserState`] differs.

use bytes::Bytes;
use quorate_consensus_api::internal::database::Execute;
use quorate_consensus_api::{ApplyContext, Failure, Payload};
use quorate_node::internal::{KeyHeader, KeyedReply, Keys};

use crate::chunks::ChunkReader;
use crate::key::{Key, KeyRange};
use crate::mutation::mutated;
use crate::partition::Partition;
use crate::shard::backend::{Disk, Empty};
use crate::shard::import::Import;
use crate::shard::keyed::KeyedOutcome;
use crate::shard::metadata::Metadata;
use crate::shard::once::{OnceOutcome, RequestId};
use crate::shard::request::{CommandKind, Reply, ShardCommand, encode_with_header};
use crate::shard::responses::{Admission, Responses};
use crate::shard::usage::Usage;

/// The mutable parts of a shard while a command is applied.
pub(super) struct Applying<'a, S: Partition> {
    /// The context of the command. [`apply`](Self::apply) adds the skipped indexes to it.
    pub(super) at: ApplyContext,
    pub(super) metadata: &'a mut Metadata,
    pub(super) responses: &'a mut Responses,
    pub(super) keys: &'a mut Keys,
    pub(super) usage: &'a Usage,
    pub(super) user: UserState<'a, S>,
}

/// Write access to the user's state.
pub(super) enum UserState<'a, S: Partition> {
    Memory {
        state: &'a mut S,
        /// The state of the keys that a split has sealed: they are no longer served, and wait for
        /// their new group.
        half: &'a mut Option<S>,
        empty: &'a Empty<S>,
        /// The version of the user's state machine that the members have agreed on.
        version: u32,
    },
    /// An open transaction. The shard changes a database only through the user's commands.
    Disk {
        execute: Execute<'a, S>,
        disk: &'a dyn Disk<S>,
    },
}

impl<S: Partition> Applying<'_, S> {
    pub(super) fn apply(
        mut self,
        command: ShardCommand<S::Command>,
    ) -> Result<Reply<S::Response>, Failure> {
        self.at.index.0 = self
            .at
            .index
            .0
            .saturating_add(self.metadata.skipped_indexes);
        self.keys.expire(self.at.time);
        let bytes = command.len();
        match command.kind {
            CommandKind::Command(command) => {
                let mut is_served = self
                    .metadata
                    .served()
                    .is_some_and(|span| span.contains_all(S::keys(&command)));
                is_served |= mutated("shard/writes-any-key");
                if is_served {
                    self.execute(command, bytes).map(Reply::Done)
                } else {
                    Ok(Reply::NotServed)
                }
            }
            CommandKind::ExactlyOnce(id, command) => self.apply_once(id, command, bytes),
            CommandKind::Keyed(header, keys_max, command) => {
                self.apply_keyed(header, keys_max, command, bytes)
            }
            CommandKind::Acknowledgement(header, command) => {
                self.acknowledge(header, command, bytes)
            }
            CommandKind::Step(step) => {
                self.usage.count_replacement();
                self.step(step).map(Reply::Step)
            }
        }
    }

    /// Applies a command unless it has a record. The group of the command's first key has that
    /// record, even if a split has since separated the command's keys.
    fn apply_once(
        &mut self,
        id: RequestId,
        command: S::Command,
        bytes: usize,
    ) -> Result<Reply<S::Response>, Failure> {
        let Some(has_all_keys) = self.serves_further_keys(&command) else {
            return Ok(Reply::NotServed);
        };
        let outcome = match self.responses.admit(id, self.at.time) {
            Admission::Applied(response) => match response.map(S::Response::decode) {
                Some(Ok(response)) => OnceOutcome::Applied(response),
                Some(Err(_)) | None => OnceOutcome::Forgotten,
            },
            Admission::TimeRejected { now_ms } => OnceOutcome::TimeRejected { now_ms },
            Admission::New if !has_all_keys => return Ok(Reply::KeysSeparated),
            Admission::New => {
                let response = self.execute(command, bytes)?;
                self.responses
                    .record(id, encode_with_header(&[], &response).ok().as_deref());
                OnceOutcome::Applied(response)
            }
        };
        Ok(Reply::ExactlyOnce(outcome))
    }

    /// Applies a command unless its idempotency key is known or has no room. Like the record of
    /// [`apply_once`](Self::apply_once), the key is in the group of the command's first key.
    fn apply_keyed(
        &mut self,
        header: KeyHeader,
        keys_max: u32,
        command: S::Command,
        bytes: usize,
    ) -> Result<Reply<S::Response>, Failure> {
        let Some(has_all_keys) = self.serves_further_keys(&command) else {
            return Ok(Reply::NotServed);
        };
        let reply = match self.keys.reply_without_applying(header, keys_max) {
            Some(reply) => reply,
            None if !has_all_keys => return Ok(Reply::KeysSeparated),
            None => {
                let response = encode_with_header(&[], &self.execute(command, bytes)?).ok();
                self.keys.insert(header, self.at.time, response.as_deref());
                KeyedReply::Applied(response)
            }
        };
        Ok(Reply::Keyed(KeyedOutcome::of(self.at.index, reply)))
    }

    /// Returns whether the shard serves all keys of `command`, or `None` if it does not serve the
    /// first key.
    fn serves_further_keys(&self, command: &S::Command) -> Option<bool> {
        let span = self.metadata.served()?;
        let has_first = span.contains_all(S::keys(command).into_iter().take(1));
        has_first.then(|| span.contains_all(S::keys(command)))
    }

    /// Applies a command to the user's state. `bytes` is the size of its encoding.
    pub(super) fn execute(
        &mut self,
        command: S::Command,
        bytes: usize,
    ) -> Result<S::Response, Failure> {
        self.usage.count_command(bytes);
        // The state may no longer be empty, so an import that has not fenced it must begin again.
        self.metadata
            .import
            .take_if(|import| matches!(import, Import::Watching(_)));
        match &mut self.user {
            UserState::Memory { state, .. } => state.try_apply(self.at, command),
            UserState::Disk { execute, .. } => execute(self.at, command),
        }
    }
}

impl<S: Partition> UserState<'_, S> {
    pub(super) const fn is_on_disk(&self) -> bool {
        matches!(self, Self::Disk { .. })
    }

    /// Sets the keys from `split_key` on aside. A database keeps them in place.
    pub(super) fn seal(&mut self, split_key: &Key) {
        if let Self::Memory { state, half, .. } = self {
            **half = Some(state.split_off(split_key.as_ref()));
        }
    }

    /// Drops the keys that were sealed at `split_key`.
    pub(super) fn release(&mut self, at: ApplyContext, split_key: Key) -> Result<(), Failure> {
        match self {
            Self::Memory { half, .. } => **half = None,
            Self::Disk { execute, disk } => {
                _ = execute(at, disk.delete(KeyRange::starting_at(split_key)))?;
            }
        }
        Ok(())
    }

    /// Empties the state. `range` contains all keys of the shard, but no sealed key.
    pub(super) fn clear(&mut self, at: ApplyContext, range: KeyRange) -> Result<(), Failure> {
        match self {
            Self::Memory {
                state,
                empty,
                version,
                ..
            } => {
                **state = empty();
                state.version_agreed(*version);
            }
            Self::Disk { execute, disk } => _ = execute(at, disk.delete(range))?,
        }
        Ok(())
    }

    /// Replaces a state in memory with a snapshot in the format of version `format`. Frees each
    /// chunk once it is read.
    pub(super) fn restore(&mut self, format: u32, chunks: Vec<Bytes>) -> Result<(), Failure> {
        let Self::Memory {
            state,
            empty,
            version,
            ..
        } = self
        else {
            return Err(other_storage());
        };
        let mut restored = empty();
        restored.restore_at(format, &mut ChunkReader::new(chunks))?;
        restored.version_agreed(*version);
        **state = restored;
        Ok(())
    }

    /// Applies the command of a page to a state on disk.
    pub(super) fn insert_page(&mut self, at: ApplyContext, page: Bytes) -> Result<(), Failure> {
        let Self::Disk { execute, .. } = self else {
            return Err(other_storage());
        };
        let command = S::Command::decode(page)
            .map_err(|error| Failure(format!("the command of a page does not decode: {error}")))?;
        execute(at, command).map(drop)
    }
}

/// Returns the failure for a step that was made for the other kind of storage.
fn other_storage() -> Failure {
    Failure(
        "some hosts keep their partitions in memory and others on disk; open them alike".to_owned(),
    )
}
