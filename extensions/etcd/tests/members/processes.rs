//! [`EtcdCluster`]: the command lines of member processes, and the requests to them.

use std::ops::{Deref, DerefMut};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use prost::Message;
use quorate_etcd::wire::{
    AuthEnableRequest, AuthEnableResponse, AuthUserAddRequest, AuthUserAddResponse,
    AuthUserGrantRoleRequest, AuthUserGrantRoleResponse, AuthenticateRequest, AuthenticateResponse,
    KeyValue, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, SnapshotRequest, SnapshotResponse,
    WatchRequest, WatchResponse,
};
use quorate_tests::http;
use quorate_tests::process::{output_of, run_to_end};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-etcd");

/// Members with the ports "client", "peer" and "metrics".
pub(crate) struct EtcdCluster {
    processes: ProcessCluster,
    engine: String,
    /// The token that is sent with each call.
    pub(crate) token: Option<String>,
    /// The peer secret for members that are started from now on.
    pub(crate) secret: &'static str,
    /// For peer TLS: the trusted authority, the member's certificate and its key.
    pub(crate) certificates: Option<[Vec<u8>; 3]>,
    /// Whether peer URLs have the scheme `http` although there are certificates.
    pub(crate) keeps_http: bool,
    /// The members' `--initial-cluster-token`.
    pub(crate) name: &'static str,
    /// Further flags for members that are started or restored from now on.
    pub(crate) flags: Vec<&'static str>,
}

impl Deref for EtcdCluster {
    type Target = ProcessCluster;

    fn deref(&self) -> &ProcessCluster {
        &self.processes
    }
}

impl DerefMut for EtcdCluster {
    fn deref_mut(&mut self) -> &mut ProcessCluster {
        &mut self.processes
    }
}

