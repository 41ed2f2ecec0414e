//! The encoding of a backup of partitions. This comment is its specification.
//!
//! ```text
//! "QRMPART\n"  version u32  length of the header u32  crc u32
//! header  crc u32
//! length u32  crc u32  record  crc u32      repeated; the last record is `End`
//! ```
//!
//! Each crc is the CRC32C of all preceding bytes except the other crcs. So it also detects a record
//! from another backup or another position. A length has its own crc, so that a flipped bit cannot
//! cause a large allocation.
//!
//! The version is 1, and integers outside of postcard are little-endian. The [`Header`] and each
//! [`Record`] are encoded with postcard, in at most 33 MiB each. The numbers of the records are
//! `End` 0, `Image` 1, `Chunk` 2, `Span` 3, `Rows` 4 and `Inherited` 5. The spans of a backup must
//! cover every key exactly once.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_consensus_api::LogTime;
use quorate_node::BackupError;
use quorate_node::internal::{CheckedReader, PARTITIONS_BACKUP_MAGIC as MAGIC};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::backup::{Error, Summary};
use crate::image::Image;
use crate::key::Key;
use crate::map::Map;
use crate::shard::inheritance::Inherited;
use crate::span::Span;

const VERSION: u32 = 1;
/// Maximum bytes of the header and of a record. It exceeds the largest `piece_bytes_max`.
const RECORD_BYTES_MAX: usize = 33 << 20;

/// The first section of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Header {
    /// The name of the source cluster.
    pub cluster: String,
    /// The compiler's name for the state machine's type.
    pub service: String,
    /// The wall-clock time at the start of the backup, in milliseconds since the Unix epoch.
    pub taken_at_ms: u64,
    /// The hybrid timestamp of a table's rows. `None` for plain partitions.
    pub timestamp: Option<u64>,
}

/// A record of a backup. Backups store the variant indexes: add variants at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Record {
    /// The end of the backup.
    End,
    /// The start of a plain partition, whose chunks follow. It supersedes a preceding image that
    /// lacks chunks.
    Image(Image),
    /// The next chunk of the current image.
    Chunk(Bytes),
    /// The next partition of a table. It only records the boundaries: rows are not grouped by
    /// partition.
    Span(Span),
    /// Keys of a table, with their encoded values.
    Rows(Vec<(Key, Bytes)>),
    /// A part of the idempotency keys and the origins of events that belong to the last image,
    /// which is complete.
    Inherited(Inherited),
}

/// The state of a backup after some of its records. Writer and reader both use it, so a writer
/// cannot produce an invalid backup.
#[derive(Debug)]
struct Progress {
    summary: Summary,
    /// Number of records so far.
    records: u64,
    /// The image that lacks chunks.
    partial: Option<PartialImage>,
}

/// An image, and the number and total size of its chunks so far.
#[derive(Debug)]
struct PartialImage {
    /// The number of the image's first record.
    record: u64,
    image: Image,
    chunks: u64,
    bytes: u64,
}

impl Progress {
    fn new(
        Header {
            cluster,
            service,
            taken_at_ms,
            timestamp,
        }: Header,
    ) -> Self {
        let summary = Summary {
            cluster,
            service,
            taken_at: LogTime(taken_at_ms),
            timestamp,
            spans: Vec::new(),
            keys: timestamp.map(|_| 0),
            data_bytes: 0,
            checksum: 0,
            format: None,
            group_index: None,
            superseded: BTreeSet::new(),
        };
        Self {
            summary,
            records: 0,
            partial: None,
        }
    }

    /// Accounts for the next record. Returns `None` if the record is invalid at this position.
    fn advance(&mut self, record: &Record) -> Option<()> {
        let summary = &mut self.summary;
        match (record, summary.is_table()) {
            (Record::Image(image), false) => {
                let new = PartialImage {
                    record: self.records,
                    image: image.clone(),
                    chunks: 0,
                    bytes: 0,
                };
                if let Some(old) = self.partial.replace(new) {
                    summary.superseded.insert(old.record);
                }
            }
            (Record::Chunk(chunk), false) => {
                let partial = self.partial.as_mut()?;
                partial.chunks += 1;
                partial.bytes += chunk.len() as u64;
            }
            (Record::Inherited(_), false)
                if self.partial.is_none() && !summary.spans.is_empty() => {}
            (Record::Span(span), true) => push_span(&mut summary.spans, span.clone())?,
            (Record::Rows(rows), true) => {
                *summary.keys.as_mut()? += rows.len() as u64;
                summary.data_bytes += rows
                    .iter()
                    .map(|(key, value)| (key.0.len() + value.len()) as u64)
                    .sum::<u64>();
            }
            (Record::End, _) if self.partial.is_none() && covers_all_keys(&summary.spans) => {}
            _ => return None,
        }
        if let Some(complete) = self
            .partial
            .take_if(|partial| partial.chunks == partial.image.chunks)
        {
            if complete.bytes != complete.image.bytes {
                return None;
            }
            summary.data_bytes += complete.bytes;
            summary.format = summary.format.max(Some(complete.image.format()));
            push_span(&mut summary.spans, complete.image.span)?;
        }
        self.records += 1;
        (summary.superseded.len() <= Map::PARTITIONS_MAX).then_some(())
    }
}

