//! The encoding of a backup.
//!
//! ```text
//! "QRMBACK\n"  version u32  length of the description u32  crc u32
//! description  crc u32
//! 1 MiB of the state  crc u32      repeated; the last chunk is shorter
//! ```
//!
//! Each crc is the CRC32C of all preceding bytes except the other crcs. So it also detects a chunk
//! from another backup or another position. The description holds the length of the state. Chunks
//! have no length fields, because a flipped bit could change them.
//!
//! The *description* is the backup's metadata, a `BackupInfo`.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::{ClusterName, GroupId, Index, LogTime, Membership, Wire};
use quorate_replica::ClusterVersion;
use quorate_serde_check::PayloadSchema;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::recovery::backup::signature::ServiceSignature;
use crate::recovery::backup::{BackupError, BackupInfo};

/// The first bytes of a backup of a single group.
pub const MAGIC: &[u8; 8] = b"QRMBACK\n";
/// The first bytes of a backup of partitions, whose format `quorate-partitions` defines.
pub const PARTITIONS_BACKUP_MAGIC: &[u8; 8] = b"QRMPART\n";
/// The bytes 16 to 19 of a snapshot of etcd, which is a bbolt database.
const ETCD_SNAPSHOT_MAGIC: &[u8] = &0xED0C_DAED_u32.to_le_bytes();
const VERSION: u32 = 1;
/// Size in bytes of the magic, the version and the length.
const PREAMBLE_BYTES: usize = 16;
/// Upper limit of the description in bytes. The largest part is a membership of 1024 members with
/// addresses.
const DESCRIPTION_BYTES_MAX: usize = 1 << 20;
/// Bytes of the state between two checksums.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
const CRC_BYTES: usize = 4;
/// Maximum characters of the state machine's type name that are stored. The compiler's type names
/// have no length limit.
const SERVICE_CHARS_MAX: usize = 250;

/// Writes a backup.
pub(crate) struct BackupWriter<W> {
    to: W,
    crc: u32,
    /// Bytes of the state since the last checksum.
    since_crc: usize,
}

impl<W: AsyncWrite + Unpin> BackupWriter<W> {
    /// Writes the preamble and the description.
    pub(crate) async fn begin(
        to: W,
        info: &BackupInfo,
        commands: &PayloadSchema,
    ) -> io::Result<Self> {
        let description = encode_description(info, commands);
        let mut preamble = BytesMut::with_capacity(PREAMBLE_BYTES);
        preamble.put_slice(MAGIC);
        preamble.put_u32_le(VERSION);
        preamble.put_u32_le(description.len() as u32);
        let mut writer = Self {
            to,
            crc: 0,
            since_crc: 0,
        };
        for part in [&preamble[..], &description] {
            writer.put(part).await?;
            writer.write_checksum().await?;
        }
        Ok(writer)
    }

    /// Writes the next bytes of the state, which may have any length.
    pub(crate) async fn append(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - self.since_crc));
            self.put(part).await?;
            self.since_crc += part.len();
            if self.since_crc == CHUNK_BYTES {
                self.write_checksum().await?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Ends the backup, and returns its checksum.
    pub(crate) async fn finish(mut self) -> io::Result<u32> {
        if self.since_crc > 0 {
            self.write_checksum().await?;
        }
        self.to.flush().await?;
        Ok(self.crc)
    }

    async fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.to.write_all(bytes).await
    }

    /// Writes the running checksum.
    async fn write_checksum(&mut self) -> io::Result<()> {
        self.since_crc = 0;
        self.to.write_all(&self.crc.to_le_bytes()).await
    }
}

/// Reads a backup. All data that it returns has passed its checksum.
pub(crate) struct BackupReader<R> {
    from: CheckedReader<R>,
    /// The description. Its `checksum` is set once the last chunk has been read.
    pub(crate) info: BackupInfo,
    /// The service that took the backup.
    pub(crate) service: ServiceSignature,
    /// Bytes of the state that have not been read yet.
    remaining_bytes: u64,
}

