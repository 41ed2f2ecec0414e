//! What a [`StateMachine`](crate::StateMachine) uses: encodings of commands, snapshots, and
//! positions in the log.
//!
//! # Serde attributes
//!
//! The node checks each command, response, query and answer when it encodes the value. A value that
//! would not arrive as it was sent is refused, with an error that names the type, the attribute and
//! the remedy. `Node::propose` returns its response without encoding it.
//!
//! | attribute or type | postcard | JSON |
//! |---|---|---|
//! | `rename`, `alias`, `default`, `other`, `transparent`; symmetric `with`, `from` and `into` | works | works |
//! | `skip` on a field | the field is not sent, and arrives as its default | works if the field has its default value |
//! | `skip_serializing_if` | refused when a field is omitted | works with a matching `default` |
//! | `skip_serializing` or `skip_deserializing` on a field | refused | works if the field has its default value |
//! | `skip` or `skip_deserializing` on a variant | that variant and all later variants are refused | that variant is refused |
//! | `flatten`, `tag`, `content`, `serde_json::Value` | refused | works |
//! | `untagged` | refused | works, unless the value decodes as an earlier variant |
//! | NaN, infinity, `Some(None)`, `Some(())`, structs as map keys, more than 127 levels | works | refused |
//!
//! The postcard check compares the names and types that `Serialize` writes with those that
//! `Deserialize` reads. It misses two cases, which the conformance suite of `quorate-testkit`
//! finds:
//!
//! * a custom conversion that changes a value but keeps its type
//! * a tuple struct or variant with `skip_serializing` on one field, and `skip_deserializing` on
//!   another field of the same type
//!
//! # Checks of snapshots
//!
//! A serde state has the same restrictions as a command. The node compacts its log only behind a
//! snapshot that has passed these checks:
//!
//! | snapshot | while it is written | by `StateMachine::proofread` |
//! |---|---|---|
//! | `snapshot_with_serde!`, or `SerdeSnapshot` | checked like a postcard command | restored |
//! | `snapshot_with_serde!(json)` | checked for names, types and JSON's limits | restored |
//! | `snapshot_with_serde!(protobuf)` | decoded | restored |
//! | hand-written | not checked | read by your implementation |
//!
//! `proofread` runs for every snapshot of up to 8 MiB, and for a sample of the larger snapshots.
//!
//! Names and types cannot prove that every serde state decodes. This applies to JSON with
//! `untagged`, `tag`, `flatten` or omitted fields, and to some hand-written `Deserialize`
//! implementations. The node decodes and compares such a state at any size. As with protobuf, it
//! then holds the encoded bytes in memory, and the decoded state replaces the snapshot's clone.
//! With persistent collections, the decoded state is a second copy. A snapshot that is being
//! written, and a clone that a reader holds, also keep an old state in memory.
//!
//! An existing cluster can change the format of its state at a version, as in
//! `snapshot_with_serde!(0 => Self, 1 => Json<Self>)`.
//!
//! # Timers
//!
//! The leader proposes the command of a timer once log time has reached the timer. With a
//! leaderless engine the first voter proposes it, and each further voter waits
//! `election_timeout_min` longer. The command is applied once, even if several nodes propose it.

#[cfg(feature = "json")]
#[doc(inline)]
pub use quorate_consensus_api::Json;
#[cfg(feature = "protobuf")]
#[doc(inline)]
pub use quorate_consensus_api::Protobuf;
#[doc(inline)]
pub use quorate_consensus_api::{
    DecodeBudget, DecodeLimit, Failure, Index, LogTime, Member, Payload, PayloadError, Raw,
    SerdeForm, SerdePayload, SerdeSnapshot, SessionId, Snapshot, TypeSchema,
};
