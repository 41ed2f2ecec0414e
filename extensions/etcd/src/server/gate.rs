//! [`Gate`]: holds back requests while a member starts.
//!
//! A member that starts replays its log, and a new member copies the state of the others. Earlier
//! states may lack users or permissions, so they must not be served. The gate opens when the member
//! has reached the cluster. Without a majority, the gate opens if the member has replayed its log,
//! and has the accounts with which it last served.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::BytesMut;
use quorate::machine::Payload;
use sha2::{Digest, Sha256};
use tokio::fs;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::accounts::Accounts;
use crate::member::MemberHandle;
use crate::member::availability::Availability;

/// Minimum time that a request waits for the gate, which is etcd's request timeout. Clients do not
/// retry writes.
pub(super) const WAIT_MIN: Duration = Duration::from_secs(5);

/// The gate of a server. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Gate(watch::Sender<Phase>);

/// The state of a gate. Requests pass in every phase except `Closed`.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    /// Requests wait.
    Closed,
    /// The member serves its own state, and has not reached the cluster yet.
    Alone,
    /// The member has reached the cluster, or never held requests back.
    #[default]
    Open,
}

impl Gate {
    pub(super) fn open(&self) {
        self.0.send_replace(Phase::Open);
    }

    pub(super) fn is_closed(&self) -> bool {
        *self.0.borrow() == Phase::Closed
    }

    /// Waits until the gate is open.
    pub(super) async fn opened(&self) {
        let _ = self
            .0
            .subscribe()
            .wait_for(|phase| *phase != Phase::Closed)
            .await;
    }

    /// Waits until the gate opens, or until the member has been without a leader for long. Returns
    /// true if the gate is open.
    pub(super) async fn pass(&self, member: &MemberHandle) -> bool {
        let mut phase = self.0.subscribe();
        let mut availability = member.availability();
        let gives_up = async {
            sleep(WAIT_MIN).await;
            let _ = availability
                .wait_for(|availability| *availability != Availability::Available)
                .await;
        };
        tokio::select! {
            _ = phase.wait_for(|phase| *phase != Phase::Closed) => {}
            () = gives_up => {}
        }
        !self.is_closed()
    }

    /// Closes the gate. The returned task opens it after `wait` if that is safe, and keeps the
    /// digest of the accounts in `file`.
    pub(super) fn close(
        &self,
        member: MemberHandle,
        wait: Duration,
        file: PathBuf,
    ) -> impl Future<Output = ()> + use<> {
        self.0.send_replace(Phase::Closed);
        let gate = self.clone();
        async move {
            let mut availability = member.availability();
            let run = async {
                let mut phase = gate.0.subscribe();
                tokio::select! {
                    _ = phase.wait_for(|phase| *phase == Phase::Open) => {}
                    () = gate.open_alone(&member, wait, &file) => {}
                }
                record_accounts(&member, &file).await;
            };
            tokio::select! {
                () = run => {}
                _ = availability.wait_for(|availability| *availability == Availability::Stopped) => {}
            }
        }
    }

    /// Opens the gate after `wait` if the accounts match the digest in `file`. Never returns.
    async fn open_alone(&self, member: &MemberHandle, wait: Duration, file: &Path) {
        sleep(wait).await;
        let _ = member
            .status()
            .clone()
            .wait_for(|status| status.applied >= status.commit)
            .await;
        if fs::read(file)
            .await
            .is_ok_and(|recorded| recorded == digest(&member.accounts()))
        {
            tracing::warn!(
                "the cluster is not available yet; serializable reads may return stale data"
            );
            self.0.send_if_modified(|phase| {
                let was_closed = *phase == Phase::Closed;
                if was_closed {
                    *phase = Phase::Alone;
                }
                was_closed
            });
        }
        std::future::pending::<()>().await;
    }
}

/// Writes the digest of the accounts to `file`, now and after each change.
async fn record_accounts(member: &MemberHandle, file: &Path) {
    let mut accounts = member.feeds().accounts();
    loop {
        let current = digest(&accounts.borrow_and_update().clone());
        if let Err(error) = write(file, &current).await {
            let _ = fs::remove_file(file).await;
            tracing::warn!(
                "cannot write {}: {error}; after a restart, this member serves no reads without a majority",
                file.display()
            );
        }
        if accounts.changed().await.is_err() {
            return;
        }
    }
}

async fn write(file: &Path, content: &[u8]) -> io::Result<()> {
    let mut options = fs::File::options();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(file)
        .await?;
    file.write_all(content).await?;
    file.flush().await?;
    file.sync_data().await
}

fn digest(accounts: &Accounts) -> [u8; 32] {
    let mut encoded = BytesMut::new();
    // Every snapshot encodes the accounts too, so this does not fail.
    let _ = accounts.encode(&mut encoded);
    Sha256::digest(&encoded).into()
}
