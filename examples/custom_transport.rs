//! A custom transport over Unix sockets, and three nodes that use it. Each node listens on a socket
//! that is named after its ID, in a shared directory. A test at the end runs the conformance suite
//! on the transport.

use std::{
    collections::BTreeMap, error::Error, fs, io, path::PathBuf, sync::Arc, task, time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use quorate::transport::Transport;
use quorate::transport::{
    Frame, Identity, Lane, PROTOCOL_VERSION, SendError, TransportError, TransportEvent,
};
use quorate::{ApplyContext, FileLog, Node, NodeId, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Raft, unless this crate has the feature `multi-paxos` or `paxos` enabled.
type Engine = quorate::engine_by_feature!();

const FRAME_BYTES_MAX: usize = 16 << 20;
type QueuedFrame = (Frame, OwnedSemaphorePermit);

#[derive(Default)]
struct UnixSockets {
    directory: PathBuf,
    hello: Frame, // the first frame of a connection: cluster, engine and protocol version, and the sender's ID
    /// The send queue of each peer and lane, with its capacity in bytes. Each lane has its own
    /// connection, so that lanes do not block each other.
    lanes: BTreeMap<(NodeId, Lane), (mpsc::UnboundedSender<QueuedFrame>, Arc<Semaphore>)>,
    arrivals: Option<mpsc::Receiver<TransportEvent>>,
    tasks: tokio::task::JoinSet<()>, // aborted when the transport is dropped
}

impl Transport for UnixSockets {
    fn attach(&mut self, identity: &Identity) -> Result<(), TransportError> {
        let path = self.directory.join(identity.node.to_string());
        let _ = fs::remove_file(&path); // left by an earlier process
        let listener =
            UnixListener::bind(&path).map_err(|error| TransportError(error.to_string()))?;
        let cluster_tag = Bytes::from(format!(
            "{} {} {PROTOCOL_VERSION}",
            identity.cluster, identity.engine
        ));
        self.hello = Frame {
            head: cluster_tag.clone(),
            body: identity.node.0.to_be_bytes().to_vec().into(),
        };
        let (sender, arrivals) = mpsc::channel(1);
        self.arrivals = Some(arrivals);
        self.tasks.spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((socket, _)) => {
                        drop(tokio::spawn(receive(
                            socket,
                            cluster_tag.clone(),
                            sender.clone(),
                        )));
                    }
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await, // such as too many open files
                }
            }
        });
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let path = self.directory.join(to.to_string());
        if !self.lanes.contains_key(&(to, lane)) && path.exists() {
            let (sender, queue) = mpsc::unbounded_channel();
            self.lanes.insert(
                (to, lane),
                (sender, Arc::new(Semaphore::new(4 * FRAME_BYTES_MAX))),
            );
            self.tasks.spawn(dial(path, self.hello.clone(), queue));
        }
        let (sender, capacity) = self.lanes.get(&(to, lane)).ok_or(SendError::UnknownPeer)?;
        (frame.len() <= FRAME_BYTES_MAX)
            .then_some(())
            .ok_or(SendError::TooLarge)?;
        let permit = capacity
            .clone()
            .try_acquire_many_owned(frame.len() as u32 + 64);
        sender
            .send((frame, permit.map_err(|_| SendError::Full)?))
            .map_err(|_| SendError::Unreachable)
    }

    fn poll_arrival(&mut self, cx: &mut task::Context<'_>) -> task::Poll<TransportEvent> {
        let Some(arrivals) = &mut self.arrivals else {
            return task::Poll::Pending;
        };
        task::ready!(arrivals.poll_recv(cx)).map_or(task::Poll::Pending, task::Poll::Ready)
    }

    fn frame_bytes_max(&self) -> usize {
        FRAME_BYTES_MAX
    }
}

/// Sends the frames of a lane, and reconnects after errors. Frames that are queued when a
/// connection breaks are dropped.
async fn dial(path: PathBuf, hello: Frame, mut queue: mpsc::UnboundedReceiver<QueuedFrame>) {
    loop {
        if let Ok(mut socket) = UnixStream::connect(&path).await {
            let mut sent = write(&mut socket, &hello).await;
            while sent.is_ok() {
                let Some((frame, _permit)) = queue.recv().await else {
                    return;
                };
                sent = write(&mut socket, &frame).await;
            }
        }
        while queue.try_recv().is_ok() {}
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn receive(
    mut socket: UnixStream,
    cluster_tag: Bytes,
    arrivals: mpsc::Sender<TransportEvent>,
) -> io::Result<()> {
    let Frame {
        head: peer_cluster,
        mut body,
    } = read(&mut socket).await?;
    let from = NodeId(body.try_get_u64()?);
    if peer_cluster != cluster_tag {
        let reason = format!(
            "node {from} belongs to {peer_cluster:?}, not {cluster_tag:?}; give each cluster its own directory"
        );
        let _ = arrivals
            .send(TransportEvent::Refused {
                peer: Some(from),
                reason,
            })
            .await;
        return tokio::io::copy(&mut socket, &mut tokio::io::sink())
            .await
            .map(drop);
    }
    while arrivals
        .send(TransportEvent::Frame {
            from,
            frame: read(&mut socket).await?,
        })
        .await
        .is_ok()
    {}
    Ok(())
}

async fn write(socket: &mut UnixStream, Frame { head, body }: &Frame) -> io::Result<()> {
    let lengths = [head.len() as u32, body.len() as u32]
        .map(u32::to_be_bytes)
        .concat();
    socket
        .write_all_buf(&mut Buf::chain(&lengths[..], head.clone()).chain(body.clone()))
        .await
}

async fn read(socket: &mut UnixStream) -> io::Result<Frame> {
    let head = socket.read_u32().await? as usize;
    let body = socket.read_u32().await? as usize;
    let bytes = Some(head + body).filter(|bytes| *bytes <= FRAME_BYTES_MAX);
    let mut bytes = BytesMut::zeroed(bytes.ok_or(io::ErrorKind::InvalidData)?);
    socket.read_exact(&mut bytes).await?;
    Ok(Frame {
        head: bytes.split_to(head).freeze(),
        body: bytes.freeze(),
    })
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = ();
    fn apply(&mut self, _at: ApplyContext, add: u64) {
        self.0 = self.0.saturating_add(add);
    }
    snapshot_with_serde!(nonblocking);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let start = |id: u64| {
        Node::builder("counter", id, 1..=3_u64, Counter::default())
            .engine::<Engine>()
            .storage(FileLog::open(directory.path().join(format!("log-{id}")))?)
            .transport(UnixSockets {
                directory: directory.path().into(),
                ..UnixSockets::default()
            })
            .start()
    };
    let one = start(1)?;
    let two = start(2)?;
    let three = start(3)?;
    one.propose(2).await?;
    three.shutdown().await;
    println!(
        "without node 3 the count is {}",
        two.read(|counter| counter.0).await?
    );
    two.propose(40).await?;
    println!(
        "node 3 is back and reads {}",
        start(3)?.read(|counter| counter.0).await?
    );
    Ok(())
}

#[tokio::test]
async fn custom_transport_passes_conformance_suite() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let new = |()| UnixSockets {
        directory: directory.path().into(),
        ..UnixSockets::default()
    };
    quorate_testkit::conformance::transport(async || [(); 3].map(new)).await;
}

#[test]
fn counter_on_custom_transport_runs() -> Result<(), Box<dyn Error>> {
    main()
}
