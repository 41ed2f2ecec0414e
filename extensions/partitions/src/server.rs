//! [`Server`]: the task that receives all RPC frames. It delivers responses to pending calls, and
//! executes the calls of other hosts.
//!
//! *Internal calls* are procedures and the commands of quorate's own work.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use quorate_consensus_api::{Frame, GroupId, NodeId, TransportEvent};
use quorate_retry::RequestState;

use crate::context::HostContext;
use crate::erased::RequestKind;
use crate::error::Error;
use crate::export::{BeginExport, EndExport, ReadExport, ReadInherited};
use crate::import::{Inspect, MigratePage, ProgramVersion};
use crate::map::Map;
use crate::mutation::mutated;
use crate::origins::ReadNumbers;
use crate::planner::procedures::{ChooseSplitKey, IsImpaired, TakeLeadership};
use crate::read_schema::ReadSchema;
use crate::reconciler::readmission::LostLogs;
use crate::recovery::procedures::{BootstrapMap, CopyKeys, DescribeReplicas, FindResponding};
use crate::report::sample::Sample;
use crate::room::CheckRoom;
use crate::router::Router;
use crate::rpc::Response;
use crate::rpc::dedup::ReceivedCommands;
use crate::rpc::message::{CallId, Head, Incarnation, Kind};
use crate::rpc::procedure::Procedure;
use crate::shard::request::{encoded, is_keyed, is_once};
use crate::upgrade::{FindGroupBelow, RunningVersion};
use crate::upload::{BeginUpload, ConvertUpload, WriteUpload};

/// Bytes that a call counts towards `served_bytes_max`, in addition to its body.
const CALL_BYTES: usize = 1024;

/// An incoming RPC.
#[derive(Clone, Copy)]
struct Call {
    from: NodeId,
    id: CallId,
    kind: Kind,
    /// The token of the caller's record in `ReceivedCommands`.
    incarnation: Incarnation,
}

/// A budget of `served_bytes_max` bytes for running calls.
#[derive(Clone, Copy)]
enum Budget {
    /// The budget of all calls.
    Common,
    /// The budget of internal calls that do not fit into the common budget. Without it, clients
    /// could starve those calls.
    Reserve,
}

/// A call whose response is ready.
struct CompletedCall {
    call: Call,
    budget: Budget,
    /// The call's share of `budget`.
    bytes: usize,
    outcome: Result<Bytes, Error>,
}

/// The RPC server of a host.
pub(crate) struct Server {
    context: Arc<HostContext>,
    router: Arc<Router>,
    dedup: ReceivedCommands,
    /// The procedure calls in flight. A resent call does not start a second execution meanwhile.
    procedures: BTreeSet<(NodeId, CallId)>,
    /// The queries in flight, which are aborted once their caller has stopped waiting. A resent
    /// query does not start a second execution meanwhile.
    queries: BTreeMap<(NodeId, CallId), AbortHandle>,
    running: FuturesUnordered<BoxFuture<'static, CompletedCall>>,
    /// The sum that the `running` calls count towards each [`Budget`].
    running_bytes: [usize; 2],
}

impl Server {
    pub(crate) fn new(router: Arc<Router>) -> Self {
        let dedup = ReceivedCommands::new(router.context.rpc.incarnation());
        Self {
            context: router.context.clone(),
            router,
            dedup,
            procedures: BTreeSet::new(),
            queries: BTreeMap::new(),
            running: FuturesUnordered::new(),
            running_bytes: [0; 2],
        }
    }

    pub(crate) async fn run(mut self) {
        loop {
            poll_fn(|cx| {
                while let Poll::Ready(Some(completed)) = self.running.poll_next_unpin(cx) {
                    let call = completed.call;
                    self.running_bytes[completed.budget as usize] -= completed.bytes;
                    self.procedures.remove(&(call.from, call.id));
                    self.queries.remove(&(call.from, call.id));
                    self.respond(call, completed.outcome);
                }
                self.context
                    .rpc
                    .poll_arrival(cx)
                    .map(|arrival| self.handle_event(arrival))
            })
            .await;
            tokio::task::coop::consume_budget().await;
        }
    }

    fn handle_event(&mut self, arrival: Option<TransportEvent>) {
        let (from, frame) = match arrival {
            Some(TransportEvent::Frame { from, frame }) => (from, frame),
            Some(TransportEvent::Connected(host)) => return self.context.add_new_connection(host),
            _ => return,
        };
        match Head::of(&frame) {
            Some(Head::Call { id, floor, kind }) => {
                let incarnation = self.dedup.token(from, id.incarnation);
                self.serve(
                    Call {
                        from,
                        id,
                        kind,
                        incarnation,
                    },
                    floor,
                    frame.body,
                );
            }
            Some(Head::Response {
                id,
                incarnation,
                leader,
                outcome,
            }) => {
                let outcome = outcome.map(|()| frame.body);
                self.context.rpc.deliver_response(
                    from,
                    id,
                    Response {
                        incarnation,
                        leader,
                        outcome,
                    },
                );
            }
            None => {
                tracing::debug!("host {from} has sent a frame that these partitions cannot read");
            }
        }
    }

