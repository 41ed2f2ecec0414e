//! [`Cluster`]: runs members as processes, and sends requests to them.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use prost::Message;
use quorate_etcd::wire::{
    AuthEnableRequest, AuthEnableResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse, AuthenticateRequest, AuthenticateResponse, KeyValue, MemberAddRequest,
    MemberAddResponse, MemberListRequest, MemberListResponse, PutRequest, PutResponse, RangeRequest,
    RangeResponse, SnapshotRequest, SnapshotResponse, WatchRequest, WatchResponse,
};
use tempfile::TempDir;
use tests::ports::free_ports;
use tests::process::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-etcd");
/// Timeout for any step. Generous, because the machine may be loaded.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Up to 4 member processes, with their ports and data directories.
pub(crate) struct Cluster {
    /// Declared first, so that the processes are killed before their directory is removed.
    members: HashMap<usize, Process>,
    directory: TempDir,
    engine: String,
    client_ports: [u16; 4],
    peer_ports: [u16; 4],
    metrics_ports: [u16; 4],
    /// The token that is sent with each call.
    pub(crate) token: Option<String>,
    /// The peer secret for members that are started from now on.
    pub(crate) secret: &'static str,
    /// For peer TLS: the trusted authority, the member's certificate and its key.
    pub(crate) certificates: Option<[Vec<u8>; 3]>,
    /// The members' `--initial-cluster-token`.
    pub(crate) name: &'static str,
    /// Further flags for members that are started or restored from now on.
    pub(crate) flags: Vec<&'static str>,
}

impl Cluster {
    pub(crate) async fn start(engine: &str) -> Self {
        let mut cluster = Self::new(engine);
        (1..=3).for_each(|id| cluster.spawn(id, "new"));
        for id in 1..=3 {
            cluster.value(id, "none".to_owned()).await;
        }
        cluster
    }

    /// Creates a cluster without starting any member.
    pub(crate) fn new(engine: &str) -> Self {
        Self {
            directory: TempDir::new().unwrap(),
            engine: engine.to_owned(),
            client_ports: free_ports(),
            peer_ports: free_ports(),
            metrics_ports: free_ports(),
            members: HashMap::new(),
            token: None,
            secret: "a secret that all members of the test share",
            certificates: None,
            name: "etcd-cluster",
            flags: Vec::new(),
        }
    }

    pub(crate) fn client_url(&self, id: usize) -> String {
        format!("http://127.0.0.1:{}", self.client_ports[id - 1])
    }

