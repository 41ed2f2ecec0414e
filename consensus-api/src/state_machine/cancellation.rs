//! [`Cancellation`]: tells long work that its node has stopped.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::Failure;

/// Tells long work, such as the copy of a database, that its node has stopped. A shutdown waits for
/// that work, so the work should call [`check`](Self::check) often, and return the error.
///
/// Clones share their state, and a cancellation is final.
#[derive(Clone, Default, Debug)]
pub struct Cancellation(Arc<AtomicBool>);

impl Cancellation {
    /// Returns whether the work is cancelled.
    #[inline]
    pub fn is_cancelled(&self) -> bool {
        self.0.load(Relaxed)
    }

    /// Checks whether the work may continue. The check is cheap enough for each row.
    ///
    /// # Errors
    /// [`Failure`] if the work is cancelled.
    #[inline]
    pub fn check(&self) -> Result<(), Failure> {
        if self.is_cancelled() {
            return Err(cancelled());
        }
        Ok(())
    }

    /// Cancels the work. The node calls this method when it stops, and a test of the work may too.
    pub fn cancel(&self) {
        self.0.store(true, Relaxed);
    }

    /// Runs `work` on a wrapper of `stream`, whose reads and writes fail after the cancellation.
    /// Fails after the cancellation even if `work` has ignored those errors.
    pub fn guard<S, T, E: From<io::Error>>(
        &self,
        stream: S,
        work: impl FnOnce(&mut Guarded<'_, S>) -> Result<T, E>,
    ) -> Result<T, E> {
        let mut guarded = Guarded {
            stream,
            cancellation: self,
        };
        let result = work(&mut guarded)?;
        guarded.check()?;
        Ok(result)
    }
}

#[cold]
fn cancelled() -> Failure {
    Failure("the work was cancelled, because the node has stopped".to_owned())
}

/// A reader or a writer that fails after a cancellation.
#[derive(Debug)]
pub struct Guarded<'a, S> {
    stream: S,
    cancellation: &'a Cancellation,
}

impl<S> Guarded<'_, S> {
    fn check(&self) -> io::Result<()> {
        self.cancellation.check().map_err(io::Error::other)
    }
}

impl<S: Read> Read for Guarded<'_, S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        self.stream.read(into)
    }
}

impl<S: Write> Write for Guarded<'_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check()?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.check()?;
        self.stream.flush()
    }
}
