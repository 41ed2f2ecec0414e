//! The ceiling of `examples/kv`: a server of the Redis protocol that hands each `SET` to the [`Ceiling`], and keeps nothing. Each of its three
//! nodes has a runtime of one thread, as each process of kv has.

use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use quorate_peers::Failure;
use quorate_peers::ceiling::Ceiling;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle};

/// Starts it with its files in that folder. It runs until the process ends.
pub(crate) fn start(dir: &Path) -> Result<SocketAddr, Failure> {
    let (leader, followers) = (runtime()?, [runtime()?, runtime()?]);
    leader.block_on(async {
        let ceiling = Arc::new(Ceiling::start(dir, followers).await?);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, ceiling.clone()));
            }
        });
        Ok(address)
    })
}

fn runtime() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(pending::<()>()));
    Ok(handle)
}

/// Ends with an error when the client leaves.
async fn serve(socket: TcpStream, ceiling: Arc<Ceiling>) -> Result<(), Failure> {
    socket.set_nodelay(true)?;
    let (mut socket, mut line) = (BufReader::new(socket), String::new());
    loop {
        let mut words = Vec::with_capacity(2 * super::VALUE_BYTES);
        for _ in 0..length(&mut socket, &mut line).await? {
            let begin = words.len();
            words.resize(begin + length(&mut socket, &mut line).await? + 2, 0);
            socket.read_exact(&mut words[begin..]).await?;
        }
        if words.starts_with(b"SET") {
            ceiling.write(words).await?;
            socket.write_all(b"+OK\r\n").await?;
        } else {
            socket.write_all(b"+role:master\r\n").await?;
        }
    }
}

/// The number in the next line, which begins an array or a string.
async fn length(socket: &mut BufReader<TcpStream>, line: &mut String) -> Result<usize, Failure> {
    line.clear();
    socket.read_line(line).await?;
    Ok(line.trim_end().get(1..).ok_or("the client has left")?.parse()?)
}