    /// Responds to a call, or starts its execution. `floor` is the lowest call number for which the
    /// caller still waits.
    fn serve(&mut self, call: Call, floor: u64, body: Bytes) {
        self.abort_abandoned_queries(call, floor);
        match call.kind {
            Kind::Probe(group) => self.respond(call, encoded(&self.context.presence(group), false)),
            Kind::Map { newer_than } => {
                let map = self.context.latest.get();
                let newer = (map.epoch() > newer_than).then(|| Map::clone(&map));
                self.respond(call, encoded(&newer, false));
            }
            Kind::Query(_) if self.queries.contains_key(&(call.from, call.id)) => {}
            Kind::Query(group) => self.start_request(call, group, RequestKind::Query, body),
            Kind::Procedure(id) => self.start_procedure(call, id, body),
            Kind::Command { group, to } => {
                let mut is_for_this_incarnation = to == call.incarnation;
                is_for_this_incarnation |= mutated("server/earlier-incarnation-forgotten");
                if !is_for_this_incarnation {
                    // The earlier incarnation may have executed the same frame.
                    let reason = format!("host {} has restarted", self.context.id);
                    return self.respond(call, Err(Error::unknown(reason)));
                }
                match self.dedup.admit(call.from, call.id, floor) {
                    RequestState::New if is_once(&body) => {
                        self.start_request(call, group, RequestKind::OnceCommand, body);
                    }
                    RequestState::New if is_keyed(&body) => {
                        self.start_request(call, group, RequestKind::KeyedCommand, body);
                    }
                    RequestState::New => {
                        self.start_request(call, group, RequestKind::Command, body);
                    }
                    RequestState::Ended(response) => self.send(call, response),
                    RequestState::InProgress | RequestState::Forgotten => {}
                }
            }
        }
    }

    /// Aborts the queries of the same caller whose numbers are below `floor`.
    fn abort_abandoned_queries(&self, call: Call, floor: u64) {
        let key = |number| (call.from, CallId { number, ..call.id });
        for (_, query) in self.queries.range(key(0)..key(floor)) {
            query.abort();
        }
    }

    /// Starts the procedure with the id `id`. This match is the registry of all procedures.
    fn start_procedure(&mut self, call: Call, id: u16, body: Bytes) {
        match id {
            FindResponding::ID => self.start::<FindResponding>(call, body),
            DescribeReplicas::ID => self.start::<DescribeReplicas>(call, body),
            BootstrapMap::ID => self.start::<BootstrapMap>(call, body),
            CopyKeys::ID => self.start::<CopyKeys>(call, body),
            LostLogs::ID => self.start::<LostLogs>(call, body),
            FindGroupBelow::ID => self.start::<FindGroupBelow>(call, body),
            RunningVersion::ID => self.start::<RunningVersion>(call, body),
            Sample::ID => self.start::<Sample>(call, body),
            TakeLeadership::ID => self.start::<TakeLeadership>(call, body),
            IsImpaired::ID => self.start::<IsImpaired>(call, body),
            ChooseSplitKey::ID => self.start::<ChooseSplitKey>(call, body),
            BeginExport::ID => self.start::<BeginExport>(call, body),
            ReadExport::ID => self.start::<ReadExport>(call, body),
            EndExport::ID => self.start::<EndExport>(call, body),
            CheckRoom::ID => self.start::<CheckRoom>(call, body),
            Inspect::ID => self.start::<Inspect>(call, body),
            ProgramVersion::ID => self.start::<ProgramVersion>(call, body),
            MigratePage::ID => self.start::<MigratePage>(call, body),
            ReadNumbers::ID => self.start::<ReadNumbers>(call, body),
            ReadInherited::ID => self.start::<ReadInherited>(call, body),
            BeginUpload::ID => self.start::<BeginUpload>(call, body),
            WriteUpload::ID => self.start::<WriteUpload>(call, body),
            ConvertUpload::ID => self.start::<ConvertUpload>(call, body),
            ReadSchema::ID => self.start::<ReadSchema>(call, body),
            _ => {
                let reason = format!(
                    "host {} does not know procedure {id}; upgrade it",
                    self.context.id
                );
                self.respond(call, Err(Error::refused(reason)));
            }
        }
    }

    /// Starts the procedure `P`, unless the same call is already running.
    fn start<P: Procedure>(&mut self, call: Call, body: Bytes) {
        if self.procedures.contains(&(call.from, call.id)) {
            return;
        }
        let router = self.router.clone();
        let body_bytes = body.len();
        let outcome = async move {
            let request = P::decode(body).map_err(Error::unreadable)?;
            encoded(&request.serve(&router).await?, false)
        };
        if self.admit(call, body_bytes, || true, outcome) {
            self.procedures.insert((call.from, call.id));
        }
    }

