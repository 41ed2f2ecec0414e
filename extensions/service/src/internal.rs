//! Items that only quorate's own crates use. They may change in any release.

pub use crate::credentials::handshake::throttled;
pub use crate::credentials::reload::rank_passwords;
pub use crate::credentials::tls::ListenerTls;
pub use crate::engine::{EngineParser, describe_engine_flag};
pub use crate::member::exposure::PlannedPort;
pub use crate::member::jobs::{Jobs, ServerPort};
pub use crate::member::peer::unique_peers;
pub use crate::members::Members;
