//! Fixtures for the unit tests of several modules.

use bytes::Bytes;
use quorate_consensus_api::{
    ClusterName, EngineName, Entry, EntryKind, Identity, Incarnation, Index, LogTime, Membership,
    NodeId, ProposalId, StoreId,
};

/// Returns the identity of node 1.
pub(crate) fn identity() -> Identity {
    let cluster = ClusterName::new("x").expect("a valid name");
    let engine = EngineName("x");
    Identity {
        cluster,
        node: NodeId(1),
        engine,
        store: StoreId(1),
        incarnation: Incarnation(1),
    }
}

/// Returns the bytes that `digits` lists in hexadecimal notation, with any whitespace.
pub(crate) fn hex(digits: &str) -> Bytes {
    let digits: String = digits.split_whitespace().collect();
    let starts = (0..digits.len()).step_by(2);
    starts
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).expect("two digits"))
        .collect()
}

pub(crate) fn voters(ids: &[u64]) -> Membership {
    Membership::of_voters(ids.iter().copied().map(NodeId)).expect("distinct voters")
}

/// Returns an entry with a command count of 1 and an arbitrary body.
pub(crate) fn entry(index: u64, body: impl Into<Bytes>) -> Entry {
    let entry = Entry::new(
        EntryKind::Commands,
        1,
        ProposalId::default(),
        LogTime::ZERO,
        body.into(),
    );
    Entry {
        index: Index(index),
        ..entry
    }
}
