//! [`Chain`]: reads the consecutive entries of an archive, file by file.

use quorate_consensus_api::{Entry, Index};

use crate::recovery::archive::entry_file::EntryFile;
use crate::recovery::archive::layout::{Layout, Span, Spans};

/// A reader of consecutive entries, which checks that each file continues the previous file.
#[derive(Debug)]
pub(super) struct Chain {
    layout: Layout,
    spans: Spans,
    /// The last entry that was read.
    last: Index,
    /// The checksum of `last`, once a file was read.
    checksum: Option<u32>,
}

impl Chain {
    /// Begins at the entry `first`.
    pub(super) fn new(layout: &Layout, first: Index) -> Result<Self, String> {
        Ok(Self {
            layout: layout.clone(),
            spans: layout.spans(first)?,
            last: Index(first.0.saturating_sub(1)),
            checksum: None,
        })
    }

    /// Returns the first entry of the next read.
    pub(super) const fn next(&self) -> Index {
        self.last.next()
    }

    /// Returns the next entry, and the rest of its file. Fails if no intact file has that entry.
    /// A repeated call then tries the same files, and checks the same link.
    pub(super) fn read(&mut self) -> Result<Vec<Entry>, String> {
        let read = self.read_next_file();
        if read.is_err() {
            self.spans = self.layout.spans(self.next())?;
        }
        read
    }

    fn read_next_file(&mut self) -> Result<Vec<Entry>, String> {
        let next = self.next();
        let mut fault = None;
        while let Some(span) = self.spans.next_upto(next)? {
            if span.last < next {
                continue;
            }
            match read_linked(&self.layout, &span, self.last, self.checksum) {
                Ok(mut file) => {
                    self.last = span.last;
                    self.checksum = file.tail().checksum;
                    file.entries.retain(|entry| entry.index >= next);
                    return Ok(file.entries);
                }
                Err(error) => fault = fault.or(Some(error)),
            }
        }
        Err(fault.unwrap_or_else(|| {
            format!("the archive lacks entry {next}: it has a gap there, or a file is missing")
        }))
    }
}

/// Reads the file `span`, and checks that it agrees with the `checksum` of the entry `index`.
pub(super) fn read_linked(
    layout: &Layout,
    span: &Span,
    index: Index,
    checksum: Option<u32>,
) -> Result<EntryFile, String> {
    let file = EntryFile::read(layout, span)?;
    if file.contradicts(index, checksum) {
        return Err(format!(
            "{} continues another history than entry {index} of the archive",
            layout.entries(span).display()
        ));
    }
    Ok(file)
}
