//! [`ServiceSchema`]: the types of a service at one version of its state machine, which the members
//! agree on through the log.
//!
//! Once all members run a program with the same schema, an agreement entry stores it. Snapshots
//! repeat the latest agreed schema, and so do backups and archives. Every program that applies such
//! an entry or restores such a snapshot is checked against it.

use std::any::{TypeId, type_name};
use std::num::NonZeroU32;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{Incompatibility, Payload, PayloadError, Raw, StateMachine, Wire};
use quorate_serde_check::{Edit, EditKind, PayloadSchema, TypeSchema};

/// The remedy for a changed command or response.
const APPEND_VARIANT: &str = "undo that edit, and add a variant at the end of the enum instead. \
                              `#[serde(rename)]` keeps the earlier name of a field or a variant";
/// The remedy for a changed state.
const CONVERT_STATE: &str = "undo that edit, or raise `machine_version` and keep the earlier type, \
                             as in `snapshot_with_serde!(0 => Earlier, 1 => Self)`";
/// The remedy for a new field in JSON.
const RAISE_VERSION: &str = "give the field `#[serde(default)]`, raise `machine_version`, and return \
                             that version from `version_needed` for the commands that set the field";

/// The position of the state in [`ServiceSchema::parts`]. The types after it are never stored in a
/// log or a snapshot.
const STATE: usize = 2;

/// The schemas of a state machine's types.
#[derive(Clone, Debug)]
pub struct ServiceSchema {
    /// The version of the state machine.
    pub(crate) version: u32,
    commands: TypeSchema,
    responses: TypeSchema,
    /// The schema of the snapshots of `version`.
    state: TypeSchema,
    /// The schemas of the queries and of the answers.
    queries: [TypeSchema; 2],
}

impl ServiceSchema {
    /// Returns the schema of the program `S`, with the format of its state at `version`.
    pub(crate) fn of<S: StateMachine>(version: u32) -> Self {
        Self {
            version,
            commands: S::Command::type_schema(),
            responses: S::Response::type_schema(),
            state: S::state_schema(version),
            queries: S::QUERIES.map_or_default(|schemas| schemas()),
        }
    }

    /// Returns each schema with its role and with the remedy for its change.
    const fn parts(&self) -> [(&TypeSchema, &'static str, &'static str); 5] {
        [
            (&self.commands, "commands", APPEND_VARIANT),
            (&self.responses, "responses", APPEND_VARIANT),
            (&self.state, "state", CONVERT_STATE),
            (&self.queries[0], "queries", APPEND_VARIANT),
            (&self.queries[1], "answers", APPEND_VARIANT),
        ]
    }

    /// Returns a checksum of the schema of the state.
    pub(crate) fn state_digest(&self) -> u32 {
        crc32c::crc32c(&self.state.encode())
    }

    /// Encodes the version, and then each schema with its length. Omits unknown queries.
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        self.version.put(&mut out);
        let has_queries = self.queries.iter().any(TypeSchema::is_known);
        let count = if has_queries { usize::MAX } else { STATE + 1 };
        for (schema, ..) in self.parts().into_iter().take(count) {
            Bytes::from(schema.encode()).put(&mut out);
        }
        out.freeze()
    }

    /// Decodes a schema. Later releases may append bytes.
    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let from = &mut bytes.clone();
        let version = u32::take(from).ok()?;
        let mut take = || Some(TypeSchema::decode(&Bytes::take(from).ok()?));
        Some(Self {
            version,
            commands: take()?,
            responses: take()?,
            state: take()?,
            queries: [take().unwrap_or_default(), take().unwrap_or_default()],
        })
    }

    /// Checks that a program of version `runs` reads the data of the `agreed` schema as it was
    /// written. `self` is the schema of that program.
    pub(crate) fn check(
        &self,
        runs: u32,
        agreed: &Self,
        recorded_in: &str,
    ) -> Result<(), Incompatibility> {
        let is_newer = runs > agreed.version;
        let is_harmless = |part, edit: &Edit| match edit.kind {
            // As for a client, either side may have additions.
            kind if part > STATE => kind != EditKind::Breaking,
            EditKind::AddedVariant => true,
            // A service without versions may roll back. Its members refuse the variant again.
            EditKind::RemovedVariant => !is_newer,
            EditKind::AddedField => is_newer,
            EditKind::RemovedField | EditKind::Breaking => false,
        };
        let Some((part, edit)) = self
            .edits_since(agreed)
            .find(|(part, edit)| !is_harmless(*part, edit))
        else {
            return Ok(());
        };
        let (schema, role, remedy) = self.parts()[part];
        Err(Incompatibility::ChangedType {
            role,
            type_name: schema.name(),
            edit: edit.to_string().into(),
            recorded_in: recorded_in.into(),
            remedy: match edit.kind {
                EditKind::AddedField => RAISE_VERSION,
                _ => remedy,
            },
        })
    }

    /// Checks that a program whose commands have the schema `own` reads the commands of this schema
    /// as they were written, if it reads them at all.
    pub(crate) fn check_commands(
        &self,
        own: &TypeSchema,
        recorded_in: &str,
    ) -> Result<(), Incompatibility> {
        own.breaking_edit_since(&self.commands)
            .map_or(Ok(()), |edit| {
                Err(Incompatibility::ChangedType {
                    role: "commands",
                    type_name: own.name(),
                    edit: edit.to_string().into(),
                    recorded_in: recorded_in.into(),
                    remedy: "use the program that wrote the data",
                })
            })
    }

    /// Returns each edit since `agreed`, with the position of its type in [`parts`](Self::parts).
    /// The states of different versions are not compared, because a conversion connects them.
    fn edits_since(&self, agreed: &Self) -> impl Iterator<Item = (usize, Edit)> {
        let is_same_version = self.version == agreed.version;
        let pairs = self.parts().into_iter().zip(agreed.parts());
        pairs
            .enumerate()
            .filter(move |(part, _)| *part != STATE || is_same_version)
            .flat_map(|(part, ((new, ..), (old, ..)))| {
                let edits = new.edits_since(old).into_iter();
                edits.map(move |edit| (part, edit))
            })
    }

    /// Returns whether this schema may take the place of `agreed`: it describes all data that
    /// `agreed` describes.
    pub(crate) fn may_replace(&self, agreed: &Self) -> bool {
        let mut edits = self.edits_since(agreed);
        self.version >= agreed.version
            && self.check(self.version, agreed, "").is_ok()
            && edits.all(|(_, edit)| edit.kind != EditKind::RemovedVariant)
    }
}

