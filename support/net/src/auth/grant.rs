//! [`Grant`]: ends a connection once a reload has removed its credential.

use std::fmt;
use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use crate::{ByteStream, Key, Secret};

/// Announces the changes of a reloadable credential. Clones share the subscribers.
#[derive(Clone, Default, Debug)]
pub struct Changes(watch::Sender<()>);

impl Changes {
    /// Returns the changes of `secret`.
    pub fn of(secret: &Secret) -> Self {
        secret.changes().clone()
    }

    /// Makes all grants check their credential again. The change must be visible already.
    pub fn announce(&self) {
        self.0.send_replace(());
    }
}

/// The conditions on which a connection was admitted, such as "the port accepts this key". They are
/// checked again after each change of the credentials. The default grant is never revoked.
#[derive(Clone, Default)]
pub struct Grant(Vec<Arc<Condition>>);

struct Condition {
    changes: Vec<Changes>,
    holds: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Grant {
    /// Creates a grant that lasts while `holds` returns true. Only `changes` may change that result.
    pub fn new(
        changes: impl IntoIterator<Item = Changes>,
        holds: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self(vec![Arc::new(Condition {
            changes: changes.into_iter().collect(),
            holds: Box::new(holds),
        })])
    }

    /// Creates a grant that lasts while `secret` accepts `key`.
    pub fn while_accepted(secret: &Secret, key: Key) -> Self {
        let secret = secret.clone();
        Self::new([Changes::of(&secret)], move || {
            secret.accepted_keys().contains(&key)
        })
    }

    /// Creates a grant that lasts while `key` belongs to the current secret of `secret`.
    pub fn while_current(secret: &Secret, key: Key) -> Self {
        let secret = secret.clone();
        Self::new([Changes::of(&secret)], move || secret.proving_key() == key)
    }

    /// Returns a grant that lasts while both grants do.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Attaches this grant to `stream`, for the code that will serve the stream. This has no effect
    /// on reads and writes.
    pub fn attach_to(self, stream: &mut ByteStream) {
        stream.grant.0.extend(self.0);
    }

    /// Returns the grant that is attached to `stream`.
    pub fn attached_to(stream: &ByteStream) -> Self {
        stream.grant.clone()
    }

    /// Completes once a condition no longer holds, even if it has changed before this call.
    pub async fn revoked(self) {
        let changes = self.0.iter().flat_map(|condition| &condition.changes);
        let mut changes: Vec<_> = changes.map(|changes| changes.0.subscribe()).collect();
        if changes.is_empty() {
            return pending().await;
        }
        while self.0.iter().all(|condition| (condition.holds)()) {
            let next = changes.iter_mut().map(|it| Box::pin(it.changed()));
            // This grant owns a sender of each channel, so none is ever closed.
            let _ = select_all(next).await;
        }
    }

    /// Runs `work` until the grant is revoked, and then returns `None`. A revocation takes
    /// precedence, so `work` never sees input that has arrived after the reload.
    pub async fn run<T>(self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.revoked() => None,
            output = work => Some(output),
        }
    }

    /// Returns `stream` with reads and writes that fail once the grant is revoked.
    pub fn guard<S>(self, stream: S) -> Guarded<S> {
        Guarded {
            stream,
            reading: Revocation::of(self.clone()),
            writing: Revocation::of(self),
        }
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Grant(..)")
    }
}

/// The revocation of a [`Grant`], for code that polls.
pub struct Revocation(Option<BoxFuture<'static, ()>>);

impl Revocation {
    /// Watches `grant`.
    pub fn of(grant: Grant) -> Self {
        // Tokio's budget for a task must not delay a revocation.
        Self(Some(tokio::task::unconstrained(grant.revoked()).boxed()))
    }

    /// Fails if the grant is revoked. Otherwise a later revocation wakes the task.
    pub fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.0.take_if(|revoked| revoked.poll_unpin(cx).is_ready());
        if self.0.is_some() {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::ConnectionAborted,
            "the credential of the connection is no longer accepted",
        ))
    }
}

impl fmt::Debug for Revocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Revocation(..)")
    }
}

/// A stream whose reads and writes fail once its [`Grant`] is revoked.
#[derive(Debug)]
pub struct Guarded<S> {
    stream: S,
    /// Each direction has its own waker, because separate tasks may read and write.
    reading: Revocation,
    writing: Revocation,
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.reading.check(cx)?;
        Pin::new(&mut self.stream).poll_read(cx, bytes)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.writing.check(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.writing.check(cx)?;
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writing.check(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const OLD: &[u8] = b"the old secret of a test";
    const NEW: &[u8] = b"the new secret of a test";

    #[test]
    fn rotation_outdates_key_at_second_step_and_revokes_it_at_third() {
        let secret = Secret::new(OLD).unwrap();
        let key = secret.proving_key();
        let mut grants = [
            Grant::while_current(&secret, key.clone()),
            Grant::default().and(Grant::while_accepted(&secret, key.clone())),
            Grant::default(),
        ]
        .map(Revocation::of);
        let mut cx = Context::from_waker(std::task::Waker::noop());
        for (current, further, expected) in [
            (OLD, &[NEW][..], [true, true, true]),
            (NEW, &[OLD], [false, true, true]),
            (NEW, &[], [false, false, true]),
        ] {
            secret.replace(current, further).unwrap();
            let are_valid = grants.each_mut().map(|it| it.check(&mut cx).is_ok());
            assert_eq!(are_valid, expected);
        }
        let late = Grant::while_accepted(&secret, key);
        assert_eq!(late.run(async {}).now_or_never(), Some(None));
    }

    #[tokio::test]
    async fn revocation_wakes_reader_and_fails_writer() {
        let secret = Secret::new(OLD).unwrap();
        let (near, _far) = duplex(64);
        let grant = Grant::while_accepted(&secret, secret.proving_key());
        let (mut reader, mut writer) = tokio::io::split(grant.guard(near));
        let reading = tokio::spawn(async move { reader.read_u8().await });
        tokio::task::yield_now().await;
        writer.write_u8(1).await.unwrap();
        secret.replace(NEW, &[]).unwrap();
        reading.await.unwrap().unwrap_err();
        writer.write_u8(1).await.unwrap_err();
    }
}
