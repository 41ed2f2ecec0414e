//! The value types that all other modules use: IDs, log positions and time.

pub(crate) mod copy_id;
pub(crate) mod display;
pub(crate) mod identity;
pub(crate) mod position;
pub(crate) mod prng;
pub(crate) mod time;
