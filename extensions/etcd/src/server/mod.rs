//! [`Server`]: accepts client connections, and routes gRPC and plain HTTP requests on the same
//! port.

mod authority;
mod buffered_stream;
mod compaction;
mod gate;
mod http;
mod identity;
mod metrics;
mod probes;
mod protocols;
mod quota;
mod remote_clients;
mod require_leader;
mod takeover;
mod timekeeping;
mod tls;

use std::convert::Infallible;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, Ready, ready};
use http_body_util::Full;
use hyper::body::{Body as _, Incoming};
use hyper::header::{AUTHORIZATION, HeaderValue, ORIGIN};
use hyper::service::service_fn;
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use quorate::Node;
use quorate_consensus_api::OptionError;
use quorate_net::http::{Closing, serve_port};
use quorate_net::internal::{AcceptLoop, ConnectionLimit, is_loopback};
use quorate_net::{ByteStream, Socket};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpListener;
use tokio::sync::SetOnce;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::{Code, Status};

use crate::accounts::Caller;
use crate::config::ServerConfig;
use crate::gateway;
use crate::grpc::metrics::code_of;
use crate::grpc::status::no_leader;
use crate::intake::{AdmittedCall, Budgets, ChargedBody, ResponseLimiter, STREAM_WINDOW_BYTES};
use crate::member::availability::{has_leader, stopped};
use crate::member::{MemberHandle, PortState};
use crate::server::buffered_stream::BufferedStream;
pub use crate::server::compaction::Retention;
use crate::server::compaction::compact;
use crate::server::gate::Gate;
pub use crate::server::protocols::{PortServices, Protocols};
use crate::server::remote_clients::Channel;
use crate::server::timekeeping::{advance_lease_time, advance_token_time, expire_leases};
pub use crate::server::tls::{PeerTls, PeerTlsConfig, Tls, TlsConfig};
use crate::services::kv::{put, range, transaction};
use crate::services::watch;
use crate::state::{Announcement, Feeds, State};
use crate::wire::auth_server::AuthServer;
use crate::wire::cluster_server::ClusterServer;
use crate::wire::health::health_server::HealthServer;
use crate::wire::kv_server::KvServer;
use crate::wire::lease_server::LeaseServer;
use crate::wire::maintenance_server::MaintenanceServer;
use crate::wire::v3electionpb::election_server::ElectionServer;
use crate::wire::v3lockpb::lock_server::LockServer;

/// Maximum number of calls on a connection that were cancelled before the member saw them. Calls
/// time out in bursts while a member stalls, and a connection that exceeds this limit is closed.
const CANCELLED_CALLS_MAX: usize = 65_536;
/// The flow control window of a connection. The HTTP/2 library closes a connection with more than
/// one unread small message for each 512 bytes of this window, as when a client creates thousands
/// of watchers at once.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Maximum size of the buffers of an HTTP/1 connection, and so of the headers of a request.
const HTTP1_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Idle time before an HTTP/2 keep-alive ping, and also the timeout for its acknowledgement.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a port reloads its certificates even without new connections, so that a
/// renewal clears the health problem.
const TLS_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Time that clients have to receive pending responses after the node has stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which the leader checks for learners to promote.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(500);
/// The metadata key that carries a client's token.
const TOKEN: &str = "token";

/// An etcd-compatible server for the clients of a member.
#[derive(Clone)]
pub struct Server {
    member: MemberHandle,
    /// Holds back requests while the member starts.
    gate: Gate,
}

