//! The typed cause behind a released error that can carry only a string, converted in both
//! directions.

/// The refusal of a request by the partitions. The `reason` of an
/// [`Error::Refused`](crate::Error::Refused) carries it, together with its outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RouteRefusal<'a> {
    /// The reason that the partitions have given.
    pub(crate) reason: &'a str,
}

impl<'a> RouteRefusal<'a> {
    /// The suffix that marks a reason as a refusal by the partitions.
    const OUTCOME: &'static str = "; it did not happen";

    /// Returns `None` for a refusal by the table itself.
    pub(crate) fn from_text(text: &'a str) -> Option<Self> {
        Some(Self {
            reason: text.strip_suffix(Self::OUTCOME)?,
        })
    }

    pub(crate) fn to_text(self) -> String {
        format!("{}{}", self.reason, Self::OUTCOME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_refusal_round_trips_through_released_text() {
        let refusal = RouteRefusal {
            reason: "the key is too long",
        };
        let text = "the key is too long; it did not happen";
        assert_eq!(refusal.to_text(), text);
        assert_eq!(RouteRefusal::from_text(text), Some(refusal));
        assert_eq!(
            RouteRefusal::from_text("the table is not empty; load into an empty table"),
            None
        );
    }
}
