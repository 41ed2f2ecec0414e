//! [`State::into_restored`]: prepares a state for a new cluster.

use quorate::machine::Failure;
use quorate_coordination::{Import, KeyValue};

use crate::state::State;

impl State {
    /// Returns what a restore from a snapshot of this state gives: the keys with their history, the
    /// leases with restarted TTLs, and the accounts. Members, alarms and quotas are left out. The
    /// key of tokens belongs to the old cluster's name, so the new cluster accepts no old token.
    ///
    /// # Errors
    /// If the history of the keys is inconsistent.
    pub fn into_restored(self) -> Result<Self, Failure> {
        let contents = self.store.contents();
        let mut import = Import::new(contents.compacted());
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
        let mut restored = Self::default();
        restored.store = import.finish(contents.revision());
        restored.accounts = self.accounts;
        Ok(restored)
    }
}