    pub(crate) fn peer_url(&self, id: usize) -> String {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.peer_ports[id - 1])
    }

    pub(crate) fn spawn(&mut self, id: usize, state: &str) {
        self.members.insert(id, Process::start(self.add_flags(&mut Command::new(PROGRAM), id, state)));
    }

    /// Starts a member, and waits until it has logged `text`.
    pub(crate) async fn spawn_until_logged(&mut self, id: usize, state: &str, text: &str) {
        let (log, mut command) = (self.directory.path().join(format!("n{id}.log")), Command::new(PROGRAM));
        self.add_flags(&mut command, id, state).env_remove("RUST_LOG").stderr(File::create(&log).unwrap());
        self.members.insert(id, Process::start(&mut command));
        let begin = Instant::now();
        loop {
            let logged = std::fs::read_to_string(&log).unwrap();
            if logged.contains(text) {
                return;
            }
            assert!(begin.elapsed() < TIMEOUT, "member {id} has not logged {text:?}: {logged}");
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a member exits, and returns its exit code.
    pub(crate) async fn exit_code(&mut self, id: usize) -> Option<i32> {
        let (mut member, begin) = (self.members.remove(&id).unwrap(), Instant::now());
        loop {
            if let Some(status) = member.0.try_wait().unwrap() {
                return status.code();
            }
            assert!(begin.elapsed() < TIMEOUT, "member {id} still runs");
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns a member's data directory.
    pub(crate) fn data(&self, id: usize) -> PathBuf {
        self.directory.path().join(format!("n{id}"))
    }

    /// Returns the linearizable member list of a member.
    pub(crate) async fn list(&self, id: usize) -> MemberListResponse {
        self.call(id, "Cluster/MemberList", MemberListRequest { linearizable: true }).await.unwrap()
    }

    /// Returns the cluster ID and the member ID that a member reports.
    pub(crate) async fn identity(&self, id: usize) -> (u64, u64) {
        let header = self.list(id).await.header.unwrap();
        (header.cluster_id, header.member_id)
    }

    /// Asks the member `at` to add the member `id`, and returns the new member ID.
    pub(crate) async fn add(&self, at: usize, id: usize) -> u64 {
        let add = MemberAddRequest { peer_urls: vec![self.peer_url(id)], is_learner: false };
        self.call::<_, MemberAddResponse>(at, "Cluster/MemberAdd", add).await.unwrap().member.unwrap().id
    }

    /// Waits until the member `at` lists `count` members, all of them voters.
    pub(crate) async fn wait_for_voters(&self, at: usize, count: usize) {
        let begin = Instant::now();
        loop {
            let members = self.list(at).await.members;
            if members.len() == count && members.iter().all(|member| !member.is_learner) {
                return;
            }
            assert!(begin.elapsed() < TIMEOUT, "{members:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Runs `restore` for a member. On failure, returns the program's standard error.
    pub(crate) fn restore(&self, id: usize, file: &Path) -> Result<(), String> {
        let ended =
            self.add_flags(Command::new(PROGRAM).arg("restore").arg(file), id, "new").output().unwrap();
        if ended.status.success() { Ok(()) } else { Err(String::from_utf8(ended.stderr).unwrap()) }
    }

    fn add_flags<'a>(&self, command: &'a mut Command, id: usize, state: &str) -> &'a mut Command {
        let listed = (1..=id.max(3)).map(|id| format!("n{id}={}", self.peer_url(id)));
        command.arg("--name").arg(format!("n{id}"));
        command.arg("--data-dir").arg(self.data(id));
        command.arg(format!("--engine={}", self.engine));
        command.arg(format!("--listen-client-urls={}", self.client_url(id)));
        command.arg(format!("--listen-metrics-urls=http://127.0.0.1:{}", self.metrics_ports[id - 1]));
        command.arg(format!("--listen-peer-urls={}", self.peer_url(id)));
        command.arg(format!("--initial-cluster={}", listed.collect::<Vec<_>>().join(",")));
        command.arg(format!("--initial-cluster-state={state}"));
        command.arg(format!("--initial-cluster-token={}", self.name));
        let secret = self.directory.path().join(format!("n{id}.secret"));
        std::fs::write(&secret, self.secret).unwrap();
        command.arg("--peer-secret-file").arg(secret);
        let flags = ["peer-trusted-ca-file", "peer-cert-file", "peer-key-file"];
        for (flag, content) in flags.iter().zip(self.certificates.iter().flatten()) {
            let file = self.directory.path().join(format!("n{id}.{flag}"));
            std::fs::write(&file, content).unwrap();
            command.arg(format!("--{flag}")).arg(file).arg("--peer-client-cert-auth=true");
        }
        command.args(&self.flags).stdin(Stdio::null())
    }

    /// Starts a member and waits until it serves reads.
    pub(crate) async fn start_member(&mut self, id: usize, state: &str) {
        self.spawn(id, state);
        self.value(id, "none".to_owned()).await;
    }

    /// Returns the modes of a member's data directory, its `origin.json`, its log directory and a log file.
    pub(crate) fn modes(&self, id: usize) -> [u32; 4] {
        let data = self.data(id);
        ["", "origin.json", "log", "log/IDENTITY"]
            .map(|name| data.join(name).metadata().unwrap().permissions().mode() & 0o777)
    }

    pub(crate) fn kill(&mut self, id: usize) {
        self.members.remove(&id).unwrap();
    }

    /// Sends SIGTERM to a member.
    pub(crate) fn terminate(&self, id: usize) {
        self.members[&id].signal("-TERM");
    }

    /// Waits until a member's metrics port is open, and returns the response to `GET /metrics`.
    pub(crate) async fn metrics(&self, id: usize) -> String {
        self.get(id, "/metrics").await
    }

    /// Waits until a member's metrics port is open, and returns the response to a `GET` of `path`.
    pub(crate) async fn get(&self, id: usize, path: &str) -> String {
        let begin = Instant::now();
        let mut stream = loop {
            match TcpStream::connect(("127.0.0.1", self.metrics_ports[id - 1])).await {
                Err(_) if begin.elapsed() < TIMEOUT => sleep(Duration::from_millis(20)).await,
                connected => break connected.unwrap(),
            }
        };
        let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut shown = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut shown)).await.unwrap().unwrap();
        shown
    }

    async fn client(&self, id: usize) -> Result<Grpc<Channel>, Status> {
        let endpoint = Endpoint::from_shared(self.client_url(id)).unwrap();
        let channel = endpoint.connect().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = Grpc::new(channel);
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(client)
    }

    fn with_token<Q>(&self, request: Q) -> Request<Q> {
        let mut request = Request::new(request);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        request
    }

    /// Returns the bytes that `etcdctl snapshot save` would write.
    pub(crate) async fn snapshot(&self, id: usize) -> Result<Vec<u8>, Status> {
        let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Snapshot");
        let (mut client, request) = (self.client(id).await?, self.with_token(SnapshotRequest {}));
        let mut chunks: Streaming<SnapshotResponse> =
            client.server_streaming(request, path, ProstCodec::default()).await?.into_inner();
        let mut file = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            file.extend_from_slice(&chunk.blob);
        }
        Ok(file)
    }

    /// Calls a unary method, and retries while the member is unavailable, as clients do.
    pub(crate) async fn call<Q, A>(&self, id: usize, method: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let path: PathAndQuery = format!("/etcdserverpb.{method}").parse().unwrap();
        let begin = Instant::now();
        loop {
            let response = match self.client(id).await {
                Ok(mut client) => {
                    client.unary(self.with_token(request.clone()), path.clone(), ProstCodec::default()).await
                }
                Err(status) => Err(status),
            };
            match response {
                Err(status) if status.code() == Code::Unavailable && begin.elapsed() < TIMEOUT => {
                    sleep(Duration::from_millis(20)).await;
                }
                response => return response.map(tonic::Response::into_inner),
            }
        }
    }

    /// Adds the user `root`, grants it its role and enables authentication. The array names the member for each of the 3 steps.
    pub(crate) async fn enable_auth(&self, [adds, grants, enables]: [usize; 3]) {
        let root = || "root".to_owned();
        let add = AuthUserAddRequest { name: root(), password: "secret".to_owned(), options: None };
        self.call::<_, AuthUserAddResponse>(adds, "Auth/UserAdd", add).await.unwrap();
        let grant = AuthUserGrantRoleRequest { user: root(), role: root() };
        self.call::<_, AuthUserGrantRoleResponse>(grants, "Auth/UserGrantRole", grant).await.unwrap();
        self.call::<_, AuthEnableResponse>(enables, "Auth/AuthEnable", AuthEnableRequest {}).await.unwrap();
    }

    /// Logs in as `root` at member 1. All further calls carry the token.
    pub(crate) async fn log_in(&mut self) {
        let log_in = AuthenticateRequest { name: "root".to_owned(), password: "secret".to_owned() };
        let response: AuthenticateResponse = self.call(1, "Auth/Authenticate", log_in).await.unwrap();
        self.token = Some(response.token);
    }

    /// Puts a key and returns the new revision.
    pub(crate) async fn put(&self, id: usize, key: String) -> i64 {
        let put = PutRequest { key: key.into(), ..PutRequest::default() };
        let response: PutResponse = self.call(id, "KV/Put", put).await.unwrap();
        response.header.unwrap().revision
    }

    pub(crate) async fn value(&self, id: usize, key: String) -> Option<KeyValue> {
        let range = RangeRequest { key: key.into(), ..RangeRequest::default() };
        let mut response: RangeResponse = self.call(id, "KV/Range", range).await.unwrap();
        response.kvs.pop()
    }

    pub(crate) async fn watch(&self, id: usize, request: WatchRequest) -> Streaming<WatchResponse> {
        let requests = Request::new(futures::stream::iter([request]));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let responses = self.client(id).await.unwrap().streaming(requests, path, ProstCodec::default()).await;
        responses.unwrap().into_inner()
    }
}
