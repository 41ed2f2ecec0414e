//! etcd's Lease service.
//!
//! Beside the replicated lease clock, each member has a local timer, which measures the time since
//! each renewal that the member has seen.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use quorate::ReadLevel;
use quorate_coordination::{Command, Done, LeaseId, Ticker};
use quorate_node::internal::NodeInternals;
use tokio::time::sleep;
use tonic::{Request, Response, Status, Streaming, async_trait};

use crate::accounts::AccountRefusal;
use crate::grpc::status::{from_account_refusal, no_leader, unexpected_result};
use crate::grpc::to_i64;
use crate::member::MemberHandle;
use crate::state::State;
use crate::wire::lease_server::Lease;
use crate::wire::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

/// Maximum number of renewals in flight per stream. Clients send the renewals of all their leases
/// together.
const RENEWALS_IN_FLIGHT_MAX: usize = 64;

#[async_trait]
impl Lease for MemberHandle {
    async fn lease_grant(
        &self,
        request: Request<LeaseGrantRequest>,
    ) -> Result<Response<LeaseGrantResponse>, Status> {
        let request = request.into_inner();
        // With the ID 0, the store chooses an ID.
        let lease = (request.id != 0).then_some(LeaseId(request.id));
        // As in etcd, a lease lasts for at least 1.5 election timeouts.
        let ttl_min = self.config().election_timeout * 3 / 2;
        let ttl_seconds_min = ttl_min.as_secs() + u64::from(ttl_min.subsec_nanos() > 0);
        let ttl_seconds = ttl_seconds_min.max(request.ttl.try_into().unwrap_or_default());
        match self.propose(Command::Grant { lease, ttl_seconds }).await? {
            Done::Granted {
                revision,
                lease,
                ttl_seconds,
            } => Ok(Response::new(LeaseGrantResponse {
                header: self.header(revision),
                id: lease.0,
                ttl: to_i64(ttl_seconds),
                error: String::new(),
            })),
            other => Err(unexpected_result(&other)),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<LeaseRevokeRequest>,
    ) -> Result<Response<LeaseRevokeResponse>, Status> {
        match self
            .propose(Command::Revoke(LeaseId(request.into_inner().id)))
            .await?
        {
            Done::Revision(revision) => Ok(Response::new(LeaseRevokeResponse {
                header: self.header(revision),
            })),
            other => Err(unexpected_result(&other)),
        }
    }

    type LeaseKeepAliveStream =
        Pin<Box<dyn Stream<Item = Result<LeaseKeepAliveResponse, Status>> + Send>>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let member = self.clone();
        let responses = request.into_inner().map(move |request| {
            let member = member.clone();
            async move { member.renew(request?.id).await }
        });
        Ok(Response::new(Box::pin(
            responses.buffered(RENEWALS_IN_FLIGHT_MAX),
        )))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<LeaseTimeToLiveRequest>,
    ) -> Result<Response<LeaseTimeToLiveResponse>, Status> {
        let LeaseTimeToLiveRequest { id, keys } = request.into_inner();
        let caller = self.caller().clone();
        let read = move |state: &State| {
            // A permission is needed only to list the lease's keys.
            let listed = keys.then_some(LeaseId(id));
            state.accounts.check_leases(&caller, listed, &state.store)?;
            Ok::<_, AccountRefusal>(state.store.clone())
        };
        let store = self
            .read(ReadLevel::Linearizable, read)
            .await?
            .map_err(from_account_refusal)?;
        let header = self.header(store.contents().revision());
        // The lease clock misses the time of elections, and the timer may not have seen the last
        // renewal yet.
        let measured_seconds = self
            .lease_seconds_left(&store, LeaseId(id))
            .unwrap_or(u64::MAX);
        Ok(Response::new(match store.lease(LeaseId(id)) {
            None => LeaseTimeToLiveResponse {
                header,
                id,
                ttl: -1,
                ..LeaseTimeToLiveResponse::default()
            },
            Some(lease) => LeaseTimeToLiveResponse {
                header,
                id,
                ttl: to_i64(lease.left_seconds.min(measured_seconds)),
                granted_ttl: to_i64(lease.ttl_seconds),
                keys: if keys { lease.keys } else { Vec::new() },
            },
        }))
    }

    async fn lease_leases(
        &self,
        _: Request<LeaseLeasesRequest>,
    ) -> Result<Response<LeaseLeasesResponse>, Status> {
        let caller = self.caller().clone();
        let list = move |state: &State| {
            state
                .accounts
                .check_leases(&caller, state.store.leases(), &state.store)?;
            Ok::<_, AccountRefusal>(state.store.clone())
        };
        let store = self
            .read(ReadLevel::Linearizable, list)
            .await?
            .map_err(from_account_refusal)?;
        let revision = store.contents().revision();
        let sort = move || store.leases_by_expiry();
        let leases = self.scan_pool().run(sort).await?.into_iter();
        let leases = leases
            .map(|(lease, _)| LeaseStatus { id: lease.0 })
            .collect();
        Ok(Response::new(LeaseLeasesResponse {
            header: self.header(revision),
            leases,
        }))
    }
}

impl MemberHandle {
    /// Renews a lease. An expired lease is not an error: the response has a TTL of 0, and the
    /// stream stays open.
    async fn renew(&self, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
        let done = tokio::select! {
            biased;
            done = self.propose(Command::Renew(vec![LeaseId(id)])) => done?,
            () = self.abandon_renewal() => return Err(no_leader()),
        };
        match done {
            Done::Renewed {
                revision,
                ttls_seconds,
            } => {
                let ttl = ttls_seconds.first().map_or(0, |ttl| to_i64(*ttl));
                Ok(LeaseKeepAliveResponse {
                    header: self.header(revision),
                    id,
                    ttl,
                })
            }
            other => Err(unexpected_result(&other)),
        }
    }

    /// Waits until a pending renewal should fail, so that its client tries another member: once an
    /// election should have ended, and this member has no leader or no quorum.
    ///
    /// The end of the stream would be too late for short TTLs. A leader of etcd that is cut off
    /// confirms renewals until it steps down, so its clients have more time left than the clients
    /// of this member.
    async fn abandon_renewal(&self) {
        sleep(self.config().election_timeout * 2).await;
        while self.node().coordinator().is_some() {
            sleep(Ticker::EVERY).await;
        }
    }
}
