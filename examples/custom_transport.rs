//! A transport of one's own, and three nodes on it: frames over Unix sockets, for members on one machine. Each listens under its id in a
//! folder that they share. One call proves it: see the end.

use std::{collections::BTreeMap, error::Error, fs, io, path::PathBuf, sync::Arc, task, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use quorate::transport::{
    Frame, Identity, Lane, PROTOCOL_VERSION, SendError, TransportError, TransportEvent,
};
use quorate::{ApplyContext, FileLog, Node, NodeId, StateMachine, Transport, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

const FRAME_BYTES_MAX: usize = 16 << 20;
type Waiting = (Frame, OwnedSemaphorePermit);

#[derive(Default)]
struct UnixSockets {
    folder: PathBuf,
    hello: Frame, // begins each connection: what both nodes must have in common, and the sender's id
    /// Each lane to a peer has a connection, so that none waits for another; and room for so many bytes.
    lanes: BTreeMap<(NodeId, Lane), (mpsc::UnboundedSender<Waiting>, Arc<Semaphore>)>,
    arrivals: Option<mpsc::Receiver<TransportEvent>>,
    tasks: tokio::task::JoinSet<()>, // they end with the transport
}

impl Transport for UnixSockets {
    fn attach(&mut self, us: &Identity) -> Result<(), TransportError> {
        let path = self.folder.join(us.node.to_string());
        let _ = fs::remove_file(&path); // of an earlier process
        let listener = UnixListener::bind(&path).map_err(|error| TransportError(error.to_string()))?;
        let group = Bytes::from(format!("{} {} {PROTOCOL_VERSION}", us.cluster, us.engine));
        self.hello = Frame { head: group.clone(), body: us.node.0.to_be_bytes().to_vec().into() };
        let (sender, arrivals) = mpsc::channel(1);
        self.arrivals = Some(arrivals);
        self.tasks.spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((socket, _)) => drop(tokio::spawn(receive(socket, group.clone(), sender.clone()))),
                    Err(_) => tokio::time::sleep(Duration::from_millis(100)).await, // such as too many open files
                }
            }
        });
        Ok(())
    }

    fn send(&mut self, to: NodeId, lane: Lane, frame: Frame) -> Result<(), SendError> {
        let path = self.folder.join(to.to_string());
        if !self.lanes.contains_key(&(to, lane)) && path.exists() {
            let (sender, waiting) = mpsc::unbounded_channel();
            self.lanes.insert((to, lane), (sender, Arc::new(Semaphore::new(4 * FRAME_BYTES_MAX))));
            self.tasks.spawn(dial(path, self.hello.clone(), waiting));
        }
        let (sender, room) = self.lanes.get(&(to, lane)).ok_or(SendError::UnknownPeer)?;
        (frame.len() <= FRAME_BYTES_MAX).then_some(()).ok_or(SendError::TooLarge)?;
        let share = room.clone().try_acquire_many_owned(frame.len() as u32 + 64);
        sender.send((frame, share.map_err(|_| SendError::Full)?)).map_err(|_| SendError::Unreachable)
    }

    fn poll_arrival(&mut self, cx: &mut task::Context<'_>) -> task::Poll<TransportEvent> {
        let Some(arrivals) = &mut self.arrivals else { return task::Poll::Pending };
        task::ready!(arrivals.poll_recv(cx)).map_or(task::Poll::Pending, task::Poll::Ready)
    }

    fn frame_bytes_max(&self) -> usize {
        FRAME_BYTES_MAX
    }
}

/// Sends one lane's frames, and connects again and again. Those that wait when a connection breaks are lost.
async fn dial(path: PathBuf, hello: Frame, mut waiting: mpsc::UnboundedReceiver<Waiting>) {
    loop {
        if let Ok(mut socket) = UnixStream::connect(&path).await {
            let mut sent = write(&mut socket, &hello).await;
            while sent.is_ok() {
                let Some((frame, _share)) = waiting.recv().await else { return };
                sent = write(&mut socket, &frame).await;
            }
        }
        while waiting.try_recv().is_ok() {}
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn receive(
    mut socket: UnixStream,
    group: Bytes,
    arrivals: mpsc::Sender<TransportEvent>,
) -> io::Result<()> {
    let Frame { head: theirs, mut body } = read(&mut socket).await?;
    let from = NodeId(body.try_get_u64()?);
    if theirs != group {
        let reason = format!("node {from} is of {theirs:?}, not {group:?}; give each cluster a folder");
        let _ = arrivals.send(TransportEvent::Refused { peer: Some(from), reason }).await;
        return tokio::io::copy(&mut socket, &mut tokio::io::sink()).await.map(drop);
    }
    while arrivals.send(TransportEvent::Frame { from, frame: read(&mut socket).await? }).await.is_ok() {}
    Ok(())
}

async fn write(socket: &mut UnixStream, Frame { head, body }: &Frame) -> io::Result<()> {
    let lengths = [head.len() as u32, body.len() as u32].map(u32::to_be_bytes).concat();
    socket.write_all_buf(&mut Buf::chain(&lengths[..], head.clone()).chain(body.clone())).await
}

async fn read(socket: &mut UnixStream) -> io::Result<Frame> {
    let (head, body) = (socket.read_u32().await? as usize, socket.read_u32().await? as usize);
    let bytes = Some(head + body).filter(|bytes| *bytes <= FRAME_BYTES_MAX);
    let mut bytes = BytesMut::zeroed(bytes.ok_or(io::ErrorKind::InvalidData)?);
    socket.read_exact(&mut bytes).await?;
    Ok(Frame { head: bytes.split_to(head).freeze(), body: bytes.freeze() })
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = ();
    fn apply(&mut self, _at: ApplyContext, add: u64) {
        self.0 += add;
    }
    snapshot_with_serde!(nonblocking);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let start = |id: u64| {
        Node::builder("counter", id, 1..=3_u64, Counter::default())
            .storage(FileLog::open(folder.path().join(format!("log-{id}")))?)
            .transport(UnixSockets { folder: folder.path().into(), ..UnixSockets::default() })
            .start()
    };
    let (one, two, three) = (start(1)?, start(2)?, start(3)?);
    one.propose(2).await?;
    three.shutdown().await;
    println!("without node 3 the count is {}", two.read(|counter| counter.0).await?);
    two.propose(40).await?;
    println!("node 3 is back and reads {}", start(3)?.read(|counter| counter.0).await?);
    Ok(())
}

#[tokio::test]
async fn it_keeps_the_promises_of_a_transport() {
    let folder = tempfile::tempdir().expect("a folder");
    let new = |()| UnixSockets { folder: folder.path().into(), ..UnixSockets::default() };
    testkit::conformance::transport(async || [(); 3].map(new)).await;
}

#[test]
fn nodes_count_on_it() -> Result<(), Box<dyn Error>> {
    main()
}
