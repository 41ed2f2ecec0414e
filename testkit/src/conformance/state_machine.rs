//! Checks for the guarantees of [`StateMachine`], one function each. They apply the same commands to 2 state machines, and compare the
//! responses and the snapshots.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::{Bytes, BytesMut};
use consensus_api::{ApplyContext, Index, LogTime, Payload, Snapshot, StateMachine};

use super::{Broken, require};

const DETERMINISTIC: &str = "StateMachine promise 1 (Deterministic)";
const TOTAL: &str = "StateMachine promise 2 (Total)";
const RESTORABLE: &str = "StateMachine promise 3 (Restorable)";

/// Checks all guarantees. `make` returns the initial state. `commands` returns the commands to apply, which should cover all of your code.
///
/// # Errors
/// The first violated guarantee.
pub fn all<S: StateMachine>(
    make: impl Fn() -> S,
    commands: impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    deterministic(&make, &commands)?;
    total(&make, &commands)?;
    restorable(&make, &commands)
}

/// Returns the apply context of the command with the number `number`. Each entry has 3 commands.
fn apply_context(number: usize) -> ApplyContext {
    ApplyContext {
        index: Index(number as u64 / 3 + 1),
        offset: number as u32 % 3,
        time: LogTime(1_000 + number as u64 * 7),
    }
}

fn apply<S: StateMachine>(
    promise: &'static str,
    machine: &mut S,
    number: usize,
    command: S::Command,
) -> Result<Bytes, Broken> {
    let command = command
        .round_trip()
        .map_err(|error| Broken::new(promise, format!("command {number} is refused: {error}")))?;
    let applied = catch_unwind(AssertUnwindSafe(|| machine.try_apply(apply_context(number), command)));
    let response = match applied {
        Ok(Ok(response)) => response,
        Ok(Err(failure)) => return Err(Broken::new(promise, format!("command {number} failed: {failure}"))),
        Err(_) => return Err(Broken::new(promise, format!("command {number} made the state machine panic"))),
    };
    let mut bytes = BytesMut::new();
    let encoded = response.encode(&mut bytes).and_then(|()| response.round_trip().map(drop));
    encoded.map_err(|error| {
        Broken::new(promise, format!("the response to command {number} cannot be decoded: {}", error.0))
    })?;
    Ok(bytes.freeze())
}

fn snapshot_bytes<S: StateMachine>(promise: &'static str, machine: &S) -> Result<Vec<u8>, Broken> {
    let mut bytes = Vec::new();
    let written = machine.snapshot().write_to(&mut bytes);
    written.map_err(|error| Broken::new(promise, format!("a snapshot cannot be written: {error}")))?;
    Ok(bytes)
}

/// Checks that 2 state machines return the same responses to the same commands, and end in the same state.
///
/// # Errors
/// The first command with different responses, or the difference of the final states.
pub fn deterministic<S: StateMachine>(
    make: &impl Fn() -> S,
    commands: &impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    let (mut one, mut other) = (make(), make());
    for (number, (a, b)) in commands().into_iter().zip(commands()).enumerate() {
        let responses =
            (apply(DETERMINISTIC, &mut one, number, a)?, apply(DETERMINISTIC, &mut other, number, b)?);
        require(responses.0 == responses.1, DETERMINISTIC, || {
            format!("command {number} gets 2 different responses")
        })?;
    }
    let snapshots = (snapshot_bytes(DETERMINISTIC, &one)?, snapshot_bytes(DETERMINISTIC, &other)?);
    require(snapshots.0 == snapshots.1, DETERMINISTIC, || "the same commands lead to two states".to_owned())
}

/// Checks that every command returns a response that can be encoded and decoded.
///
/// # Errors
/// The command that failed or panicked.
pub fn total<S: StateMachine>(
    make: &impl Fn() -> S,
    commands: &impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    let mut machine = make();
    for (number, command) in commands().into_iter().enumerate() {
        apply(TOTAL, &mut machine, number, command)?;
    }
    Ok(())
}

/// Checks that a snapshot is unaffected by later commands, and that a state machine restored from it behaves like the original.
///
/// # Errors
/// The first difference between the restored state machine and the original.
pub fn restorable<S: StateMachine>(
    make: &impl Fn() -> S,
    commands: &impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    let count = commands().len();
    for applied_count in [0, count / 3, count / 2, count] {
        let mut original = make();
        let mut rest = commands().into_iter().enumerate();
        for (number, command) in rest.by_ref().take(applied_count) {
            apply(RESTORABLE, &mut original, number, command)?;
        }
        let snapshot = original.snapshot();
        let at_once = snapshot_bytes(RESTORABLE, &original)?;
        let mut responses = Vec::new();
        for (number, command) in rest {
            responses.push(apply(RESTORABLE, &mut original, number, command)?);
        }
        let mut later = Vec::new();
        snapshot.write_to(&mut later).map_err(|error| Broken::new(RESTORABLE, error.to_string()))?;
        require(later == at_once, RESTORABLE, || {
            format!("a snapshot taken after {applied_count} commands changes with later ones")
        })?;
        let mut restored = make();
        let read = restored.restore(&mut &later[..]);
        read.map_err(|failure| {
            Broken::new(RESTORABLE, format!("after {applied_count} commands: {failure}"))
        })?;
        for ((number, command), expected) in
            commands().into_iter().enumerate().skip(applied_count).zip(responses)
        {
            let response = apply(RESTORABLE, &mut restored, number, command)?;
            require(response == expected, RESTORABLE, || {
                format!(
                    "restored after {applied_count} commands, the state machine gives another response to command {number}"
                )
            })?;
        }
        let snapshots = (snapshot_bytes(RESTORABLE, &original)?, snapshot_bytes(RESTORABLE, &restored)?);
        require(snapshots.0 == snapshots.1, RESTORABLE, || {
            format!("restored after {applied_count} commands, the state machine ends in another state")
        })?;
    }
    Ok(())
}
