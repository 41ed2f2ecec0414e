//! [`Executor`]: decodes commands and applies them, to a state in memory or in a transaction of a
//! database.
//!
//! The applier makes one dynamic call for all commands of an entry. The loop over the commands is
//! compiled with the service's types.

use std::cell::Cell;

use bytes::Bytes;
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::internal::database::Execute;
use quorate_consensus_api::{ApplyContext, Entry, Failure, Member, Payload, StateMachine};

use crate::applier::{catch_panic, responses};
use crate::reply::{AnyResponse, Reply, ReplySink};

/// A response, and before it the response's encoding unless that has failed.
type TracedResponse = (Option<Bytes>, Box<dyn AnyResponse>);

/// Applies the commands of a state machine of any type.
pub trait Executor {
    /// Applies the commands of `entry`, and returns the number of responses. `current` holds the
    /// context of the first command, and afterwards that of the first command without a response.
    /// Fails before the next command once `interruption` is cancelled.
    fn execute_entry(
        &mut self,
        entry: &Entry,
        current: &Cell<ApplyContext>,
        interruption: Option<&Cancellation>,
        replies: &mut ReplySink<'_>,
    ) -> Result<u32, Failure>;

    /// Applies the command of a session. Returns its response, unless that cannot be encoded.
    fn execute_in_session(
        &mut self,
        at: ApplyContext,
        command: Bytes,
    ) -> Result<Option<Bytes>, Failure>;

    /// Applies the command of a timer.
    fn execute_timer(&mut self, at: ApplyContext, command: Bytes) -> Result<(), Failure>;

    /// Applies the command of a session or of a timer in an offline replay.
    fn execute_traced(
        &mut self,
        at: ApplyContext,
        command: Bytes,
    ) -> Result<TracedResponse, Failure>;

    /// Applies the command that passes `members` to the state machine. Does nothing if there is no
    /// such command, or if it needs a higher version than `version`.
    fn pass_members(
        &mut self,
        at: ApplyContext,
        members: &[Member],
        version: u32,
    ) -> Result<(), Failure>;
}

type CommandOf<T> = <<T as Target>::Machine as StateMachine>::Command;
type ResponseOf<T> = <<T as Target>::Machine as StateMachine>::Response;

/// The receiver of decoded commands: a state machine, or a transaction of its database.
pub trait Target {
    /// The state machine that defines the commands.
    type Machine: StateMachine;

    /// Applies `commands` like [`StateMachine::apply_batch`].
    fn apply_commands(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, CommandOf<Self>), Failure>>,
        reply: impl FnMut(ResponseOf<Self>),
    ) -> Result<(), Failure>;
}

impl<S: StateMachine> Target for S {
    type Machine = S;

    fn apply_commands(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, CommandOf<Self>), Failure>>,
        reply: impl FnMut(ResponseOf<Self>),
    ) -> Result<(), Failure> {
        self.apply_batch(commands, reply)
    }
}

/// An open transaction of a state on disk.
pub(super) struct InTransaction<'a, S: StateMachine>(pub(super) Execute<'a, S>);

impl<S: StateMachine> Target for InTransaction<'_, S> {
    type Machine = S;

    fn apply_commands(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, CommandOf<Self>), Failure>>,
        mut reply: impl FnMut(ResponseOf<Self>),
    ) -> Result<(), Failure> {
        for command in commands {
            let (at, command) = command?;
            reply((self.0)(at, command)?);
        }
        Ok(())
    }
}

impl<T: Target> Executor for T {
    fn execute_entry(
        &mut self,
        entry: &Entry,
        current: &Cell<ApplyContext>,
        interruption: Option<&Cancellation>,
        replies: &mut ReplySink<'_>,
    ) -> Result<u32, Failure> {
        let first = current.get().offset;
        let commands = (first..).zip(entry.commands()).map(|(offset, command)| {
            let at = ApplyContext {
                offset,
                ..current.get()
            };
            current.set(at);
            interruption.map_or(Ok(()), Cancellation::check)?;
            let command = command.map_err(|error| Failure(error.to_string()))?;
            Ok((at, decode_command(command)?))
        });
        let mut responded = 0;
        let reply = |response| {
            responded += 1;
            replies.send(Reply::Answer(&mut Some(response)));
        };
        let applied = catch_panic(|| self.apply_commands(commands, reply));
        // `apply_batch` may read commands ahead of the command that it applies.
        current.set(ApplyContext {
            offset: first + responded,
            ..current.get()
        });
        applied.map(|()| responded)
    }

    fn execute_in_session(
        &mut self,
        at: ApplyContext,
        command: Bytes,
    ) -> Result<Option<Bytes>, Failure> {
        let response = execute_encoded(self, at, command)?;
        Ok(responses::encode(&response, at))
    }

    fn execute_timer(&mut self, at: ApplyContext, command: Bytes) -> Result<(), Failure> {
        execute_encoded(self, at, command)?;
        Ok(())
    }

    fn execute_traced(
        &mut self,
        at: ApplyContext,
        command: Bytes,
    ) -> Result<TracedResponse, Failure> {
        let response = execute_encoded(self, at, command)?;
        Ok((responses::encode(&response, at), Box::new(Some(response))))
    }

    fn pass_members(
        &mut self,
        at: ApplyContext,
        members: &[Member],
        version: u32,
    ) -> Result<(), Failure> {
        catch_panic(|| {
            if let Some(command) = T::Machine::members_changed(members)
                && T::Machine::version_needed(&command) <= version
            {
                execute(self, at, command)?;
            }
            Ok(())
        })
    }
}

/// Decodes and applies a single command, and returns its response.
fn execute_encoded<T: Target>(
    target: &mut T,
    at: ApplyContext,
    command: Bytes,
) -> Result<ResponseOf<T>, Failure> {
    catch_panic(|| execute(target, at, decode_command(command)?))
}

/// Applies a single command, and returns its response.
fn execute<T: Target>(
    target: &mut T,
    at: ApplyContext,
    command: CommandOf<T>,
) -> Result<ResponseOf<T>, Failure> {
    let mut only_response = None;
    target.apply_commands(std::iter::once(Ok((at, command))), |response| {
        only_response = Some(response);
    })?;
    only_response.ok_or_else(|| Failure("the state machine returned no response".to_owned()))
}

/// Decodes a command from the log.
fn decode_command<C: Payload>(command: Bytes) -> Result<C, Failure> {
    let problem =
        "its bytes are no command of this state machine, so another version of it wrote them";
    C::decode(command).map_err(|error| {
        Failure(format!(
            "{problem} ({error}), so start that version, or undo the change of the command type"
        ))
    })
}