/// What a replica knows about the types of its own program. The groups of a host share it.
#[derive(Debug)]
pub struct ProgramSchema {
    pub(crate) commands: PayloadSchema,
    /// The function [`Payload::is_known_to`] of the commands.
    pub(crate) is_known_to: fn(&PayloadSchema, &[u8]) -> bool,
    /// Decodes a command, and encodes it again.
    pub(crate) reencode: fn(Bytes) -> Result<Bytes, PayloadError>,
    /// The digest of the executable, if `commands` cannot tell which commands decode.
    pub(crate) executable: Option<NonZeroU32>,
    /// The encoded [`ServiceSchema`] of the program's version. Empty if no type has a schema.
    pub(crate) service: Bytes,
    /// The checksum of `service`, or 0 if that is empty.
    pub(crate) digest: u32,
}

impl Default for ProgramSchema {
    fn default() -> Self {
        Self::of_commands::<Raw>()
    }
}

impl ProgramSchema {
    /// Derives the schema of the program `S`, whose state machine has `version`. `executable`
    /// returns a checksum of the running executable, and is called only if that is needed.
    pub fn of<S: StateMachine>(version: u32, executable: fn() -> u32) -> Self {
        let mut schema = Self::of_commands::<S::Command>();
        let always_decodes = TypeId::of::<S::Command>() == TypeId::of::<Raw>();
        if !always_decodes && !schema.commands.named().is_complete() {
            // One executable may contain several programs.
            let digest = crc32c::crc32c_append(executable(), type_name::<S::Command>().as_bytes());
            schema.executable = NonZeroU32::new(digest).or(Some(NonZeroU32::MIN));
        }
        schema.with_service(&ServiceSchema::of::<S>(version))
    }

    pub(crate) fn of_commands<C: Payload>() -> Self {
        Self {
            commands: C::schema(),
            is_known_to: C::is_known_to,
            reencode: |command| C::decode(command)?.into_bytes(),
            executable: None,
            service: Bytes::new(),
            digest: 0,
        }
    }

    fn with_service(self, service: &ServiceSchema) -> Self {
        if !service.parts().iter().any(|(schema, ..)| schema.is_known()) {
            return self;
        }
        let service = service.encode();
        Self {
            digest: crc32c::crc32c(&service).max(1),
            service,
            ..self
        }
    }

    /// Returns the encoded schema of the service, which is empty if no type has a schema.
    pub const fn encoded(&self) -> &Bytes {
        &self.service
    }

    /// Returns whether the members should agree on this program's schema in place of the encoded
    /// schema `agreed`, which is empty if there is none.
    pub(crate) fn is_ahead_of(&self, agreed: &Bytes) -> bool {
        self.service != agreed
            && ServiceSchema::decode(&self.service).is_some_and(|own| {
                ServiceSchema::decode(agreed).is_none_or(|agreed| own.may_replace(&agreed))
            })
    }
}
