//! Starts members with the configurations of etcd's distributions, and with the flags for sockets,
//! TLS and limits.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use quorate::transport::ByteStream;
use quorate_etcd::wire::request_op::Request as Operation;
use quorate_etcd::wire::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, PutRequest, RangeRequest,
    RangeResponse, RequestOp, StatusRequest, TxnRequest, UserAddOptions,
};
use quorate_net::tls::{Certificate, authorities, caller};
use quorate_tests::authority::Authority;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually;
use rcgen::DnType;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::Status;

use super::processes::PROGRAM;

/// Timeout for any step. Generous, because the machine may be loaded.
const TIMEOUT: Duration = Duration::from_secs(60);
const PLAIN: &str = "http://127.0.0.1:{client}";
const SECURE: &str = "https://127.0.0.1:{client}";

/// The files and the ports of a member. Texts refer to them as `{dir}`, `{client}`, `{peer}`,
/// `{http}` and `{metrics}`.
struct Machine {
    /// A directory of its own, and the process with the ID 1.
    host: ProcessCluster,
    /// The socket on which systemd would listen.
    notifications: UnixDatagram,
    notify_socket: String,
}

impl Machine {
    /// Creates a directory with `ca.crt`, and with `server.crt` and `server.key` for the common
    /// name `name`.
    fn new(authority: &Authority, name: &str) -> Self {
        let host = ProcessCluster::default();
        let [certificate, key] =
            authority.issue_with(&["localhost", "127.0.0.1", "127.0.0.2"], |params| {
                params.distinguished_name.push(DnType::CommonName, name);
            });
        for (file, content) in [
            ("ca.crt", authority.pem()),
            ("server.crt", certificate),
            ("server.key", key),
        ] {
            host.write_file(file, content);
        }
        let socket = host.path("notify");
        let notifications = UnixDatagram::bind(&socket).unwrap();
        Self {
            host,
            notifications,
            notify_socket: socket.display().to_string(),
        }
    }

    fn alone() -> Self {
        Self::new(&Authority::default(), "member")
    }

    fn path(&self, file: &str) -> PathBuf {
        self.host.path(file)
    }

    fn expand(&self, text: &str) -> String {
        self.host.expand(1, text)
    }

    /// Starts the member. `settings` has flags and variables, separated by whitespace, and comment
    /// lines.
    fn start(&mut self, settings: &str) {
        let mut command = Command::new(PROGRAM);
        command
            .env("NOTIFY_SOCKET", &self.notify_socket)
            .current_dir(self.host.directory());
        for word in self
            .expand(settings)
            .lines()
            .filter(|line| !line.starts_with('#'))
            .flat_map(str::split_whitespace)
        {
            match word.split_once('=').filter(|_| word.starts_with("ETCD_")) {
                Some((variable, value)) => command.env(variable, value),
                None => command.arg(word),
            };
        }
        self.host.launch(1, &mut command);
    }

