//! The background task that keeps the members' quotas in the replicated state up to date.

use std::time::Duration;

use quorate::internal::byte_size;
use quorate_program::memory_limit_bytes;
use tokio::time::sleep;

use crate::member::MemberHandle;
use crate::member::quota::{condition, quota_within};
use crate::state::Command;

/// Interval at which the published quotas are compared with this member's quota and with the
/// membership.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Publishes this member's quota, and reports a full state to the health model, until the node
/// stops.
pub(crate) async fn publish_quota(member: MemberHandle) {
    let feeds = member.feeds().clone();
    let quota_bytes = member.own_quota_bytes();
    log_quota(quota_bytes);
    let _check = member.node().add_health_check(move |findings| {
        findings.conditions.extend(condition(&feeds, quota_bytes));
    });
    while member.status().borrow().stopped.is_none() {
        if let Some(command) = correction(&member) {
            // After a failure, the next iteration retries.
            let _ = member.node().propose(command).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Returns the command that publishes this member's quota, or that removes the quota of a former
/// member.
fn correction(member: &MemberHandle) -> Option<Command> {
    let status = member.status().borrow().clone();
    let limits = member.feeds().limits();
    if !limits.is_enforced || !status.membership.contains(status.node) {
        return None;
    }
    let own = Some(member.own_quota_bytes());
    if limits.quotas.of(status.node) != own {
        return Some(Command::SetQuota(status.node, own));
    }
    // A follower may not know a new member yet. If a quota is removed by mistake, its member
    // publishes it again.
    if status.leader.is_some_and(|leader| leader != status.node) {
        return None;
    }
    let former = limits
        .quotas
        .members()
        .find(|other| !status.membership.contains(*other))?;
    Some(Command::SetQuota(former, None))
}

fn log_quota(quota_bytes: u64) {
    if quota_bytes == u64::MAX {
        return tracing::warn!(
            "the quota is disabled, so all members can run out of memory together; set --quota-backend-bytes"
        );
    }
    let quota = byte_size(quota_bytes);
    if let Some(limit) = memory_limit_bytes().filter(|limit| quota_bytes > quota_within(*limit)) {
        let safe = byte_size(quota_within(limit));
        let limit = byte_size(limit);
        tracing::warn!(
            "the quota is {quota}, but the data is in memory, and the limit of {limit} is safe only for {safe}; lower \
             --quota-backend-bytes or leave it out, or raise the memory limit"
        );
    } else {
        tracing::info!("the quota is {quota}; --quota-backend-bytes changes it");
    }
}
