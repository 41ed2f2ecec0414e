//! Converts between the forms that released versions fix, and the types that the logic uses.

pub(crate) mod texts;
