//! The admin client's side of streaming a backup from a member, and of uploading a backup to a node
//! that restores it.

#[cfg(test)]
mod tests;

use std::pin::pin;

use bytes::Bytes;
use futures::future::join;
use quorate_consensus_api::Error;
use quorate_node::BackupInfo;
use quorate_retry::{Failures, RetrySafety};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex};

use crate::admin::streaming::{Frame, Interruption, NUMBER, StreamingCall, next};
use crate::admin::{AdminClient, failure_kind, no_member};
use crate::client::remote::Remote;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::message::Reply;
use crate::protocol::stream::write_flushed;
use crate::protocol::wire::{self, CHUNK_BYTES_MAX};

const RESTORE_UNKNOWN: &str =
    "the connection broke before the node confirmed the restore; check the node's log";
const RESTORE_TIMED_OUT: &str = "the node was sent the whole backup, and has not responded for 30 s; check its log, and restart it";

impl AdminClient {
    /// Writes a backup of the cluster's state to `to`, like [`Node::backup`](quorate_node::Node::backup),
    /// from the first member that responds. The backup is streamed, so it needs little memory, and
    /// a slow writer slows down nothing else.
    ///
    /// The backup is verified as it arrives. After an error `to` holds an incomplete backup, which
    /// a restore detects. If `to` is a file, the caller must sync it.
    ///
    /// # Errors
    /// The errors of [`Node::backup`](quorate_node::Node::backup); [`Error::Refused`] if this client may
    /// not administer, or if the connection broke.
    pub async fn backup(&self, to: impl AsyncWrite + Unpin + Send) -> Result<BackupInfo, Error> {
        self.backup_with(to, false, |_| ()).await
    }

    /// Writes a backup like [`backup`](Self::backup). If `is_local` is set, uses
    /// [`Node::backup_local`](quorate_node::Node::backup_local), which needs no leader. Calls `described`
    /// with the backup's metadata as soon as the header has arrived; the checksum is still 0 then.
    ///
    /// # Errors
    /// The errors of [`backup`](Self::backup).
    pub async fn backup_with(
        &self,
        mut to: impl AsyncWrite + Unpin + Send,
        is_local: bool,
        described: impl FnOnce(&BackupInfo) + Send,
    ) -> Result<BackupInfo, Error> {
        let mut failures = Failures::new(RetrySafety::ReadOnly);
        for (address, remote) in &self.members {
            match request_backup(address, remote, is_local).await {
                // There is no failover from here on, because `to` gets a part of the backup.
                Ok((connection, first)) => {
                    return connection.receive(first, &mut to, described).await;
                }
                Err(error) => failures.record(failure_kind(&error), error)?,
            }
        }
        Err(failures.error().unwrap_or_else(no_member))
    }

    /// Returns whether the node waits for a backup on a
    /// [`RestoreListener`](crate::RestoreListener); `false` if the node runs as a member. This
    /// client must have only that node's address. Before restoring several nodes, check each of
    /// them.
    ///
    /// # Errors
    /// [`Error::Refused`] if this client may not administer; [`Error::is_unreachable`] if the node
    /// does not respond.
    pub async fn awaits_backup(&self) -> Result<bool, Error> {
        let (address, remote) = self.only_node()?;
        let mut connection = StreamingCall::begin(address, remote, AdminCall::AwaitsBackup).await?;
        match connection.next().await {
            Ok(Frame::Reply(Ok(Reply::Query(response)))) => Ok(*response == [1]),
            Ok(Frame::Reply(Err(error))) => Err(error),
            Ok(_) => Err(Error::unreachable(address, "its response is invalid")),
            Err(problem) => Err(problem.into_error(address)),
        }
    }

