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
//!
//! Only one timer command is in flight at a time, and after an outage all overdue timers are due at
//! once. So handle everything that is due, up to a limit that keeps the command short. A command
//! that exceeds `command_bytes_max` or cannot be encoded blocks all later timers. A timer that
//! fires with the same time and the same command for 1 min is the problem `timer_loop`, so let each
//! step of a long backlog change either of them. During a rolling upgrade, a timer waits until
//! every node knows its command.
//!
//! # Members
//!
//! A member has up to 16 labels, with 1 KiB of keys and values in total. The node records them
//! after it starts, so a new member is first listed without labels. A client's command may be
//! applied before the first command of `members_changed`.
//!
//! # Depth and decoded size
//!
//! A node checks each command and query while it decodes the value. A value may have 256 levels,
//! which may take 1 MiB of stack. Each struct, tuple, enum, collection and `Some` is a level.
//!
//! The decoded size may be 64 MiB, or 8 times the encoded size if that is more. It is the `size_of`
//! of all elements of collections and of all boxed values. The contents of strings and of `Bytes`
//! do not count. A growing collection can briefly take twice its size, so leave each node room for
//! twice the limit. All queries that wait on a node share 64 MiB, and a further query above 1 KiB
//! gets `Busy`.
//!
//! Some decoders hide their types, and the node then assumes a size. In protobuf, a nested message
//! or a packed list counts 128 bytes, a string 32 bytes, and a number nothing. In JSON, an object
//! within a type with `tag`, `untagged` or `flatten` counts 256 bytes more than its contents. If
//! such elements of your type are much larger, lower `command_bytes_max`.
//!
//! The limits also apply to a value that a transaction writes. They do not apply to the entries
//! that are already in a log, to timers, or to snapshots. If you decode `Raw` bytes yourself, or
//! implement `Payload`, apply them with `DecodeBudget` and `Payload::decode_limited`.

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
