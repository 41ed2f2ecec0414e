//! The volatile deduplication of requests that arrive from other nodes. *Patterns of Distributed
//! Systems*, "Idempotent Receiver".
//!
//! A frame may be duplicated, delayed or resent, so each incarnation (process run) of a sender
//! numbers its requests. The receiver's `DedupTable` has a record for each incarnation. If a
//! duplicate needs no response and a late request may be dropped, the record is the highest number
//! so far. Otherwise the record is a `RecentRequests`, which also caches the responses.
//!
//! The tables of client sessions are separate, because they are part of the replicated state.

pub(crate) mod recent_requests;
pub(crate) mod table;
#[cfg(test)]
mod tests;