impl Server {
    /// Creates a server for `node`. `watches` must come from [`State::watches`] of the node's
    /// state.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn new(node: Node<State>, watches: Feeds) -> Self {
        let config = ServerConfig::default();
        Self::start(node, watches, &config, PortState::new(&config))
    }

    /// Creates a server for `node` with the options in `config`. `watches` must come from
    /// [`State::watches`] of the node's state.
    ///
    /// # Errors
    /// [`OptionError`] names an option that is outside of its range.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn with_config(
        node: Node<State>,
        watches: Feeds,
        config: &ServerConfig,
    ) -> Result<Self, OptionError> {
        Ok(StartingServer::new(config)?.start(node, watches, |_| ()))
    }

    fn start(
        node: Node<State>,
        watches: Feeds,
        config: &ServerConfig,
        ports: Arc<PortState>,
    ) -> Self {
        let member = MemberHandle::new(node, watches, config, ports);
        let node = member.node();
        tokio::spawn(node.supervise("the timer of leases", advance_lease_time(member.clone())));
        tokio::spawn(node.supervise("the expiry of leases", expire_leases(member.clone())));
        tokio::spawn(node.supervise(
            "the publication of the quota",
            quota::publish_quota(member.clone()),
        ));
        tokio::spawn(node.supervise("the timer of tokens", advance_token_time(member.clone())));
        tokio::spawn(node.supervise(
            "the promotion of new members",
            promote_periodically(member.clone()),
        ));
        Self {
            member,
            gate: Gate::default(),
        }
    }

    /// Holds back requests until [`announce`](Self::announce) succeeds, so that ports can open
    /// while the member replays its log. Liveness probes, metrics and status requests are not held
    /// back.
    ///
    /// If the cluster is not available after two election timeouts, the member serves its own
    /// state, provided that it has the users and permissions with which it last served. The server
    /// keeps their digest in `file`. Otherwise requests fail with "no leader".
    pub fn hold_requests(&self, file: PathBuf) {
        let wait = self.member.config().election_timeout.saturating_mul(2);
        let task = self.gate.close(self.member.clone(), wait, file);
        tokio::spawn(
            self.member
                .node()
                .supervise("the admission of requests", task),
        );
    }

    /// Publishes this member's name and URLs for `MemberList`. Succeeds only if the cluster is
    /// available.
    ///
    /// # Errors
    /// If no majority responded in time, or if this member was added as a voter and is not promoted
    /// yet. The call can be retried.
    pub async fn announce(&self, announcement: Announcement) -> Result<(), Status> {
        self.member.announce_self(announcement).await?;
        self.gate.open();
        Ok(())
    }

    /// Starts automatic compaction. All members should be given the same `retention`.
    pub fn retain(&self, retention: Retention) {
        let compaction = compact(self.member.clone(), retention);
        tokio::spawn(
            self.member
                .node()
                .supervise("automatic compaction", compaction),
        );
    }

    /// Accepts clients until the node stops. Dropping the future closes their connections.
    ///
    /// The calls of other machines are refused unless they have a client certificate, or
    /// authentication is enabled. [`ServerConfig`] has the exceptions.
    pub async fn accept(&self, listener: TcpListener) {
        self.accept_for(listener, PortServices::Everything, None)
            .await;
    }

    /// Accepts clients like [`accept`](Self::accept), on a port that uses TLS or exposes only some
    /// services.
    pub async fn accept_for(
        &self,
        listener: TcpListener,
        services: PortServices,
        tls: Option<Tls>,
    ) {
        self.accept_from(listener.into(), services.into(), tls)
            .await;
    }

    /// Accepts clients like [`accept_for`](Self::accept_for), from any source of connections, such
    /// as a Unix socket.
    pub async fn accept_from(
        &self,
        incoming: quorate::transport::Incoming,
        protocols: Protocols,
        tls: Option<Tls>,
    ) {
        let acceptor = Acceptor {
            ports: self.member.ports().clone(),
            server: Arc::new(SetOnce::new_with(Some(self.clone()))),
        };
        acceptor.accept(incoming, protocols, tls).await;
    }
}

/// A [`Server`] whose node has not started yet, for example because it reads a long log.
///
/// Its ports respond to probes: the member is alive, and not ready. Other requests wait for the
/// node. No port or connection is closed when the node takes over.
pub struct StartingServer {
    config: ServerConfig,
    acceptor: Acceptor,
}

