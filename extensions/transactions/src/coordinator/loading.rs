//! The commands of a bulk load.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_consensus_api::Time;
use quorate_partitions::KeyRange;

use crate::coordinator::{ByGroup, Coordinator};
use crate::error::Error;
use crate::protocol::{Keys, Limits, LoadAction, Refusal, Reply, Step, TRANSACTION_BYTES_MAX};
use crate::range::RangePart;
use crate::time::HybridTime;

/// Maximum number of commands of one call that are in flight.
const COMMANDS_IN_FLIGHT_MAX: usize = 16;
/// Bytes that an entry counts towards the size of a command, in addition to its key and value. This
/// limits the number of entries.
const ENTRY_BYTES: usize = 128;

/// Keys with their encoded values.
type Entries = Vec<(Bytes, Bytes)>;
/// The routing keys of each partition, with its number of loaded keys. The number is `None` if the
/// partition has finished the load.
type Counts = BTreeMap<Keys, Option<u64>>;

impl Coordinator {
    /// Stops all partitions from serving, and advances their clocks to `timestamp`. Aborts the load
    /// if a partition refuses it.
    pub(crate) async fn begin_load(&self, id: u64, timestamp: HybridTime) -> Result<(), Error> {
        // The partitions of another cluster have accepted the timestamp, so it is exempt from
        // `clock_ahead_max`.
        let mut limits = self.config.limits();
        if !self.config.clock_bound_wait {
            limits.clock_ahead_max_ms = u64::MAX;
        }
        self.begin_load_within(limits, id, timestamp).await
    }

    /// Begins the load of a backup that is consistent at `timestamp`. The clocks advance to the
    /// present, because the old table has issued later timestamps, at which it had another state.
    pub(crate) async fn begin_restore(&self, id: u64, timestamp: HybridTime) -> Result<(), Error> {
        // A partition that has finished the load serves, and its transaction names must not expire.
        let has_served = match self.step_load(id, LoadAction::CheckAbort).await {
            Ok(()) => false,
            Err(Error::Refused { .. }) => true,
            Err(error) => return Err(error),
        };
        let now = self.now();
        if has_served || now.wall() <= timestamp.wall() {
            return self.begin_load(id, timestamp).await;
        }
        self.begin_load_within(self.config.limits(), id, now).await
    }

    /// Begins a load whose `timestamp` must be within `limits`. This coordinator observes the
    /// timestamp only afterwards, so that a rejected load does not move its clock.
    async fn begin_load_within(
        &self,
        limits: Limits,
        id: u64,
        timestamp: HybridTime,
    ) -> Result<(), Error> {
        let deadline = self.deadline();
        self.wait_for(timestamp, deadline).await?;
        let send = |action: fn(HybridTime) -> LoadAction| {
            let step = move |RangePart { keys, .. }| Step::Load {
                keys,
                id,
                action: action(timestamp),
            };
            move |part| self.execute_with(step(part), limits, deadline)
        };
        // The check keeps the empty partitions of a table that is in use from being stopped, and
        // their clocks from being moved.
        let all = KeyRange::all();
        self.for_all_parts(&all, deadline, send(|_| LoadAction::Check))
            .await?;
        let begun = self
            .for_all_parts(&all, deadline, send(LoadAction::BeginAndExpire))
            .await;
        match &begun {
            Ok(_) => self.observe_time(timestamp),
            Err(Error::Refused { .. }) => self.abort_load(id).await?,
            Err(_) => {}
        }
        begun.map(drop)
    }

    /// Aborts the load, unless a partition has finished it.
    pub(crate) async fn abort_load(&self, id: u64) -> Result<(), Error> {
        self.step_load(id, LoadAction::CheckAbort).await?;
        self.step_load(id, LoadAction::Abort).await
    }

    /// Executes `action` in all partitions.
    pub(crate) async fn step_load(&self, id: u64, action: LoadAction) -> Result<(), Error> {
        let deadline = self.deadline();
        let send = |RangePart { keys, .. }| {
            let action = action.clone();
            self.execute(Step::Load { keys, id, action }, deadline)
        };
        self.for_all_parts(&KeyRange::all(), deadline, send)
            .await
            .map(drop)
    }

