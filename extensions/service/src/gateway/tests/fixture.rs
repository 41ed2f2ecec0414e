//! A service, its gateways, and a client that sends exactly the bytes that a test gives it.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use quorate::client::ClientAccess;
use quorate::config::ClientListenerConfig;
use quorate::local::cluster_with_config;
use quorate::{ApplyContext, Node, NodeConfig, Queryable, Raft, StateMachine, snapshot_with_serde};
use quorate_tests::wait::Wait;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::gateway::Gateway;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Counter(u64);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Command {
    Add(u64),
    AddAll(HashMap<String, u64>),
    Reset,
    Note {
        text: String,
        ratio: f64,
    },
    Nested(Vec<Command>),
    /// Adds 1, and responds with the answer to the query.
    Count(Query),
    Acknowledge,
    Panic(#[serde(deserialize_with = "panic_at_7")] u8),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Query {
    Total,
    Text(usize),
    NotFinite,
    Pairs,
    Panic,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    Total(u64),
    Text(String),
    Ratio(Option<f32>),
    Pairs(BTreeMap<(u8, u8), u8>),
}

fn panic_at_7<'de, D: Deserializer<'de>>(input: D) -> Result<u8, D::Error> {
    u8::deserialize(input).inspect(|number| assert_ne!(*number, 7, "a private detail"))
}

impl StateMachine for Counter {
    type Command = Command;
    type Response = Answer;

    fn apply(&mut self, _: ApplyContext, command: Command) -> Answer {
        match command {
            Command::Add(amount) => self.0 += amount,
            Command::AddAll(amounts) => self.0 += amounts.values().sum::<u64>(),
            Command::Reset | Command::Acknowledge => self.0 = 0,
            Command::Count(query) => {
                self.0 += 1;
                return self.query(query);
            }
            _ => {}
        }
        Answer::Total(self.0)
    }

    fn is_internal_command(command: &Command) -> bool {
        *command == Command::Acknowledge
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Counter {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Total => Answer::Total(self.0),
            Query::Text(bytes) => Answer::Text("x".repeat(bytes)),
            Query::NotFinite => Answer::Ratio(Some(f32::NAN)),
            Query::Pairs => Answer::Pairs([((1, 2), 3)].into()),
            Query::Panic => panic!("a private detail"),
        }
    }
}

/// Returns options with which no request times out on a busy machine.
pub(super) fn patient() -> NodeConfig {
    NodeConfig::default().request_timeout(Wait::DEFAULT.timeout)
}

/// Returns options with which a request soon times out. The timeouts are in real time, so a test may
/// wait for them to expire, but must retry anything that has to finish before they do.
pub(super) fn impatient() -> NodeConfig {
    NodeConfig::default()
        .heartbeat(Duration::from_millis(10))
        .election_timeout_min(Duration::from_millis(100))
        .election_timeout_max(Duration::from_millis(200))
        .request_timeout(Duration::from_millis(200))
}

pub(super) fn cluster<const N: usize>(config: &NodeConfig) -> [Node<Counter>; N] {
    cluster_with_config::<Raft, _, N>(Counter::default, config).unwrap()
}

/// The arguments of a gateway.
pub(super) struct Setup {
    pub(super) config: NodeConfig,
    pub(super) access: ClientAccess,
    pub(super) limits: ClientListenerConfig,
    pub(super) routes: Router,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            config: patient(),
            access: ClientAccess::default(),
            limits: ClientListenerConfig::default().io_timeout(Wait::DEFAULT.timeout),
            routes: Router::new(),
        }
    }
}

impl Setup {
    /// Starts a cluster of one node, and its gateway.
    pub(super) async fn start(self) -> Member {
        let [node] = cluster(&self.config);
        self.serve(node).await
    }

    pub(super) async fn serve(self, node: Node<Counter>) -> Member {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let hosts = vec!["counter.test".to_owned()];
        let Self {
            access,
            limits,
            routes,
            ..
        } = self;
        let gateway = Gateway::serve(listener, node.clone(), access, limits, routes, hosts);
        Member {
            gateway: gateway.unwrap(),
            node,
        }
    }
}

pub(super) struct Member {
    pub(super) node: Node<Counter>,
    pub(super) gateway: Gateway,
}

