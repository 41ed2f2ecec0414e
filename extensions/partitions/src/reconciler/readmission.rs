//! The report of lost logs, for example from a host that has started on an empty disk.
//!
//! A group refuses a member whose log differs from the recorded log. The member's host reports the
//! refusal, and the group's leader then removes the member and adds it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use quorate_consensus_api::{GroupId, NodeId};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::map_group::MAP_GROUP;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::timer::sleep;

/// Maximum number of groups in a report.
const GROUPS_MAX: usize = 1024;

/// The report that `groups` refuse the replicas of `host`.
#[derive(Serialize, Deserialize)]
pub(crate) struct LostLogs {
    host: NodeId,
    groups: Vec<GroupId>,
}

impl Procedure for LostLogs {
    const ID: u16 = 1;
    type Output = ();

    #[expect(
        clippy::unused_async_trait_impl,
        reason = "it reads like the other implementations"
    )]
    async fn serve(self, router: &Router) -> Result<(), Error> {
        let context = &*router.context;
        if context.latest.get().has_host(self.host) {
            context.report_lost_logs(
                self.host,
                self.groups
                    .into_iter()
                    .filter(|group| context.leads(*group)),
            );
        }
        Ok(())
    }
}

/// Reports the refused replicas of this host to the other hosts of their groups, at an interval.
pub(crate) async fn report_lost_logs(router: Arc<Router>) {
    let context = &*router.context;
    loop {
        sleep(&*context.clock, context.config.probe_timeout).await;
        let map = context.latest.get();
        let mut reports = BTreeMap::<NodeId, Vec<GroupId>>::new();
        let is_refused = |group| {
            context.leader_of(group).is_none() && context.presence(group).lacks_log.is_some()
        };
        let local = map.groups().filter(|(group, placement)| {
            *group == MAP_GROUP || placement.has_replica_on(context.id)
        });
        for (group, placement) in local
            .filter(|(group, _)| is_refused(*group))
            .take(GROUPS_MAX)
        {
            for host in placement.replicas().filter(|host| *host != context.id) {
                reports.entry(host).or_default().push(group);
            }
        }
        let deadline = context.after(context.config.probe_timeout);
        // The next round repeats a report that is lost.
        join_all(reports.into_iter().map(|(to, groups)| {
            router.call(
                to,
                LostLogs {
                    host: context.id,
                    groups,
                },
                deadline,
            )
        }))
        .await;
    }
}
