//! Backups on their way from a member to an operator, and to a node that begins with one.

#[cfg(test)]
mod tests;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Error, Queryable};
use credentials::{Reader, Writer};
use futures::future::join;
use node::{BackupInfo, Node};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;

use crate::admin::AdminClient;
use crate::admin::call::AdminCall;
use crate::connection::{read_frame, write_flushed};
use crate::endpoint::Reply;
use crate::remote::Remote;
use crate::server::{Held, Outgoing};
use crate::wire::{self, Answered, Call, OVERHEAD_BYTES, PIECE_BYTES_MAX};

/// The most pieces of one backup that wait to be sent.
const PIECES_MAX: usize = 4;
/// The number of the only request on a connection.
const NUMBER: u64 = 1;
/// The most bytes of a member's answer, which holds a reason at most.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// A member that has nothing to send yet, because it still takes the snapshot or restores, sends an empty piece this often.
pub(crate) const SIGN_EVERY: Duration = Duration::from_secs(5);
/// A member that has sent nothing for this long hangs.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const SILENT: &str = "has sent nothing for 30 s";
const CLOSED: &str = "closed the connection";
const RESTORE_UNKNOWN: &str =
    "the connection broke before the node said whether it has begun with the backup; look at its log";
const RESTORE_SILENT: &str = "the node was sent the whole backup, and has been silent for 30 s: it hangs; look at its log, and start it again";

/// Sends a node's backup in pieces. The answer that follows says whether it is whole.
pub(crate) async fn send_backup<S: Queryable, D>(
    node: &Node<S, D>,
    is_local: bool,
    number: u64,
    replies: &mpsc::Sender<Outgoing>,
) -> Result<(), Error> {
    let (to, from) = duplex(PIECE_BYTES_MAX);
    let backup = async { if is_local { node.backup_local(to).await } else { node.backup(to).await } };
    join(backup, send_pieces(from, number, replies)).await.0.map(drop)
}

async fn send_pieces(mut from: DuplexStream, number: u64, replies: &mpsc::Sender<Outgoing>) {
    let (room, mut piece) = (Arc::new(Semaphore::new(PIECES_MAX)), vec![0; PIECE_BYTES_MAX]);
    loop {
        let len = match timeout(SIGN_EVERY, from.read(&mut piece)).await {
            Ok(Ok(len @ 1..)) => len,
            Ok(_) => break,
            Err(_) => 0,
        };
        let Ok(place) = room.clone().acquire_owned().await else { break };
        let frame = wire::encode_piece(number, &piece[..len]);
        if replies.send((frame, Held::Piece(place))).await.is_err() {
            break;
        }
    }
}

/// A connection for one backup.
struct Exchange<'a> {
    address: &'a str,
    reader: Reader,
    writer: Writer,
}

/// What a member sends during a backup.
enum Sent {
    Piece(Bytes),
    Answer(Answered),
}

impl<'a> Exchange<'a> {
    async fn begin(address: &'a str, remote: &Remote, call: AdminCall) -> Result<Self, Error> {
        let (reader, writer) = remote.dial().await?.into_split();
        let mut exchange = Self { address, reader, writer };
        let sent = exchange.send(&wire::encode_call(NUMBER, &Call::Admin(call))).await;
        sent.map_err(|error| Error::unreachable(address, &error.to_string()))?;
        Ok(exchange)
    }

    async fn send(&mut self, frame: &[u8]) -> io::Result<()> {
        write_flushed(&mut self.writer, frame).await
    }

    async fn next(&mut self) -> Result<Sent, &'static str> {
        next(&mut self.reader).await
    }
}

/// The next bytes of a backup, or the answer; or what the member did instead.
async fn next(reader: &mut Reader) -> Result<Sent, &'static str> {
    loop {
        match timeout(SILENCE_MAX, read(reader)).await {
            Ok(Some(Sent::Piece(piece))) if piece.is_empty() => {}
            Ok(sent) => return sent.ok_or(CLOSED),
            Err(_) => return Err(SILENT),
        }
    }
}

