//! [`History`]: the requests of a run, and the unsplit state that predicts their results.
//!
//! A replica applies a command only after some replica has applied all earlier commands of its keys.
//! So the first applications of all commands, in the order of their occurrence, are a valid order
//! for the unsplit state, and that order agrees with real time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Failure, Index, LogTime, NodeId};
use quorate_partitions::{Key, Partition};
use quorate_testkit::hosts::Findings;
use quorate_testkit::internal::{Drive, Exchanges, Kinds, Shared, Source, Tagged, is_same_payload};
use quorate_testkit::service::KindCounts;

use crate::events::{Event, Events};
use crate::instance::{Instance, distinct, encode};

/// Maximum number of queries that run again at the end.
const LAST_QUERIES_MAX: usize = 100;
/// The usual causes of a difference from the unsplit state.
pub(super) const CAUSES: &str = "a split has lost or kept state, or a request touches state of an undeclared key or of no key; the conformance suite names the rule";

/// The identity of a command in the logs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum CommandId {
    Request(u64),
    /// Two partitions may have the same position, but not with the same keys.
    Timer(Vec<Key>, Index, u32, LogTime),
}

/// A command that a replica has applied.
struct Applied {
    at: ApplyContext,
    keys: Vec<Key>,
    command: Bytes,
    response: Bytes,
}

/// A query in flight.
struct Read {
    query: Bytes,
    keys: Vec<Key>,
    /// The answers that the unsplit state has had since the query was sent.
    answers: Vec<Bytes>,
}

/// The state outside the cluster.
pub(super) struct History<S> {
    pub(super) findings: Findings<()>,
    pub(super) unsplit: Instance<S>,
    /// The responses that the generators see.
    pub(super) exchanges: Exchanges,
    /// The keys of all applied commands.
    pub(super) keys: BTreeSet<Key>,
    /// The latest distinct queries.
    pub(super) queries: VecDeque<Bytes>,
    /// The requests with an idempotency key, each with its number.
    pub(super) keyed_requests: Vec<(u64, Bytes)>,
    /// The events of the unsplit state that have not arrived. Each has the number of all earlier
    /// events.
    pub(super) undelivered: BTreeMap<Key, VecDeque<(u64, Event)>>,
    /// The number of events that the unsplit state has created.
    pub(super) event_count: u64,
    /// The events that have arrived, by their idempotency keys.
    pub(super) delivered: BTreeMap<String, Event>,
    /// The highest fencing token of each key.
    pub(super) tokens: BTreeMap<Key, u64>,
    kinds: Kinds,
    events: Events<S>,
    requests: u64,
    /// The first application of each command, with the response of the unsplit state.
    applied: BTreeMap<CommandId, Applied>,
    rejected: BTreeSet<u64>,
    /// The query in flight of each host.
    reads: BTreeMap<NodeId, Read>,
}

impl<S: Partition> History<S> {
    pub(super) fn new(unsplit: Instance<S>, kinds: Kinds, events: Events<S>) -> Self {
        Self {
            findings: Findings::default(),
            unsplit,
            exchanges: Exchanges::default(),
            keys: BTreeSet::new(),
            queries: VecDeque::new(),
            keyed_requests: Vec::new(),
            undelivered: BTreeMap::new(),
            event_count: 0,
            delivered: BTreeMap::new(),
            tokens: BTreeMap::new(),
            kinds,
            events,
            requests: 0,
            applied: BTreeMap::new(),
            rejected: BTreeSet::new(),
            reads: BTreeMap::new(),
        }
    }

    pub(super) fn violate(&mut self, what: impl Display) {
        self.findings.violate((), what);
    }

    /// Returns the value of `result`, or records its failure as a violation.
    pub(super) fn checked<T>(&mut self, result: Result<T, Failure>) -> Option<T> {
        result.map_err(|failure| self.violate(failure)).ok()
    }

    /// Counts the applied commands by their kinds.
    pub(super) fn kind_counts(&self) -> KindCounts {
        let applied = self.applied.values();
        self.kinds
            .count(applied.map(|it| (&it.command, &it.response)))
    }

    /// Returns the number of a new request.
    pub(super) const fn next_request(&mut self) -> u64 {
        self.requests += 1;
        self.requests
    }

    /// Compares a command that `host` has applied with the unsplit state.
    fn record_command(&mut self, host: NodeId, id: CommandId, own: Applied) -> Result<(), Failure> {
        if !self.applied.contains_key(&id) {
            let response = self.apply_to_unsplit(&own)?;
            match id {
                CommandId::Request(request) if self.rejected.contains(&request) => {
                    return Err(Failure(format!(
                        "the rejected request {request} is applied"
                    )));
                }
                CommandId::Request(_) => self.findings.count("commands applied"),
                CommandId::Timer(..) => self.findings.count("timers fired"),
            }
            let first = Applied {
                at: own.at,
                keys: own.keys.clone(),
                command: own.command.clone(),
                response,
            };
            self.applied.insert(id.clone(), first);
        }
        let first = &self.applied[&id];
        if first.at != own.at {
            return Err(Failure(format!(
                "a command for the keys {:?} is applied twice, at the indexes {} and {}",
                own.keys, first.at.index, own.at.index
            )));
        }
        self.compare(format_args!("host {host}"), first, &own.response)
    }