impl StartingServer {
    /// Creates a server with the options in `config`.
    ///
    /// # Errors
    /// [`OptionError`] names an option that is outside of its range.
    pub fn new(config: &ServerConfig) -> Result<Self, OptionError> {
        config.check()?;
        Ok(Self {
            config: config.clone(),
            acceptor: Acceptor {
                ports: PortState::new(config),
                server: Arc::default(),
            },
        })
    }

    /// Returns a future that accepts clients like [`Server::accept_from`]. Drop it if the node
    /// never starts.
    pub fn accept_from(
        &self,
        incoming: quorate::transport::Incoming,
        protocols: Protocols,
        tls: Option<Tls>,
    ) -> impl Future<Output = ()> + use<> {
        self.acceptor.clone().accept(incoming, protocols, tls)
    }

    /// Creates the server for `node` like [`Server::new`], calls `prepare`, and then passes the
    /// requests of all ports to the server.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(self, node: Node<State>, watches: Feeds, prepare: impl FnOnce(&Server)) -> Server {
        let server = Server::start(node, watches, &self.config, self.acceptor.ports);
        prepare(&server);
        // Only this call sets the value.
        let _ = self.acceptor.server.set(server.clone());
        server
    }
}

/// What a port needs to serve its connections, before and after the start of the node.
#[derive(Clone)]
struct Acceptor {
    ports: Arc<PortState>,
    /// The server, once its node has started.
    server: Arc<SetOnce<Server>>,
}

impl Acceptor {
    async fn accept(
        self,
        incoming: quorate::transport::Incoming,
        protocols: Protocols,
        tls: Option<Tls>,
    ) {
        let limit = ConnectionLimit::Total(self.ports.budgets.connections_max);
        let is_local = incoming.is_local();
        let address = incoming.to_string();
        let port = AcceptLoop::new("the client port", incoming, limit);
        let serve = |stream, _, closing| {
            serve(
                stream,
                is_local,
                self.clone(),
                protocols,
                tls.clone(),
                closing,
            )
        };
        let stop = async {
            let Server { member, gate } = self.server.wait().await;
            let _certificates = tls.clone().map(|tls| {
                member
                    .node()
                    .add_health_check(move |findings| tls.check_health(findings))
            });
            let report = remote_clients::report(member, gate, &address, is_local, tls.as_ref());
            tokio::select! {
                () = stopped(member.availability()) => {}
                () = reload_periodically(tls.as_ref()) => {}
                () = report, if protocols != Protocols::Metrics => {}
            }
        };
        // Each connection ends by itself, once it has sent its pending responses.
        serve_port(port, serve, stop, Duration::MAX).await;
    }

    /// Responds to a request that has arrived before the start of the node.
    async fn admit_early(
        self,
        protocols: Protocols,
        channel: Channel,
        user: Option<Arc<str>>,
        request: Request<Incoming>,
    ) -> Response<Body> {
        if let Some(refusal) = protocols.refusal(&request) {
            return refusal;
        }
        let window = charge_window(&self.ports.budgets, &request);
        if window.is_none() || require_leader::cannot_wait(&request) {
            return match protocols::unavailable(&request) {
                Some(response) if !protocols::is_grpc(&request) => response,
                _ => no_leader().into_http(),
            };
        }
        if let Some(response) = http::handle_starting(request.method(), request.uri()) {
            // As at the gate, a client port lets a readiness probe wait for the start.
            let waits = !response.status().is_success() && protocols != Protocols::Metrics;
            if !waits || timeout(gate::WAIT_MIN, self.server.wait()).await.is_err() {
                return response.map(Body::new);
            }
        }
        let server = self.server.wait().await.clone();
        drop(window);
        admit(server, protocols, channel, user, request).await
    }
}

/// Periodically reloads the certificates of a port, if it has any. Never returns.
async fn reload_periodically(tls: Option<&Tls>) {
    let Some(tls) = tls else {
        return std::future::pending().await;
    };
    let mut reloads = interval(TLS_RELOAD_INTERVAL);
    reloads.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        reloads.tick().await;
        tls.reload();
    }
}

