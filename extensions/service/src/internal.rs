//! Items that only quorate's own crates use. They may change in any release.

pub use crate::credentials::handshake::throttled;
pub use crate::credentials::reload::rank_passwords;
pub use crate::credentials::tls::ListenerTls;
pub use crate::engine::EngineParser;
pub use crate::member::peer::unique_peers;
