//! [`Wire`]: a proxy between two nodes, in one direction, that can cause faults and counts what it carries.

use std::net::{self, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// What a wire does to its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Nothing.
    None,
    /// Everything arrives later.
    Delay(Duration),
    /// No more than so many bytes a second.
    Throttle {
        /// Of all connections together.
        bytes_per_second: u64,
    },
    /// Each connection is closed after so many bytes, wherever in a frame that is.
    CutAfter {
        /// Counted from its first.
        bytes: usize,
    },
    /// As [`CutAfter`](Self::CutAfter), for the dialling node; bytes on their way arrive so much later, when the next
    /// connection carries frames already.
    LateAfter {
        /// Counted from its first.
        bytes: usize,
        /// How long they take.
        late: Duration,
    },
    /// Every connection is reset as soon as something goes over it.
    Reset,
    /// Bytes are accepted and lost, without an error.
    Silent,
}

/// Frames from one node to another go over this: the one dials it, and it dials the other.
pub struct Wire {
    fault: watch::Sender<Fault>,
    address: SocketAddr,
    counts: Arc<Counts>,
    acceptor: JoinHandle<()>,
}

#[derive(Default)]
struct Counts {
    connections: AtomicU64,
    bytes: AtomicU64,
    overtaken: AtomicU64,
}

/// How a connection ends.
enum End {
    Closed,
    Reset,
    /// With these bytes still under way for so long.
    Late(Vec<u8>, Duration),
}

impl Wire {
    /// A wire that listens at a free port and leads to `to`. It needs a runtime.
    pub fn to(to: SocketAddr) -> Self {
        let listener = net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("an open socket");
        let address = listener.local_addr().expect("it listens");
        let listener = TcpListener::from_std(listener).expect("a runtime");
        let fault = watch::Sender::new(Fault::None);
        let faults = fault.subscribe();
        let counts = Arc::new(Counts::default());
        let counted = Arc::clone(&counts);
        let acceptor = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                let number = counted.connections.fetch_add(1, Ordering::Relaxed) + 1;
                let (faults, counted) = (faults.clone(), counted.clone());
                connections.spawn(async move {
                    let Ok(mut far) = TcpStream::connect(to).await else { return };
                    if let Some((bytes, late)) = carry(near, &mut far, faults, &counted).await {
                        sleep(late).await;
                        let is_overtaken = counted.connections.load(Ordering::Relaxed) > number;
                        counted.overtaken.fetch_add(u64::from(is_overtaken), Ordering::Relaxed);
                        let _ = far.write_all(&bytes).await;
                        let _until_it_is_closed = far.read_to_end(&mut Vec::new()).await;
                    }
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Self { fault, address, counts, acceptor }
    }

    /// Where it listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// How many connections it has accepted, and how many bytes it has read in both directions.
    pub fn traffic(&self) -> [u64; 2] {
        [&self.counts.connections, &self.counts.bytes].map(|count| count.load(Ordering::Relaxed))
    }

    /// How often what a connection carried came in after another one had been dialled.
    pub fn overtaken(&self) -> u64 {
        self.counts.overtaken.load(Ordering::Relaxed)
    }

    /// From now on it does that, to connections that there are as well.
    pub fn set(&self, fault: Fault) {
        self.fault.send_replace(fault);
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}

/// Carries bytes both ways until one way ends. The answers (hellos and pongs) suffer the same. What the connection leaves
/// under way, and for how long.
async fn carry(
    mut near: TcpStream,
    far: &mut TcpStream,
    faults: watch::Receiver<Fault>,
    counts: &Counts,
) -> Option<(Vec<u8>, Duration)> {
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let end = {
        let (mut near_in, mut near_out) = near.split();
        let (mut far_in, mut far_out) = far.split();
        tokio::select! {
            end = pump(&mut near_in, &mut far_out, faults.clone(), counts) => end,
            end = pump(&mut far_in, &mut near_out, faults, counts) => match end {
                End::Late(..) => End::Closed, // no client is left to answer
                end => end,
            },
        }
    };
    match end {
        End::Closed => None,
        End::Reset => {
            // A socket that is closed with nothing left to wait for is reset.
            let _ = (near.set_zero_linger(), far.set_zero_linger());
            None
        }
        End::Late(bytes, late) => Some((bytes, late)),
    }
}

/// Carries bytes one way.
async fn pump(
    from: &mut (impl AsyncReadExt + Unpin),
    to: &mut (impl AsyncWriteExt + Unpin),
    faults: watch::Receiver<Fault>,
    counts: &Counts,
) -> End {
    let mut bytes = vec![0; 16 << 10];
    let mut carried = 0;
    loop {
        let Ok(mut read @ 1..) = from.read(&mut bytes).await else { return End::Closed };
        counts.bytes.fetch_add(read as u64, Ordering::Relaxed);
        let fault = *faults.borrow();
        match fault {
            Fault::Delay(wait) => sleep(wait).await,
            Fault::Throttle { bytes_per_second } => {
                sleep(Duration::from_secs(1) * read as u32 / bytes_per_second.max(1) as u32).await;
            }
            Fault::CutAfter { bytes: end } if carried + read >= end => {
                read = end.saturating_sub(carried).max(1);
                let _ = to.write_all(&bytes[..read]).await;
                return End::Closed;
            }
            Fault::LateAfter { bytes: end, late } if carried + read >= end => {
                return End::Late(bytes[..read].to_vec(), late);
            }
            Fault::None | Fault::CutAfter { .. } | Fault::LateAfter { .. } => {}
            Fault::Reset => return End::Reset,
            Fault::Silent => continue,
        }
        carried += read;
        if to.write_all(&bytes[..read]).await.is_err() {
            return End::Closed;
        }
    }
}
