//! Streams a snapshot at the client's pace. A stalled client occupies no thread.
//!
//! The stream is a database file in etcd's format (bbolt), followed by the SHA-256 hash of that
//! file.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, stream};
use quorate::ReadLevel;
use quorate::machine::Index;
use quorate_coordination::Store;
use sha2::{Digest, Sha256};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::bolt::Writer;
use super::export::Database;
use crate::accounts::Accounts;
use crate::grpc::status::{from_account_refusal, no_leader, too_many_requests};
use crate::member::availability::Availability;
use crate::member::{LOCAL, MemberHandle};
use crate::state::State;
use crate::wire::SnapshotResponse;

/// Payload size of a message, as in etcd.
const MESSAGE_BYTES: usize = 32 << 10;
/// Number of bytes that a job on the blocking pool encodes.
const JOB_BYTES: usize = 512 << 10;
/// Maximum number of keys that a snapshot charges to the member's budget for unsent keys, which it
/// shares with large range responses. The cap lets a snapshot of any store fit into the budget.
const COUNTED_KEYS_MAX: usize = 8_000_000;

/// The state of a snapshot download.
struct SnapshotStream {
    member: MemberHandle,
    /// The writer and the running hash of its output. `None` once the final hash is queued.
    writing: Option<(Writer, Sha256)>,
    /// Encoded bytes that the next messages carry.
    unsent: Bytes,
    /// Number of database bytes that are not sent yet.
    remaining_bytes: u64,
    /// This download's share of the budget for unsent keys, released when the download ends.
    _permit: OwnedSemaphorePermit,
}

/// Returns the messages of a snapshot. Requires the role `root`.
pub(crate) async fn stream_snapshot(
    member: MemberHandle,
) -> Result<impl Stream<Item = Result<SnapshotResponse, Status>> + Send, Status> {
    let ((store, accounts), has_majority) = read_state(&member).await?;
    accounts
        .check_root(member.caller())
        .map_err(from_account_refusal)?;
    let owner = member.clone();
    let prepare = move || {
        let cluster = owner.node().cluster().as_str();
        let database = Database::new(&store, &accounts, cluster, has_majority);
        let permit =
            owner.reserve_unsent_keys(database.changes.sorted_keys().min(COUNTED_KEYS_MAX))?;
        Some((Writer::new(|| database.buckets()), permit))
    };
    let (writer, permit) = member
        .scan_pool()
        .run(prepare)
        .await?
        .ok_or_else(too_many_requests)?;
    let remaining_bytes = writer.file_bytes();
    let writing = Some((writer, Sha256::new()));
    let state = SnapshotStream {
        member,
        writing,
        unsent: Bytes::new(),
        remaining_bytes,
        _permit: permit,
    };
    Ok(stream::try_unfold(state, SnapshotStream::next))
}

/// Reads the state linearizably. Without a majority, returns the state after the last entry of this
/// member's log. Also returns whether a majority has confirmed the state.
async fn read_state(member: &MemberHandle) -> Result<((Store, Arc<Accounts>), bool), Status> {
    let read = |state: &State| (state.store.clone(), state.accounts.clone());
    let is_leaderless = *member.availability().borrow() == Availability::Leaderless;
    let linearizable = if is_leaderless {
        Err(no_leader())
    } else {
        member.read(ReadLevel::Linearizable, read).await
    };
    let status = member.status().borrow().clone();
    let applied = status.applied;
    let last = status.last;
    // The empty state of a member without entries would look like a valid backup.
    if linearizable.is_ok() || last == Index::ZERO {
        return linearizable.map(|state| (state, true));
    }
    // Check the caller against the applied state first, because a replay of the log is expensive.
    // `LOCAL` reads that state without contacting other members.
    member.require_root(LOCAL).await?;
    // Entries that are not applied may still be committed, so the snapshot must include them.
    let state = match member.log_replay().get().cloned() {
        _ if applied >= last => member.read(LOCAL, read).await?,
        None => return linearizable.map(|state| (state, true)),
        Some(replay) => {
            let replayed = member.scan_pool().run(move || replay()).await?;
            let replayed = replayed.map_err(|cause| {
                Status::failed_precondition(format!(
                    "no majority responds, and this member's log cannot be read: {cause}"
                ))
            })?;
            read(&replayed)
        }
    };
    tracing::warn!(
        "no majority responds, so a snapshot has this member's entries up to {last}, and may lack later writes"
    );
    Ok((state, false))
}

impl SnapshotStream {
    /// Returns the next message and the remaining download, or `None` after the hash.
    async fn next(mut self) -> Result<Option<(SnapshotResponse, Self)>, Status> {
        if self.unsent.is_empty() {
            let Some((mut writer, mut hash)) = self.writing.take() else {
                return Ok(None);
            };
            if self.remaining_bytes == 0 {
                self.unsent = Bytes::copy_from_slice(&hash.finalize());
            } else {
                let write = move || {
                    let pages = writer.chunk(JOB_BYTES);
                    hash.update(&pages);
                    (Bytes::from(pages), Some((writer, hash)))
                };
                let (pages, writing) = self.member.scan_pool().run(write).await?;
                self.unsent = pages;
                self.writing = writing;
            }
        }
        let blob = self.unsent.split_to(self.unsent.len().min(MESSAGE_BYTES));
        let remaining_bytes = self.remaining_bytes.saturating_sub(blob.len() as u64);
        self.remaining_bytes = remaining_bytes;
        Ok(Some((
            SnapshotResponse {
                remaining_bytes,
                blob,
                ..SnapshotResponse::default()
            },
            self,
        )))
    }
}
