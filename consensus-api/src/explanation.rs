//! [`Explanation`]: the message of an error, divided into its cause, its outcome and its remedy.

use std::fmt;

use crate::{Error, StartError, StorageError};

/// The message of an error, divided into its parts.
///
/// `Display` joins the parts into one line, for logs, JSON and the wire. A program that talks to a
/// person prints the remedy on a line of its own.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    /// What went wrong.
    pub cause: String,
    /// What became of the request, such as `it did not happen`.
    pub outcome: Option<&'static str>,
    /// What the reader should do. `None` if the error has no remedy, or if it holds cause and
    /// remedy in a single string, which is then the `cause`.
    pub remedy: Option<String>,
}

/// An error that knows the parts of its message.
pub trait Explain {
    /// Returns the parts that the error's `Display` joins.
    fn explain(&self) -> Explanation;
}

impl Explanation {
    /// Creates an explanation with neither outcome nor remedy.
    pub fn new(cause: impl fmt::Display) -> Self {
        Self {
            cause: cause.to_string(),
            outcome: None,
            remedy: None,
        }
    }

    /// Explains an error whose type is erased. Only the errors of nodes and storages, and an
    /// `Explanation` itself, keep their parts. The message of any other error becomes the cause.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        if let Some(explanation) = error.downcast_ref::<Self>() {
            explanation.clone()
        } else if let Some(error) = error.downcast_ref::<Error>() {
            error.explain()
        } else if let Some(error) = error.downcast_ref::<StartError>() {
            error.explain()
        } else if let Some(error) = error.downcast_ref::<StorageError>() {
            error.explain()
        } else {
            Self::new(error)
        }
    }

    /// Sets what became of the request.
    #[must_use]
    pub fn with_outcome(self, outcome: &'static str) -> Self {
        Self {
            outcome: Some(outcome),
            ..self
        }
    }

    /// Sets the outcome of a request that had no effect.
    #[must_use]
    pub fn with_no_effect(self) -> Self {
        self.with_outcome("it did not happen")
    }

    /// Removes the outcome, which says nothing about a request that changes nothing, and misleads
    /// if the request was one step of a larger change.
    #[must_use]
    pub fn without_outcome(self) -> Self {
        Self {
            outcome: None,
            ..self
        }
    }

    /// Sets what the reader should do.
    #[must_use]
    pub fn with_remedy(self, remedy: impl fmt::Display) -> Self {
        Self {
            remedy: Some(remedy.to_string()),
            ..self
        }
    }

    /// Appends the sentence `advice` to the remedy, or makes it the remedy if there is none.
    #[must_use]
    pub fn with_further_remedy(self, advice: impl fmt::Display) -> Self {
        let remedy = match &self.remedy {
            Some(remedy) => format!("{remedy}. {advice}"),
            None => advice.to_string(),
        };
        self.with_remedy(remedy)
    }

    /// Puts `context`, such as the name of a file or a node, in front of the cause.
    #[must_use]
    pub fn with_context(self, context: impl fmt::Display) -> Self {
        Self {
            cause: format!("{context}: {}", self.cause),
            ..self
        }
    }
}

impl<E: Explain> From<E> for Explanation {
    fn from(error: E) -> Self {
        error.explain()
    }
}

impl From<String> for Explanation {
    fn from(cause: String) -> Self {
        Self {
            cause,
            outcome: None,
            remedy: None,
        }
    }
}

/// Joins the parts, for a caller whose errors are strings.
impl From<Explanation> for String {
    fn from(explanation: Explanation) -> Self {
        explanation.to_string()
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cause,
            outcome,
            remedy,
        } = self;
        match (outcome, remedy) {
            (None, None) => f.write_str(cause),
            (Some(outcome), None) => write!(f, "{cause}; {outcome}"),
            (None, Some(remedy)) => write!(f, "{cause}; {remedy}"),
            (Some(outcome), Some(remedy)) => write!(f, "{cause}; {outcome}, {remedy}"),
        }
    }
}

/// Same as `Display`, because a `main` that returns an error prints it with `Debug`.
impl fmt::Debug for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Explanation {}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn error_without_outcome_keeps_cause_and_remedy() {
        let error = Error::NoLeader {
            waited: Duration::from_millis(5),
            removed: None,
        };
        let shown = error.explain().without_outcome().to_string();
        assert_eq!(shown, "no leader could be reached within 5 ms; try again");
    }

    #[test]
    fn boxed_error_keeps_its_remedy() {
        let locked = StorageError::Locked {
            path: "data".into(),
        };
        let errors: [Box<dyn std::error::Error>; 4] = [
            Box::new(locked.explain()),
            Box::new(StartError::from(locked.clone())),
            Box::new(locked),
            Box::new(Error::StorageFull),
        ];
        for error in errors {
            let explanation = Explanation::of(&*error);
            assert!(explanation.remedy.is_some(), "{error}");
            assert_eq!(explanation.to_string(), error.to_string());
        }
    }

    #[test]
    fn text_of_unknown_error_is_not_split() {
        let explanation = Explanation::of(&std::io::Error::other("a; b"));
        assert_eq!(explanation, Explanation::new("a; b"));
    }

    #[test]
    fn context_and_further_remedy_extend_their_parts() {
        let explanation = Explanation::new("cause")
            .with_further_remedy("first")
            .with_further_remedy("Second");
        assert_eq!(
            explanation.with_context("node 1").to_string(),
            "node 1: cause; first. Second"
        );
    }
}