impl<R: AsyncRead + Unpin> BackupReader<R> {
    /// Reads the preamble and the description.
    pub(crate) async fn open(from: R) -> Result<Self, BackupError> {
        let (mut from, len) = CheckedReader::open(from, MAGIC, VERSION).await?;
        let start = from.offset;
        // The checksum is correct, so the writer produced these bytes.
        let malformed = |to| BackupError::Damaged { from: start, to };
        if len > DESCRIPTION_BYTES_MAX {
            return Err(malformed(start));
        }
        let description = from.section(len).await?;
        let (info, commands) =
            read_description(description).ok_or_else(|| malformed(from.offset))?;
        let remaining_bytes = info.state_bytes;
        let name = info.service.clone();
        Ok(Self {
            from,
            info,
            service: ServiceSignature { name, commands },
            remaining_bytes,
        })
    }

    /// Returns the next chunk of the state, of at most [`CHUNK_BYTES`]. Returns `None` after the
    /// last chunk, and fails if more bytes follow.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>, BackupError> {
        if self.remaining_bytes > 0 {
            let len = usize::try_from(self.remaining_bytes)
                .map_or(CHUNK_BYTES, |remaining_bytes| {
                    remaining_bytes.min(CHUNK_BYTES)
                });
            self.remaining_bytes -= len as u64;
            return self.from.section(len).await.map(Some);
        }
        self.info.checksum = self.from.end().await?;
        Ok(None)
    }
}

/// A reader of sections that are each followed by a running checksum. The backups of partitions use
/// it, too.
#[derive(Debug)]
pub struct CheckedReader<R> {
    from: R,
    /// Bytes read so far.
    offset: u64,
    crc: u32,
}

impl<R: AsyncRead + Unpin> CheckedReader<R> {
    /// Reads the preamble, which must start with `magic` and name `version`. Returns the reader,
    /// and the length of the description.
    ///
    /// # Errors
    /// [`BackupError`] with the kind and the position of the fault.
    pub async fn open(
        from: R,
        magic: &[u8; 8],
        version: u32,
    ) -> Result<(Self, usize), BackupError> {
        let mut from = Self {
            from,
            offset: 0,
            crc: 0,
        };
        let preamble = from.read(PREAMBLE_BYTES + CRC_BYTES).await?;
        if !magic.starts_with(&preamble[..preamble.len().min(magic.len())]) {
            return Err(if preamble.starts_with(PARTITIONS_BACKUP_MAGIC) {
                BackupError::OfPartitions
            } else if preamble.starts_with(MAGIC) {
                BackupError::OfGroup
            } else if preamble.get(16..20) == Some(ETCD_SNAPSHOT_MAGIC) {
                BackupError::OfEtcd
            } else {
                BackupError::NotABackup
            });
        }
        let mut preamble = from.check(preamble, PREAMBLE_BYTES)?.slice(magic.len()..);
        let found = preamble.get_u32_le();
        let len = preamble.get_u32_le() as usize;
        if found != version {
            return Err(BackupError::Version {
                found,
                supported: version,
            });
        }
        Ok((from, len))
    }

    /// Returns the number of bytes that were read.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Checks that the input ends here, and returns the checksum of the whole input.
    ///
    /// # Errors
    /// [`BackupError::Surplus`] if more bytes follow.
    pub async fn end(&mut self) -> Result<u32, BackupError> {
        let end = self.offset;
        if self.read(1).await?.is_empty() {
            Ok(self.crc)
        } else {
            Err(BackupError::Surplus { end })
        }
    }

    /// Reads and verifies the next section, which has `len` bytes.
    ///
    /// # Errors
    /// [`BackupError`] with the kind and the position of the fault.
    pub async fn section(&mut self, len: usize) -> Result<Bytes, BackupError> {
        let bytes = self.read(len + CRC_BYTES).await?;
        self.check(bytes, len)
    }

