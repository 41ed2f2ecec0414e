//! [`ReloadFailures`]: reports credentials that cannot be reloaded.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard};

use quorate_consensus_api::health::{Condition, Findings, ProblemKind};
use quorate_lock::lock;

use crate::LogThrottle;

/// Maximum number of different reload errors that are logged in an hour.
const LOGGED_ERRORS_MAX: usize = 16;

/// The credentials whose last reload has failed. They are a health problem, because the previous
/// credentials stay in use, and may admit a client that the files exclude.
#[derive(Debug)]
pub struct ReloadFailures(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The message of the last failed reload, by the name of the credentials.
    causes: BTreeMap<&'static str, String>,
    throttle: LogThrottle<String>,
}

impl Default for ReloadFailures {
    fn default() -> Self {
        Self(Mutex::new(State {
            causes: BTreeMap::new(),
            throttle: LogThrottle::new(LOGGED_ERRORS_MAX),
        }))
    }
}

impl ReloadFailures {
    /// Records and logs the result of reloading `subject`, such as `the certificates for clients`.
    pub fn record(&self, subject: &'static str, result: Result<(), impl Display>) {
        let mut state = self.state();
        let Err(error) = result else {
            state.causes.remove(subject);
            return;
        };
        let cause = format!("{subject} were not reloaded, so the previous ones are used: {error}");
        if state.throttle.may_log(cause.clone()).is_some() {
            tracing::warn!("{cause}");
        }
        state.causes.insert(subject, cause);
    }

    /// Adds the failures to a health check.
    pub fn check_health(&self, findings: &mut Findings) {
        let remedy = "correct the files before the member restarts";
        for (subject, cause) in &self.state().causes {
            findings
                .conditions
                .push(Condition::warning(ProblemKind::Other, cause, remedy).subject(*subject));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}
