//! What a [`StateMachine`](crate::StateMachine) uses: encodings of commands, snapshots, and
//! positions in the log.

#[cfg(feature = "json")]
#[doc(inline)]
pub use consensus_api::Json;
#[cfg(feature = "protobuf")]
#[doc(inline)]
pub use consensus_api::Protobuf;
#[doc(inline)]
pub use consensus_api::{
    Failure, Index, LogTime, Member, Payload, PayloadError, Raw, SerdeForm, SerdePayload,
    SerdeSnapshot, SessionId, Snapshot,
};
