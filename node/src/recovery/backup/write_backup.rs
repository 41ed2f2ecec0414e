//! [`write_backup`]: writes a backup of a state that belongs to no cluster yet.

use std::any::type_name;
use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use quorate_consensus_api::{
    ClusterName, Index, LogTime, Membership, NodeId, Payload, StateMachine,
};
use quorate_replica::internal::{initial_version, write_initial_snapshot};
use tokio::io::AsyncWrite;

use crate::recovery::backup::BackupInfo;
use crate::recovery::backup::format::BackupWriter;

/// Writes a backup of a state that no node holds, such as data imported from another system.
/// [`restore_backup`](crate::restore_backup) bootstraps a cluster from it, under another name than
/// `cluster`.
///
/// The backup has no sessions and no timestamps, so equal snapshots give equal backups. A program
/// that restores it needs the machine's [version](StateMachine::machine_version). This function
/// blocks. It serializes the snapshot twice, the first time to measure it.
///
/// # Errors
/// The error of `out` or of the snapshot.
pub fn write_backup<S: StateMachine>(
    cluster: ClusterName,
    machine: &S,
    out: &mut dyn Write,
) -> io::Result<()> {
    let version = initial_version(machine);
    let write_state = |out: &mut dyn Write| write_initial_snapshot(machine, out);
    let mut counter = ByteCounter(0);
    write_state(&mut counter)?;
    let info = BackupInfo {
        cluster,
        engine: "none".to_owned(),
        service: type_name::<S>().to_owned(),
        group: None,
        is_local: false,
        index: Index(1),
        log_time: LogTime::ZERO,
        taken_at: LogTime::ZERO,
        // A restore replaces the members.
        membership: Membership::of_voters([NodeId(1)]).map_err(io::Error::other)?,
        version,
        state_bytes: counter.0,
        checksum: 0,
    };
    let mut writer = complete_now(BackupWriter::begin(
        Blocking(out),
        &info,
        &S::Command::schema(),
    ))?;
    write_state(&mut writer)?;
    complete_now(writer.finish()).map(drop)
}

/// Completes a write to [`Blocking`], which is never pending.
fn complete_now<T>(writing: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    writing
        .now_or_never()
        .unwrap_or_else(|| Err(io::ErrorKind::WouldBlock.into()))
}

/// Adapts a blocking writer to [`AsyncWrite`].
struct Blocking<'a>(&'a mut dyn Write);

impl AsyncWrite for Blocking<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(self.0.write_all(bytes).map(|()| bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.0.flush())
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

impl Write for BackupWriter<Blocking<'_>> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        complete_now(self.append(bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A writer that only counts bytes.
struct ByteCounter(u64);

impl Write for ByteCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use quorate_consensus_api::{ApplyContext, Failure, SerdeSnapshot};

    use super::*;

    struct Unreadable;

    impl StateMachine for Unreadable {
        type Command = ();
        type Response = ();
        type Snapshot = SerdeSnapshot<u8>;

        fn apply(&mut self, _: ApplyContext, (): ()) {}

        fn snapshot(&self) -> Self::Snapshot {
            SerdeSnapshot(1)
        }

        fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
            Err(Failure("a field is missing".to_owned()))
        }

        fn proofread(_: u32, from: &mut dyn Read) -> Result<(), Failure> {
            Self.restore(from)
        }
    }

    #[test]
    fn write_backup_unreadable_state_writes_nothing() {
        let mut backup = Vec::new();
        let refused =
            write_backup(ClusterName::new("a").unwrap(), &Unreadable, &mut backup).unwrap_err();
        assert!(
            refused.to_string().contains("a field is missing") && backup.is_empty(),
            "{refused}"
        );
    }
}
