//! [`Converter`]: turns the backup of a single group into the state of a partition.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use bytes::Bytes;
use quorate_consensus_api::Failure;
use quorate_durable::internal::Claim;
use quorate_node::BackupError;
use quorate_node::internal::{ServiceSignature, read_backup_state};

use crate::chunks::{ChunkReader, divide};
use crate::image::Spool;
use crate::partition::Partition;
use crate::shard::events::with_own;
use crate::shard::factory::Factory;
use crate::shard::inheritance::Inheritance;

/// The received bytes of a file: in memory for partitions in memory, and otherwise on disk.
pub(crate) enum Staged {
    Memory(Vec<Bytes>),
    File(File, Claim),
}

impl Staged {
    pub(crate) fn append(&mut self, chunk: Bytes) -> io::Result<()> {
        match self {
            Self::Memory(chunks) => chunks.push(chunk),
            Self::File(file, claim) => {
                claim.spend(chunk.len() as u64)?;
                file.write_all(&chunk)?;
            }
        }
        Ok(())
    }

    pub(crate) fn into_reader(self) -> io::Result<Box<dyn Read + Send>> {
        Ok(match self {
            Self::Memory(chunks) => Box::new(ChunkReader::new(chunks)),
            Self::File(mut file, _) => {
                file.rewind()?;
                Box::new(file)
            }
        })
    }
}

/// The state of a single group, as the state of a partition.
pub(crate) struct Converted {
    pub(crate) spool: Spool,
    pub(crate) version: u32,
    pub(crate) inheritance: Inheritance,
}

/// Converts backups for any state machine.
pub(crate) trait Converter: Send + Sync {
    /// Returns the place for a file of `bytes` bytes. Blocks.
    fn stage(&self, bytes: u64) -> Result<Staged, Failure>;

    /// Checks that this service can restore the backup of a single group, and converts it. Blocks.
    fn convert(
        &self,
        backup: Box<dyn Read + Send>,
        chunk_bytes: usize,
    ) -> Result<Converted, BackupError>;
}

impl<S: Partition> Converter for Factory<S> {
    fn stage(&self, bytes: u64) -> Result<Staged, Failure> {
        Ok(match self {
            Self::Memory(_) => Staged::Memory(Vec::new()),
            Self::Disk(disk) => {
                let claim = disk.host_disk().claim(bytes)?;
                Staged::File(disk.temporary_file()?, claim)
            }
        })
    }

    fn convert(
        &self,
        backup: Box<dyn Read + Send>,
        chunk_bytes: usize,
    ) -> Result<Converted, BackupError> {
        read_backup_state(&ServiceSignature::of::<S>(), backup, |prefix, data| {
            let (spool, version) = match self {
                Self::Disk(disk) => disk.spool_snapshot(prefix.version, data, chunk_bytes)?,
                Self::Memory(_) if prefix.is_on_disk => {
                    let cause = "the backup holds a database, and the cluster holds partitions in memory; start the hosts with the state on disk";
                    return Err(Failure(cause.to_owned()));
                }
                Self::Memory(empty) => {
                    let mut snapshot = Vec::new();
                    data.read_to_end(&mut snapshot)?;
                    empty().restore_at(prefix.version, &mut &snapshot[..])?;
                    (
                        Spool::in_memory(divide(&snapshot.into(), chunk_bytes)),
                        prefix.version,
                    )
                }
            };
            let origins = with_own(prefix.event_origins, prefix.cluster);
            Ok(Converted {
                spool,
                version,
                inheritance: Inheritance {
                    origins: S::OUTBOX.is_some().then_some(origins),
                    copied: Vec::new(),
                    keys: prefix.keys,
                },
            })
        })
    }
}
