//! [`Following`]: updates the member list of a client that was created with
//! [`Client::connect`](crate::Client::connect).

use std::sync::Arc;

use quorate_consensus_api::GroupId;
use quorate_net::Dialer;

use crate::client::credentials::ClientCredentials;
use crate::client::endpoint::Endpoint;
use crate::client::members::{MemberEndpoint, MemberKey, Members};
use crate::client::remote::Remote;
use crate::client::tracker::{Tracker, View};

/// The source of the member list of a client that follows the members.
pub(super) struct Following {
    pub(super) tracker: Tracker,
    /// The view from which the list was made.
    applied: Option<Arc<View>>,
}

impl Following {
    /// Creates the source for a client of `group`.
    pub(super) fn new(
        cluster: &str,
        group: GroupId,
        addresses: Vec<String>,
        credentials: ClientCredentials,
    ) -> Self {
        // Only this handshake allows an empty name, and its members know the status call.
        let credentials = credentials.for_admin();
        let remote = |address| {
            Remote::with_credentials(cluster, address, credentials.clone()).in_group(group)
        };
        let given: Vec<Remote> = addresses.into_iter().map(remote).collect();
        Self {
            tracker: Tracker::new(&given),
            applied: None,
        }
    }

    /// Sets `members` to the reached voters, or to the given addresses if no voter is reached. A
    /// learner may be far behind.
    pub(super) fn update(&mut self, members: &Members) {
        self.tracker.start();
        let view = self.tracker.view();
        if self
            .applied
            .as_ref()
            .is_some_and(|applied| Arc::ptr_eq(applied, &view))
        {
            return;
        }
        let entry = |key, remote: &Arc<Remote>| (key, remote.clone() as Arc<dyn Endpoint>);
        let membership = view.membership.as_ref();
        let mut list: Vec<MemberEndpoint> = view
            .reached
            .iter()
            .filter(|(node, _)| membership.is_some_and(|membership| membership.is_voter(**node)))
            .map(|(node, remote)| entry(MemberKey::Node(*node), remote))
            .collect();
        if list.is_empty() {
            let given = self.tracker.given().iter().enumerate();
            list.extend(given.map(|(position, remote)| entry(MemberKey::Given(position), remote)));
        }
        members.replace(list);
        self.applied = Some(view);
    }
}

/// Returns the problem of the first address, if no address is valid.
pub(super) fn address_error(
    addresses: &[String],
    credentials: &ClientCredentials,
) -> Option<String> {
    let problems = addresses
        .iter()
        .map(|address| credentials.dialer.check_address(address).err());
    let problems: Vec<_> = problems.collect::<Option<_>>()?;
    Some(problems.into_iter().next()?.0)
}
