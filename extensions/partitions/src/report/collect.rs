//! Collects a [`Report`] from all hosts concurrently. It needs no leader, neither of the map nor of
//! a partition.
//!
//! A host describes its replicas in pages of limited size.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use quorate_consensus_api::NodeId;

use crate::error::Error;
use crate::map::Map;
use crate::map_group::MAP_GROUP;
use crate::report::assemble::{Responses, assemble};
use crate::report::sample::{Page, Sample};
use crate::report::{HostState, Report};
use crate::router::Router;

/// Timeout of a page, in multiples of `probe_timeout`.
const PAGE_TIMEOUTS: u32 = 4;
/// Maximum number of replicas that a host may describe. A host runs at most the partitions, and as
/// many new groups of splits.
const REPLICAS_MAX: usize = 2 * Map::PARTITIONS_MAX;

/// Returns a report, and the map that it describes. Measuring a size may take a snapshot, so
/// `with_sizes` can omit the sizes.
pub(crate) async fn collect(
    router: &Router,
    with_sizes: bool,
) -> Result<(Arc<Map>, Report), Error> {
    let context = &*router.context;
    let hosts: Vec<NodeId> = context
        .known_map(context.after(context.config.request_deadline))
        .await?
        .hosts()
        .collect();
    let responses = join_all(
        hosts
            .iter()
            .map(|host| sample_host(router, *host, with_sizes)),
    )
    .await;
    let responses: Responses = hosts.into_iter().zip(responses).collect::<BTreeMap<_, _>>();
    // The map is read last, so that a slow host does not make it stale.
    let map = context.latest.get();
    let mut report = assemble(context.id, &map, &responses);
    let members = context.map_replica().status().membership;
    let mut zones = context.statistics.zones();
    for host in &mut report.hosts {
        if host.address.is_empty() {
            members
                .address(host.id)
                .unwrap_or_default()
                .clone_into(&mut host.address);
        }
        if host.state != HostState::Up {
            host.zone = zones.get(&host.id).cloned();
        }
    }
    zones.retain(|host, _| *host == context.id);
    zones.extend(
        report
            .hosts
            .iter()
            .filter_map(|host| Some((host.id, host.zone.clone()?))),
    );
    Ok((map, report))
}

/// Returns all pages of a host as one page, or the state of a host that does not send them.
async fn sample_host(router: &Router, host: NodeId, with_sizes: bool) -> Result<Page, HostState> {
    let context = &*router.context;
    // A probe uses the control lane, so an overloaded host responds too.
    context
        .presence_at(host, MAP_GROUP)
        .await
        .ok_or(HostState::Unreachable)?;
    let request_page = async |first| {
        let deadline = context.after(context.config.probe_timeout * PAGE_TIMEOUTS);
        let sample = Sample { first, with_sizes };
        let response = router.call(host, sample, deadline).await;
        let (mut page, impediments) = response.map_err(|_| HostState::NoStatistics)?;
        for (replica, own) in page.replicas.iter_mut().zip(impediments) {
            replica.impediments = own;
        }
        if page
            .next
            .is_some_and(|next| next <= first || page.replicas.is_empty())
        {
            return Err(HostState::NoStatistics);
        }
        Ok(page)
    };
    let mut all = request_page(MAP_GROUP).await?;
    while let Some(first) = all.next {
        if all.replicas.len() > REPLICAS_MAX {
            return Err(HostState::NoStatistics);
        }
        let page = request_page(first).await?;
        all.replicas.extend(page.replicas);
        all.next = page.next;
    }
    Ok(all)
}
