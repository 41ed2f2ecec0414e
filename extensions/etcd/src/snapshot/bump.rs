//! [`State::bump_revision`]: moves a restored state past the revisions that clients have seen.

use coordination::{Import, KeyValue, Revision};
use quorate::machine::Failure;

use crate::state::State;

/// The highest revision after a bump. Clients have signed 64-bit revisions, and half of these
/// remain for later writes.
const REVISION_MAX: u64 = 1 << 62;

impl State {
    /// Adds `amount` to the revision and compacts all earlier revisions, as
    /// `etcdutl snapshot restore --bump-revision --mark-compacted` does. Keys keep their own
    /// revisions, and leases restart their TTLs. Call it before [`watches`](Self::watches), on a
    /// state that no node holds.
    ///
    /// # Errors
    /// If the revision would exceed 2^62. The state is then unchanged.
    pub fn bump_revision(&mut self, amount: u64) -> Result<(), Failure> {
        let contents = self.store.contents();
        let revision = Revision(contents.revision().0.saturating_add(amount));
        if revision.0 > REVISION_MAX {
            return Err(Failure(format!(
                "the revision would exceed {REVISION_MAX}; give a smaller number"
            )));
        }
        let mut import = Import::new(revision);
        for (id, lease) in self
            .store
            .leases()
            .filter_map(|id| Some((id, self.store.lease(id)?)))
        {
            import.lease(id, lease.ttl_seconds);
        }
        for event in contents.export() {
            if event.is_delete {
                import.delete(event.now.key.clone(), event.now.mod_revision)?;
            } else {
                import.put(KeyValue::clone(&event.now))?;
            }
        }
        self.store = import.finish(revision);
        Ok(())
    }
}
