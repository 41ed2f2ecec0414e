//! etcd's Cluster service: membership changes and the member list.
//!
//! The membership has only IDs and peer addresses, so the state machine replicates each member's
//! [`Announcement`].

use quorate::admin::Membership;
use quorate::transport::{Address, ConnectionState};
use quorate::{Error, NodeId, ReadLevel};
use quorate_coordination::Done;
use quorate_node::internal::NodeInternals;
use tonic::{Request, Response, Status, async_trait};

use crate::grpc::status::{from_admin_error, from_node_error};
use crate::member::{LOCAL, MemberHandle};
use crate::state::{Announcement, Command};
use crate::wire::cluster_server::Cluster;
use crate::wire::{
    self, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MemberUpdateRequest, MemberUpdateResponse, ResponseHeader,
};

#[async_trait]
impl Cluster for MemberHandle {
    /// Adds the member as a learner. Unless it was requested as a learner, it is promoted once it
    /// has caught up.
    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        self.require_root(ReadLevel::Linearizable).await?;
        let MemberAddRequest {
            peer_urls,
            is_learner,
        } = request.into_inner();
        let address = first_address(&peer_urls)?;
        let id = self.new_member_id(&peer_urls)?;
        let members = self.members().await?;
        check_unused(&peer_urls, &members)?;
        if members.iter().any(|member| member.id == id.0) {
            return Err(Status::failed_precondition(
                "etcdserver: member ID already exist",
            ));
        }
        // Announce first: a learner that is not recorded as awaiting its vote would never be
        // promoted.
        let announcement = Announcement {
            peer_urls,
            awaits_vote: !is_learner,
            ..Announcement::default()
        };
        self.announce(id, Some(announcement)).await?;
        if let Err(error) = self.node().add_learner(id, address).await {
            if !error.may_have_happened() {
                self.announce(id, None).await?;
            }
            return Err(from_admin_error(&error));
        }
        let members = self.members().await?;
        let member = members.iter().find(|member| member.id == id.0).cloned();
        Ok(Response::new(MemberAddResponse {
            header: self.header_of_members(),
            member,
            members,
        }))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.require_root(ReadLevel::Linearizable).await?;
        let id = self.existing_member(request.into_inner().id).await?;
        let members = if id == self.node().id() {
            self.remove_self().await?
        } else {
            self.node()
                .remove(id)
                .await
                .map_err(|error| self.removal_error(id, &error))?;
            self.announce(id, None).await?;
            self.members().await?
        };
        Ok(Response::new(MemberRemoveResponse {
            header: self.header_of_members(),
            members,
        }))
    }

    /// Changes a member's peer URLs. The member keeps its ID, even if it restarts with other URLs.
    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.require_root(ReadLevel::Linearizable).await?;
        let MemberUpdateRequest { id, peer_urls } = request.into_inner();
        let address = first_address(&peer_urls)?;
        let id = self.existing_member(id).await?;
        let mut others = self.members().await?;
        others.retain(|member| member.id != id.0);
        check_unused(&peer_urls, &others)?;
        self.node()
            .set_address(id, address)
            .await
            .map_err(|error| from_admin_error(&error))?;
        let announcement = self
            .read(LOCAL, move |state| state.members.get(&id).cloned())
            .await?;
        self.announce(
            id,
            Some(Announcement {
                peer_urls,
                ..announcement.unwrap_or_default()
            }),
        )
        .await?;
        let members = self.members().await?;
        Ok(Response::new(MemberUpdateResponse {
            header: self.header_of_members(),
            members,
        }))
    }

    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        self.require_authenticated()?;
        let members = if request.into_inner().linearizable {
            self.members().await?
        } else {
            let membership = self.status().borrow().membership.clone();
            self.describe_members(&membership).await?
        };
        Ok(Response::new(MemberListResponse {
            header: self.header_of_members(),
            members,
        }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.require_root(ReadLevel::Linearizable).await?;
        let id = self.existing_member(request.into_inner().id).await?;
        if self.status().borrow().membership.is_voter(id) {
            return Err(Status::failed_precondition(
                "etcdserver: can only promote a learner member",
            ));
        }
        self.node().promote(id).await.map_err(|error| match error {
            Error::Refused { .. } | Error::WouldLoseQuorum { .. } => Status::failed_precondition(
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            other => from_node_error(&other),
        })?;
        let members = self.members().await?;
        Ok(Response::new(MemberPromoteResponse {
            header: self.header_of_members(),
            members,
        }))
    }
}

/// Returns the address in a peer URL, or `None` if the URL is invalid.
pub(crate) fn peer_address(url: &str) -> Option<String> {
    let (scheme, address) = url.split_once("://")?;
    if matches!(scheme, "unix" | "unixs") && !address.is_empty() {
        return Some(format!("unix://{address}"));
    }
    let is_known = ["http", "https"]
        .iter()
        .any(|known| scheme.eq_ignore_ascii_case(known));
    if !is_known {
        return None;
    }
    Some(Address::to_dial(address).ok()?.to_string())
}

/// Returns the address at which the member with `peer_urls` is dialled. Fails if any URL is
/// invalid.
fn first_address(peer_urls: &[String]) -> Result<String, Status> {
    let addresses: Option<Vec<_>> = peer_urls.iter().map(|url| peer_address(url)).collect();
    addresses
        .and_then(|addresses| addresses.into_iter().next())
        .ok_or_else(|| Status::invalid_argument("etcdserver: given member URLs are invalid"))
}

/// Fails if one of `members` has the address of one of `peer_urls`.
fn check_unused(peer_urls: &[String], members: &[wire::Member]) -> Result<(), Status> {
    let wanted: Vec<_> = peer_urls
        .iter()
        .filter_map(|url| peer_address(url))
        .collect();
    let is_used = members
        .iter()
        .flat_map(|member| &member.peer_urls)
        .any(|url| peer_address(url).is_some_and(|address| wanted.contains(&address)));
    if is_used {
        return Err(Status::failed_precondition(
            "etcdserver: Peer URLs already exists",
        ));
    }
    Ok(())
}

impl MemberHandle {
    /// Converts the error of the removal of `id`. A refusal gets etcd's error if the remaining
    /// voters would have no quorum.
    fn removal_error(&self, id: NodeId, error: &Error) -> Status {
        let status = self.status().borrow();
        if !matches!(error, Error::Refused { .. } | Error::WouldLoseQuorum { .. })
            || !status.membership.is_voter(id)
        {
            return from_admin_error(error);
        }
        let voters = status.membership.voters();
        let remaining: Vec<_> = voters.iter().filter(|voter| **voter != id).collect();
        let unreachable = status
            .connections
            .iter()
            .filter(|peer| peer.reach != ConnectionState::Open && remaining.contains(&&peer.peer))
            .count();
        if remaining.is_empty() {
            Status::failed_precondition(
                "etcdserver: re-configuration failed due to not enough started members",
            )
        } else if unreachable * 2 >= remaining.len() {
            Status::unavailable("etcdserver: unhealthy cluster")
        } else {
            from_admin_error(error)
        }
    }

    /// Returns the header for membership responses, which have no revision.
    fn header_of_members(&self) -> Option<ResponseHeader> {
        self.header(quorate_coordination::Revision::ZERO)
    }

    /// Replicates a member's name and URLs. `None` deletes them.
    async fn announce(
        &self,
        member: NodeId,
        announcement: Option<Announcement>,
    ) -> Result<Done, Status> {
        self.execute(Command::Announce(member, announcement)).await
    }

    /// Removes this member, and returns the remaining members. A removed member can neither read
    /// nor propose, so it does both first.
    async fn remove_self(&self) -> Result<Vec<wire::Member>, Status> {
        let id = self.node().id();
        let mut members = self.members().await?;
        let announcement = self
            .read(LOCAL, move |state| state.members.get(&id).cloned())
            .await?;
        self.announce(id, None).await?;
        if let Err(error) = self.node().remove(id).await {
            // If this fails too, the member announces itself at its next start.
            let _ = self.announce(id, announcement).await;
            return Err(self.removal_error(id, &error));
        }
        members.retain(|member| member.id != id.0);
        Ok(members)
    }

    /// Returns `id` as a `NodeId`, or etcd's error if there is no such member.
    async fn existing_member(&self, id: u64) -> Result<NodeId, Status> {
        let members = self
            .node()
            .members()
            .await
            .map_err(|error| from_node_error(&error))?;
        let id = NodeId(id);
        if !members.contains(id) {
            return Err(Status::not_found("etcdserver: member not found"));
        }
        Ok(id)
    }

    /// Returns the members according to the leader.
    pub(crate) async fn members(&self) -> Result<Vec<wire::Member>, Status> {
        let members = self
            .node()
            .members()
            .await
            .map_err(|error| from_node_error(&error))?;
        self.describe_members(&members).await
    }

    async fn describe_members(&self, membership: &Membership) -> Result<Vec<wire::Member>, Status> {
        let mut announcements = self.read(LOCAL, |state| state.members.clone()).await?;
        let describe = |id: NodeId| {
            let Announcement {
                name,
                mut peer_urls,
                client_urls,
                ..
            } = announcements.remove(&id).unwrap_or_default();
            if peer_urls.is_empty() {
                peer_urls.extend(
                    membership
                        .address(id)
                        .map(|address| format!("http://{address}")),
                );
            }
            wire::Member {
                id: id.0,
                name,
                peer_urls,
                client_urls,
                is_learner: !membership.is_voter(id),
            }
        };
        Ok(membership.members().map(describe).collect())
    }

    /// Publishes this member's name and URLs, unless the replicated state has them already.
    /// Succeeds only if the cluster is available, and if a member that was added as a voter has its
    /// vote.
    pub(crate) async fn announce_self(&self, mut announcement: Announcement) -> Result<(), Status> {
        let id = self.node().id();
        let known = self.read(ReadLevel::Linearizable, move |state| {
            state.members.get(&id).cloned()
        });
        let known = known.await?;
        let awaits_vote = known.as_ref().is_some_and(|known| known.awaits_vote);
        announcement.awaits_vote = awaits_vote;
        self.update_address_if_alone(&announcement.peer_urls)
            .await?;
        if let Some(known) = &known
            && self.is_dialled_elsewhere(&announcement.peer_urls)
        {
            // As in etcd, stale flags do not undo a `MemberUpdate`.
            announcement.peer_urls.clone_from(&known.peer_urls);
        }
        if known.as_ref() != Some(&announcement) {
            self.announce(id, Some(announcement)).await?;
        }
        // Operators remove the next member once this member is ready. That fails until the
        // promotion, which follows the announcement, has completed.
        if awaits_vote {
            let members = self.node().members().await;
            let members = members.map_err(|error| from_node_error(&error))?;
            if !members.is_voter(id) || members.is_joint() {
                return Err(Status::unavailable(
                    "this member waits for its promotion to a voter",
                ));
            }
        }
        Ok(())
    }

    /// Returns whether other members exist, and dial this member at none of `peer_urls`.
    fn is_dialled_elsewhere(&self, peer_urls: &[String]) -> bool {
        let id = self.node().id();
        let membership = self.status().borrow().membership.clone();
        let mut advertised = peer_urls.iter().filter_map(|url| peer_address(url));
        !membership.members().eq([id])
            && membership
                .address(id)
                .is_some_and(|recorded| advertised.all(|address| recorded != address))
    }

    /// Replaces the recorded address of the only member, which may have been recovered on another
    /// machine. New members would dial the old address.
    async fn update_address_if_alone(&self, peer_urls: &[String]) -> Result<(), Status> {
        let id = self.node().id();
        let membership = self.status().borrow().membership.clone();
        let Some(address) = peer_urls.first().and_then(|url| peer_address(url)) else {
            return Ok(());
        };
        if !membership.members().eq([id])
            || membership
                .address(id)
                .is_none_or(|recorded| recorded == address)
        {
            return Ok(());
        }
        match self.node().set_address(id, address).await {
            // Leaderless Paxos records no addresses until its upgrade is finalized.
            Ok(()) | Err(Error::Refused { .. }) => Ok(()),
            Err(error) => Err(from_admin_error(&error)),
        }
    }

    /// On the leader, promotes the learners that were added as voters and have started.
    pub(crate) async fn promote_pending_voters(&self) {
        let status = self.status().borrow().clone();
        let learners = status.membership.learners();
        if learners.is_empty() || self.node().coordinator() != Some(status.node) {
            return;
        }
        let Ok(announcements) = self.read(LOCAL, |state| state.members.clone()).await else {
            return;
        };
        let awaits_promotion = |id: &NodeId| {
            announcements.get(id).is_some_and(|announcement| {
                announcement.awaits_vote && !announcement.name.is_empty()
            })
        };
        let is_connected = |id: &NodeId| {
            status
                .connections
                .iter()
                .any(|peer| peer.peer == *id && peer.reach == ConnectionState::Open)
        };
        for id in learners
            .iter()
            .copied()
            .filter(|id| awaits_promotion(id) && is_connected(id))
        {
            if let Err(error) = self.node().promote(id).await {
                tracing::warn!("member {:x} could not be promoted yet: {error}", id.0);
            }
        }
    }
}