/// Appends `span`. Returns `None` unless it starts exactly where the last span ends, so that no key
/// is missed or doubled.
fn push_span(spans: &mut Vec<Span>, span: Span) -> Option<()> {
    let follows = match (spans.last(), &span) {
        (_, Span::Range(range)) if range.is_empty() || range.start.0.len() > Map::CUT_BYTES_MAX => {
            false
        }
        (None, Span::Range(range)) => range.start.0.is_empty(),
        (None, Span::Slot { index, .. }) => *index == 0,
        (Some(Span::Range(last)), Span::Range(range)) => last.end.as_ref() == Some(&range.start),
        (
            Some(Span::Slot {
                count: expected, ..
            }),
            Span::Slot { index, count },
        ) => count == expected && *index as usize == spans.len(),
        _ => false,
    };
    if !follows || spans.len() >= Map::PARTITIONS_MAX {
        return None;
    }
    spans.push(span);
    Some(())
}

/// Returns true if the consecutive `spans` reach the end of the key space, or the last slot.
fn covers_all_keys(spans: &[Span]) -> bool {
    match spans.last() {
        Some(Span::Range(range)) => range.end.is_none(),
        Some(Span::Slot { count, .. }) => *count as usize == spans.len(),
        None => false,
    }
}

/// A writer of a backup.
#[derive(Debug)]
pub struct Writer<W> {
    to: W,
    crc: u32,
    progress: Progress,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    /// Writes the preamble and the header.
    ///
    /// # Errors
    /// [`Error::Write`] if `to` fails.
    pub async fn begin(to: W, header: Header) -> Result<Self, Error> {
        let encoded = encode(&header)?;
        let mut writer = Self {
            to,
            crc: 0,
            progress: Progress::new(header),
        };
        writer
            .section(&[&MAGIC[..], &VERSION.to_le_bytes(), &length_of(&encoded)].concat())
            .await?;
        writer.section(&encoded).await?;
        Ok(writer)
    }

    /// Writes the next record.
    ///
    /// # Errors
    /// [`Error::Write`] if the output fails; [`Error::Failed`] if the record is invalid at this
    /// position.
    pub async fn append(&mut self, record: &Record) -> Result<(), Error> {
        let gap = || {
            Error::failed(
                "the partitions have returned overlapping or incomplete keys; back up again",
            )
        };
        self.progress.advance(record).ok_or_else(gap)?;
        let encoded = encode(record)?;
        self.section(&length_of(&encoded)).await?;
        self.section(&encoded).await
    }

    /// Ends the backup, and flushes the output.
    ///
    /// # Errors
    /// As for [`append`](Self::append).
    pub async fn finish(mut self) -> Result<Summary, Error> {
        self.append(&Record::End).await?;
        self.to.flush().await.map_err(Error::write)?;
        Ok(Summary {
            checksum: self.crc,
            ..self.progress.summary
        })
    }

    /// Writes `bytes`, and then the checksum of all sections so far.
    async fn section(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.to.write_all(bytes).await.map_err(Error::write)?;
        self.to
            .write_all(&self.crc.to_le_bytes())
            .await
            .map_err(Error::write)
    }
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, Error> {
    match postcard::to_stdvec(value) {
        Ok(encoded) if encoded.len() <= RECORD_BYTES_MAX => Ok(encoded),
        _ => Err(Error::failed(format!(
            "a record of the backup exceeds {RECORD_BYTES_MAX} bytes"
        ))),
    }
}

const fn length_of(encoded: &[u8]) -> [u8; 4] {
    (encoded.len() as u32).to_le_bytes()
}

/// A reader of a backup. Every record that it returns has passed its checksum.
#[derive(Debug)]
pub struct Reader<R> {
    from: CheckedReader<R>,
    progress: Progress,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// Reads the preamble and the header.
    ///
    /// # Errors
    /// [`BackupError`] with the kind and the position of the fault.
    pub async fn open(from: R) -> Result<Self, BackupError> {
        let (mut from, len) = CheckedReader::open(from, MAGIC, VERSION).await?;
        let header = decode_section(&mut from, len).await?;
        Ok(Self {
            from,
            progress: Progress::new(header),
        })
    }

    /// Returns the next record with its number, or `None` for the last record.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub async fn next(&mut self) -> Result<Option<(u64, Record)>, BackupError> {
        let start = self.from.offset();
        let number = self.progress.records;
        let len = bytes::Buf::get_u32_le(&mut self.from.section(size_of::<u32>()).await?);
        let record = decode_section(&mut self.from, len as usize).await?;
        self.progress.advance(&record).ok_or(BackupError::Damaged {
            from: start,
            to: self.from.offset(),
        })?;
        Ok((record != Record::End).then_some((number, record)))
    }

    /// Checks that the input ends after the last record, and returns the summary.
    pub(crate) async fn end(mut self) -> Result<Summary, BackupError> {
        Ok(Summary {
            checksum: self.from.end().await?,
            ..self.progress.summary
        })
    }
}

async fn decode_section<T: DeserializeOwned>(
    from: &mut CheckedReader<impl AsyncRead + Unpin>,
    len: usize,
) -> Result<T, BackupError> {
    let start = from.offset();
    if len > RECORD_BYTES_MAX {
        return Err(BackupError::Damaged {
            from: start,
            to: start,
        });
    }
    match postcard::take_from_bytes(&from.section(len).await?) {
        Ok((value, [])) => Ok(value),
        _ => Err(BackupError::Damaged {
            from: start,
            to: from.offset(),
        }),
    }
}
