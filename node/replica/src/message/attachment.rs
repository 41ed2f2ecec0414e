//! [`Attachment`]: the entries or the snapshot chunk that follow a peer message.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_consensus_api::record::run::{self, Run};
use quorate_consensus_api::{Entry, RecordError, record};

/// Size in bytes of the header before each run.
const RUN_HEAD_BYTES: usize = 6;

/// The payload of a peer message: entries, a snapshot chunk, or nothing.
///
/// A single entry, which is the usual case, keeps its header separate, so its body is never copied.
/// Several entries are encoded as [runs](record::run), like in the log: a full record, then a delta
/// record for each further entry. Each run follows its length (`u32`) and the number of entries
/// after its first entry (`u16`).
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Attachment {
    header: Option<[u8; record::HEADER_BYTES]>,
    bytes: Bytes,
}

impl Attachment {
    /// Returns the attachment for a single entry, without copying the body.
    pub(crate) fn of(entry: &Entry) -> Self {
        Self {
            header: Some(record::header(entry)),
            bytes: entry.body.clone(),
        }
    }

    /// Encodes several entries. `out` is a scratch buffer.
    pub(crate) fn of_many<'a>(
        entries: impl Iterator<Item = &'a Entry>,
        out: &mut BytesMut,
    ) -> Self {
        let mut entries = entries.peekable();
        while let Some(first) = entries.next() {
            let start = out.len();
            out.put_bytes(0, RUN_HEAD_BYTES);
            let extra_entries = run::encode(first, &mut entries, usize::MAX, out);
            let bytes = out.len() - start - RUN_HEAD_BYTES;
            let mut head = &mut out[start..];
            head.put_u32_le(bytes as u32);
            head.put_u16_le(extra_entries);
        }
        out.split().freeze().into()
    }

    /// Returns received entries whose first header arrived separately.
    pub(crate) const fn with_header(header: [u8; record::HEADER_BYTES], bytes: Bytes) -> Self {
        Self {
            header: Some(header),
            bytes,
        }
    }

    /// Returns the maximum number of bytes that `entry` takes in an attachment.
    pub(crate) fn encoded_len_max(entry: &Entry) -> usize {
        RUN_HEAD_BYTES + entry.record_len()
    }

    pub(crate) fn len(&self) -> usize {
        self.header.map_or(0, |header| header.len()) + self.bytes.len()
    }

    /// Returns whether the first entry's header is separate from the other bytes.
    pub(crate) const fn has_header(&self) -> bool {
        self.header.is_some()
    }

    /// Appends the separate header, if any, to `out`. Returns the remaining bytes.
    pub(crate) fn split(self, out: &mut BytesMut) -> Bytes {
        if let Some(header) = self.header {
            out.put_slice(&header);
        }
        self.bytes
    }

    /// Decodes the entries, verifies their checksums, and appends them to `out`.
    pub(crate) fn entries(mut self, out: &mut Vec<Entry>) -> Result<(), RecordError> {
        if let Some(header) = self.header {
            out.push(record::decode_behind(&header, &mut self.bytes)?);
        }
        while !self.bytes.is_empty() {
            let (run, extra_entries) = take_run(&mut self.bytes)?;
            for entry in Run::decode(&run, extra_entries)?.each(|body| run.slice_ref(body)) {
                out.push(entry?);
            }
        }
        Ok(())
    }

    /// Returns the bytes of an attachment that holds no entries.
    pub(crate) fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

impl From<Bytes> for Attachment {
    fn from(bytes: Bytes) -> Self {
        Self {
            header: None,
            bytes,
        }
    }
}

/// Splits the first run off `bytes`. Returns the run, and the number of entries after its first
/// entry.
fn take_run(bytes: &mut Bytes) -> Result<(Bytes, u16), RecordError> {
    let short = |have, need| Err(RecordError::Short { have, need });
    if bytes.len() < RUN_HEAD_BYTES {
        return short(bytes.len(), RUN_HEAD_BYTES);
    }
    let len = bytes.get_u32_le() as usize;
    let extra_entries = bytes.get_u16_le();
    if bytes.len() < len {
        short(bytes.len(), len)
    } else {
        Ok((bytes.split_to(len), extra_entries))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Generation, NodeId};

    use super::*;
    use crate::fixtures;

    fn entry(index: u64, round: u64) -> Entry {
        Entry {
            generation: Generation::new(round, NodeId(1)),
            ..fixtures::entry(index, vec![index as u8; 5])
        }
    }

    fn read(attachment: Attachment) -> Result<Vec<Entry>, RecordError> {
        let mut entries = Vec::new();
        attachment.entries(&mut entries).map(|()| entries)
    }

    /// See "Entries" in `transport-tcp/FORMAT.md`.
    #[test]
    fn of_many_entries_encodes_log_runs() {
        let entries = [
            entry(1, 1),
            entry(2, 1),
            entry(3, 1),
            entry(4, 2),
            entry(5, 2),
        ];
        let sent = Attachment::of_many(entries.iter(), &mut BytesMut::new());
        assert_eq!(read(sent.clone()).as_deref(), Ok(&entries[..]));
        let mut expected = Vec::new();
        for (of_generation, extra_entries) in [(&entries[..3], 2), (&entries[3..], 1)] {
            let mut run = Vec::new();
            let mut rest = of_generation[1..].iter().peekable();
            assert_eq!(
                run::encode(&of_generation[0], &mut rest, usize::MAX, &mut run),
                extra_entries
            );
            expected.extend([
                (run.len() as u32).to_le_bytes().to_vec(),
                extra_entries.to_le_bytes().to_vec(),
                run,
            ]);
        }
        let bytes = sent.into_bytes();
        assert_eq!(bytes, expected.concat());
        for cut in 1..bytes.len() {
            let cut = read(bytes.slice(..cut).into());
            assert!(
                cut.is_err() || cut.as_deref() == Ok(&entries[..3]),
                "{cut:?}"
            );
        }
    }
}
