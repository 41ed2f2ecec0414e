//! Simulated clients. Each client sends one request to one replica, and adds the response to the
//! group's history.

use std::pin::pin;
use std::time::Duration;

use quorate_consensus_api::{Engine, Error, GroupId};
use quorate_node::ReadLevel;

use super::history::Outcome;
use super::property::Property;
use super::service::Service;
use crate::cluster::Ledger;
use crate::linearizability::Call;
use crate::recording::Kind;

/// Time by which a response may exceed the request timeout.
const GRACE: Duration = Duration::from_millis(500);

impl<E: Engine> Service<E> {
    /// Writes a new command with `bytes` bytes of padding.
    pub(super) async fn write(&self, group: GroupId, bytes: usize) -> Result<(), Error> {
        let replica = self.replica(group).ok_or_else(no_replica_error)?;
        let process = self.process();
        let state = &self.auditor.state;
        let command = state
            .lock()
            .group(group)
            .history
            .begin_write(group, process.stamp());
        process.record(Kind::Request, |event| {
            event
                .numbered(command)
                .with_text(format!("write {command} to group {group}"))
        });
        let response = self
            .await_response(group, replica.propose((command, vec![0xa5; bytes])))
            .await;
        process.record(Kind::Answer, |event| {
            event.numbered(command).with_text(format!("{response:?}"))
        });
        let (outcome, what) = match &response {
            Ok((index, offset, _)) => (
                Outcome::Applied {
                    at: (*index, *offset),
                    answered: process.stamp(),
                },
                "writes answered",
            ),
            Err(error) if error.may_have_happened() => (Outcome::Unknown, "outcomes unknown"),
            Err(_) => (Outcome::Refused, "writes refused"),
        };
        let mut state = state.lock();
        state.findings.count(what);
        state.group(group).history.end_write(command, outcome);
        response.map(drop)
    }

    /// Reads the last write of every key. `level` must be `Linearizable` or `Lease`.
    pub(super) async fn read(&self, group: GroupId, level: ReadLevel) -> Result<(), Error> {
        let replica = self.replica(group).ok_or_else(no_replica_error)?;
        let invoked = self.process().stamp();
        let latest = self
            .await_response(
                group,
                replica.read_at(level, |machine| machine.ledger.latest.clone()),
            )
            .await?;
        let answered = self.process().stamp();
        let mut state = self.auditor.state.lock();
        state.findings.count(if level == ReadLevel::Lease {
            "lease reads answered"
        } else {
            "reads answered"
        });
        let history = &mut state.group(group).history;
        for key in 0..crate::cluster::KEYS {
            history.add_read(
                key,
                Call::read(invoked, answered, latest.get(&key).copied()),
            );
        }
        Ok(())
    }

    /// Reads the whole state linearizably.
    pub(super) async fn ledger(&self, group: GroupId) -> Result<Ledger, Error> {
        self.await_response(
            group,
            self.replica(group)
                .ok_or_else(no_replica_error)?
                .read(|machine| machine.ledger.clone()),
        )
        .await
    }

    /// Waits for a response. Records a violation if none arrives within the request timeout plus
    /// `GRACE`.
    async fn await_response<T>(
        &self,
        group: GroupId,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let process = self.process();
        let state = &self.auditor.state;
        let mut request = pin!(request);
        state.lock().group(group).busy_at = process.now();
        // Use two separate timeouts: after a pause of the process, the first expires before the
        // replica has been polled.
        for limit in [self.request_timeout, GRACE] {
            if let Some(response) = process.timeout(limit, &mut request).await {
                state.lock().group(group).busy_at = process.now();
                return response;
            }
        }
        state.lock().violate_all(
            group,
            [(
                Property::Deadlines,
                format!("node {} does not answer", process.id()),
            )],
        );
        Err(Error::outcome_unknown("the client gave up"))
    }
}

pub(super) fn no_replica_error() -> Error {
    Error::Stopped {
        cause: "no replica of the group runs on this host".into(),
    }
}
