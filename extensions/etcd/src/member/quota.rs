//! This member's part in the quota: its own limit, the check before a write is proposed, and the
//! condition in the health model.

use std::time::Duration;

use quorate::ReadLevel;
use quorate::health::{Condition, ProblemKind};
use quorate::internal::byte_size;
use quorate_program::memory_limit_bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;
use tonic::Status;

use crate::config::ServerConfig;
use crate::grpc::status::{from_store_refusal, too_many_requests};
use crate::member::MemberHandle;
use crate::state::quotas::low_water_bytes;
use crate::state::{Alarm, Feeds, State};

/// The default quota if the memory limit is unknown. It is etcd's default.
const FALLBACK_QUOTA_BYTES: u64 = 2 << 30;
/// Memory that the default quota leaves for the program, the cache of the log, and requests in
/// flight.
const RESERVED_BYTES: u64 = 128 << 20;
/// Bounds of a member's writes in flight, which are otherwise an eighth of its quota.
const IN_FLIGHT_BYTES_MIN: u64 = 4 << 20;
const IN_FLIGHT_BYTES_MAX: u64 = 64 << 20;

const REMEDY: &str = "run `etcdctl compact REVISION`, after deleting keys if necessary, and set --auto-compaction-retention; or \
                      restart the members with a larger --quota-backend-bytes and enough memory";

impl ServerConfig {
    /// Returns the quota of a server without [`quota_bytes`](Self#structfield.quota_bytes), which
    /// follows from the process's memory limit.
    pub fn default_quota_bytes() -> u64 {
        memory_limit_bytes().map_or(FALLBACK_QUOTA_BYTES, quota_within)
    }
}

/// Returns the largest quota that is safe with `memory_bytes`. A member holds two states while it
/// installs a snapshot, or while it writes a snapshot of history that is being compacted. The last
/// third is for deletes, responses and the allocator's fragmentation.
pub(crate) fn quota_within(memory_bytes: u64) -> u64 {
    (memory_bytes.saturating_sub(RESERVED_BYTES) / 3).max(memory_bytes / 8)
}

/// This member's own quota, and its budget for writes in flight. Every member holds several copies
/// of a write until the write is applied.
pub(super) struct Quota {
    bytes: u64,
    in_flight: Semaphore,
    in_flight_bytes_max: u64,
}

impl Quota {
    pub(super) fn new(config: &ServerConfig) -> Self {
        let bytes = config
            .quota_bytes
            .unwrap_or_else(ServerConfig::default_quota_bytes);
        let in_flight_bytes_max = (bytes / 8).clamp(IN_FLIGHT_BYTES_MIN, IN_FLIGHT_BYTES_MAX);
        Self {
            bytes,
            in_flight: Semaphore::new(in_flight_bytes_max as usize),
            in_flight_bytes_max,
        }
    }

    /// Waits until the budget has room for a write of `bytes`, for at most `wait_max`.
    async fn reserve(&self, bytes: u64, wait_max: Duration) -> Result<SemaphorePermit<'_>, Status> {
        let permit = self
            .in_flight
            .acquire_many(bytes.min(self.in_flight_bytes_max) as u32);
        match timeout(wait_max, permit).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(too_many_requests()),
        }
    }
}

impl MemberHandle {
    /// Returns this member's own quota, in bytes.
    pub(crate) fn own_quota_bytes(&self) -> u64 {
        self.shared.quota.bytes
    }

    /// Returns the quota that applies to writes at this member, in bytes.
    pub(crate) fn quota_bytes(&self) -> u64 {
        let lowest = self.feeds().limits().quotas.lowest();
        lowest
            .map_or(u64::MAX, |(bytes, _)| bytes)
            .min(self.own_quota_bytes())
    }

    /// Returns a command's share of the writes in flight, which the caller holds until the command
    /// is applied.
    ///
    /// Rejects a command that the state has no room for, so that retries do not fill the log. The
    /// state checks again when it applies.
    pub(super) async fn admit(
        &self,
        command: &quorate_coordination::Command,
    ) -> Result<Option<SemaphorePermit<'_>>, Status> {
        let added_bytes = command.added_bytes_max();
        if added_bytes == 0 {
            return Ok(None);
        }
        let wait_max = self.node().request_timeout();
        let permit = self.shared.quota.reserve(added_bytes, wait_max).await?;
        let (is_published, is_alarmed) = {
            let limits = self.feeds().limits();
            let is_alarmed = limits
                .alarms
                .iter()
                .any(|alarm| alarm.kind == Alarm::NO_SPACE);
            (limits.quotas.of(self.node().id()).is_some(), is_alarmed)
        };
        // The state has no quotas until their version is agreed, so each member limits its own
        // clients.
        let is_full =
            !is_published && self.feeds().size_bytes() + added_bytes > self.own_quota_bytes();
        // Another member may have just cleared the alarm.
        if is_full
            || (is_alarmed
                && self
                    .read(ReadLevel::Linearizable, State::refuses_writes)
                    .await?)
        {
            return Err(from_store_refusal(&quorate_coordination::Refusal::NoSpace));
        }
        Ok(Some(permit))
    }
}

/// Returns the condition of a state that refuses writes or is nearly full. It is a warning, because
/// the member can still take over from another member, and a rolling restart with a larger quota
/// must be possible.
pub(crate) fn condition(feeds: &Feeds, own_quota_bytes: u64) -> Option<Condition> {
    let size_bytes = feeds.size_bytes();
    let limits = feeds.limits();
    let (quota_bytes, owner) = match limits.quotas.lowest() {
        Some((bytes, member)) => (bytes, format!("member {:x}", member.0)),
        None => (own_quota_bytes, "this member".to_owned()),
    };
    let usage = format!(
        "the data takes {}, and the quota of {owner} is {}",
        byte_size(size_bytes),
        byte_size(quota_bytes)
    );
    let warning = |subject, cause, remedy| {
        Some(Condition::warning(ProblemKind::Other, cause, remedy).subject(subject))
    };
    if limits.quotas.alarm().is_some() {
        warning(
            "NOSPACE",
            format!("the alarm NOSPACE is raised, so puts and lease grants are refused: {usage}"),
            REMEDY,
        )
    } else if limits.is_enforced
        && limits
            .alarms
            .iter()
            .any(|alarm| alarm.kind == Alarm::NO_SPACE)
    {
        let cause = "a client has raised the alarm NOSPACE, so puts and lease grants are refused";
        warning("NOSPACE", cause.to_owned(), "run `etcdctl alarm disarm`")
    } else if size_bytes > low_water_bytes(quota_bytes) {
        warning(
            "quota",
            format!("the quota is nearly used up: {usage}"),
            REMEDY,
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn write_beyond_in_flight_budget_waits_or_times_out() {
        let quota = Quota::new(&ServerConfig::default().quota_bytes(Some(64 << 20)));
        let reserve = |bytes| quota.reserve(bytes, Duration::from_secs(5));
        let whole_budget = reserve(u64::MAX).await.unwrap();
        assert_eq!(
            reserve(1).await.unwrap_err().message(),
            too_many_requests().message()
        );
        drop(whole_budget);
        assert_eq!(reserve(8 << 20).await.unwrap().num_permits(), 8 << 20);
    }

    #[test]
    fn default_quota_leaves_room_for_two_further_states() {
        assert_eq!(
            [64, 256, 1024, 16_384].map(|mib| quota_within(mib << 20) >> 20),
            [8, 42, 298, 5418]
        );
    }
}
