//! The applier's part in the agreed [`ServiceSchema`]: it checks its program against each schema in
//! an entry or a snapshot, before it reads the data that follows.

use bytes::Bytes;
use quorate_consensus_api::{Entry, Failure};

use crate::applier::{AnyApplier, catch_panic};
use crate::format::agreement::Agreement;
use crate::service_schema::ServiceSchema;

impl AnyApplier {
    /// Returns the encoded schema that the members have agreed on. It is empty if there is none.
    pub const fn agreed_schema(&self) -> &Bytes {
        &self.schema
    }

    /// Returns the highest version of the state machine that this program supports.
    pub const fn machine_version(&self) -> u32 {
        self.supported_version.machine
    }

    /// Checks this program against the schema in `entry`, which need not be committed. `latest` is
    /// the encoded schema before `entry`, and becomes the schema after it.
    pub fn check_schema_in(&mut self, entry: &Entry, latest: &mut Bytes) -> Result<(), Failure> {
        match Agreement::in_entry(entry) {
            Some(it) => self.replace_schema(latest, &it.schema, &format!("entry {}", entry.index)),
            None => Ok(()),
        }
    }

    /// Takes note of an entry that the state contains already. A database does not store the agreed
    /// schema, so it may lack the schema in such an entry.
    pub fn skip(&mut self, entry: &Entry) -> Result<(), Failure> {
        let mut agreed = self.schema.clone();
        self.check_schema_in(entry, &mut agreed)?;
        self.schema = agreed;
        Ok(())
    }

    /// Checks this program against the `encoded` schema, and makes that the agreed schema.
    pub(super) fn adopt_schema(
        &mut self,
        encoded: &Bytes,
        recorded_in: &str,
    ) -> Result<(), Failure> {
        let mut agreed = self.schema.clone();
        self.replace_schema(&mut agreed, encoded, recorded_in)?;
        self.schema = agreed;
        Ok(())
    }

    /// Checks this program against the `encoded` schema, and replaces `latest` with it.
    ///
    /// Ignores a schema that conflicts with `latest`. Members that all run a changed program may
    /// propose such a schema before they stop, and it must not refuse the correct program.
    fn replace_schema(
        &mut self,
        latest: &mut Bytes,
        encoded: &Bytes,
        recorded_in: &str,
    ) -> Result<(), Failure> {
        let Some(schema) = ServiceSchema::decode(encoded) else {
            return Ok(());
        };
        if ServiceSchema::decode(latest).is_none_or(|latest| schema.may_replace(&latest)) {
            self.check_schema(&schema, recorded_in)?;
            // A copy does not keep the buffer of the entry in memory.
            *latest = Bytes::copy_from_slice(encoded);
        }
        Ok(())
    }

    fn check_schema(&mut self, agreed: &ServiceSchema, recorded_in: &str) -> Result<(), Failure> {
        let runs = self.machine_version();
        if runs < agreed.version {
            return Ok(()); // the agreed version refuses this program
        }
        let own = catch_panic(|| Ok(self.machine.schema_at(agreed.version)))?;
        own.check(runs, agreed, recorded_in)
            .map_err(|cause| self.refuse(cause))
    }
}
