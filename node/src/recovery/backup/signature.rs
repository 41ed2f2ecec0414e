//! [`ServiceSignature`]: tells whether a program can read the backups of a service.

use quorate_consensus_api::StateMachine;
use quorate_serde_check::{PayloadSchema, Reads};

use crate::handle::shared::ServiceType;
use crate::recovery::backup::BackupError;

/// The name of a service, with the schema of its commands.
///
/// The encoding has no types, so the state and the commands of another service often decode
/// without an error, to wrong values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceSignature {
    /// Only for messages, because the type of the state machine may be renamed.
    pub(crate) name: String,
    pub(crate) commands: PayloadSchema,
}

impl ServiceSignature {
    /// Returns the signature of the state machine `S`.
    pub fn of<S: StateMachine>() -> Self {
        Self::of_type(&ServiceType::of::<S>())
    }

    /// Returns the signature of a state machine whose type is erased.
    pub(crate) fn of_type(service: &ServiceType) -> Self {
        Self {
            name: service.name.to_owned(),
            commands: (service.command_schema)(),
        }
    }

    /// Checks that this service can read a backup that `writer` took.
    pub(crate) fn check_reads(&self, writer: &Self) -> Result<(), BackupError> {
        if self.commands.reads(&writer.commands) != Reads::Nothing {
            return Ok(());
        }
        let own = self.commands.named();
        let edit = own.breaking_edit_since(writer.commands.named());
        if let Some(edit) = edit.filter(|_| self.name == writer.name) {
            return Err(BackupError::ChangedCommands {
                type_name: own.name(),
                edit: edit.to_string(),
            });
        }
        Err(BackupError::Foreign {
            what: "service",
            found: writer.name.clone(),
            expected: self.name.clone(),
            remedy: "its commands have another schema, so use the program that wrote it",
        })
    }
}
