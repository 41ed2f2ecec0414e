//! [`Writer`]: makes a bbolt file piece by piece, from its first byte to its last.
//!
//! Each tree grows from its leaves, and a page is written before its parent, so the writer holds one unfinished page of each level. The meta
//! pages come first and name the last page: a first pass, which only counts, finds it.

use std::collections::VecDeque;
use std::mem;

use bytes::{BufMut, Bytes};

use super::{
    BRANCH, ELEMENT_BYTES, FREE_LIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, VERSION, checksum,
};

const PAGE_BYTES: usize = 4096;
/// The empty list of free pages follows the meta pages, and the trees follow it.
const FREE_LIST_PAGE: u64 = 2;
/// bbolt panics when it deletes below a branch with fewer children.
const ELEMENTS_MIN: usize = 2;

/// A name, and keys with their values in the order of the keys.
pub(in crate::snapshot) struct Bucket {
    name: &'static str,
    entries: Box<dyn Iterator<Item = (Bytes, Bytes)> + Send>,
}

impl Bucket {
    pub(in crate::snapshot) fn new(
        name: &'static str,
        entries: impl Iterator<Item = (Bytes, Bytes)> + Send + 'static,
    ) -> Self {
        Self { name, entries: Box::new(entries) }
    }
}

/// Makes a bbolt file piece by piece.
pub(in crate::snapshot) struct Writer {
    /// Those that are not written to their ends.
    buckets: VecDeque<Bucket>,
    /// The tree of the first one.
    tree: Tree,
    /// The tree of all buckets, until it is written.
    directory: Option<Tree>,
    pages: Pages,
    file_bytes: u64,
}

impl Writer {
    /// Goes through the buckets once. `buckets` gives the same each time.
    pub(in crate::snapshot) fn new(buckets: impl Fn() -> Vec<Bucket>) -> Self {
        let mut counting = Self::of(buckets(), None);
        while counting.step() {}
        let pages = counting.pages.next;
        let beginning = beginning(counting.pages.last, pages);
        Self { file_bytes: pages * PAGE_BYTES as u64, ..Self::of(buckets(), Some(beginning)) }
    }

    fn of(mut buckets: Vec<Bucket>, unsent: Option<Vec<u8>>) -> Self {
        buckets.sort_by_key(|bucket| bucket.name);
        Self {
            buckets: buckets.into(),
            tree: Tree::default(),
            directory: Some(Tree { flags: IS_BUCKET, ..Tree::default() }),
            pages: Pages { next: FREE_LIST_PAGE + 1, last: FREE_LIST_PAGE, unsent },
            file_bytes: 0,
        }
    }

    /// The length of the whole file.
    pub(in crate::snapshot) const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// The next pages: so many bytes at least, unless the file ends before.
    pub(in crate::snapshot) fn piece(&mut self, bytes_min: usize) -> Vec<u8> {
        while self.pages.unsent.as_ref().is_some_and(|unsent| unsent.len() < bytes_min) && self.step() {}
        self.pages.unsent.as_mut().map(mem::take).unwrap_or_default()
    }

    /// Takes one entry, or ends one tree. Returns whether there was any.
    fn step(&mut self) -> bool {
        let Some(mut directory) = self.directory.take() else { return false };
        let Some(bucket) = self.buckets.front_mut() else {
            directory.finish(&mut self.pages);
            return true;
        };
        if let Some((key, value)) = bucket.entries.next() {
            self.tree.add(0, Element { key, value, child: 0 }, &mut self.pages);
        } else {
            let root = mem::take(&mut self.tree).finish(&mut self.pages);
            let value = [root.to_le_bytes(), [0; 8]].concat().into();
            directory.add(0, Element { key: bucket.name.into(), value, child: 0 }, &mut self.pages);
            self.buckets.pop_front();
        }
        self.directory = Some(directory);
        true
    }
}

/// Of a leaf, with a value; or of a branch, with a child.
struct Element {
    key: Bytes,
    value: Bytes,
    child: u64,
}

impl Element {
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value.len()
    }
}

#[derive(Default)]
struct Tree {
    /// The elements that are in no page yet: those of a leaf first, then those of each branch above it.
    levels: Vec<Level>,
    /// Of the elements of its leaves.
    flags: u32,
}

