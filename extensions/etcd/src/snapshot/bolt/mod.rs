//! The files of bbolt, etcd's database: named buckets, each a B+ tree of pages.
//!
//! ```text
//! page:    id u64  kind u16  elements u16  further pages that belong to it u32  content
//! meta:    magic  version  page size  flags: u32   root  sequence  free list  pages  transaction  FNV-1a of all that: u64
//! branch:  ( offset  key length: u32  child u64 )*                keys
//! leaf:    ( flags  offset  key length  value length: u32 )*      keys, each with its value behind it
//! bucket:  root u64  sequence u64  and its only leaf, if the root is 0
//! ```
//! Integers are little-endian, and an offset counts from its element. Pages 0 and 1 are meta pages; the one of the later transaction counts.
//! Its root is a tree whose values are buckets.

mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub(super) use reader::Reader;
pub(super) use writer::{Bucket, Writer};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;
/// What the checksum of a meta page covers.
const META_BYTES: usize = 56;

/// The kinds of pages.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREE_LIST: u16 = 0x10;

/// The flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 0x01;

/// FNV-1a.
fn checksum(meta: &[u8]) -> u64 {
    let mix = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    meta.iter().fold(0xcbf2_9ce4_8422_2325, mix)
}
