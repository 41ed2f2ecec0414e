//! [`OptionError`]: the error for an invalid configuration.

use thiserror::Error;

use crate::{Error, StartError, TransportError};

/// The error for an option that is out of range or conflicts with another option. Nothing was
/// started.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the option {option} {problem}")]
#[non_exhaustive]
pub struct OptionError {
    /// The option's name.
    pub option: &'static str,
    /// The option's value, and the values allowed.
    pub problem: String,
}

impl OptionError {
    /// Creates an error. `problem` continues the sentence "the option `option` ..." with the actual
    /// value and the allowed values.
    pub fn new(option: &'static str, problem: impl Into<String>) -> Self {
        Self {
            option,
            problem: problem.into(),
        }
    }
}

impl From<OptionError> for StartError {
    fn from(OptionError { option, problem }: OptionError) -> Self {
        Self::Options {
            field: option,
            problem: problem.into(),
        }
    }
}

impl From<OptionError> for TransportError {
    fn from(OptionError { option, problem }: OptionError) -> Self {
        Self(format!("the transport's option {option} {problem}"))
    }
}

impl From<OptionError> for Error {
    fn from(error: OptionError) -> Self {
        Self::Refused {
            reason: error.to_string(),
        }
    }
}
