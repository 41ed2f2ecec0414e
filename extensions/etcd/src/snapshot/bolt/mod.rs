//! The file format of bbolt, etcd's database: named buckets, each a B+ tree of pages.
//!
//! ```text
//! page:    id u64  kind u16  elements u16  overflow pages u32  content
//! meta:    magic  version  page size  flags: u32   root  sequence  free list  pages  transaction  FNV-1a of the preceding: u64
//! branch:  ( offset  key length: u32  child u64 )*                keys
//! leaf:    ( flags  offset  key length  value length: u32 )*      keys, each followed by its value
//! bucket:  root u64  sequence u64  an inline leaf, if the root is 0
//! ```
//! Integers are little-endian, and an offset is relative to its element. Pages 0 and 1 are meta
//! pages, and the page with the later transaction is current. Its root is a tree whose values are
//! buckets.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(super) use reader::Reader;
pub(super) use writer::{Bucket, Writer};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
/// Size of a page's header.
const HEADER_BYTES: usize = 16;
/// Size of an element of a branch or leaf, without its key and value.
const ELEMENT_BYTES: usize = 16;
/// Size of a bucket's root and sequence.
const BUCKET_BYTES: usize = 16;
/// Length of the part of a meta page that the checksum covers.
const META_BYTES: usize = 56;

/// Page kinds.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;

/// The flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 0x01;

/// Returns the FNV-1a hash of `meta`.
fn checksum(meta: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    meta.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