#[derive(Default)]
struct Level {
    elements: Vec<Element>,
    bytes: usize,
}

impl Tree {
    /// Adds an element. A full page is written only once there are enough elements for the one behind it.
    fn add(&mut self, height: usize, element: Element, pages: &mut Pages) {
        if height == self.levels.len() {
            self.levels.push(Level::default());
        }
        let level = &mut self.levels[height];
        let is_full = HEADER_BYTES + level.bytes > PAGE_BYTES;
        level.bytes += element.bytes();
        level.elements.push(element);
        if is_full && level.elements.len() >= 2 * ELEMENTS_MIN {
            let rest = level.elements.split_off(level.elements.len() - ELEMENTS_MIN);
            level.bytes = rest.iter().map(Element::bytes).sum();
            let full = mem::replace(&mut level.elements, rest);
            self.write_child(height, &full, pages);
        }
    }

    fn write_child(&mut self, height: usize, elements: &[Element], pages: &mut Pages) {
        let child = pages.write(height, self.flags, elements);
        let key = elements.first().map(|first| first.key.clone()).unwrap_or_default();
        self.add(height + 1, Element { key, value: Bytes::new(), child }, pages);
    }

    /// Writes what is left, and returns the root.
    fn finish(mut self, pages: &mut Pages) -> u64 {
        let mut height = 0;
        while height + 1 < self.levels.len() {
            let rest = mem::take(&mut self.levels[height].elements);
            self.write_child(height, &rest, pages);
            height += 1;
        }
        pages.write(height, self.flags, &self.levels.pop().unwrap_or_default().elements)
    }
}

struct Pages {
    next: u64,
    /// The one that was written last.
    last: u64,
    /// `None` while they are only counted.
    unsent: Option<Vec<u8>>,
}

impl Pages {
    /// Writes a leaf, or a branch so high above the leaves, and returns its id.
    fn write(&mut self, height: usize, flags: u32, elements: &[Element]) -> u64 {
        let count = (HEADER_BYTES + elements.iter().map(Element::bytes).sum::<usize>()).div_ceil(PAGE_BYTES);
        self.last = self.next;
        self.next += count as u64;
        let Some(out) = &mut self.unsent else { return self.last };
        let end = out.len() + count * PAGE_BYTES;
        put_header(out, self.last, if height == 0 { LEAF } else { BRANCH }, elements.len(), count - 1);
        let mut offset = elements.len() * ELEMENT_BYTES;
        for Element { key, value, child } in elements {
            if height == 0 {
                for number in [flags, offset as u32, key.len() as u32, value.len() as u32] {
                    out.put_u32_le(number);
                }
            } else {
                out.put_u32_le(offset as u32);
                out.put_u32_le(key.len() as u32);
                out.put_u64_le(*child);
            }
            offset = offset + key.len() + value.len() - ELEMENT_BYTES;
        }
        for Element { key, value, .. } in elements {
            out.put_slice(key);
            out.put_slice(value);
        }
        out.resize(end, 0);
        self.last
    }
}

fn put_header(out: &mut Vec<u8>, id: u64, kind: u16, elements: usize, further_pages: usize) {
    out.put_u64_le(id);
    out.put_u16_le(kind);
    out.put_u16_le(elements as u16);
    out.put_u32_le(further_pages as u32);
}

/// The meta pages and the list of free pages, of a file with this root and so many pages.
fn beginning(root: u64, pages: u64) -> Vec<u8> {
    let mut out = Vec::new();
    for id in 0..FREE_LIST_PAGE {
        put_header(&mut out, id, META, 0, 0);
        let meta = out.len();
        [MAGIC, VERSION, PAGE_BYTES as u32, 0].into_iter().for_each(|number| out.put_u32_le(number));
        // bbolt expects each transaction in the page of its parity.
        [root, 0, FREE_LIST_PAGE, pages, id].into_iter().for_each(|number| out.put_u64_le(number));
        let sum = checksum(&out[meta..]);
        out.put_u64_le(sum);
        out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
    }
    put_header(&mut out, FREE_LIST_PAGE, FREE_LIST, 0, 0);
    out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
    out
}
