//! [`Reader`]: reads the buckets of an untrusted bbolt file.
//!
//! Each page is read at most once, and yields no more bytes than it contains. Time and memory are
//! therefore bounded by the file's length.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};
use std::mem;

use bytes::Buf;

use super::{
    BRANCH, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META_BYTES, VERSION,
    checksum,
};
use crate::snapshot::{damaged, not_a_snapshot, truncated};

/// Limits of the page size. bbolt uses the page size of the machine that creates the file.
const PAGE_BYTES_MIN: u64 = 512;
const PAGE_BYTES_MAX: u64 = 1 << 20;
/// Offset of the kind in a page's header. The number of elements follows.
const KIND_OFFSET: usize = 8;
/// Offset of the number of overflow pages in a page's header.
const OVERFLOW_OFFSET: usize = 12;

/// Reads the buckets of a bbolt file.
pub(in crate::snapshot) struct Reader<F> {
    file: F,
    page_bytes: u64,
    /// Whether each page was already read, by page ID.
    is_read: Vec<bool>,
    /// The headers of the unread buckets, by name.
    buckets: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// The fields of a meta page that the reader uses.
struct Meta {
    page_bytes: u64,
    /// The ID of the root page of the tree that lists the buckets.
    root: u64,
    /// The number of pages in the database.
    pages: u64,
    transaction: u64,
}

/// An element of a branch or leaf page.
enum Element<'a> {
    Child(u64),
    Entry {
        flags: u32,
        key: &'a [u8],
        value: &'a [u8],
    },
}

impl<F: Read + Seek> Reader<F> {
    /// Opens the database in the first `file_bytes` of the file, and reads its list of buckets.
    pub(in crate::snapshot) fn open(mut file: F, file_bytes: u64) -> io::Result<Self> {
        let first = Meta::read(&mut file, 0, file_bytes)?;
        // bbolt accepts a file with a single valid meta page. That page may be the older, which
        // would roll revisions back unnoticed.
        let second = Meta::read(&mut file, first.page_bytes, file_bytes)?;
        let meta = if second.transaction > first.transaction {
            second
        } else {
            first
        };
        if meta.pages > file_bytes / meta.page_bytes {
            return Err(truncated());
        }
        let is_read = vec![false; usize::try_from(meta.pages).map_err(io::Error::other)?];
        let mut reader = Self {
            file,
            page_bytes: meta.page_bytes,
            is_read,
            buckets: BTreeMap::new(),
        };
        let root = reader.page(meta.root)?;
        let mut buckets = BTreeMap::new();
        reader.walk(root, IS_BUCKET, |name, bucket| {
            buckets.insert(name.to_vec(), bucket.to_vec());
            Ok(())
        })?;
        Ok(Self { buckets, ..reader })
    }

    /// Returns true if the bucket exists and was not read yet.
    pub(in crate::snapshot) fn has(&self, name: &str) -> bool {
        self.buckets.contains_key(name.as_bytes())
    }

    /// Returns the names of the buckets that were not read yet.
    pub(in crate::snapshot) fn unread(&self) -> impl Iterator<Item = &[u8]> {
        self.buckets.keys().map(Vec::as_slice)
    }

    /// Calls `each` with every key and value of a bucket, in order. A missing or already read
    /// bucket counts as empty.
    pub(in crate::snapshot) fn read(
        &mut self,
        name: &str,
        each: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(bucket) = self.buckets.remove(name.as_bytes()) else {
            return Ok(());
        };
        let (mut header, inline) = bucket
            .split_at_checked(BUCKET_BYTES)
            .ok_or_else(|| damaged(format!("bucket {name} has no root")))?;
        let root = match header.get_u64_le() {
            0 => inline.to_vec(),
            id => self.page(id)?,
        };
        self.walk(root, 0, each)
    }

    /// Traverses a tree whose entries must have the flags `expected`. Iterative, because the file
    /// controls the depth.
    fn walk(
        &mut self,
        mut page: Vec<u8>,
        expected: u32,
        mut each: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut unvisited = Vec::new();
        let mut last_key = Vec::new();
        loop {
            let siblings = unvisited.len();
            for element in
                elements(&page).ok_or_else(|| damaged("a page is not a valid branch or leaf"))?
            {
                match element {
                    Element::Child(id) => unvisited.push(id),
                    Element::Entry { flags, .. } if flags != expected => {
                        return Err(not_a_snapshot());
                    }
                    Element::Entry { key, .. } if key <= last_key.as_slice() => {
                        return Err(damaged("its keys are out of order"));
                    }
                    Element::Entry { key, value, .. } => {
                        key.clone_into(&mut last_key);
                        each(key, value)?;
                    }
                }
            }
            // `unvisited` is a stack, so the first child must come last.
            unvisited[siblings..].reverse();
            let Some(next) = unvisited.pop() else {
                return Ok(());
            };
            page = self.page(next)?;
        }
    }