/// Returns a request such as `POST /path`, which closes its connection. Each of the `headers` ends
/// with CRLF.
pub(super) fn request(line: &str, headers: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let host = if headers.contains("Host:") {
        ""
    } else {
        "Host: localhost\r\n"
    };
    let length = body.len();
    let head = format!(
        "{line} HTTP/1.1\r\n{host}Connection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    [head.as_bytes(), body].concat()
}

/// Sends all of `request`, and then reads the response.
pub(super) async fn exchange(
    mut socket: impl AsyncRead + AsyncWrite + Unpin,
    request: &[u8],
) -> Reply {
    socket.write_all(request).await.unwrap();
    socket.flush().await.unwrap();
    let mut response = String::new();
    let read = timeout(Wait::DEFAULT.timeout, socket.read_to_string(&mut response));
    read.await.unwrap().unwrap();
    let (status, body) = quorate_tests::http::status_and_body(&response);
    Reply {
        status,
        head: response[..response.len() - body.len()].to_owned(),
        json: serde_json::from_str(body).unwrap_or_else(|_| body.into()),
    }
}

/// Reads the status line and the headers of a response.
pub(super) async fn read_head(socket: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let byte = timeout(Wait::DEFAULT.timeout, socket.read_u8()).await;
        head.push(byte.unwrap().unwrap().into());
    }
    head
}

impl Member {
    pub(super) const fn address(&self) -> SocketAddr {
        self.gateway.local_addr()
    }

    pub(super) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address()).await.unwrap()
    }

    pub(super) async fn send(&self, line: &str, headers: &str, body: impl AsRef<[u8]>) -> Reply {
        exchange(self.connect().await, &request(line, headers, body)).await
    }

    /// Sends a request, and reads only the head of its successful response.
    pub(super) async fn send_without_reading(&self, line: &str, body: &str) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(4096).unwrap();
        let mut socket = socket.connect(self.address()).await.unwrap();
        socket.write_all(&request(line, "", body)).await.unwrap();
        assert!(read_head(&mut socket).await.starts_with("HTTP/1.1 200"));
        socket
    }

    pub(super) async fn command(&self, body: impl AsRef<[u8]>) -> Reply {
        self.send("POST /v1/commands", "", body).await
    }

    pub(super) async fn query(&self, body: &str) -> Reply {
        self.send("POST /v1/queries", "", body).await
    }

    pub(super) async fn total(&self) -> u64 {
        self.node.read(|counter| counter.0).await.unwrap()
    }

    /// Opens a change stream. With HTTP/1.0, its lines are not divided into chunks.
    pub(super) async fn changes(&self, parameters: &str) -> Lines {
        self.changes_with(parameters, "").await
    }

    /// Opens the change stream with further `headers`.
    pub(super) async fn changes_with(&self, parameters: &str, headers: &str) -> Lines {
        let mut socket = self.connect().await;
        let request = format!("GET /v1/changes{parameters} HTTP/1.0\r\n{headers}\r\n");
        socket.write_all(request.as_bytes()).await.unwrap();
        Lines {
            head: read_head(&mut socket).await,
            socket: BufReader::new(socket),
        }
    }
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) head: String,
    /// The body, as a string if it is not JSON.
    pub(super) json: Value,
}

impl Reply {
    /// Returns the status and the code of an error that had no effect.
    #[track_caller]
    pub(super) fn refusal(&self) -> (u16, &str) {
        let error = &self.json["error"];
        assert_eq!(error["may_have_happened"], false, "{self:?}");
        (self.status, error["code"].as_str().unwrap())
    }

    #[track_caller]
    pub(super) fn cause(&self) -> &str {
        self.json["error"]["cause"].as_str().unwrap()
    }

    /// Returns the total in the response to a command.
    #[track_caller]
    pub(super) fn total(&self) -> u64 {
        assert_eq!(self.status, 200, "{self:?}");
        self.json["response"]["Total"].as_u64().unwrap()
    }
}

pub(super) struct Lines {
    pub(super) head: String,
    socket: BufReader<TcpStream>,
}

impl Lines {
    /// Returns the next line, or `null` at the end of the stream.
    pub(super) async fn next(&mut self) -> Value {
        let mut line = String::new();
        let read = timeout(Wait::DEFAULT.timeout, self.socket.read_line(&mut line));
        match read.await.unwrap().unwrap() {
            0 => Value::Null,
            _ => serde_json::from_str(&line).unwrap(),
        }
    }

    /// Returns the next line that is more than a cursor.
    pub(super) async fn next_event(&mut self) -> Value {
        loop {
            let line = self.next().await;
            if line.as_object().map(serde_json::Map::len) != Some(1) || line["cursor"].is_null() {
                return line;
            }
        }
    }
}
