//! The messages between nodes, and their encoding.

pub(crate) mod admin_request;
pub(crate) mod attachment;
pub(crate) mod checksums;
pub(crate) mod description;
pub(crate) mod hello;
pub(crate) mod impairment;
pub(crate) mod peer_message;
pub(crate) mod placement;
pub(crate) mod running_version;
