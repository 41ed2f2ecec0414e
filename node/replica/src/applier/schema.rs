//! The applier's part in the agreed [`ServiceSchema`]: it checks its program against each schema in
//! an entry or a snapshot, before it reads the data that follows.

use bytes::Bytes;
use quorate_consensus_api::{Entry, Failure, Incompatibility, Index, TypeSchema};

use crate::applier::snapshot_extension::Extension;
use crate::applier::{AnyApplier, catch_panic};
use crate::format::agreement::Agreement;
use crate::format::snapshot_header::SnapshotHeader;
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

/// Checks a program that only decodes the commands of a log against the schemas in that log.
#[derive(Debug)]
pub struct CommandCheck {
    own: TypeSchema,
    latest: Option<ServiceSchema>,
}

impl CommandCheck {
    /// Returns the check of a program whose commands have the schema `own`.
    pub const fn new(own: TypeSchema) -> Self {
        Self { own, latest: None }
    }

    /// Checks the program against the schema in the header of a snapshot.
    pub fn check_header(&mut self, header: &SnapshotHeader) -> Result<(), Incompatibility> {
        let extension = Extension::decode(header, Index::ZERO);
        extension.map_or(Ok(()), |it| self.check(&it.schema, "the snapshot"))
    }

    /// Checks the program against the schema in `entry`, if it has one.
    pub fn check_entry(&mut self, entry: &Entry) -> Result<(), Incompatibility> {
        Agreement::in_entry(entry).map_or(Ok(()), |it| {
            self.check(&it.schema, &format!("entry {}", entry.index))
        })
    }

    /// Ignores a schema that conflicts with the latest schema, as an applier does.
    fn check(&mut self, encoded: &Bytes, recorded_in: &str) -> Result<(), Incompatibility> {
        let latest = self.latest.as_ref();
        match ServiceSchema::decode(encoded) {
            Some(schema) if latest.is_none_or(|latest| schema.may_replace(latest)) => self
                .latest
                .insert(schema)
                .check_commands(&self.own, recorded_in),
            _ => Ok(()),
        }
    }
}
