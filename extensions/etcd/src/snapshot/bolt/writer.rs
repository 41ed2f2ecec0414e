//! [`Writer`]: produces a bbolt file sequentially, in chunks.
//!
//! Each tree is built bottom-up, and a page is written before its parent, so the writer holds only
//! a single unfinished page per level. The meta pages come first but refer to the last page. A
//! first pass, which only counts pages, determines its ID.

use std::collections::VecDeque;
use std::mem;

use bytes::{BufMut, Bytes};

use super::{
    BRANCH, ELEMENT_BYTES, FREE_LIST, HEADER_BYTES, IS_BUCKET, LEAF, MAGIC, META, VERSION, checksum,
};

const PAGE_BYTES: usize = 4096;
/// ID of the empty free list, which follows the meta pages and precedes the trees.
const FREE_LIST_PAGE: u64 = 2;
/// Minimum number of children of a branch. bbolt panics when it deletes below a branch with fewer.
const ELEMENTS_MIN: usize = 2;

/// A bucket to write: its name, and its entries in key order.
pub(in crate::snapshot) struct Bucket {
    name: &'static str,
    entries: Box<dyn Iterator<Item = (Bytes, Bytes)> + Send>,
}

impl Bucket {
    pub(in crate::snapshot) fn new(
        name: &'static str,
        entries: impl Iterator<Item = (Bytes, Bytes)> + Send + 'static,
    ) -> Self {
        Self {
            name,
            entries: Box::new(entries),
        }
    }
}

/// Produces a bbolt file in chunks.
pub(in crate::snapshot) struct Writer {
    /// The buckets that are not completely written.
    buckets: VecDeque<Bucket>,
    /// The tree of the first bucket in `buckets`.
    tree: Tree,
    /// The root tree, which lists all buckets. `None` once it is written.
    root_tree: Option<Tree>,
    pages: Pages,
    file_bytes: u64,
}

impl Writer {
    /// Creates a writer, after a first pass that counts the pages. `buckets` is called twice and
    /// must return the same entries.
    pub(in crate::snapshot) fn new(buckets: impl Fn() -> Vec<Bucket>) -> Self {
        let mut counting = Self::with_output(buckets(), None);
        while counting.step() {}
        let pages = counting.pages.next;
        let header = encode_header_pages(counting.pages.last, pages);
        Self {
            file_bytes: pages * PAGE_BYTES as u64,
            ..Self::with_output(buckets(), Some(header))
        }
    }

    fn with_output(mut buckets: Vec<Bucket>, unsent: Option<Vec<u8>>) -> Self {
        buckets.sort_by_key(|bucket| bucket.name);
        Self {
            buckets: buckets.into(),
            tree: Tree::default(),
            root_tree: Some(Tree {
                flags: IS_BUCKET,
                ..Tree::default()
            }),
            pages: Pages {
                next: FREE_LIST_PAGE + 1,
                last: FREE_LIST_PAGE,
                unsent,
            },
            file_bytes: 0,
        }
    }

    /// Returns the length of the whole file.
    pub(in crate::snapshot) const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns the next pages: at least `bytes_min` bytes, unless the file ends first.
    pub(in crate::snapshot) fn chunk(&mut self, bytes_min: usize) -> Vec<u8> {
        while self
            .pages
            .unsent
            .as_ref()
            .is_some_and(|unsent| unsent.len() < bytes_min)
            && self.step()
        {}
        self.pages.unsent.as_mut().map_or_default(mem::take)
    }

    /// Adds an entry or finishes a tree. Returns false if nothing was left to do.
    fn step(&mut self) -> bool {
        let Some(mut root_tree) = self.root_tree.take() else {
            return false;
        };
        let Some(bucket) = self.buckets.front_mut() else {
            root_tree.finish(&mut self.pages);
            return true;
        };
        if let Some((key, value)) = bucket.entries.next() {
            self.tree.add(
                0,
                Element {
                    key,
                    value,
                    child: 0,
                },
                &mut self.pages,
            );
        } else {
            let root = mem::take(&mut self.tree).finish(&mut self.pages);
            // A bucket's value is its root page and a sequence of 0.
            let value = [root.to_le_bytes(), [0; 8]].concat().into();
            root_tree.add(
                0,
                Element {
                    key: bucket.name.into(),
                    value,
                    child: 0,
                },
                &mut self.pages,
            );
            self.buckets.pop_front();
        }
        self.root_tree = Some(root_tree);
        true
    }
}