impl EtcdCluster {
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
            processes: ProcessCluster::default(),
            engine: engine.to_owned(),
            token: None,
            secret: "a secret that all members of the test share",
            certificates: None,
            keeps_http: false,
            name: "etcd-cluster",
            flags: Vec::new(),
        }
    }

    pub(crate) fn client_url(&self, id: u64) -> String {
        format!("http://{}", self.address(id, "client"))
    }

    pub(crate) fn peer_url(&self, id: u64) -> String {
        let scheme = if self.certificates.is_some() && !self.keeps_http {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{}", self.address(id, "peer"))
    }

    pub(crate) fn spawn(&mut self, id: u64, state: &str) {
        let mut command = Command::new(PROGRAM);
        self.add_flags(&mut command, id, state);
        self.launch(id, &mut command);
    }

    /// Starts a member, and waits until it has logged `text`.
    pub(crate) fn spawn_until_logged(&mut self, id: u64, state: &str, text: &str) -> String {
        let mut command = Command::new(PROGRAM);
        self.add_flags(&mut command, id, state)
            .env_remove("RUST_LOG");
        self.launch(id, &mut command).wait_for_log(text)
    }

    /// Waits until a member exits, and returns its exit code. Meanwhile the runtime closes
    /// connections that the member waits for.
    pub(crate) async fn exit_code(&self, id: u64) -> Option<i32> {
        eventually("the member to exit", async || {
            self.process(id).exit_status()
        })
        .await
        .code()
    }

    /// Returns the linearizable member list of a member.
    pub(crate) async fn list(&self, id: u64) -> MemberListResponse {
        self.call(
            id,
            "Cluster/MemberList",
            MemberListRequest { linearizable: true },
        )
        .await
        .unwrap()
    }

    /// Returns the cluster ID and the member ID that a member reports.
    pub(crate) async fn identity(&self, id: u64) -> (u64, u64) {
        let header = self.list(id).await.header.unwrap();
        (header.cluster_id, header.member_id)
    }

    /// Asks the member `at` to add the member `id`, and returns the new member ID.
    pub(crate) async fn add(&self, at: u64, id: u64) -> u64 {
        let add = MemberAddRequest {
            peer_urls: vec![self.peer_url(id)],
            is_learner: false,
        };
        self.call::<_, MemberAddResponse>(at, "Cluster/MemberAdd", add)
            .await
            .unwrap()
            .member
            .unwrap()
            .id
    }

    /// Waits until the member `at` lists `count` members, all of them voters.
    pub(crate) async fn wait_for_voters(&self, at: u64, count: usize) {
        eventually("the voters", async || {
            let members = self.list(at).await.members;
            let is_complete =
                members.len() == count && members.iter().all(|member| !member.is_learner);
            if is_complete { Ok(()) } else { Err(members) }
        })
        .await;
    }

    /// Runs `restore` for a member. On failure, returns the program's standard error.
    pub(crate) fn restore(&self, id: u64, file: &Path) -> Result<(), String> {
        output_of(self.add_flags(Command::new(PROGRAM).arg("restore").arg(file), id, "new"))
            .map(drop)
    }

    /// Runs a `restore` that must succeed, and returns its standard output and standard error.
    pub(crate) fn restore_output(&self, id: u64, file: &Path) -> [String; 2] {
        let output =
            run_to_end(self.add_flags(Command::new(PROGRAM).arg("restore").arg(file), id, "new"));
        assert!(output.status.success(), "{output:?}");
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap())
    }

    fn add_flags<'a>(&self, command: &'a mut Command, id: u64, state: &str) -> &'a mut Command {
        let listed = (1..=id.max(3)).map(|id| format!("n{id}={}", self.peer_url(id)));
        let own = "--name n{id} --data-dir {data} --listen-client-urls=http://{host}:{client} --listen-metrics-urls=http://{host}:{metrics}";
        command
            .args(own.split(' ').map(|word| self.expand(id, word)))
            .args(["--engine", &self.engine]);
        command.arg(format!("--listen-peer-urls={}", self.peer_url(id)));
        command.arg(format!(
            "--initial-cluster={}",
            listed.collect::<Vec<_>>().join(",")
        ));
        command.arg(format!("--initial-cluster-state={state}"));
        command.arg(format!("--initial-cluster-token={}", self.name));
        command
            .arg("--peer-secret-file")
            .arg(self.write_file(&format!("n{id}.secret"), self.secret));
        let flags = ["peer-trusted-ca-file", "peer-cert-file", "peer-key-file"];
        for (flag, content) in flags.iter().zip(self.certificates.iter().flatten()) {
            let file = self.write_file(&format!("n{id}.{flag}"), content);
            command
                .arg(format!("--{flag}"))
                .arg(file)
                .arg("--peer-client-cert-auth=true");
        }
        command.args(&self.flags).stdin(Stdio::null())
    }

    /// Starts a member and waits until it serves reads.
    pub(crate) async fn start_member(&mut self, id: u64, state: &str) {
        self.spawn(id, state);
        self.value(id, "none".to_owned()).await;
    }

    /// Returns the modes of a member's data directory, its `origin.json`, its log directory and a
    /// log file.
    pub(crate) fn modes(&self, id: u64) -> [u32; 4] {
        let data = self.data(id);
        ["", "origin.json", "log", "log/IDENTITY"]
            .map(|name| data.join(name).metadata().unwrap().permissions().mode() & 0o777)
    }

    /// Waits until a member's metrics port is open, and returns the response to `GET /metrics`.
    pub(crate) async fn metrics(&self, id: u64) -> String {
        self.get(id, "/metrics").await
    }

    /// Waits until a member's metrics port is open, and returns the response to a `GET` of `path`.
    pub(crate) async fn get(&self, id: u64, path: &str) -> String {
        eventually(path, async || http::get(&self.address(id, "metrics"), path)).await
    }

    async fn client(&self, id: u64) -> Result<Grpc<Channel>, Status> {
        let endpoint = Endpoint::from_shared(self.client_url(id)).unwrap();
        let channel = endpoint
            .connect()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = Grpc::new(channel);
        client
            .ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(client)
    }

    fn with_token<Q>(&self, request: Q) -> Request<Q> {
        let mut request = Request::new(request);
        if let Some(token) = &self.token {
            request
                .metadata_mut()
                .insert("token", token.parse().unwrap());
        }
        request
    }

    /// Returns the bytes that `etcdctl snapshot save` would write.
    pub(crate) async fn snapshot(&self, id: u64) -> Result<Vec<u8>, Status> {
        let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Snapshot");
        let mut client = self.client(id).await?;
        let request = self.with_token(SnapshotRequest {});
        let mut chunks: Streaming<SnapshotResponse> = client
            .server_streaming(request, path, ProstCodec::default())
            .await?
            .into_inner();
        let mut file = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            file.extend_from_slice(&chunk.blob);
        }
        Ok(file)
    }

    /// Calls a unary method, and retries while the member is unavailable, as clients do.
    pub(crate) async fn call<Q, A>(
        &self,
        id: u64,
        method: &'static str,
        request: Q,
    ) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        eventually(method, async || {
            match self.call_once::<Q, A>(id, method, request.clone()).await {
                Err(status) if status.code() == Code::Unavailable => Err(status),
                response => Ok(response),
            }
        })
        .await
    }

    /// Calls a unary method without a retry.
    pub(crate) async fn call_once<Q, A>(
        &self,
        id: u64,
        method: &str,
        request: Q,
    ) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path: PathAndQuery = format!("/etcdserverpb.{method}").parse().unwrap();
        let mut client = self.client(id).await?;
        let response = client.unary(self.with_token(request), path, ProstCodec::default());
        response.await.map(tonic::Response::into_inner)
    }

    /// Adds the user `root`, grants it its role and enables authentication. The array names the
    /// member for each of the three steps.
    pub(crate) async fn enable_auth(&self, [adds, grants, enables]: [u64; 3]) {
        let root = || "root".to_owned();
        let add = AuthUserAddRequest {
            name: root(),
            password: "secret".to_owned(),
            options: None,
            hashed_password: String::new(),
        };
        self.call::<_, AuthUserAddResponse>(adds, "Auth/UserAdd", add)
            .await
            .unwrap();
        let grant = AuthUserGrantRoleRequest {
            user: root(),
            role: root(),
        };
        self.call::<_, AuthUserGrantRoleResponse>(grants, "Auth/UserGrantRole", grant)
            .await
            .unwrap();
        self.call::<_, AuthEnableResponse>(enables, "Auth/AuthEnable", AuthEnableRequest {})
            .await
            .unwrap();
    }

    /// Logs in as `root` at member 1. All further calls carry the token.
    pub(crate) async fn log_in(&mut self) {
        let log_in = AuthenticateRequest {
            name: "root".to_owned(),
            password: "secret".to_owned(),
        };
        let response: AuthenticateResponse =
            self.call(1, "Auth/Authenticate", log_in).await.unwrap();
        self.token = Some(response.token);
    }

    /// Puts a key and returns the new revision.
    pub(crate) async fn put(&self, id: u64, key: String) -> i64 {
        let put = PutRequest {
            key: key.into(),
            ..PutRequest::default()
        };
        let response: PutResponse = self.call(id, "KV/Put", put).await.unwrap();
        response.header.unwrap().revision
    }

    pub(crate) async fn value(&self, id: u64, key: String) -> Option<KeyValue> {
        let range = RangeRequest {
            key: key.into(),
            ..RangeRequest::default()
        };
        let mut response: RangeResponse = self.call(id, "KV/Range", range).await.unwrap();
        response.kvs.pop()
    }

    pub(crate) async fn watch(&self, id: u64, request: WatchRequest) -> Streaming<WatchResponse> {
        let requests = Request::new(futures::stream::iter([request]));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let responses = self
            .client(id)
            .await
            .unwrap()
            .streaming(requests, path, ProstCodec::default())
            .await;
        responses.unwrap().into_inner()
    }
}