/// `None` if the connection broke.
async fn read(reader: &mut Reader) -> Option<Sent> {
    let contents = read_frame(reader, ANSWER_BYTES_MAX.max(PIECE_BYTES_MAX) + OVERHEAD_BYTES).await.ok()?;
    match wire::decode_piece(&contents) {
        Some(piece) => Some(Sent::Piece(piece)),
        None => wire::decode_reply(contents).ok().map(|(_, answered, _)| Sent::Answer(answered)),
    }
}

impl AdminClient {
    /// Writes a backup of the cluster's state, as [`Node::backup`](node::Node::backup), from the first member that answers. A slow `to`
    /// slows down nothing else, and little of the backup is in memory at a time.
    ///
    /// Every byte is checked on its way. If this ends with an error, `to` holds no whole backup, and a restore detects that. A file is
    /// still to be synced once this returns.
    ///
    /// # Errors
    /// As there; [`Error::Refused`] if this client may not administer, or if the connection broke.
    pub async fn backup(&self, to: impl AsyncWrite + Unpin + Send) -> Result<BackupInfo, Error> {
        self.backup_with(to, false, |_| ()).await
    }

    /// Like [`backup`](Self::backup). With `is_local` as [`Node::backup_local`](node::Node::backup_local), which needs no leader. Tells
    /// `described` what the backup says of itself as soon as it begins; the checksum is still 0.
    ///
    /// # Errors
    /// As for [`backup`](Self::backup).
    pub async fn backup_with(
        &self,
        mut to: impl AsyncWrite + Unpin + Send,
        is_local: bool,
        described: impl FnOnce(&BackupInfo) + Send,
    ) -> Result<BackupInfo, Error> {
        let mut last = Error::Refused { reason: "the admin client knows no member; give it some".to_owned() };
        for (address, remote) in &self.members {
            let mut exchange = match Exchange::begin(address, remote, AdminCall::Backup { is_local }).await {
                Ok(exchange) => exchange,
                Err(error) => {
                    last = error;
                    continue;
                }
            };
            match exchange.next().await {
                Ok(Sent::Piece(first)) => return exchange.receive(first, &mut to, described).await,
                // Another member may reach the leader.
                Ok(Sent::Answer((_, Err(error @ (Error::NoLeader { .. } | Error::Stopped { .. }))))) => {
                    last = error;
                }
                Ok(Sent::Answer((_, Err(error)))) => return Err(error),
                Err(SILENT) => last = Error::unreachable(address, &format!("it {SILENT}")),
                Ok(Sent::Answer((_, Ok(_)))) | Err(_) => {
                    last = Error::unreachable(
                        address,
                        "it closed the connection; an older version knows no backups over it",
                    );
                }
            }
        }
        Err(last)
    }

    /// Whether the node waits for a backup with a [`RestoreListener`](crate::RestoreListener). `false` if it runs as a member. This client
    /// must know that node alone. Before several nodes begin with a backup, ask each of them.
    ///
    /// # Errors
    /// [`Error::Refused`] if this client may not administer; [`Error::is_unreachable`] if the node does not answer.
    pub async fn awaits_backup(&self) -> Result<bool, Error> {
        let (address, remote) = self.only_node()?;
        let mut exchange = Exchange::begin(address, remote, AdminCall::AwaitsBackup).await?;
        match exchange.next().await {
            Ok(Sent::Answer((_, Ok(Reply::Query(answer))))) => Ok(*answer == [1]),
            Ok(Sent::Answer((_, Err(error)))) => Err(error),
            Ok(_) => Err(Error::unreachable(address, "its answer is invalid")),
            Err(problem) => Err(Error::unreachable(address, &format!("it {problem}"))),
        }
    }

