//! [`Wire`]: a TCP proxy that injects network faults and counts traffic.

use std::net::{self, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::sleep;

/// A network fault that a [`Wire`] injects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Forwards all bytes unchanged.
    None,
    /// Delays each read by this duration.
    Delay(Duration),
    /// Limits the bandwidth.
    Throttle {
        /// The bandwidth limit.
        bytes_per_second: u64,
    },
    /// Closes each connection after a number of bytes, even within a frame.
    CutAfter {
        /// The number of bytes since the start of the connection.
        bytes: usize,
    },
    /// Closes each connection for the dialing node after a number of bytes. The bytes in flight
    /// arrive late, when the next connection already carries frames.
    LateAfter {
        /// The number of bytes since the start of the connection.
        bytes: usize,
        /// The delay of the bytes in flight.
        late: Duration,
    },
    /// Resets each connection as soon as it carries a byte.
    Reset,
    /// Drops all bytes without an error.
    Silent,
}

/// A TCP proxy for the connections from one node to another. The first node dials the proxy, and
/// the proxy dials the second.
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

/// The way in which a proxied connection ends.
enum End {
    Closed,
    Reset,
    /// Closed for the dialing node, with the bytes still in flight and their delay.
    Late(Vec<u8>, Duration),
}

impl Wire {
    /// Starts a proxy on a free port that forwards to `to`. Must be called within a runtime.
    pub fn to(to: SocketAddr) -> Self {
        let listener = net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        listener.set_nonblocking(true).expect("an open socket");
        let address = listener.local_addr().expect("the listener has an address");
        let listener = TcpListener::from_std(listener).expect("a runtime");
        let fault = watch::Sender::new(Fault::None);
        let faults = fault.subscribe();
        let counts = Arc::new(Counts::default());
        let counted = Arc::clone(&counts);
        let acceptor = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((dialer, _)) = listener.accept().await {
                let number = counted.connections.fetch_add(1, Ordering::Relaxed) + 1;
                let faults = faults.clone();
                let counted = counted.clone();
                connections.spawn(async move {
                    let Ok(mut target) = TcpStream::connect(to).await else {
                        return;
                    };
                    if let Some((bytes, late)) =
                        forward_both_ways(dialer, &mut target, faults, &counted).await
                    {
                        sleep(late).await;
                        let is_overtaken = counted.connections.load(Ordering::Relaxed) > number;
                        counted
                            .overtaken
                            .fetch_add(u64::from(is_overtaken), Ordering::Relaxed);
                        let _ = target.write_all(&bytes).await;
                        let _until_it_is_closed = target.read_to_end(&mut Vec::new()).await;
                    }
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Self {
            fault,
            address,
            counts,
            acceptor,
        }
    }

    /// Returns the address on which the proxy listens.
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of accepted connections, and the number of bytes read in both directions.
    pub fn traffic(&self) -> [u64; 2] {
        [&self.counts.connections, &self.counts.bytes].map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns how often delayed bytes of a connection were delivered after a newer connection had
    /// been accepted.
    pub fn overtaken(&self) -> u64 {
        self.counts.overtaken.load(Ordering::Relaxed)
    }

    /// Sets the fault for new and existing connections.
    pub fn set(&self, fault: Fault) {
        self.fault.send_replace(fault);
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}

/// Forwards bytes in both directions until one direction ends. Faults also affect responses
/// (handshakes and pongs). Returns the bytes that are still in flight, and their delay.
async fn forward_both_ways(
    mut dialer: TcpStream,
    target: &mut TcpStream,
    faults: watch::Receiver<Fault>,
    counts: &Counts,
) -> Option<(Vec<u8>, Duration)> {
    let _ = (dialer.set_nodelay(true), target.set_nodelay(true));
    let end = {
        let (mut dialer_in, mut dialer_out) = dialer.split();
        let (mut target_in, mut target_out) = target.split();
        tokio::select! {
            end = pump(&mut dialer_in, &mut target_out, faults.clone(), counts) => end,
            end = pump(&mut target_in, &mut dialer_out, faults, counts) => match end {
                End::Late(..) => End::Closed, // the dialing node's connection is closed
                end => end,
            },
        }
    };
    match end {
        End::Closed => None,
        End::Reset => {
            // With a linger time of 0, closing sends a TCP reset.
            let _ = (dialer.set_zero_linger(), target.set_zero_linger());
            None
        }
        End::Late(bytes, late) => Some((bytes, late)),
    }
}

/// Forwards bytes in one direction, and applies the current fault.
async fn pump(
    from: &mut (impl AsyncReadExt + Unpin),
    to: &mut (impl AsyncWriteExt + Unpin),
    faults: watch::Receiver<Fault>,
    counts: &Counts,
) -> End {
    let mut bytes = vec![0; 16 << 10];
    let mut carried = 0;
    loop {
        let Ok(mut read @ 1..) = from.read(&mut bytes).await else {
            return End::Closed;
        };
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
