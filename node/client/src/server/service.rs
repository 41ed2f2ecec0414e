//! [`GroupService`]: serves the requests on the connections that a listener has admitted to a
//! group.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{Error, Membership, Queryable, SessionOp};
use quorate_net::internal::{LoadShedder, ResponseBudget, ResponsePermit};
use quorate_node::internal::{AnyNode, NodeInternals};
use quorate_node::{HealthCheckGuard, Node, ReadLevel, SessionAnswer, Status, Upgrade};
use tokio::sync::watch;

use crate::keyed::run_keyed;
use crate::protocol::admin_call::AdminCall;
use crate::protocol::keyed::KeyedAnswer;
use crate::protocol::message::{Reply, Request};
use crate::protocol::permission::Permission;
use crate::protocol::schema::ClientSchema;
use crate::protocol::wire::{self, Call, OVERHEAD_BYTES};
use crate::query::run_query;
use crate::server::access::ClientAccess;
use crate::server::admin::{AnyHost, execute_admin_call, no_leader_reason, send_backup};
use crate::server::connection::{Caller, Handled, Handler, Limits, NOT_READ, UNCOUNTED_BYTES_MAX};
use crate::server::recent_health::RecentHealth;

/// The refusal of an extension's request, on a connection to a group.
const NAMES_NO_EXTENSION: &str =
    "the connection names a group; name the extension in the handshake";

/// The encoded answer to a query, with its share of the budget for responses.
type Answered = Result<(Bytes, Option<ResponsePermit>), Error>;

/// Runs an encoded query on a node.
type QueryFn =
    Box<dyn Fn(ReadLevel, Bytes, ResponseBudget) -> BoxFuture<'static, Answered> + Send + Sync>;

/// The functions that need the type of the state machine.
pub(crate) struct TypedCalls {
    query: QueryFn,
    schema: fn() -> ClientSchema,
}

impl TypedCalls {
    pub(crate) fn of<S: Queryable>(node: Node<S>) -> Self {
        Self {
            query: query_fn(node),
            schema: ClientSchema::of::<S>,
        }
    }
}

/// Returns the function that runs queries on `node`.
fn query_fn<S: Queryable>(node: Node<S>) -> QueryFn {
    Box::new(move |level, query, responses| {
        let node = node.clone();
        Box::pin(async move {
            run_query(&node, level, query, move |answer| {
                reserve(answer, &responses)
            })
            .await
        })
    })
}

/// Serves the client connections of a group from its local node.
pub(crate) struct GroupService {
    node: AnyNode,
    typed: TypedCalls,
    /// `None` if the listener was opened on a node.
    host: Option<Arc<dyn AnyHost>>,
    limits: Arc<Limits>,
    access: Arc<ClientAccess>,
    shedder: LoadShedder,
    frame_bytes_max: usize,
    is_closed: watch::Sender<bool>,
    recent_health: RecentHealth,
    _health_check: HealthCheckGuard,
}

impl GroupService {
    /// Creates the service. `report` adds the listener's address and certificates to the node's
    /// health checks.
    pub(crate) fn new(
        node: AnyNode,
        typed: TypedCalls,
        host: Option<Arc<dyn AnyHost>>,
        limits: Arc<Limits>,
        access: Arc<ClientAccess>,
        report: impl Fn(&mut Findings) + Send + Sync + 'static,
    ) -> Self {
        let frame_bytes_max =
            node.command_bytes_max().max(Membership::ADDRESS_BYTES_MAX) + OVERHEAD_BYTES;
        let is_closed = watch::Sender::new(false);
        Self {
            _health_check: node.add_health_check(report),
            shedder: LoadShedder::new(node.request_timeout()),
            node,
            typed,
            host,
            limits,
            access,
            frame_bytes_max,
            is_closed,
            recent_health: RecentHealth::default(),
        }
    }

    /// Closes the connections to this group.
    pub(crate) fn close(&self) {
        self.is_closed.send_replace(true);
    }

    pub(crate) fn status(&self) -> Status {
        self.node.status()
    }

    pub(crate) fn upgrade(&self) -> Upgrade {
        self.node.upgrade()
    }
}

impl Handler for GroupService {
    fn frame_bytes_max(&self) -> usize {
        self.frame_bytes_max
    }

    async fn handle(&self, call: Call, caller: Caller<'_>) -> Handled {
        let is_read_only = call.permission() == Some(Permission::Read)
            || matches!(call, Call::Admin(AdminCall::ReadEntries { .. }));
        let (reply, reserved) = handle_call(self, call, caller).await;
        let leader = self.node.known_leader();
        Handled {
            no_leader_reason: no_leader_reason(&self.node, &reply),
            result: (leader, reply),
            is_read_only,
            reserved,
        }
    }

