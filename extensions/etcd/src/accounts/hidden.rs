//! [`Hidden`]: a secret value that is redacted in logs.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A secret value, which `Debug` output redacts.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hidden<T>(pub T);

impl<T> fmt::Debug for Hidden<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hidden")
    }
}