/// Periodically promotes the learners that were added as voters, until the node stops.
async fn promote_periodically(member: MemberHandle) {
    while member.status().borrow().stopped.is_none() {
        sleep(PROMOTION_INTERVAL).await;
        member.promote_pending_voters().await;
    }
}

/// Runs the TLS handshake if the port uses TLS, and serves the connection until the client
/// disconnects or the port closes. `is_local` is true if only this machine reaches the port.
async fn serve(
    stream: ByteStream,
    is_local: bool,
    acceptor: Acceptor,
    protocols: Protocols,
    tls: Option<Tls>,
    mut closing: Closing,
) {
    if let Some(tcp) = stream.as_tcp() {
        // HTTP/1 has no pings, so only TCP detects that the client of an idle stream has vanished.
        let _ = SockRef::from(tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE));
    }
    let is_local = is_local || stream.remote_addr().is_some_and(is_loopback);
    let socket = match &tls {
        Some(tls) => match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(socket)) => socket,
            Ok(Err(_)) | Err(_) => return,
        },
        None => Socket::Plain(stream),
    };
    let is_encrypted = matches!(socket, Socket::Tls(_));
    let channel = Channel {
        is_local,
        is_encrypted,
        has_certificate: is_encrypted && tls.as_ref().is_some_and(Tls::requires_certificates),
    };
    let Acceptor { ports, server } = acceptor.clone();
    let grant = tls.as_ref().map_or_default(|tls| tls.grant(&socket));
    let user = tls.and_then(|tls| tls.user(&socket)).map(Arc::from);
    let stream = ByteStream::from(socket);
    // The same port serves HTTP/2, so the HTTP/1 server of `quorate_net` does not fit.
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .max_buf_size(HTTP1_BUFFER_BYTES_MAX);
    let mut http2 = builder.http2();
    http2
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE);
    http2
        .max_concurrent_streams(ports.budgets.streams_max)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    // This limit counts over the life of a connection, and late messages of cancelled calls count
    // too.
    http2.max_local_error_reset_streams(None);
    // gRPC has no use for this header, which both sides would process for each call.
    http2.auto_date_header(false);
    let stream = ports.grpc_metrics.count_traffic(stream);
    let limiter = ResponseLimiter::new(&ports.budgets);
    let has_request = AtomicBool::new(false);
    // A client of gRPC sends its calls to the members that have sent their HTTP/2 settings, so a
    // starting member sends those only to a client that has not waited for them, such as a prober.
    let may_send = || server.initialized() || has_request.load(Ordering::Relaxed);
    let service = service_fn(|request| {
        let limiter = limiter.clone();
        let user = user.clone();
        let responding = if let Some(server) = server.get() {
            admit(server.clone(), protocols, channel, user, request)
        } else {
            has_request.store(true, Ordering::Relaxed);
            let early = acceptor
                .clone()
                .admit_early(protocols, channel, user, request);
            Either::Right(early.boxed())
        };
        responding.map(|response| Ok::<_, Infallible>(response.map(|body| limiter.limit(body))))
    });
    let buffered = BufferedStream::new(stream);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(buffered.clone()), service));
    // The start of the node wakes this task, which then sends its buffer.
    let revoked = async { channel.revoked(&server.wait().await.member).await };
    let must_close = async {
        tokio::select! {
            () = closing.wait() => {}
            () = revoked => {}
        }
    };
    let ended = tokio::select! {
        biased;
        () = grant.revoked() => Ok(()),
        ended = buffered.drive(connection.as_mut(), may_send) => ended,
        () = must_close => {
            connection.as_mut().graceful_shutdown();
            timeout(DRAIN_TIMEOUT, buffered.drive(connection, may_send)).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!("a connection ended: {error}");
    }
}

/// The future of a response. A connection creates the tasks of all its new requests before any of
/// them runs, so a refusal must not take the memory of a call.
type Responding = Either<Ready<Response<Body>>, BoxFuture<'static, Response<Body>>>;