    /// Reads `len` bytes, or fewer at the end of the input.
    async fn read(&mut self, len: usize) -> Result<Bytes, BackupError> {
        let mut bytes = BytesMut::with_capacity(len);
        while bytes.len() < len {
            let remaining = len - bytes.len();
            match self.from.read_buf(&mut (&mut bytes).limit(remaining)).await {
                Ok(0) => break,
                Ok(read) => self.offset += read as u64,
                Err(error) => {
                    return Err(BackupError::Io {
                        bytes: self.offset,
                        source: Arc::new(error),
                    });
                }
            }
        }
        Ok(bytes.freeze())
    }

    /// Verifies the section of `len` bytes that was read last, and strips its checksum.
    fn check(&mut self, mut part: Bytes, len: usize) -> Result<Bytes, BackupError> {
        if part.len() < len + CRC_BYTES {
            return Err(BackupError::CutOff { bytes: self.offset });
        }
        let mut crc = part.split_off(len);
        self.crc = crc32c::crc32c_append(self.crc, &part);
        if crc.get_u32_le() != self.crc {
            let from = self.offset - (len + CRC_BYTES) as u64;
            return Err(BackupError::Damaged {
                from,
                to: self.offset,
            });
        }
        Ok(part)
    }
}

/// Encodes the description, as `storage-file/FORMAT.md` specifies.
fn encode_description(info: &BackupInfo, commands: &PayloadSchema) -> Bytes {
    let BackupInfo {
        cluster,
        engine,
        service,
        index,
        log_time,
        taken_at,
        ..
    } = info;
    let mut out = BytesMut::new();
    for number in [index.0, log_time.0, taken_at.0, info.state_bytes] {
        out.put_u64_le(number);
    }
    out.put_u32_le(info.version.core);
    out.put_u32_le(info.version.machine);
    let service: String = service.chars().take(SERVICE_CHARS_MAX).collect();
    let texts = [cluster.as_str(), engine, &service].map(str::as_bytes);
    for part in texts
        .into_iter()
        .chain([&*info.membership.encode(), &commands.encode()])
    {
        out.put_u32_le(part.len() as u32);
        out.put_slice(part);
    }
    if let Some(group) = info.group {
        (group, info.is_local).put(&mut out);
    }
    out.freeze()
}

/// Decodes the description, or returns `None` if it is malformed. Later releases may append fields.
fn read_description(mut from: Bytes) -> Option<(BackupInfo, PayloadSchema)> {
    let from = &mut from;
    let mut number = || from.try_get_u64_le().ok();
    let index = Index(number()?);
    let log_time = LogTime(number()?);
    let taken_at = LogTime(number()?);
    let state_bytes = number()?;
    let version = ClusterVersion::take(from).ok()?;
    let cluster = ClusterName::new(&take_text(from)?)?;
    let engine = take_text(from)?;
    let service = take_text(from)?;
    let membership = Membership::decode(&take_field(from)?).ok()?;
    let commands = PayloadSchema::decode(&take_field(from)?);
    let (group, is_local) = if from.is_empty() {
        (None, false)
    } else {
        let (group, is_local) = <(GroupId, bool)>::take(from).ok()?;
        (Some(group), is_local)
    };
    let checksum = 0;
    let info = BackupInfo {
        cluster,
        group,
        is_local,
        engine,
        service,
        index,
        log_time,
        taken_at,
        membership,
        version,
        state_bytes,
        checksum,
    };
    Some((info, commands))
}

fn take_field(from: &mut Bytes) -> Option<Bytes> {
    let len = from.try_get_u32_le().ok()? as usize;
    (len <= from.len()).then(|| from.split_to(len))
}

fn take_text(from: &mut Bytes) -> Option<String> {
    String::from_utf8(take_field(from)?.to_vec()).ok()
}
