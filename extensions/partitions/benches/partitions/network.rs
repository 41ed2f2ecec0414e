//! A TCP proxy on the loopback interface that delays all bytes, like a network with latency and
//! without a bandwidth limit.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const READ_BYTES: usize = 256 << 10;

/// Returns an address whose connections reach `target` with `delay` in each direction.
pub(crate) async fn delayed(target: SocketAddr, delay: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let Ok(server) = TcpStream::connect(target).await else {
                continue;
            };
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            let client = client.into_split();
            let server = server.into_split();
            forward(client.0, server.1, delay);
            forward(server.0, client.1, delay);
        }
    });
    Ok(address)
}

/// Spawns the tasks that copy one direction of a connection, with each read delayed by `delay`.
fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    // The hosts limit their bytes in flight, and so the length of the queue.
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer).await
            && sender
                .send((
                    Instant::now() + delay,
                    Bytes::copy_from_slice(&buffer[..len]),
                ))
                .is_ok()
        {}
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = receiver.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        io::Result::Ok(())
    });
}
