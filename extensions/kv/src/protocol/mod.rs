//! The Redis protocol: parses commands, translates them to commands of the store, and encodes
//! replies.

pub(crate) mod admin;
pub(crate) mod admin_request;
mod decimal;
mod grammar;
pub(crate) mod help;
pub(crate) mod inline;
pub(crate) mod limits;
pub(crate) mod parser;
pub(crate) mod read_level;
pub(crate) mod read_modify_write;
pub(crate) mod reply;
pub(crate) mod reply_format;
pub(crate) mod request;
pub(crate) mod table;
pub(crate) mod transaction;
mod ttl;
mod unsupported;
