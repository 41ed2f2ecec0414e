//! The typed cause behind a released error that can carry only a string, converted in both
//! directions.

use consensus_api::{GroupId, StartError};
use replica::internal::StopCause;

use crate::host::group_transport::RegistrationError;
use crate::host::link::GROUPS_MAX;

const HOST_STOPPED: &str = "cannot start, because its host has stopped: ";

impl RegistrationError {
    /// Returns `None` if `error` has another cause.
    pub fn from_start_error(error: &StartError) -> Option<Self> {
        let StartError::Group { problem, .. } = error else {
            return None;
        };
        if let Some(cause) = problem.strip_prefix(HOST_STOPPED) {
            return Some(Self::HostStopped(StopCause::from_text(cause)));
        }
        [Self::TooManyGroups, Self::InUse]
            .into_iter()
            .find(|candidate| candidate.to_text() == *problem)
    }

    pub(crate) fn to_start_error(&self, group: GroupId) -> StartError {
        StartError::Group {
            group,
            problem: self.to_text(),
        }
    }

    /// Returns the rest of a sentence that begins with the group.
    fn to_text(&self) -> String {
        match self {
            Self::HostStopped(cause) => format!("{HOST_STOPPED}{}", cause.as_text()),
            Self::TooManyGroups => format!(
                "would be one more than the {GROUPS_MAX} groups that a host can have; start it on another host"
            ),
            Self::InUse => {
                "is in use on this host; await its `shutdown` first, or choose another number"
                    .to_owned()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_error_round_trips_through_released_error() {
        let too_many = format!(
            "group 7 would be one more than the {GROUPS_MAX} groups that a host can have; start it on another host"
        );
        for (cause, text) in [
            (
                RegistrationError::HostStopped(StopCause::ShutDown),
                "group 7 cannot start, because its host has stopped: it was shut down",
            ),
            (RegistrationError::TooManyGroups, too_many.as_str()),
            (
                RegistrationError::InUse,
                "group 7 is in use on this host; await its `shutdown` first, or choose another number",
            ),
        ] {
            let error = cause.to_start_error(GroupId(7));
            assert_eq!(error.to_string(), text);
            assert_eq!(RegistrationError::from_start_error(&error), Some(cause));
        }
        assert_eq!(
            RegistrationError::from_start_error(&StartError::NoRuntime),
            None
        );
    }
}