/// Routes a request if the port serves its protocol, once the member has a state to serve.
fn admit(
    Server { member, gate }: Server,
    protocols: Protocols,
    channel: Channel,
    user: Option<Arc<str>>,
    request: Request<Incoming>,
) -> Responding {
    let is_encrypted = channel.is_encrypted;
    if let Some(refusal) = protocols.refusal(&request) {
        return Either::Left(ready(refusal));
    }
    let is_held = gate.is_closed()
        && protocols != Protocols::Metrics
        && !protocols::is_about_process(&request);
    if is_held && require_leader::cannot_wait(&request) {
        return Either::Left(ready(no_leader().into_http()));
    }
    if protocols != Protocols::Metrics && protocols::is_grpc(&request) {
        // Clients of gRPC name arbitrary hosts. A page can send gRPC too, but only in a `POST`, to
        // which the browser adds `Origin`.
        if (request.version() != Version::HTTP_2 || request.headers().contains_key(ORIGIN))
            && let Some(refusal) = gateway::site_refusal(&member, is_encrypted, true, &request)
        {
            return Either::Left(ready(refusal));
        }
        return serve_call(
            member,
            is_held.then_some(gate),
            channel,
            user,
            request.map(Body::new),
        );
    }
    Either::Right(Box::pin(async move {
        if is_held
            && !pass_unread(&member, &gate, &request).await
            && let Some(response) = protocols::unavailable(&request)
        {
            return response;
        }
        let client = gateway::Client {
            is_encrypted,
            has_user: user.is_some(),
        };
        route_http(&member, protocols.services(), channel, client, request).await
    }))
}

/// Waits at the gate with a request whose body is not read yet. Returns true if the gate is open.
fn pass_unread<'a>(
    member: &'a MemberHandle,
    gate: &'a Gate,
    request: &Request<Incoming>,
) -> impl Future<Output = bool> + use<'a> {
    let window = charge_window(member.budgets(), request);
    async move {
        let Some(_window) = window else { return false };
        gate.pass(member).await
    }
}

/// Charges the bytes that a client can send while its request waits unread. Returns `None` if the
/// budget has no room.
fn charge_window(budgets: &Budgets, request: &Request<Incoming>) -> Option<ChargedBody> {
    let is_buffered = request.version() == Version::HTTP_2 && !request.body().is_end_stream();
    let mut window = ChargedBody::new(Body::empty(), budgets);
    if is_buffered {
        window.charge_more(STREAM_WINDOW_BYTES as usize).ok()?;
    }
    Some(window)
}

/// Passes a request that is not gRPC to the JSON gateway or an HTTP endpoint.
async fn route_http(
    member: &MemberHandle,
    services: PortServices,
    channel: Channel,
    client: gateway::Client,
    request: Request<Incoming>,
) -> Response<Body> {
    let is_call =
        services != PortServices::Metrics && gateway::serves(member, request.uri().path());
    // This check follows the gate, because it needs to know whether authentication is enabled.
    if let Some(refusal) = gateway::site_refusal(member, client.is_encrypted, is_call, &request) {
        return refusal;
    }
    if is_call {
        let execute = |call| serve_call(member.clone(), None, channel, None, call);
        return gateway::handle(member, client, request.map(Body::new), execute).await;
    }
    let (head, body) = request.into_parts();
    drop(body); // the HTTP/2 library would buffer it
    let response = http::handle(member, head.method, head.uri).await;
    response.map(|text| Body::new(Full::new(Bytes::from(text))))
}

