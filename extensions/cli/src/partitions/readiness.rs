//! [`Readiness`]: the check of the partitions in the command `wait`.

use quorate::NodeId;
use quorate::client::ClientCredentials;
use quorate_partitions::{PartitionsAdmin, Report};

use crate::text::printable;

/// Checks whether the partitions have no problems, or can lose a host. The problems of a health
/// check may be some seconds old, so each check asks all hosts.
pub(crate) struct Readiness {
    admin: PartitionsAdmin,
    /// The previous report, whose commit indexes the replicas must have reached.
    earlier: Option<Report>,
}

impl Readiness {
    pub(crate) fn new(cluster: &str, endpoints: &[&str], credentials: &ClientCredentials) -> Self {
        Self {
            admin: PartitionsAdmin::remote(cluster, endpoints.iter().copied(), credentials.clone()),
            earlier: None,
        }
    }

    /// Returns the reason to keep waiting. `host` is the host that is to be stopped.
    pub(crate) async fn obstacle(&mut self, host: Option<NodeId>) -> Option<String> {
        let report = match self.admin.report().await {
            Ok(report) => report,
            Err(error) => {
                return Some(printable(&format!(
                    "the partitions cannot be checked: {error}"
                )));
            }
        };
        let baseline = self.earlier.as_ref().unwrap_or(&report);
        let obstacle = match host {
            Some(host) => report.depending_on(host, baseline).first().map(|group| {
                format!("without host {host}, group {group} would have no majority of voters that have caught up")
            }),
            None => report.problems().first().map(|problem| printable(&problem.cause)).or_else(|| {
                report
                    .lagging(baseline)
                    .first()
                    .map(|group| format!("a voter of group {group} has not caught up"))
            }),
        };
        self.earlier = Some(report);
        obstacle
    }
}
