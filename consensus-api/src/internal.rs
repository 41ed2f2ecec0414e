//! Items that only quorate's own crates use. They may change in any release.

pub use crate::engine::field_encoding::{
    Encoding, Flag, List, Map, Optional, Padded, Plain, Rest, Text, Unused, WithLength, ZeroIsNone, Zeros,
};
pub use crate::engine::wire::Variants;