/// Counts a gRPC call, receives it within the memory budgets, and passes it to its service once the
/// `gate` is open.
fn serve_call(
    member: MemberHandle,
    gate: Option<Gate>,
    channel: Channel,
    user: Option<Arc<str>>,
    request: Request<Body>,
) -> Responding {
    let counted = member.grpc_metrics().start(request.uri().path());
    let finish = |response| match counted {
        Some(counted) => counted.finish_with(response),
        None => response,
    };
    let call = match AdmittedCall::new(request, member.budgets()) {
        Ok(call) => call,
        Err(refusal) => return Either::Left(ready(finish(refusal.into_http()))),
    };
    Either::Right(Box::pin(async move {
        let member = &member;
        let service = |request| async move {
            // Boxed, so that the future of every other call stays small.
            if let Some(gate) = gate
                && !Box::pin(gate.pass(member)).await
            {
                return no_leader().into_http();
            }
            let Ok(response) = route_grpc(member, channel, user, request).await;
            response
        };
        let response = call.serve(member.budgets(), member.config(), service).await;
        finish(response.unwrap_or_else(Status::into_http))
    }))
}

/// Identifies the caller, and passes the request to its gRPC service.
async fn route_grpc(
    member: &MemberHandle,
    channel: Channel,
    user: Option<Arc<str>>,
    request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let needs_leader = require_leader::is_required(&request);
    if needs_leader && !has_leader(&member.status().borrow()) {
        return Ok(no_leader().into_http());
    }
    let token = request
        .headers()
        .get(TOKEN)
        .or_else(|| request.headers().get(AUTHORIZATION));
    let caller = match token {
        None if user.is_none() => Caller::Nobody,
        _ => {
            member
                .identify(token.map(HeaderValue::as_bytes), user.as_deref())
                .await
        }
    };
    let as_caller = member.on_behalf_of(caller);
    let uri = request.uri().clone();
    if let Err(refusal) = channel.check(&as_caller, uri.path()) {
        return Ok(refusal.into_http());
    }
    let (service, method) = uri
        .path()
        .trim_start_matches('/')
        .split_once('/')
        .unwrap_or_default();
    macro_rules! dispatch {
        ($server:ident) => {
            $server::new(as_caller)
                .max_decoding_message_size(member.config().message_bytes_max())
                .call(request)
                .await?
        };
    }
    let response = match service {
        _ if uri.path() == "/etcdserverpb.KV/Range" => range::handle(&as_caller, request)
            .await
            .unwrap_or_else(Status::into_http),
        _ if uri.path() == "/etcdserverpb.KV/Put" => put::handle(&as_caller, request)
            .await
            .unwrap_or_else(Status::into_http),
        "etcdserverpb.KV" if method == "DeleteRange" => {
            transaction::handle_delete(&as_caller, request)
                .await
                .unwrap_or_else(Status::into_http)
        }
        "etcdserverpb.KV" if method == "Txn" => transaction::handle(&as_caller, request)
            .await
            .unwrap_or_else(Status::into_http),
        "etcdserverpb.KV" => dispatch!(KvServer),
        "etcdserverpb.Watch" if uri.path() == "/etcdserverpb.Watch/Watch" => {
            watch::handle(as_caller, request)
        }
        "etcdserverpb.Watch" => Status::unimplemented("").into_http(),
        "etcdserverpb.Lease" => dispatch!(LeaseServer),
        "etcdserverpb.Cluster" => dispatch!(ClusterServer),
        "etcdserverpb.Maintenance" => dispatch!(MaintenanceServer),
        "etcdserverpb.Auth" => dispatch!(AuthServer),
        "v3lockpb.Lock" => dispatch!(LockServer),
        "v3electionpb.Election" => dispatch!(ElectionServer),
        "grpc.health.v1.Health" => dispatch!(HealthServer),
        _ => return Ok(Status::unimplemented(format!("unknown service {service}")).into_http()),
    };
    let code = code_of(response.headers());
    // The generated services do not name the unknown method.
    if code == Code::Unimplemented && !response.headers().contains_key("grpc-message") {
        let message = format!("unknown method {method} for service {service}");
        return Ok(Status::unimplemented(message).into_http());
    }
    if needs_leader {
        let availability = member.availability();
        return Ok(require_leader::end_without_leader(
            response,
            service,
            method,
            availability,
        ));
    }
    Ok(response)
}
