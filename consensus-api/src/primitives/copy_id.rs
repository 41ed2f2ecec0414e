//! [`CopyId`]: the ID by which an operator confirms one copy of a data directory.

use std::fmt;
use std::str::FromStr;

/// The ID of one copy of a data directory, as [`StorageError::Moved`](crate::StorageError::Moved)
/// names it. Any other copy has another ID, even at the same path. Its text has 8 hexadecimal
/// digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct CopyId(pub u32);

impl fmt::Display for CopyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl FromStr for CopyId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let is_valid = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = u32::from_str_radix(text, 16).ok().filter(|_| is_valid);
        id.map(Self).ok_or(
            "write the ID of the copy, which has 8 hexadecimal digits; a start without this option prints it",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_printed_form_is_parsed() {
        assert_eq!(CopyId(0xab).to_string().parse(), Ok(CopyId(0xab)));
        for text in ["", "1", "true", "+00000ab", "0000000ab"] {
            assert!(text.parse::<CopyId>().is_err(), "{text}");
        }
    }
}
