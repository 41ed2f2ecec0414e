//! Simulated clients. Each client sends one request to one replica, and adds the response to the group's history.

use std::pin::pin;
use std::time::Duration;

use consensus_api::{Engine, Error, GroupId};
use node::ReadLevel;

use super::history::Outcome;
use super::law::Law;
use super::service::Service;
use crate::cluster::Ledger;
use crate::linearizability::Call;
use crate::recording::Kind;

/// Time by which a response may exceed the request timeout.
const GRACE: Duration = Duration::from_millis(500);

impl<E: Engine> Service<E> {
    /// Writes a new command with `bytes` bytes of padding.
    pub(super) async fn write(&self, group: GroupId, bytes: usize) -> Result<(), Error> {
        let (replica, process, record) =
            (self.replica(group).ok_or_else(absent)?, self.process(), &self.auditor.record);
        let command = record.lock().group(group).history.begin_write(group, process.stamp());
        process.record(Kind::Request, |event| {
            event.numbered(command).saying(format!("write {command} to group {group}"))
        });
        let answer = self.answer(group, replica.propose((command, vec![0xa5; bytes]))).await;
        process.record(Kind::Answer, |event| event.numbered(command).saying(format!("{answer:?}")));
        let (outcome, what) = match &answer {
            Ok((index, offset, _)) => {
                (Outcome::Applied { at: (*index, *offset), answered: process.stamp() }, "writes answered")
            }
            Err(error) if error.may_have_happened() => (Outcome::Unknown, "outcomes unknown"),
            Err(_) => (Outcome::Refused, "writes refused"),
        };
        let mut record = record.lock();
        record.count(what);
        record.group(group).history.end_write(command, outcome);
        answer.map(drop)
    }

    /// Reads the last write of every key. `level` must be `Linearizable` or `Lease`.
    pub(super) async fn read(&self, group: GroupId, level: ReadLevel) -> Result<(), Error> {
        let (replica, invoked) = (self.replica(group).ok_or_else(absent)?, self.process().stamp());
        let latest =
            self.answer(group, replica.read_at(level, |machine| machine.ledger.latest.clone())).await?;
        let (answered, mut record) = (self.process().stamp(), self.auditor.record.lock());
        record.count(if level == ReadLevel::Lease { "lease reads answered" } else { "reads answered" });
        let history = &mut record.group(group).history;
        for key in 0..crate::cluster::KEYS {
            history.add_read(key, Call::read(invoked, answered, latest.get(&key).copied()));
        }
        Ok(())
    }

    /// Reads the whole state linearizably.
    pub(super) async fn ledger(&self, group: GroupId) -> Result<Ledger, Error> {
        self.answer(group, self.replica(group).ok_or_else(absent)?.read(|machine| machine.ledger.clone()))
            .await
    }

    /// Waits for a response. Records a violation if none arrives within the request timeout plus `GRACE`.
    async fn answer<T>(
        &self,
        group: GroupId,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (process, record, mut request) = (self.process(), &self.auditor.record, pin!(request));
        record.lock().group(group).busy_at = process.now();
        // 2 separate timeouts: after a pause of the process, the first expires before the replica has been polled.
        for limit in [self.request_deadline, GRACE] {
            if let Some(answer) = process.timeout(limit, &mut request).await {
                record.lock().group(group).busy_at = process.now();
                return answer;
            }
        }
        record
            .lock()
            .violate_all(group, [(Law::Deadlines, format!("node {} does not answer", process.id()))]);
        Err(Error::OutcomeUnknown { reason: "the client gave up" })
    }
}

pub(super) fn absent() -> Error {
    Error::Stopped { cause: "no replica of the group runs on this host".into() }
}
