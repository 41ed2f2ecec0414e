//! [`Directory`]: runs the work on an archive's files on the runtime's blocking threads.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_node::internal::ArchiveWriter;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

/// Maximum length in bytes of the path in a report, with which every member accepts the frame.
const PATH_BYTES_MAX: usize = 200;

/// A shared handle to a locked archive. Blocking work holds a handle, so the lock outlives all
/// writes.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    writer: Arc<ArchiveWriter>,
    /// Closes with the last handle. It is dropped after `writer`.
    in_use: watch::Sender<()>,
}

impl Directory {
    pub(super) async fn open(path: PathBuf) -> Result<Self, String> {
        Ok(Self {
            writer: Arc::new(blocking(move || ArchiveWriter::open(&path)).await?),
            in_use: watch::Sender::new(()),
        })
    }

    /// Returns the archive's ID, and the end of its path for messages.
    pub(super) fn identity(&self) -> (u64, String) {
        let path = self.writer.directory().display().to_string();
        let start = (path.len().saturating_sub(PATH_BYTES_MAX)..path.len())
            .find(|start| path.is_char_boundary(*start));
        (self.writer.id(), path[start.unwrap_or(0)..].to_owned())
    }

    /// Runs `work`. It continues if the future is dropped.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ArchiveWriter) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let handle = self.clone();
        blocking(move || handle.run_here(work)).await
    }

    fn run_here<T>(self, work: impl FnOnce(&ArchiveWriter) -> T) -> T {
        work(&self.writer)
    }

    /// Waits until all other handles are dropped, which unlocks the archive.
    pub(super) async fn close(self) {
        let mut closed = self.in_use.subscribe();
        drop(self);
        // No value is ever sent.
        let _ = closed.changed().await;
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(error.to_string()))
}