    fn wait_until_ready(&self) {
        self.notifications.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut message = [0; 100];
        let length = self.notifications.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"READY=1\n");
    }

    fn is_ready(&self) -> bool {
        self.notifications.set_nonblocking(true).unwrap();
        let is_ready = self.notifications.recv(&mut [0; 100]).is_ok();
        self.notifications.set_nonblocking(false).unwrap();
        is_ready
    }

    /// Connects to `url`, and waits for the port to open. TLS trusts the generated certificate if
    /// there is any.
    async fn connect(&self, url: &str) -> ByteStream {
        let url = self.expand(url);
        let (scheme, address) = url.split_once("://").unwrap();
        let stream = eventually(&url, async || {
            if scheme.starts_with("unix") {
                UnixStream::connect(address).await.map(ByteStream::new)
            } else {
                TcpStream::connect(address).await.map(ByteStream::new)
            }
        })
        .await;
        if !scheme.ends_with('s') {
            return stream;
        }
        let read = |file| fs::read(self.path(file));
        let authority = read("data/fixtures/client/cert.pem")
            .or_else(|_| read("ca.crt"))
            .unwrap();
        let identity = Certificate::parse(
            &read("server.crt").unwrap(),
            &read("server.key").unwrap(),
            "",
        )
        .unwrap();
        let connector = TlsConnector::from(
            caller(authorities(&authority, "").unwrap(), Some(&identity), b"h2").unwrap(),
        );
        ByteStream::new(
            connector
                .connect("localhost".try_into().unwrap(), stream)
                .await
                .unwrap(),
        )
    }

    async fn send(
        &self,
        url: &str,
        request: Request<Full<Bytes>>,
    ) -> (hyper::http::response::Parts, Bytes) {
        let stream = TokioIo::new(self.connect(url).await);
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), stream)
                .await
                .unwrap();
        tokio::spawn(connection);
        let (head, body) = timeout(TIMEOUT, sender.send_request(request))
            .await
            .unwrap()
            .unwrap()
            .into_parts();
        (head, body.collect().await.unwrap().to_bytes())
    }

    async fn http_status(&self, url: &str, path: &str) -> u16 {
        self.send(
            url,
            Request::get(format!("http://a{path}"))
                .body(Full::default())
                .unwrap(),
        )
        .await
        .0
        .status
        .as_u16()
    }

    /// Calls a unary method. Returns the encoded response, or the message of the error.
    async fn call(&self, url: &str, method: &str, request: impl Message) -> Result<Bytes, String> {
        let length = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
        let body = Full::from([&[0][..], &length, &request.encode_to_vec()].concat());
        let request = Request::post(format!("http://a/etcdserverpb.{method}"))
            .header("content-type", "application/grpc");
        let (head, body) = self.send(url, request.body(body).unwrap()).await;
        Status::from_header_map(&head.headers).map_or_else(
            || Ok(body.slice(5..)),
            |status| Err(status.message().to_owned()),
        )
    }

    async fn put(&self, url: &str, value: &[u8]) -> Result<(), String> {
        let put = PutRequest {
            key: "key".into(),
            value: value.to_vec().into(),
            ..PutRequest::default()
        };
        self.call(url, "KV/Put", put).await.map(drop)
    }

    async fn get(&self, url: &str, serializable: bool) -> Result<Option<Bytes>, String> {
        let range = RangeRequest {
            key: "key".into(),
            serializable,
            ..RangeRequest::default()
        };
        let response = RangeResponse::decode(self.call(url, "KV/Range", range).await?).unwrap();
        Ok(response.kvs.into_iter().next().map(|pair| pair.value))
    }

    async fn assert_serves(&self, url: &str) {
        self.put(url, url.as_bytes()).await.unwrap();
        assert_eq!(self.get(url, false).await.unwrap().unwrap(), url);
    }
}

async fn deploy(mut machine: Machine, settings: &str, url: &str) -> Machine {
    machine.start(settings);
    machine.wait_until_ready();
    machine.assert_serves(url).await;
    machine
}

async fn assert_http_is_separate(machine: &Machine) {
    let http = "https://127.0.0.1:{http}";
    assert_eq!(
        [
            machine.http_status(http, "/health").await,
            machine.http_status(SECURE, "/health").await
        ],
        [200, 404]
    );
    assert!(
        machine
            .put(http, b"")
            .await
            .unwrap_err()
            .contains("serves no gRPC")
    );
}

#[tokio::test]
async fn kubeadm_configuration_serves_clients_and_probes() {
    let machine = deploy(
        Machine::alone(),
        include_str!("deployments/kubeadm.txt"),
        SECURE,
    )
    .await;
    machine.assert_serves("https://127.0.0.2:{client}").await;
    for probe in ["/livez", "/readyz", "/health?serializable=false"] {
        assert_eq!(
            machine
                .http_status("http://127.0.0.1:{metrics}", probe)
                .await,
            200,
            "{probe}"
        );
    }
}

#[tokio::test]
async fn k3s_configuration_file_serves_on_all_ports() {
    let machine = Machine::alone();
    fs::write(
        machine.path("config"),
        machine.expand(include_str!("deployments/k3s.yaml")),
    )
    .unwrap();
    let machine = deploy(machine, "--config-file={dir}/config", SECURE).await;
    assert_http_is_separate(&machine).await;
    for url in ["https://127.0.0.1:{peer}", "https://127.0.0.2:{peer}"] {
        machine.connect(&url.replace("https", "http")).await;
    }
}

#[tokio::test]
async fn talos_configuration_separates_grpc_and_http() {
    assert_http_is_separate(
        &deploy(
            Machine::alone(),
            include_str!("deployments/talos.txt"),
            SECURE,
        )
        .await,
    )
    .await;
}

/// Talos passes the initial cluster only while the data directory is empty.
#[tokio::test]
async fn talos_configuration_restarts_without_initial_cluster() {
    let settings = include_str!("deployments/talos.txt");
    let machine = deploy(Machine::alone(), settings, SECURE).await;
    let restart: Vec<_> = settings
        .lines()
        .filter(|line| !line.starts_with("--initial-cluster"))
        .collect();
    deploy(machine, &restart.join("\n"), SECURE).await;
}

#[tokio::test]
async fn kubespray_configuration_accepts_large_request() {
    let machine = deploy(
        Machine::alone(),
        include_str!("deployments/kubespray.txt"),
        SECURE,
    )
    .await;
    machine.put(SECURE, &vec![0; 2 << 20]).await.unwrap();
}

