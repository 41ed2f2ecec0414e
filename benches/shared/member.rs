//! [`Member`]: a node that runs in a child process, together with its clients.

use std::fmt::{self, Display};
use std::path::Path;
use std::time::Duration;

use quorate::engine::Engine;
use quorate::{FileLog, Node, NodeId, Tcp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use tokio::time::{sleep, timeout};

use crate::Failure;
use crate::clients::{Clients, Load};
use crate::clusters::wait_for_preallocation;
use crate::process::{self, Process};
use crate::write_set::WriteSet;

/// Time that a request may take in addition to its load. After that, the member exits with an
/// error.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// A request of the parent process. `Display` encodes it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Waits until the log has preallocated its next segment, and a write has succeeded.
    WaitUntilReady,
    /// Responds with the leader's ID and the member's generation. A member of a leaderless engine
    /// is its own leader.
    Leader,
    /// Runs the load for the duration, and responds with its [`Figures`](crate::clients::Figures).
    Measure(Load, Duration),
    /// Starts to write at this rate per second, and responds after the warm-up.
    StartWriting(u32, Duration),
    /// Waits until a new write has succeeded, and writes for the duration. Responds with the
    /// longest `Duration` without an acknowledgement since the response to `StartWriting`.
    FinishWriting(Duration),
    /// Responds with the [`WriteSet`] of a linearizable read.
    Applied,
    /// Responds with the [`WriteSet`] that the member has acknowledged. The node then does nothing
    /// more, so the set is still complete when the parent kills the process.
    Halt,
    /// Responds with the [`WriteSet`] that the member has acknowledged.
    Acknowledged,
}

impl Request {
    fn timeout(self) -> Duration {
        match self {
            Self::Measure(_, time) | Self::StartWriting(_, time) | Self::FinishWriting(time) => {
                PROGRESS_TIMEOUT + 2 * time
            }
            _ => PROGRESS_TIMEOUT,
        }
    }
}

impl Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

/// The parent's handle of a member's process. Dropping the handle kills the process.
pub struct Member(Process);

impl Member {
    /// Starts a child process, which must call [`run`] with `E`. The first of its
    /// [arguments](process::arguments) is the name of `E`.
    pub fn start<E: Engine>(
        id: u64,
        directory: &Path,
        peers: &[(u64, impl Display)],
    ) -> Result<Self, Failure> {
        let peers = peers
            .iter()
            .map(|(peer, address)| format!("{peer}={address}"));
        let directory = directory.display().to_string();
        let arguments = [E::NAME.0.to_owned(), id.to_string(), directory];
        Process::start(arguments.into_iter().chain(peers)).map(Self)
    }

    /// Returns the ID of the process.
    pub fn process(&self) -> u32 {
        self.0.id()
    }

    /// Sends a request without waiting, so that several members can work at once.
    pub fn send(&mut self, request: Request) -> Result<(), Failure> {
        self.0.send(request)
    }

    /// Waits for the response to the oldest open request.
    pub fn receive<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        Ok(serde_json::from_str(&self.0.read_response()?)?)
    }

    /// Sends a request, and waits for its response.
    pub fn ask<T: DeserializeOwned>(&mut self, request: Request) -> Result<T, Failure> {
        self.send(request)?;
        self.receive()
    }

    /// Returns the ID of the leader, and the member's generation.
    pub fn leader(&mut self) -> Result<(u64, String), Failure> {
        self.ask(Request::Leader)
    }
}

/// Runs the child process, with the arguments `ENGINE ID DIRECTORY ID=ADDRESS...`.
#[tokio::main(flavor = "current_thread")]
pub async fn run<E: Engine>(arguments: &[String]) -> Result<(), Failure> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let [_, id, directory, ref peers @ ..] = words[..] else {
        return Err("too few arguments".into());
    };
    let id: u64 = id.parse()?;
    let peers = process::peers(peers)?;
    let members: Vec<NodeId> = peers.iter().map(|(peer, _)| NodeId(*peer)).collect();
    let node = Node::builder("bench", id, members, WriteSet::default())
        .storage(FileLog::open(directory)?)
        .transport(Tcp::bind(id, peers).await?.insecure(true))
        .engine::<E>()
        .start()?;
    let mut clients = Clients::new(node.clone());
    let mut requests = process::requests();
    while let Some(line) = requests.recv().await {
        let request: Request = serde_json::from_str(&line)?;
        let response = execute(request, &node, &mut clients, Path::new(directory));
        let response = timeout(request.timeout(), response)
            .await
            .map_err(|_| format!("member {id} makes no progress with {request:?}"))?;
        process::respond(response?);
        if matches!(request, Request::Halt) {
            // Blocks the only thread of the runtime until the parent has exited.
            while !requests.is_closed() {
                std::thread::sleep(Duration::from_millis(100));
            }
        }
    }
    Ok(())
}

async fn execute(
    request: Request,
    node: &Node<WriteSet>,
    clients: &mut Clients,
    directory: &Path,
) -> Result<Value, Failure> {
    Ok(match request {
        Request::WaitUntilReady => {
            wait_for_preallocation(directory).await?;
            clients.write_once().await?;
            Value::Null
        }
        Request::Leader => to_value((leader(node).await.0, node.status().generation.to_string()))?,
        Request::Measure(load, time) => to_value(clients.measure(load, time).await?)?,
        Request::StartWriting(rate, warm_up) => {
            clients.start(rate, warm_up).await?;
            Value::Null
        }
        Request::FinishWriting(time) => to_value(clients.finish(time).await?)?,
        Request::Applied => to_value(node.read(WriteSet::clone).await?)?,
        Request::Halt | Request::Acknowledged => to_value(clients.acknowledged())?,
    })
}

/// Waits until the node knows a leader, and retries on errors.
async fn leader(node: &Node<WriteSet>) -> NodeId {
    loop {
        match node.wait_for_leader().await {
            Ok(leader) => return leader,
            Err(_) => sleep(Duration::from_millis(50)).await,
        }
    }
}