    fn apply_to_unsplit(&mut self, applied: &Applied) -> Result<Bytes, Failure> {
        let response = self.unsplit.apply(applied.at, &applied.command)?;
        self.keys.extend(applied.keys.iter().cloned());
        for (_, event) in self.events.take(&mut self.unsplit, applied.at)? {
            let queue = self.undelivered.entry(event.key.clone()).or_default();
            queue.push_back((self.event_count, event));
            self.event_count += 1;
        }
        for read in self.reads.values_mut() {
            if read.keys.iter().any(|key| applied.keys.contains(key)) {
                read.answers.push(self.unsplit.query(&read.query)?);
            }
        }
        Ok(response)
    }

    /// Fails unless `response` is that of the unsplit state. `who` has the response.
    fn compare(&self, who: impl Display, first: &Applied, response: &Bytes) -> Result<(), Failure> {
        if is_same_payload::<S::Response>(&first.response, response) {
            return Ok(());
        }
        Err(Failure(format!(
            "{who} has another response than the unsplit state for the keys {:?} (`{}` against `{}`); {CAUSES}",
            first.keys,
            self.kinds.describe(&first.command, response),
            self.kinds.describe(&first.command, &first.response),
        )))
    }

    /// Checks the response that a client has got.
    pub(super) fn record_response(
        &mut self,
        request: u64,
        response: &S::Response,
    ) -> Result<(), Failure> {
        let response = encode(response)?;
        let first = self.applied.get(&CommandId::Request(request));
        let first = first.ok_or_else(|| {
            Failure(format!(
                "request {request} is acknowledged, but was not applied"
            ))
        })?;
        self.compare("a client", first, &response)?;
        self.exchanges
            .record(request, first.command.clone(), response);
        self.findings.count("commands acknowledged");
        Ok(())
    }

    /// Records that a client was told that its request has no effect.
    pub(super) fn record_rejection(&mut self, request: u64, error: impl Display) {
        self.rejected.insert(request);
        if self.applied.contains_key(&CommandId::Request(request)) {
            self.violate(format_args!(
                "request {request} is applied, but its client gets: {error}"
            ));
        }
    }

    /// Records that `host` sends `query`. An earlier query of the host has ended.
    pub(super) fn begin_read(&mut self, host: NodeId, query: &S::Query) -> Result<(), Failure> {
        let keys = distinct(S::query_keys(query));
        if keys.is_empty() {
            let problem = "a query declares no key; draw only queries with keys, and test scans with the conformance suite";
            return Err(Failure(problem.to_owned()));
        }
        let query = encode(query)?;
        if !self.queries.contains(&query) {
            self.queries.truncate(LAST_QUERIES_MAX - 1);
            self.queries.push_front(query.clone());
        }
        let answers = vec![self.unsplit.query(&query)?];
        let read = Read {
            query,
            keys,
            answers,
        };
        self.reads.insert(host, read);
        Ok(())
    }

    /// Checks the answer to the query of `host`.
    pub(super) fn end_read(&mut self, host: NodeId, answer: &S::Answer) -> Result<(), Failure> {
        let answer = encode(answer)?;
        let Some(Read { keys, answers, .. }) = self.reads.remove(&host) else {
            return Ok(());
        };
        self.findings.count("queries checked");
        if answers
            .iter()
            .any(|valid| is_same_payload::<S::Answer>(valid, &answer))
        {
            return Ok(());
        }
        Err(Failure(format!(
            "a query for the keys {keys:?} on host {host} gets an answer that the unsplit state did not have meanwhile; {CAUSES}"
        )))
    }
}

/// A host's access to the history and to its simulated disk.
pub struct Recorder<S> {
    pub(super) host: NodeId,
    pub(super) drive: Drive,
    pub(super) history: Shared<History<S>>,
}

impl<S> Clone for Recorder<S> {
    fn clone(&self) -> Self {
        Self {
            host: self.host,
            drive: self.drive.clone(),
            history: self.history.clone(),
        }
    }
}

impl<S: Partition> Recorder<S> {
    /// Applies a command with `apply`, and compares the response with that of the unsplit state.
    pub(super) fn apply(
        &self,
        at: ApplyContext,
        Tagged { source, command }: Tagged<S::Command>,
        apply: impl FnOnce(S::Command) -> Result<S::Response, Failure>,
    ) -> Result<S::Response, Failure> {
        let keys = distinct(S::keys(&command));
        let id = match source {
            Source::Request(request) => CommandId::Request(request),
            Source::Timer(_) => CommandId::Timer(keys.clone(), at.index, at.offset, at.time),
            Source::Outbox | Source::Members | Source::Split => return apply(command),
        };
        let encoded = encode(&command)?;
        let response = apply(command)?;
        let applied = Applied {
            at,
            keys,
            command: encoded,
            response: encode(&response)?,
        };
        let history = &mut *self.history.lock();
        let recorded = history.record_command(self.host, id, applied);
        history.checked(recorded);
        Ok(response)
    }

