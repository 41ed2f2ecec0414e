//! [`DigestView`] and [`RowDigest`]: the content of a database, for a comparison of replicas.

use std::fmt;
use std::io::Write;

use quorate_consensus_api::internal::Cancellation;
use quorate_replica::internal::Digesting;

use crate::disk::DiskError;

/// A consistent view of a database, with the function that reads its rows. See
/// [`DiskStateMachine::digest_view`](crate::DiskStateMachine::digest_view).
pub struct DigestView(Box<ReadFn>);

type ReadFn = dyn FnOnce(&mut RowDigest) -> Result<(), DiskError> + Send;

impl DigestView {
    /// Creates a view. `read` adds each row of the view to the digest, except the node's records.
    pub fn new(
        read: impl FnOnce(&mut RowDigest) -> Result<(), DiskError> + Send + 'static,
    ) -> Self {
        Self(Box::new(read))
    }

    /// Reads the view, and returns its digest.
    ///
    /// # Errors
    /// The error of the function that was passed to [`new`](Self::new).
    pub fn digest(self) -> Result<u128, DiskError> {
        self.digest_until(Cancellation::default())
    }

    /// Returns the digest. Fails after the cancellation, because rows may be missing.
    pub(super) fn digest_until(self, cancellation: Cancellation) -> Result<u128, DiskError> {
        let mut digest = RowDigest {
            sum: 0,
            cancellation,
        };
        (self.0)(&mut digest)?;
        digest.cancellation.check()?;
        Ok(digest.sum)
    }
}

impl fmt::Debug for DigestView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DigestView").finish_non_exhaustive()
    }
}

/// The digest of a collection of rows. The order of the rows does not matter.
#[derive(Debug)]
pub struct RowDigest {
    sum: u128,
    cancellation: Cancellation,
}

impl RowDigest {
    /// Adds a row, such as a key and its value. In a database with several tables, make the name of
    /// the table the first field.
    ///
    /// # Errors
    /// An error if the node has stopped. Return that error, because a shutdown waits for the digest.
    pub fn add(
        &mut self,
        fields: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<(), DiskError> {
        self.cancellation.check()?;
        let mut row = Digesting::new(());
        for field in fields {
            let field = field.as_ref();
            // Writing to a digest cannot fail.
            let _ = row
                .write_all(&(field.len() as u64).to_le_bytes())
                .and_then(|()| row.write_all(field));
        }
        self.sum = self.sum.wrapping_add(u128::from_be_bytes(row.finish()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(rows: &'static [[&str; 2]]) -> u128 {
        let read = move |digest: &mut RowDigest| rows.iter().try_for_each(|row| digest.add(row));
        DigestView::new(read).digest().unwrap()
    }

    #[test]
    fn digest_ignores_only_order_of_rows() {
        let original = digest(&[["a", "bc"], ["d", "e"]]);
        assert_eq!(digest(&[["d", "e"], ["a", "bc"]]), original);
        assert_ne!(digest(&[["ab", "c"], ["d", "e"]]), original);
        assert_ne!(digest(&[["a", "e"], ["d", "bc"]]), original);
        assert_ne!(
            digest(&[["a", "bc"], ["d", "e"], ["x", "y"], ["x", "y"]]),
            original
        );
    }
}
