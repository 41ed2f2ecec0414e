//! [`Takeover`]: a new leader gives the holders of leases time to reach it.
//!
//! The clients of a lost leader cannot renew until they have moved to another member. A new leader
//! of etcd therefore sets every lease to its TTL plus an election timeout. A new leader here does
//! that only for the leases that are about to end, and only once between two renewals of the holder,
//! so that elections do not keep abandoned leases alive. It extends those leases at once and again
//! after an election timeout. No member may end a lease ahead of the first extension.
//!
//! Until all members can apply [`Command::ExtendLeases`], the leader proposes ordinary renewals.

use std::time::Duration;

use quorate::{NodeId, ReadLevel};
use quorate_coordination::LeaseId;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tonic::Status;

use crate::member::{LOCAL, MemberHandle};
use crate::state::{Command, State};

/// Number of election timeouts after which a member that is cut off has ended its streams: up to
/// two until it has no leader, and three until it is leaderless.
const FAILOVER_ELECTION_TIMEOUTS: u32 = 5;
/// Time that a client has for reaching another member after its stream has ended.
const RECONNECT_TIME: Duration = Duration::from_secs(5);
/// Time that a follower leaves to a new leader for its first extension.
const FIRST_EXTENSION_TIME: Duration = Duration::from_secs(5);
/// Maximum number of leases in a command.
const LEASES_PER_COMMAND_MAX: usize = 500;

/// A term, and its leader if the member knows the leader.
type Leadership = (u64, Option<NodeId>);

/// The progress of a new leader's extensions, as far as this member knows it.
#[derive(Default)]
pub(super) struct Takeover {
    /// The last leadership that this member has seen, and the time at which it first saw that.
    seen: Option<(Leadership, Instant)>,
    /// The term in which this member has made the first extension.
    term: Option<u64>,
    /// The time and the leases of the second extension, until it is made.
    second: Option<(Instant, Vec<LeaseId>)>,
}

impl Takeover {
    /// Makes the extension that is due, if this member is a new leader.
    ///
    /// # Errors
    /// If an extension has failed. The next call repeats it, and no lease should end before that.
    pub(super) async fn extend_leases(&mut self, member: &MemberHandle) -> Result<(), Status> {
        let current = leadership(&member.status().borrow());
        if self.seen.is_none_or(|(seen, _)| seen != current) {
            self.seen = Some((current, Instant::now()));
        }
        let Some(term) = term_as_leader(member) else {
            self.term = None;
            self.second = None;
            return Ok(());
        };
        if self.term != Some(term) {
            let leases = ending_leases(member).await?;
            extend(member, &leases, term, false).await?;
            self.term = Some(term);
            self.second = Some((Instant::now() + member.config().election_timeout, leases));
        } else if let Some((due, leases)) = &self.second
            && *due <= Instant::now()
        {
            extend(member, leases, term, true).await?;
            self.second = None;
        }
        Ok(())
    }

    /// Returns true if the cluster works now, and if its leader has had the time for its first
    /// extension.
    ///
    /// A member notices the loss of its leader only after an election timeout. A command that the
    /// member proposed in the meantime would wait, and would precede the next leader's extension.
    pub(super) async fn allows_expiry(&self, member: &MemberHandle) -> bool {
        if member.read(ReadLevel::Linearizable, |_| ()).await.is_err() {
            return false;
        }
        let status = member.status().borrow();
        if status.is_leaderless() {
            true
        } else if status.leader == Some(status.node) {
            self.term == Some(status.generation.round)
        } else {
            self.seen.is_some_and(|(seen, since)| {
                seen == leadership(&status) && since.elapsed() >= FIRST_EXTENSION_TIME
            })
        }
    }
}

const fn leadership(status: &quorate::Status) -> Leadership {
    (status.generation.round, status.leader)
}

/// Returns the term if this member is the elected leader.
fn term_as_leader(member: &MemberHandle) -> Option<u64> {
    let status = member.status().borrow();
    (status.leader == Some(status.node) && !status.is_leaderless())
        .then_some(status.generation.round)
}

/// Returns the leases that could end before their holders have moved to another member. Their
/// remaining TTLs count from the loss of the previous leader, when the lease clock stopped.
async fn ending_leases(member: &MemberHandle) -> Result<Vec<LeaseId>, Status> {
    let failover = member.config().election_timeout * FAILOVER_ELECTION_TIMEOUTS + RECONNECT_TIME;
    let store = member
        .read(ReadLevel::Linearizable, |state| state.store.clone())
        .await?;
    // The pool for scans may be busy for longer than a TTL.
    let leases = spawn_blocking(move || store.leases_by_expiry())
        .await
        .map_err(|error| Status::internal(error.to_string()))?;
    let ending = leases.into_iter().take_while(|(_, left)| *left <= failover);
    Ok(ending.map(|(lease, _)| lease).collect())
}

async fn extend(
    member: &MemberHandle,
    leases: &[LeaseId],
    term: u64,
    is_repetition: bool,
) -> Result<(), Status> {
    let can_extend = member.read(LOCAL, State::can_extend_leases).await?;
    for leases in leases.chunks(LEASES_PER_COMMAND_MAX).map(<[_]>::to_vec) {
        let command = if can_extend {
            Command::ExtendLeases {
                term,
                is_repetition,
                leases,
            }
        } else {
            member.command(quorate_coordination::Command::Renew(leases))
        };
        member.execute(command).await?;
    }
    Ok(())
}
