//! etcd's Maintenance service: status, alarms, hashes, snapshots and leadership transfer.

use std::pin::Pin;

use futures::Stream;
use quorate::health::Severity;
use quorate::{NodeId, ReadLevel};
use quorate_coordination::Revision;
use tonic::{Request, Response, Status, async_trait};

use crate::grpc::status::{from_admin_error, from_store_refusal, too_many_requests};
use crate::grpc::to_i64;
use crate::member::availability::has_leader;
use crate::member::{LOCAL, MemberHandle, VERSION};
use crate::snapshot::stream_snapshot;
use crate::state::{Alarm, Command, State};
use crate::wire::alarm_request::AlarmAction;
use crate::wire::maintenance_server::Maintenance;
use crate::wire::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse,
    HashKvRequest, HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest,
    MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
};

/// Maximum number of alarms: both kinds for each of 1024 members.
const ALARMS_MAX: usize = 2048;

#[async_trait]
impl Maintenance for MemberHandle {
    /// Lists, raises or disarms alarms. The state raises NOSPACE by itself. Only clients raise
    /// CORRUPT, because a divergent member stops.
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        let request = request.into_inner();
        let action = request.action();
        let kind = request.alarm();
        if action == AlarmAction::Get {
            self.require_authenticated()?;
        } else {
            self.require_root(LOCAL).await?;
        }
        let requested = Alarm {
            member: request.member_id,
            kind: kind.into(),
        };
        let mut alarms = self
            .read(ReadLevel::Linearizable, State::active_alarms)
            .await?;
        match action {
            AlarmAction::Get => {
                alarms.retain(|alarm| kind == AlarmType::None || alarm.kind == requested.kind);
            }
            AlarmAction::Activate if alarms.len() >= ALARMS_MAX => return Err(too_many_requests()),
            AlarmAction::Activate if kind != AlarmType::None => {
                self.execute(Command::Raise(requested)).await?;
                alarms = [requested].into();
            }
            AlarmAction::Deactivate if alarms.contains(&requested) => {
                self.execute(Command::Disarm(requested)).await?;
                alarms = [requested].into();
            }
            _ => alarms.clear(),
        }
        let alarms = alarms.iter().map(|alarm| AlarmMember {
            member_id: alarm.member,
            alarm: alarm.kind,
        });
        Ok(Response::new(AlarmResponse {
            header: self.header_now(),
            alarms: alarms.collect(),
        }))
    }

    /// Returns this member's status. Works without a leader.
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.require_authenticated()?;
        let read = |state: &State| {
            (
                state.store.contents().revision(),
                state.size_bytes(),
                state.active_alarms(),
            )
        };
        let (revision, size_bytes, alarms) = self.read(LOCAL, read).await?;
        let status = self.status().borrow().clone();
        let mut errors = if has_leader(&status) {
            Vec::new()
        } else {
            vec!["etcdserver: no leader".to_owned()]
        };
        // etcd lists its alarms in protobuf's text format.
        errors.extend(
            alarms
                .iter()
                .map(|alarm| format!("memberID:{} alarm:{} ", alarm.member, alarm.name())),
        );
        // Tools treat any error as an unhealthy member, so warnings are omitted.
        let problems = self
            .node()
            .health_report()
            .await
            .map_or_default(|report| report.problems);
        let problems = problems.iter().filter(|it| it.severity == Severity::Error);
        errors.extend(problems.map(ToString::to_string));
        Ok(Response::new(StatusResponse {
            header: self.header(revision),
            version: VERSION.to_owned(),
            db_size: to_i64(size_bytes),
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.commit.0,
            raft_term: status.generation.round,
            raft_applied_index: status.applied.0,
            errors,
            db_size_in_use: to_i64(size_bytes),
            is_learner: !status.membership.is_voter(status.node),
            storage_version: "3.6.0".to_owned(),
            db_size_quota: to_i64(self.quota_bytes()),
        }))
    }

    /// Does nothing: the state is in memory, and the log is compacted as it grows.
    async fn defragment(
        &self,
        _: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.require_root(LOCAL).await?;
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, _: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        let (hash, contents) = self.hash_at(None).await?;
        Ok(Response::new(HashResponse {
            header: self.header(contents.revision()),
            hash,
        }))
    }

    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        let requested = u64::try_from(request.into_inner().revision)
            .ok()
            .filter(|revision| *revision > 0);
        let (hash, contents) = self.hash_at(requested.map(Revision)).await?;
        let compact_revision = match contents.compacted().0 {
            0 => -1, // etcd's value before the first compaction
            compacted => to_i64(compacted),
        };
        Ok(Response::new(HashKvResponse {
            header: self.header(contents.revision()),
            hash,
            compact_revision,
            hash_revision: to_i64(requested.unwrap_or(contents.revision().0)),
        }))
    }

    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

    async fn snapshot(
        &self,
        _: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        Ok(Response::new(Box::pin(
            stream_snapshot(self.clone()).await?,
        )))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        let target = NodeId(request.into_inner().target_id);
        self.require_root(LOCAL).await?;
        let status = self.status().borrow().clone();
        if status.leader != Some(status.node) {
            return Err(Status::failed_precondition("etcdserver: not leader"));
        }
        if !status.membership.is_voter(target) {
            return Err(Status::failed_precondition(
                "etcdserver: bad leader transferee",
            ));
        }
        if target != status.node {
            let moved = self.node().transfer_leadership(Some(target)).await;
            moved.map_err(|error| from_admin_error(&error))?;
        }
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }
}

impl MemberHandle {
    /// Returns a hash of the keys at `revision`, for comparing members, and the hashed contents.
    /// The hash differs from etcd's.
    async fn hash_at(
        &self,
        revision: Option<Revision>,
    ) -> Result<(u32, quorate_coordination::Contents), Status> {
        self.require_root(ReadLevel::Linearizable).await?;
        let contents = self.contents(LOCAL).await?;
        let hashed = self.scan_pool().run(move || {
            let digest = contents.digest_at(revision.unwrap_or(contents.revision()));
            digest.map(|digest| (crc32c::crc32c(&digest.to_le_bytes()), contents))
        });
        hashed
            .await?
            .map_err(|refusal| from_store_refusal(&refusal))
    }
}
