//! [`State::into_restored`] and [`State::bump_revision`]: prepare a state for a new cluster, and
//! move it past the revisions that clients have seen.

use quorate::machine::Failure;
use quorate_coordination::{Import, KeyValue, Revision, Store};

use crate::state::State;

/// The highest revision after a bump. Clients have signed 64-bit revisions, and half of these
/// remain for later writes.
const REVISION_MAX: u64 = 1 << 62;

impl State {
    /// Returns what a restore from a snapshot of this state gives: the keys with their history, the
    /// leases with restarted TTLs, and the accounts. Members, alarms and quotas are left out. The
    /// key of tokens belongs to the old cluster's name, so the new cluster accepts no old token.
    ///
    /// # Errors
    /// If the history of the keys is inconsistent.
    pub fn into_restored(self) -> Result<Self, Failure> {
        let contents = self.store.contents();
        let mut restored = Self::default();
        restored.store = self.rebuilt_store(contents.compacted(), contents.revision())?;
        restored.accounts = self.accounts;
        Ok(restored)
    }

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
        self.store = self.rebuilt_store(revision, revision)?;
        Ok(())
    }

    /// Returns the store at `revision`, compacted at `compacted`, and with restarted TTLs.
    fn rebuilt_store(&self, compacted: Revision, revision: Revision) -> Result<Store, Failure> {
        let mut import = Import::new(compacted);
        for (id, lease) in self
            .store
            .leases()
            .filter_map(|id| Some((id, self.store.lease(id)?)))
        {
            import.lease(id, lease.ttl_seconds);
        }
        for event in self.store.contents().export() {
            if event.is_delete {
                import.delete(event.now.key.clone(), event.now.mod_revision)?;
            } else {
                import.put(KeyValue::clone(&event.now))?;
            }
        }
        Ok(import.finish(revision))
    }
}