    fn start_request(&mut self, call: Call, group: GroupId, kind: RequestKind, body: Bytes) {
        if !self.context.is_admitted() {
            return self.respond(call, Err(self.context.not_admitted()));
        }
        let context = self.context.clone();
        let body_bytes = body.len();
        let partition_type = context.partition_type;
        let command = matches!(kind, RequestKind::Command).then(|| body.clone());
        let is_internal = || command.is_some_and(|command| partition_type.is_internal(command));
        let outcome = async move {
            context
                .partition_type
                .execute(&context, group, kind, body)
                .await
        };
        if call.kind.is_command() {
            self.admit(call, body_bytes, is_internal, outcome);
            return;
        }
        let (outcome, query) = abortable(outcome);
        let outcome = outcome.map(|outcome| {
            outcome.unwrap_or_else(|_| Err(Error::unavailable("the caller has stopped waiting")))
        });
        if self.admit(call, body_bytes, is_internal, outcome) {
            self.queries.insert((call.from, call.id), query);
        }
    }

    /// Runs `outcome`, or rejects the call if it exceeds `served_bytes_max`. Returns true if the
    /// call runs. `is_internal` is called only if the common budget is exhausted.
    fn admit(
        &mut self,
        call: Call,
        body_bytes: usize,
        is_internal: impl FnOnce() -> bool,
        outcome: impl Future<Output = Result<Bytes, Error>> + Send + 'static,
    ) -> bool {
        let bytes = CALL_BYTES + body_bytes;
        let fits = |budget: Budget| {
            let running = self.running_bytes[budget as usize];
            running == 0 || running + bytes <= self.context.config.served_bytes_max
        };
        let budget = if fits(Budget::Common) {
            Budget::Common
        } else if fits(Budget::Reserve) && is_internal() {
            Budget::Reserve
        } else {
            self.respond(
                call,
                Err(Error::unavailable(format!(
                    "host {} is busy",
                    self.context.id
                ))),
            );
            return false;
        };
        self.running_bytes[budget as usize] += bytes;
        self.running.push(
            outcome
                .map(move |outcome| CompletedCall {
                    call,
                    budget,
                    bytes,
                    outcome,
                })
                .boxed(),
        );
        true
    }

    /// Sends the response to `call`. The response to a command is also cached for duplicates.
    fn respond(&mut self, call: Call, outcome: Result<Bytes, Error>) {
        let Call {
            from,
            id,
            kind,
            incarnation,
        } = call;
        let leader = match kind {
            Kind::Query(group) | Kind::Command { group, .. } => self.context.leader_of(group),
            Kind::Probe(_) | Kind::Map { .. } | Kind::Procedure(_) => None,
        };
        let frame_of = |outcome, body| {
            Head::Response {
                id,
                incarnation,
                leader,
                outcome,
            }
            .frame(body)
        };
        let mut frame = match outcome {
            Ok(body) => frame_of(Ok(()), body),
            Err(error) => frame_of(Err(error), Bytes::new()),
        };
        let bytes = frame.len();
        let bytes_max = self.context.rpc.frame_bytes_max();
        if bytes > bytes_max {
            let reason = format!(
                "the response takes {bytes} bytes, and the frame size limit is {bytes_max}"
            );
            frame = frame_of(
                Err(Error::undeliverable(kind.is_command(), reason)),
                Bytes::new(),
            );
        }
        if kind.is_command() {
            self.dedup.cache_response(from, id, &frame);
        }
        self.send(call, frame);
    }

    fn send(&self, call: Call, response: Frame) {
        // If the response is lost, the caller resends the call.
        let _ = self.context.rpc.send(call.from, call.kind.lane(), response);
    }
}

#[cfg(test)]
mod tests {
    use quorate::Raft;

    use super::*;
    use crate::Partitions;
    use crate::shard::request::query_bytes;
    use crate::tests::table::{Lookup, Table};
    use ::quorate_tests::ClusterSetup;

    #[tokio::test]
    async fn query_runs_once_and_only_while_its_caller_waits() {
        let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
        let host = setup.start_host(1);
        let builder = Partitions::<Table>::open(&host).hosts([1]).by_hash(1);
        let partitions = builder.start().unwrap();
        let lookup = Lookup::Last("a".into());
        while partitions.query(lookup.clone()).await.is_err() {}
        let body = query_bytes(&lookup, None, true).unwrap();
        let mut server = Server::new(partitions.router().clone());
        // Host 3 has a call of the same number. Host 2 resends call 2, and abandons call 1.
        for (from, number, floor) in [(3, 1, 1), (2, 1, 1), (2, 2, 1), (2, 2, 1), (2, 3, 2)] {
            let incarnation = Incarnation(1);
            let call = Call {
                from: NodeId(from),
                id: CallId {
                    incarnation,
                    number,
                },
                kind: Kind::Query(Map::FIRST_GROUP),
                incarnation,
            };
            server.serve(call, floor, body.clone());
        }
        let mut ended = Vec::new();
        while let Some(CompletedCall { call, outcome, .. }) = server.running.next().await {
            ended.push((call.from.0, call.id.number, outcome.is_ok()));
        }
        ended.sort_unstable();
        assert_eq!(
            ended,
            [(2, 1, false), (2, 2, true), (2, 3, true), (3, 1, true)]
        );
    }
}
