//! [`Ceiling`]: an upper bound for the throughput of a replicated log on this machine. It does only the I/O of 3 nodes.
//!
//! Each node has a file and a thread that writes and syncs it. The nodes use loopback TCP. The leader writes in parallel with replication,
//! and queued data is batched. There are no terms, checksums, state machine or recovery.

use std::collections::VecDeque;
use std::fs::{File, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::mpsc as threads;
use std::thread;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::tcp::OwnedReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

const FILE_BYTES: usize = 64 << 20;
/// Maximum number of frames in flight to a follower. Entries that queue meanwhile go into the next frame.
const FRAMES_MAX: usize = 4;
/// Maximum number of proposals in one batch.
const BATCH_MAX: usize = 4096;

/// The payloads of consecutive entries, up to the index `last`.
struct Block {
    last: u64,
    bytes: Vec<u8>,
}

struct Proposal {
    payload: Vec<u8>,
    done: oneshot::Sender<()>,
}

/// An acknowledgement that the leader receives.
enum Ack {
    /// A node (0 is the leader, 1 and 2 are the followers) has synced all entries up to an index.
    Durable(usize, u64),
}

/// The handle of a 3-node cluster that does the I/O of a replicated log without a consensus protocol.
pub struct Ceiling {
    proposals: mpsc::UnboundedSender<Proposal>,
    tasks: Vec<JoinHandle<io::Result<()>>>,
}

impl Ceiling {
    /// Starts 3 nodes on the current runtime, with their files in `dir`.
    pub async fn start(dir: &Path) -> io::Result<Self> {
        let ((one, first), (other, second)) = (follower(dir, 1).await?, follower(dir, 2).await?);
        let mut ceiling = Self::start_leader(dir, [one, other]).await?;
        ceiling.tasks.extend([first, second]);
        Ok(ceiling)
    }

    /// Starts only the leader, and connects it to the [`follower`]s at `addresses`.
    pub async fn start_leader(dir: &Path, addresses: [SocketAddr; 2]) -> io::Result<Self> {
        let (proposals, incoming) = mpsc::unbounded_channel();
        let (ack_sender, ack_receiver) = mpsc::unbounded_channel();
        let mut tasks = Vec::new();
        let mut followers = Vec::new();
        for (follower, address) in (1..).zip(addresses) {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            let (reader, mut writer) = socket.into_split();
            let (frames, mut queue) = mpsc::unbounded_channel::<Vec<u8>>();
            tasks.push(tokio::spawn(async move {
                while let Some(frame) = queue.recv().await {
                    writer.write_all(&frame).await?;
                }
                Ok(())
            }));
            tasks.push(tokio::spawn(receive_acks(reader, follower, ack_sender.clone())));
            followers.push(Follower { frames, waiting: Vec::new(), last: 0, in_flight: VecDeque::new() });
        }
        let file = preallocate(&dir.join("0"))?;
        let disk = disk(file, move |last| {
            // The leader may have stopped meanwhile.
            let _ = ack_sender.send(Ack::Durable(0, last));
        });
        tasks.push(tokio::spawn(lead(incoming, ack_receiver, disk, followers)));
        Ok(Self { proposals, tasks })
    }

    /// Writes a payload. The returned receiver completes when 2 of the 3 nodes have synced the payload.
    pub fn write(&self, payload: Vec<u8>) -> oneshot::Receiver<()> {
        let (done, completion) = oneshot::channel();
        // If the leader has stopped, the proposal is dropped and the receiver returns an error.
        let _ = self.proposals.send(Proposal { payload, done });
        completion
    }

    /// Aborts the tasks of the nodes.
    pub fn stop(self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// Creates a file, fills it with zeros, and syncs it.
fn preallocate(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create_new(true).write(true).open(path)?;
    file.write_all_at(&vec![0; FILE_BYTES], 0)?;
    file.sync_all()?;
    Ok(file)
}

/// Spawns a thread that writes and syncs all queued blocks together, and then calls `durable` with the last index.
fn disk(file: File, durable: impl Fn(u64) + Send + 'static) -> threads::Sender<Block> {
    let (sender, queue) = threads::channel::<Block>();
    thread::spawn(move || -> io::Result<()> {
        let (mut offset, mut buffer) = (0, Vec::new());
        while let Ok(Block { mut last, bytes }) = queue.recv() {
            buffer.clear();
            buffer.extend_from_slice(&bytes);
            for block in queue.try_iter() {
                buffer.extend_from_slice(&block.bytes);
                last = block.last;
            }
            if offset + buffer.len() > FILE_BYTES {
                offset = 0;
            }
            file.write_all_at(&buffer, offset as u64)?;
            file.sync_data()?;
            offset += buffer.len();
            durable(last);
        }
        Ok(())
    });
    sender
}

/// Starts follower 1 or 2, with its file in `dir`. Returns its address, and its task, which ends when the leader disconnects.
pub async fn follower(dir: &Path, id: usize) -> io::Result<(SocketAddr, JoinHandle<io::Result<()>>)> {
    let (listener, file) = (TcpListener::bind("127.0.0.1:0").await?, preallocate(&dir.join(id.to_string()))?);
    Ok((listener.local_addr()?, tokio::spawn(follow(listener, file))))
}

/// Runs a follower: receives frames, and acknowledges the synced entries.
async fn follow(listener: TcpListener, file: File) -> io::Result<()> {
    let (socket, _) = listener.accept().await?;
    socket.set_nodelay(true)?;
    let (reader, mut writer) = socket.into_split();
    let (synced, mut acks) = mpsc::unbounded_channel();
    let disk = disk(file, move |last| {
        // The follower may have stopped meanwhile.
        let _ = synced.send(last);
    });
    let acknowledge = tokio::spawn(async move {
        while let Some(last) = acks.recv().await {
            writer.write_all(&u64::to_le_bytes(last)).await?;
        }
        io::Result::Ok(())
    });
    let mut reader = BufReader::with_capacity(256 << 10, reader);
    while let Ok(last) = reader.read_u64_le().await {
        let len = reader.read_u32_le().await?;
        let mut bytes = vec![0; len as usize];
        reader.read_exact(&mut bytes).await?;
        if disk.send(Block { last, bytes }).is_err() {
            break;
        }
    }
    acknowledge.abort();
    Ok(())
}

/// Forwards a follower's acknowledgements from its socket to the leader's task.
async fn receive_acks(
    reader: OwnedReadHalf,
    follower: usize,
    ack_sender: mpsc::UnboundedSender<Ack>,
) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    while let Ok(last) = reader.read_u64_le().await {
        let _ = ack_sender.send(Ack::Durable(follower, last));
    }
    Ok(())
}

/// The leader's replication state for one follower.
struct Follower {
    frames: mpsc::UnboundedSender<Vec<u8>>,
    /// Payloads that have not been sent yet.
    waiting: Vec<u8>,
    /// Index of the last entry in `waiting`.
    last: u64,
    /// Index of the last entry of each frame in flight.
    in_flight: VecDeque<u64>,
}

impl Follower {
    /// Sends the waiting payloads as one frame, unless [`FRAMES_MAX`] frames are in flight.
    fn send(&mut self) {
        if self.waiting.is_empty() || self.in_flight.len() >= FRAMES_MAX {
            return;
        }
        let mut frame = Vec::with_capacity(self.waiting.len() + 12);
        frame.extend_from_slice(&self.last.to_le_bytes());
        frame.extend_from_slice(&u32::try_from(self.waiting.len()).unwrap_or(u32::MAX).to_le_bytes());
        frame.append(&mut self.waiting);
        self.in_flight.push_back(self.last);
        let _ = self.frames.send(frame);
    }
}

/// Runs the leader: replicates and writes proposals, and completes each proposal when 2 nodes have synced it.
async fn lead(
    mut incoming: mpsc::UnboundedReceiver<Proposal>,
    mut ack_receiver: mpsc::UnboundedReceiver<Ack>,
    disk: threads::Sender<Block>,
    mut followers: Vec<Follower>,
) -> io::Result<()> {
    let mut last = 0;
    let mut durable = [0; 3];
    let mut waiting: VecDeque<(u64, oneshot::Sender<()>)> = VecDeque::new();
    let mut proposals = Vec::new();
    loop {
        tokio::select! {
            Some(Ack::Durable(node, upto)) = ack_receiver.recv() => {
                durable[node] = upto;
                let mut sorted = durable;
                sorted.sort_unstable();
                while waiting.front().is_some_and(|(entry, _)| *entry <= sorted[1]) {
                    if let Some((_, done)) = waiting.pop_front() {
                        // The waiting client may be gone.
                        let _ = done.send(());
                    }
                }
                if let Some(follower) = node.checked_sub(1).map(|at| &mut followers[at]) {
                    while follower.in_flight.front().is_some_and(|frame| *frame <= upto) {
                        follower.in_flight.pop_front();
                    }
                    follower.send();
                }
            }
            count = incoming.recv_many(&mut proposals, BATCH_MAX) => {
                if count == 0 {
                    return Ok(());
                }
                let mut bytes = Vec::new();
                for Proposal { payload, done } in proposals.drain(..) {
                    last += 1;
                    bytes.extend_from_slice(&payload);
                    waiting.push_back((last, done));
                }
                for follower in &mut followers {
                    follower.waiting.extend_from_slice(&bytes);
                    follower.last = last;
                    follower.send();
                }
                let _ = disk.send(Block { last, bytes });
            }
        }
    }
}
