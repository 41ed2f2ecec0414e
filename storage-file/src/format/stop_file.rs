//! [`StopFile`]: the file `STOPPED`, which records the command at which a node has stopped.
//!
//! The file is written without a sync, and a file that is missing or damaged counts as no record.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::{Buf, BufMut};
use quorate_consensus_api::{ChangePosition, GroupId, Index, StopRecord, StoreId};
use quorate_text::{program_name, shell_word};

pub(crate) const FILE: &str = "STOPPED";
const MAGIC: [u8; 8] = *b"QRMSTOP\n";
const VERSION: u32 = 1;
/// The subdirectory for the log, in the data directory of a service that has further files.
pub(crate) const SUBDIRECTORY: &str = "log";

/// The file with the stop record of one log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopFile<'a> {
    pub(crate) directory: &'a Path,
    /// The log's group, in the directory of a host.
    pub(crate) group: Option<GroupId>,
    /// The log's store ID. The record of an earlier log of the same group is ignored.
    pub(crate) store: StoreId,
}

impl StopFile<'_> {
    fn path(self) -> PathBuf {
        match self.group {
            None | Some(GroupId::ZERO) => self.directory.join(FILE),
            Some(group) => self.directory.join(format!("{FILE}.{}", group.0)),
        }
    }

    pub(crate) fn read(self) -> Option<StopRecord> {
        decode(&fs::read(self.path()).ok()?, self.store)
    }

    /// Writes or removes the file, and returns the command that recovers to `record`.
    pub(crate) fn set(self, record: Option<&StopRecord>) -> Option<String> {
        let path = self.path();
        let result = match record {
            Some(record) => fs::write(&path, encode(record, self.store)),
            None => fs::remove_file(&path),
        };
        if let Err(error) = result
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(?path, %error, "cannot update the record of a failed command");
        }
        record.map(|record| self.command(record))
    }

    /// Returns the command that recovers to `record`, from any working directory.
    pub(crate) fn command(self, record: &StopRecord) -> String {
        let log = std::path::absolute(self.directory).unwrap_or_else(|_| self.directory.into());
        // The data directory also has the database of a state on disk.
        let directory = match log.parent() {
            Some(parent) if log.ends_with(SUBDIRECTORY) => parent,
            _ => &log,
        };
        recover_command(directory, self.group, record.position)
    }
}

/// Returns the command line that shows what a recovery of `directory` up to `until` loses.
pub fn recover_command(directory: &Path, group: Option<GroupId>, until: ChangePosition) -> String {
    let group = group.map_or_else(String::new, |group| format!(" --group {}", group.0));
    let directory = shell_word(&directory.to_string_lossy());
    let program = program_name();
    format!("{program}{group} recover {directory} --until {until}")
}

fn encode(record: &StopRecord, store: StoreId) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.put_u32_le(VERSION);
    bytes.put_u128_le(store.0);
    bytes.put_u64_le(record.position.index.0);
    bytes.put_u32_le(record.position.offset);
    bytes.put_u64_le(record.committed.0);
    bytes.put_slice(record.cause.as_bytes());
    bytes.put_u32_le(crc32c::crc32c(&bytes));
    bytes
}

fn decode(bytes: &[u8], store: StoreId) -> Option<StopRecord> {
    let (content, checksum) = bytes.split_last_chunk()?;
    let mut from = content.strip_prefix(&MAGIC)?;
    let is_valid = crc32c::crc32c(content) == u32::from_le_bytes(*checksum)
        && from.try_get_u32_le().ok()? == VERSION
        && from.try_get_u128_le().ok()? == store.0;
    let position = ChangePosition {
        index: Index(from.try_get_u64_le().ok()?),
        offset: from.try_get_u32_le().ok()?,
    };
    let committed = Index(from.try_get_u64_le().ok()?);
    is_valid.then(|| StopRecord::new(position, committed, String::from_utf8_lossy(from).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITION: ChangePosition = ChangePosition {
        index: Index(17),
        offset: 2,
    };

    #[test]
    fn stop_record_has_documented_bytes_and_rejects_any_damage() {
        let record = StopRecord::new(POSITION, Index(18), "why".to_owned());
        let bytes = encode(&record, StoreId(9));
        let fields: [&[u8]; 6] = [
            b"QRMSTOP\n\x01\0\0\0",
            &9_u128.to_le_bytes(),
            &17_u64.to_le_bytes(),
            &2_u32.to_le_bytes(),
            &18_u64.to_le_bytes(),
            b"why",
        ];
        assert_eq!(bytes[..bytes.len() - 4], fields.concat());
        assert_eq!(decode(&bytes, StoreId(9)), Some(record));
        assert_eq!(decode(&bytes, StoreId(8)), None);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(decode(&flipped, StoreId(9)), None, "{at}");
            assert_eq!(decode(&bytes[..at], StoreId(9)), None, "{at}");
        }
    }

    #[test]
    fn recover_command_with_special_characters_quotes_directory() {
        assert_eq!(
            recover_command(Path::new("/it's $a"), Some(GroupId(7)), POSITION),
            r"quorate --group 7 recover '/it'\''s $a' --until 17.2"
        );
    }
}
