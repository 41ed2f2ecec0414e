//! [`Permit`]: the bytes of a node's [budget](super::budget) that a request holds.

use std::sync::Arc;
use std::{fmt, mem};

/// Bytes of the request budget. Dropping the permit releases them, however the request ends.
pub(crate) struct Permit {
    bytes: usize,
    issuer: PermitIssuer,
}

/// Creates the permits of a budget. The driver creates them when it receives requests. If clients
/// did, their threads would contend on the reference count.
#[derive(Clone)]
pub(crate) struct PermitIssuer(Arc<Release>);

/// A function that returns a number of bytes to the budget.
type Release = dyn Fn(usize) + Send + Sync;

impl PermitIssuer {
    pub(crate) fn new(release: impl Fn(usize) + Send + Sync + 'static) -> Self {
        Self(Arc::new(release))
    }

    /// Returns the permit of a request that has acquired `bytes`.
    pub(crate) fn permit(&self, bytes: usize) -> Permit {
        Permit {
            bytes,
            issuer: self.clone(),
        }
    }
}

impl Permit {
    /// Returns a permit of the same budget that holds no bytes.
    pub(crate) fn empty(&self) -> Self {
        self.issuer.permit(0)
    }

    /// Moves the bytes of all `permits` into a single permit, so that a single access to the budget
    /// releases them.
    pub(crate) fn merged<'a>(mut permits: impl Iterator<Item = &'a mut Self>) -> Option<Self> {
        let first = permits.next()?;
        let others: usize = permits.map(|permit| mem::take(&mut permit.bytes)).sum();
        Some(first.issuer.permit(mem::take(&mut first.bytes) + others))
    }
}

impl Drop for Permit {
    #[inline]
    fn drop(&mut self) {
        if self.bytes > 0 {
            (self.issuer.0)(self.bytes);
        }
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Permit({} bytes)", self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn merged_permits_release_each_byte_once() {
        let (release, released) = channel();
        let issuer = PermitIssuer::new(move |bytes| release.send(bytes).unwrap());
        let mut permits = [1, 20, 300].map(|bytes| issuer.permit(bytes));
        drop(Permit::merged(permits[1..].iter_mut()));
        assert!(released.try_iter().eq([320]));
        drop(permits);
        assert!(released.try_iter().eq([1]));
    }
}
