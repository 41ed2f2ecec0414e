//! etcd's Lock and Election services. Both are wait queues of keys, in which the oldest key holds
//! the lock or leads.

mod contention;

use std::pin::Pin;

use bytes::Bytes;
use futures::{Stream, stream};
use quorate::ReadLevel;
use quorate_coordination::internal::QueueKey;
use quorate_coordination::{Delete, KeyValue, LeaseId, Revision, Transaction};
use tonic::{Code, Request, Response, Status, async_trait};

use crate::grpc::to_i64;
use crate::member::{LOCAL, MemberHandle};
use crate::services::kv::to_wire_pair;
use crate::wire::v3electionpb::election_server::Election;
use crate::wire::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::wire::v3lockpb::lock_server::Lock;
use crate::wire::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

#[async_trait]
impl Lock for MemberHandle {
    async fn lock(&self, request: Request<LockRequest>) -> Result<Response<LockResponse>, Status> {
        self.check_size(request.get_ref())
            .await
            .map_err(without_code)?;
        let LockRequest { name, lease } = request.into_inner();
        let holder = self
            .contend(&name, lease, Bytes::new())
            .await
            .map_err(without_code)?;
        Ok(with_fencing_token(
            LockResponse {
                header: self.header(holder.revision),
                key: holder.key,
            },
            holder.created,
        ))
    }

    /// Releases a lock. Succeeds even if the lock is no longer held.
    async fn unlock(
        &self,
        request: Request<UnlockRequest>,
    ) -> Result<Response<UnlockResponse>, Status> {
        self.check_size(request.get_ref())
            .await
            .map_err(without_code)?;
        let delete = Transaction::new().then(Delete::new(request.into_inner().key));
        let deleted = self.transact(delete).await.map_err(without_code)?;
        Ok(Response::new(UnlockResponse {
            header: self.header(deleted.revision),
        }))
    }
}

/// Adds the holder's fencing token to a response. The token is metadata, so clients can read it
/// without changing etcd's messages.
fn with_fencing_token<A>(response: A, created: Revision) -> Response<A> {
    let mut response = Response::new(response);
    response
        .metadata_mut()
        .insert("fencing-token", created.0.into());
    response
}

/// Replaces the status code by `Unknown`, as in etcd, where these services are clients of the other
/// services and forward only the text. Keeps `Unavailable`, so that clients retry.
fn without_code(status: Status) -> Status {
    if status.code() == Code::Unavailable {
        status
    } else {
        Status::unknown(status.message())
    }
}

fn missing_leader_field() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

fn no_leader() -> Status {
    Status::unknown("election: no leader")
}

/// Returns the key in the queue that a client names as its leadership.
fn queue_key(leader: &LeaderKey) -> QueueKey {
    QueueKey {
        key: leader.key.clone(),
        created: Revision(leader.rev.try_into().unwrap_or_default()),
    }
}

#[async_trait]
impl Election for MemberHandle {
    async fn campaign(
        &self,
        request: Request<CampaignRequest>,
    ) -> Result<Response<CampaignResponse>, Status> {
        self.check_size(request.get_ref())
            .await
            .map_err(without_code)?;
        let CampaignRequest { name, lease, value } = request.into_inner();
        let holder = self
            .contend(&name, lease, value)
            .await
            .map_err(without_code)?;
        let rev = to_i64(holder.created.0);
        let lease = holder.lease.0;
        let leader = Some(LeaderKey {
            name,
            key: holder.key,
            rev,
            lease,
        });
        Ok(with_fencing_token(
            CampaignResponse {
                header: self.header(holder.joined),
                leader,
            },
            holder.created,
        ))
    }

    async fn proclaim(
        &self,
        request: Request<ProclaimRequest>,
    ) -> Result<Response<ProclaimResponse>, Status> {
        self.check_size(request.get_ref())
            .await
            .map_err(without_code)?;
        let ProclaimRequest { leader, value } = request.into_inner();
        let leader = leader.ok_or_else(missing_leader_field)?;
        let replaced = self
            .replace(&queue_key(&leader), value, LeaseId(leader.lease))
            .await;
        let revision = replaced
            .map_err(without_code)?
            .ok_or_else(|| Status::unknown("election: not leader"))?;
        Ok(Response::new(ProclaimResponse {
            header: self.header(revision),
        }))
    }

    async fn leader(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<LeaderResponse>, Status> {
        let (leader, revision) = self
            .holder(&request.into_inner().name, ReadLevel::Linearizable)
            .await?;
        let kv = Some(to_wire_pair(leader.ok_or_else(no_leader)?));
        Ok(Response::new(LeaderResponse {
            header: self.header(revision),
            kv,
        }))
    }

    type ObserveStream = Pin<Box<dyn Stream<Item = Result<LeaderResponse, Status>> + Send>>;

    /// Streams the current leader, and every later change of the leader or of its value.
    async fn observe(
        &self,
        request: Request<LeaderRequest>,
    ) -> Result<Response<Self::ObserveStream>, Status> {
        let name = request.into_inner().name;
        let begin = (self.clone(), None::<KeyValue>, None);
        let leaders = stream::try_unfold(begin, move |(member, mut last, mut after)| {
            let name = name.clone();
            async move {
                loop {
                    // The first read is linearizable, so that the stream never starts with a
                    // deposed leader. Later reads follow the local state.
                    let level = if after.is_none() {
                        ReadLevel::Linearizable
                    } else {
                        LOCAL
                    };
                    if let Some(after) = after {
                        member.wait_for_queue_change(&name, after).await?;
                    }
                    let (leader, revision) = member.holder(&name, level).await?;
                    after = Some(revision);
                    if let Some(leader) = leader.filter(|leader| last.as_ref() != Some(leader)) {
                        last = Some(leader.clone());
                        let response = LeaderResponse {
                            header: member.header(revision),
                            kv: Some(to_wire_pair(leader)),
                        };
                        return Ok(Some((response, (member, last, after))));
                    }
                }
            }
        });
        Ok(Response::new(Box::pin(leaders)))
    }

    async fn resign(
        &self,
        request: Request<ResignRequest>,
    ) -> Result<Response<ResignResponse>, Status> {
        self.check_size(request.get_ref())
            .await
            .map_err(without_code)?;
        let leader = request.into_inner().leader;
        let leader = leader.ok_or_else(missing_leader_field)?;
        let resigned = self
            .transact(queue_key(&leader).deletion())
            .await
            .map_err(without_code)?;
        Ok(Response::new(ResignResponse {
            header: self.header(resigned.revision),
        }))
    }
}