    /// Reads a page and its overflow pages.
    fn page(&mut self, id: u64) -> io::Result<Vec<u8>> {
        self.mark_read(id)?;
        let mut page = vec![0; self.page_bytes as usize];
        self.file.seek(SeekFrom::Start(id * self.page_bytes))?;
        self.file.read_exact(&mut page)?;
        if (&page[..]).get_u64_le() != id {
            return Err(damaged(format!("page {id} has the ID of another page")));
        }
        let overflow = u64::from((&page[OVERFLOW_OFFSET..]).get_u32_le());
        for offset in 1..=overflow {
            self.mark_read(id + offset)?;
        }
        let first = page.len();
        page.resize(
            usize::try_from((1 + overflow) * self.page_bytes).map_err(io::Error::other)?,
            0,
        );
        self.file.read_exact(&mut page[first..])?;
        Ok(page)
    }

    /// Marks a page as read. Rejects a page that is outside the file or was already read, which
    /// prevents cycles.
    fn mark_read(&mut self, id: u64) -> io::Result<()> {
        let is_read = usize::try_from(id)
            .ok()
            .and_then(|id| self.is_read.get_mut(id));
        match is_read.map(|is_read| mem::replace(is_read, true)) {
            None => Err(damaged(format!("page {id} is beyond the end of the file"))),
            Some(true) => Err(damaged(format!("page {id} is used twice"))),
            Some(false) => Ok(()),
        }
    }
}

impl Meta {
    fn read(file: &mut (impl Read + Seek), at: u64, file_bytes: u64) -> io::Result<Self> {
        let mut page = [0; HEADER_BYTES + META_BYTES + 8];
        if at + page.len() as u64 > file_bytes {
            return Err(if at == 0 {
                not_a_snapshot()
            } else {
                truncated()
            });
        }
        file.seek(SeekFrom::Start(at))?;
        file.read_exact(&mut page)?;
        let (mut meta, mut sum) = page[HEADER_BYTES..].split_at(META_BYTES);
        let is_valid = checksum(meta) == sum.get_u64_le();
        let [magic, version, page_bytes, _flags] = [(); 4].map(|()| meta.get_u32_le());
        let [root, _sequence, _free_list, pages, transaction] = [(); 5].map(|()| meta.get_u64_le());
        let page_bytes = u64::from(page_bytes);
        if at == 0 && (magic, version) != (MAGIC, VERSION) {
            return Err(not_a_snapshot());
        }
        if !is_valid || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes) {
            return Err(damaged(format!("the meta page at byte {at} is wrong")));
        }
        Ok(Self {
            page_bytes,
            root,
            pages,
            transaction,
        })
    }
}

/// Parses the elements of a branch or leaf. Returns `None` for another kind of page, or if the
/// elements exceed the page.
fn elements(page: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut header = page.get(KIND_OFFSET..HEADER_BYTES)?;
    let kind = header.get_u16_le();
    let count = usize::from(header.get_u16_le());
    if kind != BRANCH && kind != LEAF {
        return None;
    }
    // Overlapping entries could yield the same bytes thousands of times.
    let mut unused = page.len();
    let element = |index: usize| {
        let from = page.get(HEADER_BYTES + index * ELEMENT_BYTES..)?;
        let mut head = from.get(..ELEMENT_BYTES)?;
        if kind == BRANCH {
            head.advance(8); // the offset and the length of the key
            return Some(Element::Child(head.get_u64_le()));
        }
        let flags = head.get_u32_le();
        let [offset, key_bytes, value_bytes] = [(); 3].map(|()| head.get_u32_le() as usize);
        let (key, after_key) = from.get(offset..)?.split_at_checked(key_bytes)?;
        let value = after_key.get(..value_bytes)?;
        unused = unused.checked_sub(key.len() + value.len())?;
        Some(Element::Entry { flags, key, value })
    };
    (0..count).map(element).collect()
}