    async fn closed(&self) {
        let _ = self
            .is_closed
            .subscribe()
            .wait_for(|is_closed| *is_closed)
            .await;
    }
}

/// Authorizes and executes a call. Returns the reply, and its share of the response budget if
/// already reserved.
async fn handle_call(
    server: &GroupService,
    call: Call,
    caller: Caller<'_>,
) -> (Result<Reply, Error>, Option<ResponsePermit>) {
    let required_permission = call.permission().unwrap_or(Permission::Read);
    let mut reserved = None;
    let reply = match call {
        _ if required_permission > caller.permission => Err(Error::Refused {
            reason: server.access.denial(caller.permission, required_permission),
        }),
        Call::Request(Request::Query { level, query }) => {
            let read = (server.typed.query)(level, query, server.limits.responses.clone());
            let result = caller.cancel.guard(read).await.flatten();
            result.map(|(response, permit)| {
                reserved = permit;
                Reply::Query(response)
            })
        }
        Call::Request(Request::Session {
            op: SessionOp::Open { idle_max_ms },
            ..
        }) => server
            .node
            .open_session(idle_max_ms)
            .await
            .map(|(index, response)| Reply::Session(index, response)),
        Call::Request(Request::Session { op, command }) => {
            let responses = server.limits.responses.clone();
            let keep = move |response| reserve_in_session(response, &responses);
            let bytes = command.len();
            let propose = || server.node.propose_in_session_with(op, command, keep);
            server
                .shedder
                .run(bytes, propose)
                .await
                .flatten()
                .and_then(|(index, result)| {
                    let (response, permit) = result?;
                    reserved = permit;
                    Ok(Reply::Session(index, response))
                })
        }
        Call::Request(Request::Keyed { key, command }) => {
            let bytes = command.len();
            let propose = || Box::pin(run_keyed(&server.node, key, command));
            let result = server.shedder.run(bytes, propose).await.flatten();
            result.map(|(index, answer)| Reply::Keyed(index, within_limit(answer)))
        }
        Call::Admin(call) => Box::pin(handle_admin_call(server, call, caller))
            .await
            .map(Reply::Query),
        Call::Extension(_) => Err(Error::Refused {
            reason: NAMES_NO_EXTENSION.to_owned(),
        }),
    };
    (reply, reserved)
}

/// Executes an admin call. Its future is large, so the task of a command or a query must not
/// contain it.
async fn handle_admin_call(
    server: &GroupService,
    call: AdminCall,
    caller: Caller<'_>,
) -> Result<Bytes, Error> {
    match call {
        AdminCall::Backup { is_local } => {
            send_backup(&server.node, is_local, caller.number, caller.replies).await?;
            Ok(Bytes::new())
        }
        AdminCall::Schema => Ok((server.typed.schema)().encode()),
        AdminCall::RecentHealth => Ok(server.recent_health.get(&server.node).await),
        call => execute_admin_call(call, &server.node, server.host.as_deref(), caller).await,
    }
}

/// Drops a response that no frame can hold. A cached response is far smaller.
fn within_limit(answer: KeyedAnswer) -> KeyedAnswer {
    match answer {
        KeyedAnswer::Applied(response) => {
            KeyedAnswer::Applied(response.filter(|it| it.len() <= wire::RESPONSE_BYTES_MAX))
        }
        answer => answer,
    }
}

/// Reserves budget for a query result, or drops the result. Must run inside the query: the node
/// runs all waiting queries back to back, so if the request tasks reserved budget, all results
/// would be in memory before the first reservation.
fn reserve(
    response: Bytes,
    responses: &ResponseBudget,
) -> Result<(Bytes, Option<ResponsePermit>), Error> {
    if response.len() > wire::RESPONSE_BYTES_MAX {
        return Err(Error::TooLarge {
            bytes: response.len(),
            bytes_max: wire::RESPONSE_BYTES_MAX,
        });
    }
    if response.len() <= UNCOUNTED_BYTES_MAX {
        return Ok((response, None));
    }
    let permit = responses.reserve(response.len()).ok_or(Error::Busy {
        bytes_max: responses.bytes_max,
    })?;
    Ok((response, Some(permit)))
}

/// Reserves budget for a command's response as the command is applied, because the node applies all
/// commands of an entry back to back. A dropped response stays cached in the session.
fn reserve_in_session(
    response: SessionAnswer,
    responses: &ResponseBudget,
) -> Result<(SessionAnswer, Option<ResponsePermit>), Error> {
    let SessionAnswer::Answered(response) = response else {
        return Ok((response, None));
    };
    match reserve(response, responses) {
        Ok((response, permit)) => Ok((SessionAnswer::Answered(response), permit)),
        Err(Error::TooLarge { .. }) => Ok((SessionAnswer::CarriedOut, None)),
        Err(_) => Err(Error::outcome_unknown(NOT_READ)),
    }
}