#[tokio::test]
async fn bitnami_configuration_keeps_generated_certificate() {
    let settings = include_str!("deployments/bitnami.txt");
    let machine = deploy(Machine::alone(), settings, SECURE).await;
    let certificate =
        |machine: &Machine| fs::read(machine.path("data/fixtures/client/cert.pem")).unwrap();
    let first = certificate(&machine);
    assert_eq!(certificate(&deploy(machine, settings, SECURE).await), first);
}

#[tokio::test]
async fn debian_configuration_notifies_systemd() {
    deploy(
        Machine::alone(),
        include_str!("deployments/debian.txt"),
        PLAIN,
    )
    .await;
}

#[tokio::test]
async fn unix_sockets_and_wal_directory_survive_crash() {
    let settings = "--data-dir=data --wal-dir=wal --auto-tls --listen-peer-urls=unix://peer:0
        --listen-client-urls=unix://{dir}/plain,unixs://{dir}/secure,http://127.0.0.1:{client},https://127.0.0.1:{client}";
    let mut machine = deploy(Machine::alone(), settings, "unix://{dir}/plain").await;
    machine.start(settings);
    machine.wait_until_ready();
    assert_eq!(
        machine.get(PLAIN, false).await.unwrap().unwrap(),
        "unix://{dir}/plain"
    );
    for url in ["unixs://{dir}/secure", SECURE] {
        machine.assert_serves(url).await;
    }
    machine.host.terminate(1);
    let exists = ["wal/log/IDENTITY", "data/log", "plain"].map(|file| machine.path(file).exists());
    assert_eq!(exists, [true, false, false]);
}

/// Returns a machine for each common name.
fn machines<const N: usize>(names: [&str; N]) -> [Machine; N] {
    let authority = Authority::default();
    names.map(|name| Machine::new(&authority, name))
}

/// Starts the member at `position`, which advertises `scheme`.
fn start_member(machines: &mut [Machine], position: usize, scheme: &str, flags: &str) {
    let listed = machines
        .iter()
        .enumerate()
        .map(|(at, machine)| machine.expand(&format!("n{at}={scheme}://localhost:{{peer}}")));
    let cluster = listed.collect::<Vec<_>>().join(",");
    let peer = format!("{scheme}://localhost:{{peer}}");
    machines[position].start(&format!(
        "--name=n{position} --data-dir=data --listen-client-urls={PLAIN} --initial-cluster={cluster} --listen-peer-urls={peer}
         --initial-advertise-peer-urls={peer} {flags}"
    ));
}

fn start_all(machines: &mut [Machine], scheme: &str, flags: &str) {
    (0..machines.len()).for_each(|position| start_member(machines, position, scheme, flags));
    machines.iter().for_each(Machine::wait_until_ready);
}

const PEER_FILES: &str =
    "--peer-cert-file=server.crt --peer-key-file=server.key --peer-trusted-ca-file=ca.crt";

#[tokio::test]
async fn peer_auto_tls_connects_members() {
    let mut machines = machines(["a", "b"]);
    start_all(&mut machines, "https", "--peer-auto-tls");
    machines[1].assert_serves(PLAIN).await;
}

#[tokio::test]
async fn peer_with_other_common_name_is_rejected() {
    let mut machines = machines(["etcd", "etcd", "client"]);
    // A cluster bootstraps only with all initial members.
    start_all(&mut machines, "https", PEER_FILES);
    for machine in &mut machines {
        machine.host.kill(1);
    }
    start_member(&mut machines, 2, "https", PEER_FILES);
    for position in 0..2 {
        start_member(
            &mut machines,
            position,
            "https",
            &format!("{PEER_FILES} --peer-cert-allowed-cn=other,etcd"),
        );
    }
    machines[0].wait_until_ready();
    machines[2].get(PLAIN, false).await.unwrap_err();
    assert!(!machines[2].is_ready());
    for file in ["server.crt", "server.key"] {
        fs::copy(machines[0].path(file), machines[2].path(file)).unwrap();
    }
    start_member(&mut machines, 2, "https", PEER_FILES);
    machines[2].wait_until_ready();
}

/// Both members are needed for a majority, so a member is ready only if it reaches the other.
#[tokio::test]
async fn peers_move_to_tls_one_at_a_time() {
    let mut machines = machines(["a", "b"]);
    start_all(&mut machines, "http", "");
    let both = format!(
        "{PEER_FILES} --listen-peer-urls=http://localhost:{{peer}},https://localhost:{{peer}}"
    );
    for (position, scheme, flags) in [
        (0, "http", &*both),
        (1, "http", &both),
        (0, "https", PEER_FILES),
        (1, "https", PEER_FILES),
    ] {
        start_member(&mut machines, position, scheme, flags);
        machines[position].wait_until_ready();
    }
}