    /// Returns true if all partitions have finished the load.
    pub(crate) async fn is_load_finished(&self, id: u64) -> Result<bool, Error> {
        Ok(self.count_load(id).await?.values().all(Option::is_none))
    }

    /// Asks all partitions for their number of loaded keys.
    async fn count_load(&self, id: u64) -> Result<Counts, Error> {
        let deadline = self.deadline();
        let count = |RangePart { keys, .. }| async move {
            let step = Step::Load {
                keys: keys.clone(),
                id,
                action: LoadAction::Count,
            };
            match self.reply_to(step, self.config.limits(), deadline).await? {
                Reply::Loaded(count) => Ok((keys, count)),
                _ => Err(Error::unexpected()),
            }
        };
        Ok(self
            .for_all_parts(&KeyRange::all(), deadline, count)
            .await?
            .into_iter()
            .collect())
    }

    /// Finishes a load whose entries this caller has written, unless the partitions lack some of
    /// the `expected` keys. Another caller may have aborted the load, and begun it again.
    pub(crate) async fn finish_load_with(&self, id: u64, expected: u64) -> Result<(), Error> {
        let counts = self.count_load(id).await?;
        // Once a partition has finished, no abort succeeds, and clients change the number of keys.
        let total: Option<u64> = counts.values().copied().sum();
        if let Some(loaded) = total
            && loaded != expected
        {
            let reason = format!(
                "the table has {loaded} of the {expected} keys, because another caller has aborted the load"
            );
            return Err(Error::Refused { reason });
        }
        let counts = &counts;
        let deadline = self.deadline();
        let finish = |RangePart { keys, .. }| async move {
            match counts.get(&keys) {
                Some(Some(count)) => {
                    let action = LoadAction::FinishWith(*count);
                    self.execute(Step::Load { keys, id, action }, deadline)
                        .await
                }
                // The partition has already finished the load.
                Some(None) => Ok(()),
                // The partition was split after the count.
                None => Err(Error::of_refusal(Refusal::LoadChanged, HybridTime::ZERO)),
            }
        };
        self.for_all_parts(&KeyRange::all(), deadline, finish)
            .await
            .map(drop)
    }

    /// Writes `entries` to their partitions, in concurrent chunks.
    pub(crate) async fn write_load(&self, id: u64, entries: Entries) -> Result<(), Error> {
        let groups: ByGroup<Entries> = self.by_group(entries, |(key, _)| key)?;
        let chunks: Vec<Entries> = groups
            .into_iter()
            .flat_map(|(_, entries)| into_chunks(entries))
            .collect();
        let write = |chunk: Entries| async move {
            let deadline = self.deadline();
            self.retry(deadline, || self.write_chunk(id, &chunk, deadline))
                .await
        };
        stream::iter(chunks)
            .map(write)
            .buffer_unordered(COMMANDS_IN_FLIGHT_MAX)
            .try_collect()
            .await
    }

    /// Writes a chunk with one command, or with several if its partition was split.
    async fn write_chunk(&self, id: u64, chunk: &Entries, deadline: Time) -> Result<(), Error> {
        let groups: ByGroup<Entries> = self.by_group(chunk.iter().cloned(), |(key, _)| key)?;
        let send = |(_, entries)| {
            self.execute(
                Step::Load {
                    keys: Keys::new(),
                    id,
                    action: LoadAction::Write(entries),
                },
                deadline,
            )
        };
        try_join_all(groups.into_iter().map(send)).await.map(drop)
    }
}

/// Divides entries into chunks of about the size of a transaction.
fn into_chunks(entries: Entries) -> Vec<Entries> {
    let mut chunks = Vec::<Entries>::new();
    let mut bytes = 0;
    for (key, value) in entries {
        let added = ENTRY_BYTES + key.len() + value.len();
        if bytes + added <= TRANSACTION_BYTES_MAX
            && let Some(chunk) = chunks.last_mut()
        {
            chunk.push((key, value));
            bytes += added;
        } else {
            chunks.push(vec![(key, value)]);
            bytes = added;
        }
    }
    chunks
}