    /// Returns `result`, and records its error as a violation. A host only logs such an error, or
    /// tries again.
    pub(super) fn watch<T, E: Display>(&self, what: &str, result: Result<T, E>) -> Result<T, E> {
        result.inspect_err(|error| {
            let host = self.host;
            self.history
                .lock()
                .violate(format_args!("{what} fails on host {host}: {error}"));
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate::{Queryable, StateMachine, snapshot_with_serde};
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::instance::Open;

    /// A state with one key, which counts its commands.
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Counter(u64);

    impl StateMachine for Counter {
        type Command = ();
        type Response = u64;

        fn apply(&mut self, _: ApplyContext, (): ()) -> u64 {
            self.0 += 1;
            self.0
        }

        snapshot_with_serde!();
    }

    impl Queryable for Counter {
        type Query = ();
        type Answer = u64;

        fn query(&self, (): ()) -> u64 {
            self.0
        }
    }

    impl Partition for Counter {
        fn keys((): &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
            ["k"]
        }

        fn query_keys((): &()) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
            ["k"]
        }

        fn split_off(&mut self, _: &[u8]) -> Self {
            Self(0)
        }
    }

    fn history() -> History<Counter> {
        let open: Open<Counter> = Arc::new(|_| Ok(Counter(0)));
        let kinds = Kinds::by_serde::<(), u64>();
        History::new(Instance::open(&open).unwrap(), kinds, Events::ignored())
    }

    /// Records that a replica has applied `request` at `index`, and has returned that index.
    fn apply(history: &mut History<Counter>, request: u64, index: u64) -> Result<(), Failure> {
        let applied = Applied {
            at: ApplyContext {
                index: Index(index),
                offset: 0,
                time: LogTime::ZERO,
            },
            keys: vec!["k".into()],
            command: Bytes::new(),
            response: encode(&index)?,
        };
        history.record_command(NodeId(1), CommandId::Request(request), applied)
    }

    #[test]
    fn request_at_second_position_is_violation() {
        let history = &mut history();
        assert_eq!(
            [apply(history, 7, 1), apply(history, 7, 1)],
            [Ok(()), Ok(())]
        );
        assert!(
            apply(history, 7, 2)
                .unwrap_err()
                .0
                .contains("applied twice")
        );
    }

    #[test]
    fn rejected_request_with_effect_is_violation() {
        let history = &mut history();
        history.record_rejection(7, "no");
        assert_eq!(history.findings.violations(), []);
        apply(history, 8, 1).unwrap();
        assert!(apply(history, 7, 2).unwrap_err().0.contains("rejected"));
        history.record_rejection(8, "no");
        assert_eq!(history.findings.violations().len(), 1);
    }

    #[test]
    fn acknowledgement_needs_application_with_same_response() {
        let history = &mut history();
        assert!(history.record_response(7, &1).is_err());
        apply(history, 7, 1).unwrap();
        assert!(history.record_response(7, &2).is_err());
        assert_eq!(history.record_response(7, &1), Ok(()));
    }

    #[test]
    fn answer_must_be_from_time_of_query() {
        let is_valid = |answer| {
            let history = &mut history();
            apply(history, 1, 1).unwrap();
            history.begin_read(NodeId(1), &()).unwrap();
            apply(history, 2, 2).unwrap();
            history.end_read(NodeId(1), &answer).is_ok()
        };
        assert_eq!([0, 1, 2, 3].map(is_valid), [false, true, true, false]);
    }

    /// Returns the first violation after the unsplit state has created the events 0 and 1, and these
    /// `deliveries` have arrived. Each has the number of an event, and an idempotency key.
    fn violation_after(deliveries: &[(u64, &str)]) -> Option<String> {
        let event = |number: u64| Event {
            key: "k".into(),
            text: number.to_string(),
        };
        let history = &mut history();
        let created = [0, 1].map(|number| (number, event(number)));
        history.undelivered.insert("k".into(), created.into());
        for (number, key) in deliveries {
            history.receive(&event(*number), key, 5).unwrap();
        }
        assert!(history.receive(&event(0), "stale", 4).is_err());
        let violation = history.findings.violations().first();
        let missing = history
            .missing_event(2)
            .map(|it| format!("{it} is missing"));
        violation.map(|((), what)| what.clone()).or(missing)
    }

    #[test]
    fn lost_repeated_or_reordered_event_is_violation() {
        assert_eq!(violation_after(&[(0, "a"), (1, "b"), (0, "a")]), None);
        for (deliveries, expected) in [
            (&[(0, "a")][..], "the event 1 of key \"k\" is missing"),
            (&[(1, "b"), (0, "a")], "arrives in place of"),
            (&[(0, "a"), (1, "a")], "share the idempotency key"),
            (&[(0, "a"), (1, "b"), (1, "c")], "arrives more often"),
        ] {
            let violation = violation_after(deliveries).unwrap_or_default();
            assert!(violation.contains(expected), "{deliveries:?}: {violation}");
        }
    }
}