/// An element of a leaf, which uses `value`, or of a branch, which uses `child`.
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

/// A B+ tree under construction.
#[derive(Default)]
struct Tree {
    /// The elements that are not yet in a page, by height. Index 0 is the leaf level.
    levels: Vec<Level>,
    /// The flags of all leaf elements.
    flags: u32,
}

/// The elements of a tree at one height that are not yet in a page.
#[derive(Default)]
struct Level {
    elements: Vec<Element>,
    bytes: usize,
}

impl Tree {
    /// Adds an element at `height`. A full page is written only once there are enough elements for
    /// the next page.
    fn add(&mut self, height: usize, element: Element, pages: &mut Pages) {
        if height == self.levels.len() {
            self.levels.push(Level::default());
        }
        let level = &mut self.levels[height];
        let is_full = HEADER_BYTES + level.bytes > PAGE_BYTES;
        level.bytes += element.bytes();
        level.elements.push(element);
        if is_full && level.elements.len() >= 2 * ELEMENTS_MIN {
            let rest = level
                .elements
                .split_off(level.elements.len() - ELEMENTS_MIN);
            level.bytes = rest.iter().map(Element::bytes).sum();
            let full = mem::replace(&mut level.elements, rest);
            self.write_child(height, &full, pages);
        }
    }

    /// Writes `elements` as a page at `height`, and adds that page to its parent.
    fn write_child(&mut self, height: usize, elements: &[Element], pages: &mut Pages) {
        let child = pages.write(height, self.flags, elements);
        let key = elements.first().map_or_default(|first| first.key.clone());
        self.add(
            height + 1,
            Element {
                key,
                value: Bytes::new(),
                child,
            },
            pages,
        );
    }

    /// Writes the remaining elements, and returns the ID of the root page.
    fn finish(mut self, pages: &mut Pages) -> u64 {
        let mut height = 0;
        while height + 1 < self.levels.len() {
            let rest = mem::take(&mut self.levels[height].elements);
            self.write_child(height, &rest, pages);
            height += 1;
        }
        pages.write(
            height,
            self.flags,
            &self.levels.pop().unwrap_or_default().elements,
        )
    }
}

/// Allocates page IDs, and encodes pages into a buffer.
struct Pages {
    /// ID of the next page.
    next: u64,
    /// ID of the page that was written last.
    last: u64,
    /// Encoded pages that the caller has not taken yet. `None` during the counting pass.
    unsent: Option<Vec<u8>>,
}

impl Pages {
    /// Writes a leaf (`height` 0) or a branch, and returns its page ID.
    fn write(&mut self, height: usize, flags: u32, elements: &[Element]) -> u64 {
        let count = (HEADER_BYTES + elements.iter().map(Element::bytes).sum::<usize>())
            .div_ceil(PAGE_BYTES);
        self.last = self.next;
        self.next += count as u64;
        let Some(out) = &mut self.unsent else {
            return self.last;
        };
        let end = out.len() + count * PAGE_BYTES;
        put_header(
            out,
            self.last,
            if height == 0 { LEAF } else { BRANCH },
            elements.len(),
            count - 1,
        );
        // The distance from the current element to its key, which follows all elements.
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

fn put_header(out: &mut Vec<u8>, id: u64, kind: u16, elements: usize, overflow_pages: usize) {
    out.put_u64_le(id);
    out.put_u16_le(kind);
    out.put_u16_le(elements as u16);
    out.put_u32_le(overflow_pages as u32);
}

/// Encodes the meta pages and the free list of a file with `pages` pages and the root page `root`.
fn encode_header_pages(root: u64, pages: u64) -> Vec<u8> {
    let mut out = Vec::new();
    for id in 0..FREE_LIST_PAGE {
        put_header(&mut out, id, META, 0, 0);
        let meta = out.len();
        for number in [MAGIC, VERSION, PAGE_BYTES as u32, 0] {
            out.put_u32_le(number);
        }
        // bbolt expects transaction N in meta page N % 2.
        for number in [root, 0, FREE_LIST_PAGE, pages, id] {
            out.put_u64_le(number);
        }
        let sum = checksum(&out[meta..]);
        out.put_u64_le(sum);
        out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
    }
    put_header(&mut out, FREE_LIST_PAGE, FREE_LIST, 0, 0);
    out.resize(out.len().next_multiple_of(PAGE_BYTES), 0);
    out
}