#[tokio::test]
async fn request_above_limits_of_other_member_is_replicated() {
    let mut machines = machines(["a", "b"]);
    start_member(
        &mut machines,
        0,
        "http",
        "--max-txn-ops=1000 --max-request-bytes=20mb --election-timeout=3s",
    );
    start_member(&mut machines, 1, "http", "--election-timeout=3s");
    machines.iter().for_each(Machine::wait_until_ready);
    let transaction = |operations: usize| {
        let put = |key: usize| PutRequest {
            key: format!("key{}", "+".repeat(key)).into(),
            ..PutRequest::default()
        };
        let success = (0..operations)
            .map(|key| RequestOp {
                request: Some(Operation::RequestPut(put(key))),
            })
            .collect();
        TxnRequest {
            success,
            ..TxnRequest::default()
        }
    };
    for (position, operations) in [(0, 1001), (1, 129)] {
        let error = machines[position]
            .call(PLAIN, "KV/Txn", transaction(operations))
            .await
            .unwrap_err();
        assert_eq!(error, "etcdserver: too many operations in txn request");
    }
    // The members agree on their version shortly after they start.
    eventually("the transaction", async || {
        machines[0].call(PLAIN, "KV/Txn", transaction(1000)).await
    })
    .await;
    assert!(
        eventually("a read", async || machines[1].get(PLAIN, false).await)
            .await
            .is_some()
    );
    assert_eq!(
        machines[1].put(PLAIN, &vec![0; 3 << 19]).await.unwrap_err(),
        "etcdserver: request is too large"
    );
    eventually("a write", async || {
        machines[0].put(PLAIN, &vec![0; 17 << 20]).await
    })
    .await;
    assert_eq!(
        eventually("a read", async || machines[1].get(PLAIN, false).await)
            .await
            .unwrap()
            .len(),
        17 << 20
    );
}

/// Stops all members, and starts only the first.
fn restart_first_alone(machines: &mut [Machine]) {
    for machine in &mut *machines {
        machine.host.kill(1);
    }
    start_member(machines, 0, "http", "");
}

#[tokio::test]
async fn restarted_member_without_majority_serves_own_state() {
    let mut machines = machines(["a", "b"]);
    start_all(&mut machines, "http", "");
    // The log records the commit index only every 64 entries.
    for _ in 0..70 {
        eventually("a write", async || machines[0].put(PLAIN, b"kept").await).await;
    }
    restart_first_alone(&mut machines);
    let survivor = &machines[0];
    assert_eq!(survivor.http_status(PLAIN, "/livez").await, 200);
    survivor
        .call(PLAIN, "Maintenance/Status", StatusRequest {})
        .await
        .unwrap();
    assert_eq!(
        eventually("a read", async || survivor.get(PLAIN, true).await)
            .await
            .unwrap(),
        "kept"
    );
    assert!(!survivor.is_ready());
    start_member(&mut machines, 1, "http", "");
    machines[0].wait_until_ready();
}

#[tokio::test]
async fn restarted_member_without_majority_does_not_forget_auth() {
    let mut machines = machines(["a", "b"]);
    start_all(&mut machines, "http", "");
    let first = &machines[0];
    let root = || "root".to_owned();
    for _ in 0..70 {
        eventually("a write", async || first.put(PLAIN, b"secret").await).await;
    }
    let digest_other_than = |old: &[u8]| {
        let digest = fs::read(first.path("data/accounts.sha256")).unwrap_or_default();
        Some(digest).filter(|digest| digest != old)
    };
    let without_users = eventually("a new digest", async || digest_other_than(&[])).await;
    let add = AuthUserAddRequest {
        name: root(),
        password: String::new(),
        options: Some(UserAddOptions { no_password: true }),
        hashed_password: String::new(),
    };
    first.call(PLAIN, "Auth/UserAdd", add).await.unwrap();
    // Each step changes the digest, so the last wait must not end at that of an earlier step.
    let with_user = eventually("a new digest", async || digest_other_than(&without_users)).await;
    first
        .call(
            PLAIN,
            "Auth/UserGrantRole",
            AuthUserGrantRoleRequest {
                user: root(),
                role: root(),
            },
        )
        .await
        .unwrap();
    let with_role = eventually("a new digest", async || digest_other_than(&with_user)).await;
    first
        .call(PLAIN, "Auth/AuthEnable", AuthEnableRequest {})
        .await
        .unwrap();
    eventually("a new digest", async || digest_other_than(&with_role)).await;
    restart_first_alone(&mut machines);
    machines[0].get(PLAIN, true).await.unwrap_err();
}