    /// Uploads a backup to a node that waits on a [`RestoreListener`](crate::RestoreListener).
    /// Returns once the node has initialized its log from the backup. This client must have only
    /// that node's address: each initial member of a new cluster is restored separately.
    ///
    /// # Errors
    /// [`Error::Refused`] with the cause, or [`Error::OutcomeUnknown`] if the node has not reported
    /// the result. The call times out after 30 s without a frame from the node.
    pub async fn restore(&self, mut backup: impl AsyncRead + Unpin + Send) -> Result<(), Error> {
        let (address, remote) = self.only_node()?;
        let StreamingCall {
            mut reader,
            mut writer,
            ..
        } = StreamingCall::begin(address, remote, AdminCall::Restore).await?;
        // The node may be busy with another backup for a long time, and sends heartbeats meanwhile.
        match next(&mut reader).await {
            Ok(Frame::Reply(started)) => started?,
            Ok(Frame::Chunk(_)) => {
                return Err(Error::unreachable(address, "its response is invalid"));
            }
            Err(problem) => return Err(problem.into_error(address)),
        };
        // Set before the last chunk is sent: from then on the node may complete the restore, even
        // if the connection breaks.
        let mut may_be_complete = false;
        let sending = async {
            let mut chunk = vec![0; CHUNK_BYTES_MAX];
            loop {
                let len = match backup.read(&mut chunk).await {
                    Ok(len) => len,
                    Err(error) => return refused(format!("the backup cannot be read: {error}")),
                };
                let frame = wire::encode_chunk(NUMBER, &chunk[..len]);
                may_be_complete = len == 0;
                // After a failed write, the node's reply may hold the reason.
                let is_sent = write_flushed(&mut writer, &frame).await.is_ok();
                if !is_sent || len == 0 {
                    return Ok(());
                }
            }
        };
        let mut response = pin!(next(&mut reader));
        // A refusal may arrive before the upload is complete.
        let response = tokio::select! {
            response = &mut response => response,
            sent = sending => {
                sent?;
                response.await
            }
        };
        match response {
            Ok(Frame::Reply(response)) => response.map(drop),
            Err(Interruption::TimedOut) if may_be_complete => {
                Err(Error::outcome_unknown(RESTORE_TIMED_OUT))
            }
            _ if may_be_complete => Err(Error::outcome_unknown(RESTORE_UNKNOWN)),
            Err(problem @ Interruption::TimedOut) => refused(format!(
                "{address} {problem}, and lacks a part of the backup: it hangs; restart it for a restore"
            )),
            _ => refused(format!(
                "the connection to {address} broke before it had the whole backup; try again"
            )),
        }
    }

    /// Returns the only configured node. Fails unless this client has exactly one address.
    fn only_node(&self) -> Result<&(String, Remote), Error> {
        match &self.members[..] {
            [node] => Ok(node),
            _ => refused(
                "a backup is restored on one node at a time; give the client only that node's address"
                    .to_owned(),
            ),
        }
    }
}

fn refused<T>(reason: String) -> Result<T, Error> {
    Err(Error::Refused { reason })
}

/// Asks a member for a backup. Returns the connection, and the first chunk of the backup.
async fn request_backup<'a>(
    address: &'a str,
    remote: &Remote,
    is_local: bool,
) -> Result<(StreamingCall<'a>, Bytes), Error> {
    let mut connection =
        StreamingCall::begin(address, remote, AdminCall::Backup { is_local }).await?;
    match connection.next().await {
        Ok(Frame::Chunk(first)) => Ok((connection, first)),
        Ok(Frame::Reply(Err(error))) => Err(error),
        Ok(Frame::Reply(Ok(_))) => Err(Error::unreachable(address, "its response is invalid")),
        Err(problem) => Err(problem.into_error(address)),
    }
}

impl StreamingCall<'_> {
    /// Writes the incoming chunks to `to`, and verifies the backup concurrently.
    async fn receive(
        mut self,
        first: Bytes,
        to: &mut (impl AsyncWrite + Unpin + Send),
        described: impl FnOnce(&BackupInfo) + Send,
    ) -> Result<BackupInfo, Error> {
        let (mut copy, copied) = duplex(CHUNK_BYTES_MAX);
        let writing = async move {
            let mut chunk = first;
            let mut bytes = 0;
            loop {
                if let Err(error) = to.write_all(&chunk).await {
                    return refused(format!(
                        "the backup cannot be written after {bytes} bytes: {error}"
                    ));
                }
                // This write fails only if the verifier has stopped at a fault, which is reported
                // below.
                let _ = copy.write_all(&chunk).await;
                bytes += chunk.len() as u64;
                chunk = match self.next().await {
                    Ok(Frame::Chunk(chunk)) => chunk,
                    Ok(Frame::Reply(Ok(_))) => break,
                    Ok(Frame::Reply(Err(error))) => return Err(error),
                    Err(problem) => {
                        let address = self.address;
                        return refused(format!(
                            "the backup broke after {bytes} bytes, because {address} {problem}; back up again"
                        ));
                    }
                };
            }
            match to.flush().await {
                Ok(()) => Ok(()),
                Err(error) => refused(format!(
                    "the backup cannot be written after {bytes} bytes: {error}"
                )),
            }
        };
        let (written, info) = join(writing, BackupInfo::read_with(copied, described)).await;
        written?;
        info.or_else(|error| {
            refused(format!(
                "the backup has arrived damaged: {error}; back up again"
            ))
        })
    }
}