    /// Sends a backup to a node that waits for one with a [`RestoreListener`](crate::RestoreListener). Returns once its log has begun with
    /// it. This client must know that node alone: each initial member of a new cluster gets the backup by itself.
    ///
    /// # Errors
    /// [`Error::Refused`] with what is wrong, and [`Error::OutcomeUnknown`] if the node has not said whether it has begun. A node that hangs
    /// is given up after 30 s.
    pub async fn restore(&self, mut backup: impl AsyncRead + Unpin + Send) -> Result<(), Error> {
        let (address, remote) = self.only_node()?;
        let Exchange { mut reader, mut writer, .. } =
            Exchange::begin(address, remote, AdminCall::Restore).await?;
        // It may be busy with another backup for long, and says so.
        match next(&mut reader).await {
            Ok(Sent::Answer((_, begins))) => begins?,
            Ok(Sent::Piece(_)) => return Err(Error::unreachable(address, "its answer is invalid")),
            Err(problem) => return Err(Error::unreachable(address, &format!("it {problem}"))),
        };
        // Set before the last piece is sent: from then on the node may begin, whatever becomes of the connection.
        let mut may_be_whole = false;
        let sending = async {
            let mut piece = vec![0; PIECE_BYTES_MAX];
            loop {
                let len = match backup.read(&mut piece).await {
                    Ok(len) => len,
                    Err(error) => return refused(format!("the backup cannot be read: {error}")),
                };
                let frame = wire::encode_piece(NUMBER, &piece[..len]);
                may_be_whole = len == 0;
                // If this fails, the node may have said why.
                let is_sent = write_flushed(&mut writer, &frame).await.is_ok();
                if !is_sent || len == 0 {
                    return Ok(());
                }
            }
        };
        let mut answer = pin!(next(&mut reader));
        // A refusal may come before the end.
        let answer = tokio::select! {
            answer = &mut answer => answer,
            sent = sending => {
                sent?;
                answer.await
            }
        };
        match answer {
            Ok(Sent::Answer((_, answer))) => answer.map(drop),
            Err(SILENT) if may_be_whole => Err(Error::OutcomeUnknown { reason: RESTORE_SILENT }),
            _ if may_be_whole => Err(Error::OutcomeUnknown { reason: RESTORE_UNKNOWN }),
            Err(SILENT) => refused(format!(
                "{address} {SILENT}, and lacks a part of the backup: it hangs; start it again for a restore"
            )),
            _ => refused(format!(
                "the connection to {address} broke before it had the whole backup; try again"
            )),
        }
    }

    fn only_node(&self) -> Result<&(String, Remote), Error> {
        match &self.members[..] {
            [node] => Ok(node),
            _ => refused(
                "one node at a time begins with a backup; give the client its address alone".to_owned(),
            ),
        }
    }
}

fn refused<T>(reason: String) -> Result<T, Error> {
    Err(Error::Refused { reason })
}

impl Exchange<'_> {
    /// Writes the backup, and checks it meanwhile.
    async fn receive(
        mut self,
        first: Bytes,
        to: &mut (impl AsyncWrite + Unpin + Send),
        described: impl FnOnce(&BackupInfo) + Send,
    ) -> Result<BackupInfo, Error> {
        let (mut copy, copied) = duplex(PIECE_BYTES_MAX);
        let writing = async move {
            let (mut piece, mut bytes) = (first, 0);
            loop {
                if let Err(error) = to.write_all(&piece).await {
                    return refused(format!("the backup cannot be written after {bytes} bytes: {error}"));
                }
                // If the reader has found a fault, it has ended.
                let _ = copy.write_all(&piece).await;
                bytes += piece.len() as u64;
                piece = match self.next().await {
                    Ok(Sent::Piece(piece)) => piece,
                    Ok(Sent::Answer((_, Ok(_)))) => break,
                    Ok(Sent::Answer((_, Err(error)))) => return Err(error),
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
                Err(error) => refused(format!("the backup cannot be written after {bytes} bytes: {error}")),
            }
        };
        let (written, info) = join(writing, BackupInfo::read_with(copied, described)).await;
        written?;
        info.or_else(|error| refused(format!("the backup has arrived damaged: {error}; back up again")))
    }
}
