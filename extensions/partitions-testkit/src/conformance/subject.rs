//! [`Subject`]: a partition under test with its workload, and [`Storage`]: the steps of the checks
//! that differ between memory and disk.

use std::fmt::Display;

use bytes::Bytes;
use quorate_consensus_api::Failure;
use quorate_partitions::{Key, KeyRange, Partition};
use quorate_testkit::conformance::Broken;
use quorate_testkit::internal::{attempt, require};

use crate::events::Events;
use crate::instance::{Instance, Open, distinct, encode};

pub(super) const WORKLOAD: &str = "The commands of the test";

/// A guarantee, and the usual cause of its violation.
#[derive(Clone, Copy)]
pub(super) struct Rule {
    pub(super) promise: &'static str,
    pub(super) cause: &'static str,
}

impl Rule {
    /// Returns a violation. `what` describes the observation.
    pub(super) fn broken(self, what: impl Display) -> Broken {
        Broken {
            promise: self.promise,
            what: format!("{what}; {}", self.cause),
        }
    }

    /// Returns a violation unless `holds`.
    pub(super) fn require(self, holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
        if holds {
            Ok(())
        } else {
            Err(self.broken(what()))
        }
    }
}

/// The operations on a state that depend on where the state is.
pub(super) trait Storage<S: Partition> {
    /// The rule for halves that are separate from the start.
    const DECLARED: Rule;
    /// The rule for the half that a split has moved.
    const MOVED: Rule;
    /// The rule for the half that a split has left.
    const KEPT: Rule;
    /// The name of the result of [`contents`](Self::contents), for messages.
    const CONTENTS: &'static str;
    /// Whether [`split`](Self::split) accepts a range with an end.
    const MOVES_ANY_RANGE: bool;
    /// Whether both halves of a split have all events.
    const CLONES_OUTBOX: bool;

    /// Moves the state of the keys in `range` from `whole` to a new instance.
    fn split(
        open: &Open<S>,
        whole: &mut Instance<S>,
        range: &KeyRange,
    ) -> Result<Instance<S>, Broken>;

    /// Returns bytes that stand for the whole state.
    fn contents(instance: &Instance<S>) -> Result<Bytes, Failure>;

    /// Returns whether the state of `instance` has these [`contents`](Self::contents).
    fn has_contents(
        open: &Open<S>,
        instance: &Instance<S>,
        contents: &Bytes,
    ) -> Result<bool, Failure>;
}

/// An encoded command or query.
#[derive(Clone)]
pub(super) struct Request {
    /// The position in the user's list.
    pub(super) number: usize,
    pub(super) bytes: Bytes,
    /// The distinct keys, in ascending order.
    pub(super) keys: Vec<Key>,
}

impl Request {
    pub(super) fn is_within(&self, range: &KeyRange) -> bool {
        self.keys.iter().all(|key| range.contains(key.as_ref()))
    }

    /// Returns whether the request has keys on both sides of `cut`.
    pub(super) fn spans(&self, cut: &Key) -> bool {
        self.keys.iter().any(|key| key < cut) && self.keys.iter().any(|key| key >= cut)
    }
}

/// A state machine under test, with the user's commands and queries.
pub(super) struct Subject<'a, S: Partition> {
    pub(super) open: Open<S>,
    pub(super) events: Events<S>,
    pub(super) commands: Vec<Request>,
    /// The distinct keys of all commands, in ascending order.
    pub(super) keys: Vec<Key>,
    queries: &'a dyn Fn(&KeyRange) -> Vec<S::Query>,
}

impl<'a, S: Partition> Subject<'a, S> {
    pub(super) fn new(
        open: Open<S>,
        events: Events<S>,
        commands: Vec<S::Command>,
        queries: &'a dyn Fn(&KeyRange) -> Vec<S::Query>,
    ) -> Result<Self, Broken> {
        let mut requests = Vec::new();
        for (number, command) in commands.iter().enumerate() {
            let request = attempt(WORKLOAD, format_args!("command {number}"), || {
                Ok(Request {
                    number,
                    bytes: encode(command)?,
                    keys: distinct(S::keys(command)),
                })
            })?;
            require(!request.keys.is_empty(), WORKLOAD, || {
                format!(
                    "command {number} declares no key, so no client can send it; return its keys from `keys`, or leave it out"
                )
            })?;
            requests.push(request);
        }
        let keys = distinct(requests.iter().flat_map(|request| &request.keys));
        require(keys.len() > 1, WORKLOAD, || {
            "a split needs keys on both sides; pass commands for at least two keys".to_owned()
        })?;
        Ok(Self {
            open,
            events,
            commands: requests,
            keys,
            queries,
        })
    }

    /// Returns the queries that a partition with the keys in `range` serves.
    pub(super) fn queries(&self, range: &KeyRange) -> Result<Vec<Request>, Broken> {
        attempt(WORKLOAD, "a query", || {
            let mut requests = Vec::new();
            for (number, query) in (self.queries)(range).iter().enumerate() {
                requests.push(Request {
                    number,
                    bytes: encode(query)?,
                    keys: distinct(S::query_keys(query)),
                });
            }
            requests.retain(|request| request.is_within(range));
            Ok(requests)
        })
    }
}

/// Creates an empty state.
pub(super) fn start<S: Partition>(
    promise: &'static str,
    open: &Open<S>,
) -> Result<Instance<S>, Broken> {
    attempt(promise, "the state machine cannot start", || {
        Instance::open(open)
    })
}
