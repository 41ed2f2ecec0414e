//! [`Share`]: what one request holds of its node's [budget](super::budget).

use std::sync::Arc;
use std::{fmt, mem};

/// Bytes of the budget. They return to it when this is dropped, however the request ends.
pub(crate) struct Share {
    bytes: usize,
    issuer: Issuer,
}

/// Makes the shares of one budget. The node does that when it takes a request in: if clients did, their threads would compete for the
/// reference count.
#[derive(Clone)]
pub(crate) struct Issuer(Arc<Release>);

/// Returns so many bytes to the budget.
type Release = dyn Fn(usize) + Send + Sync;

impl Issuer {
    pub(crate) fn new(release: impl Fn(usize) + Send + Sync + 'static) -> Self {
        Self(Arc::new(release))
    }

    /// The share of a request that has taken so many bytes.
    pub(crate) fn share(&self, bytes: usize) -> Share {
        Share { bytes, issuer: self.clone() }
    }
}

impl Share {
    /// One share that holds the bytes of all these, which return with one access to the budget then.
    pub(crate) fn merged<'a>(mut shares: impl Iterator<Item = &'a mut Self>) -> Option<Self> {
        let first = shares.next()?;
        let others: usize = shares.map(|share| mem::take(&mut share.bytes)).sum();
        Some(first.issuer.share(mem::take(&mut first.bytes) + others))
    }
}

impl Drop for Share {
    #[inline]
    fn drop(&mut self) {
        if self.bytes > 0 {
            (self.issuer.0)(self.bytes);
        }
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({} bytes)", self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn every_byte_returns_once() {
        let (release, released) = channel();
        let issuer = Issuer::new(move |bytes| release.send(bytes).unwrap());
        let mut shares = [1, 20, 300].map(|bytes| issuer.share(bytes));
        drop(Share::merged(shares[1..].iter_mut()));
        assert!(released.try_iter().eq([320]));
        drop(shares);
        assert!(released.try_iter().eq([1]));
    }
}
