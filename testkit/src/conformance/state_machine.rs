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

/// Returns the apply context of the command with the number `place`. Each entry has 3 commands.
fn position(place: usize) -> ApplyContext {
    ApplyContext {
        index: Index(place as u64 / 3 + 1),
        offset: place as u32 % 3,
        time: LogTime(1_000 + place as u64 * 7),
    }
}

fn apply<S: StateMachine>(
    promise: &'static str,
    machine: &mut S,
    place: usize,
    command: S::Command,
) -> Result<Bytes, Broken> {
    let command = command
        .round_trip()
        .map_err(|error| Broken::new(promise, format!("command {place} is refused: {error}")))?;
    let applied = catch_unwind(AssertUnwindSafe(|| machine.try_apply(position(place), command)));
    let answer = match applied {
        Ok(Ok(answer)) => answer,
        Ok(Err(failure)) => return Err(Broken::new(promise, format!("command {place} failed: {failure}"))),
        Err(_) => return Err(Broken::new(promise, format!("command {place} made it panic"))),
    };
    let mut bytes = BytesMut::new();
    let encoded = answer.encode(&mut bytes).and_then(|()| answer.round_trip().map(drop));
    encoded.map_err(|error| {
        Broken::new(promise, format!("the answer to command {place} cannot be read back: {}", error.0))
    })?;
    Ok(bytes.freeze())
}

fn image<S: StateMachine>(promise: &'static str, machine: &S) -> Result<Vec<u8>, Broken> {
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
    for (place, (a, b)) in commands().into_iter().zip(commands()).enumerate() {
        let answers =
            (apply(DETERMINISTIC, &mut one, place, a)?, apply(DETERMINISTIC, &mut other, place, b)?);
        require(answers.0 == answers.1, DETERMINISTIC, || {
            format!("command {place} is answered in two ways")
        })?;
    }
    let images = (image(DETERMINISTIC, &one)?, image(DETERMINISTIC, &other)?);
    require(images.0 == images.1, DETERMINISTIC, || "the same commands lead to two states".to_owned())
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
    for (place, command) in commands().into_iter().enumerate() {
        apply(TOTAL, &mut machine, place, command)?;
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
    for taken in [0, count / 3, count / 2, count] {
        let mut original = make();
        let mut rest = commands().into_iter().enumerate();
        for (place, command) in rest.by_ref().take(taken) {
            apply(RESTORABLE, &mut original, place, command)?;
        }
        let point = original.snapshot();
        let at_once = image(RESTORABLE, &original)?;
        let mut answers = Vec::new();
        for (place, command) in rest {
            answers.push(apply(RESTORABLE, &mut original, place, command)?);
        }
        let mut later = Vec::new();
        point.write_to(&mut later).map_err(|error| Broken::new(RESTORABLE, error.to_string()))?;
        require(later == at_once, RESTORABLE, || {
            format!("a snapshot taken after {taken} commands changes with later ones")
        })?;
        let mut restored = make();
        let read = restored.restore(&mut &later[..]);
        read.map_err(|failure| Broken::new(RESTORABLE, format!("after {taken} commands: {failure}")))?;
        for ((place, command), expected) in commands().into_iter().enumerate().skip(taken).zip(answers) {
            let answer = apply(RESTORABLE, &mut restored, place, command)?;
            require(answer == expected, RESTORABLE, || {
                format!("restored after {taken} commands, it answers command {place} otherwise")
            })?;
        }
        let images = (image(RESTORABLE, &original)?, image(RESTORABLE, &restored)?);
        require(images.0 == images.1, RESTORABLE, || {
            format!("restored after {taken} commands, it ends in another state")
        })?;
    }
    Ok(())
}
