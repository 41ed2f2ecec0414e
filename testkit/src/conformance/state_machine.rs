//! Checks for the guarantees of [`StateMachine`], one function each. They apply the same encoded
//! entries to several replicas, through the code that a node uses, and compare the responses and
//! the states.
//!
//! States are compared by their [canonical encoding](Snapshot::write_canonical). All replicas run
//! in this process, within seconds. So the checks cannot detect a dependency on the process, the
//! machine or the date.

use std::thread;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use quorate_consensus_api::{Failure, Snapshot, StateMachine};
use quorate_node::low_level::Applier;

use super::Broken;
use super::script::{Script, Subject};
use crate::encodings::is_same;

const DETERMINISTIC: &str = "StateMachine promise 1 (Deterministic)";
const TOTAL: &str = "StateMachine promise 2 (Total)";
const RESTORABLE: &str = "StateMachine promise 3 (Restorable)";

/// Checks all guarantees. `make` returns the initial state. `commands` returns the commands to
/// apply, which should cover all of your code.
///
/// # Errors
/// The first violated guarantee.
pub fn all<S: StateMachine>(
    make: impl Fn() -> S,
    commands: impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    total(&make, &commands)?;
    deterministic(&make, &commands)?;
    restorable(&make, &commands)
}

/// Records a script of `commands`, and passes it to `check`.
fn with_script<S: StateMachine>(
    promise: &'static str,
    make: &impl Fn() -> S,
    commands: Vec<S::Command>,
    check: impl FnOnce(&Subject<'_, S>, &Script) -> Result<(), Broken>,
) -> Result<(), Broken> {
    let is_same = |one: &Applier<S>, other: &Applier<S>| has_same_state(make, one, other);
    let subject = Subject {
        promise,
        make: &|| Ok(make()),
        is_same: &is_same,
    };
    check(&subject, &Script::record(&subject, commands)?)
}

/// Compares the canonical encodings of two replicas. A snapshot without a canonical encoding may
/// have hash order.
fn has_same_state<S: StateMachine>(
    make: &impl Fn() -> S,
    one: &Applier<S>,
    other: &Applier<S>,
) -> Result<bool, Failure> {
    let version = one.cluster_version().machine;
    let canonical = |machine: &S| {
        let mut bytes = Vec::new();
        machine
            .snapshot_at(version)
            .write_canonical(&mut bytes)
            .map(|()| Bytes::from(bytes))
    };
    let encode_again = || {
        let mut copy = make();
        let mut bytes = Vec::new();
        one.machine()
            .snapshot_at(version)
            .write_to(&mut bytes)
            .ok()?;
        copy.restore_at(version, &mut &bytes[..]).ok()?;
        canonical(&copy).ok()
    };
    Ok(is_same(
        &canonical(one.machine())?,
        &canonical(other.machine())?,
        encode_again,
    ))
}

/// Checks that replicas return the same responses to the same commands, and end in the same state.
/// One replica runs on another thread, and in a later second of the wall clock, so this check takes
/// up to 1 s.
///
/// # Errors
/// The first command with different responses, or the difference of the final states.
pub fn deterministic<S: StateMachine>(
    make: &impl Fn() -> S,
    commands: &impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    with_script(DETERMINISTIC, make, commands(), |subject, script| {
        let one = script.replica(subject, script.len())?;
        let other = script.replica(subject, script.len())?;
        subject.require_same(&one, &other, "the same commands lead to two states")?;
        let into_second = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .subsec_millis();
        thread::sleep(Duration::from_millis(1001 - u64::from(into_second)));
        let mut later = subject.start()?;
        let who = "a replica that runs later and on another thread";
        let runtime = tokio::runtime::Handle::try_current().ok();
        let apply = || {
            let _guard = runtime.as_ref().map(tokio::runtime::Handle::enter);
            script.apply(DETERMINISTIC, &mut later, 0..script.len(), 1, who)
        };
        thread::scope(|scope| scope.spawn(apply).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        subject.require_same(&one, &later, format_args!("{who} ends in another state"))
    })
}

/// Checks that every command returns a response that can be encoded and decoded, and that every
/// timer ends.
///
/// # Errors
/// The command that failed or panicked.
pub fn total<S: StateMachine>(
    make: &impl Fn() -> S,
    commands: &impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    with_script(TOTAL, make, commands(), |_, _| Ok(()))
}

/// Checks that a snapshot is unaffected by later commands, and that a state machine restored from
/// it behaves like the original.
///
/// # Errors
/// The first difference between the restored state machine and the original.
pub fn restorable<S: StateMachine>(
    make: &impl Fn() -> S,
    commands: &impl Fn() -> Vec<S::Command>,
) -> Result<(), Broken> {
    with_script(RESTORABLE, make, commands(), |subject, script| {
        script.check_snapshots(subject)
    })
}
